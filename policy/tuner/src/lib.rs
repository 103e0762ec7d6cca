//! The half of the policy that tunes one host: samples in, writes to knobs out.
//!
//! ```text
//! sample -> observe -> control -> supervise -> reconcile -> decision
//! ```

pub mod advice;
pub mod config;
pub mod control;
pub mod decision;
pub mod engine;
pub mod figure;
pub mod gain;
mod holdings;
pub mod host;
pub mod identify;
pub mod knob;
pub mod knowledge;
pub mod layout;
pub mod locality;
pub mod metrics;
pub mod model;
pub mod objective;
mod observe;
pub mod rates;
mod reach;
mod reason;
pub mod reconcile;
mod rule_check;
pub mod rules;
pub mod sample;
mod scheduling;
mod share;
mod shown;
pub mod spin;
pub mod stalls;
pub mod supervise;
pub mod trial;
pub mod tuners;
