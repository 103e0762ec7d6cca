//! The half of the policy that tunes one host: samples in, turns of knobs out.
//!
//! ```text
//! sample -> rates -> identify -> host -> family -> model -> propose -> engine -> decision
//! ```

pub mod advice;
pub mod config;
pub mod decision;
pub mod engine;
pub mod family;
pub mod figure;
pub mod gain;
mod holdings;
pub mod host;
pub mod identify;
pub mod knob;
pub mod knobs;
pub mod knowledge;
pub mod layout;
pub mod locality;
pub mod metrics;
pub mod model;
pub mod objective;
pub mod propose;
pub mod rates;
mod reason;
mod rule_check;
pub mod rules;
pub mod sample;
mod share;
pub mod spin;
pub mod trial;
pub mod tuners;
