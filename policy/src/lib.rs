//! The pure core of Trimtab: observations in, decisions out.
//!
//! It has no clock, I/O, async code or global state. Time and random seeds are arguments, and effects are returned for
//! the daemon to perform. It depends on no other crate of the workspace.
//!
//! It has two halves that do not name each other: [`tuner`] decides on one host, [`cluster`] between hosts. The other modules
//! hold what both need.

pub mod cluster;
pub mod constraints;
mod cpu_set;
pub mod job;
pub mod mode;
pub mod section;
mod serde_text;
mod sign_kind;
pub mod topology;
pub mod tuner;
pub mod units;

pub use cluster::{health, power};
pub use tuner::{
    advice, config, decision, engine, family, gain, host, identify, knob, knobs, knowledge, metrics, model,
    objective, propose, rates, rules, sample, trial, tuners,
};
