//! The pure core of Trimtab: observations in, decisions out.
//!
//! It has no clock, I/O, async code or global state. Time and random seeds are arguments, and effects are returned for
//! the daemon to perform.
//!
//! It has two halves that do not use each other: [`tuner`] decides on one host, [`cluster`] between hosts. Each is a crate of its own, so
//! that a change to one does not compile the other again. The other modules hold what both need.

pub use trimtab_base::{config_section, constraints, job, mode, section, topology, units};
pub use trimtab_cluster as cluster;
pub use trimtab_tuner as tuner;

pub use cluster::{health, power};
pub use tuner::{
    advice, config, decision, engine, family, figure, gain, host, identify, knob, knobs, knowledge, layout,
    locality, metrics, model, objective, propose, rates, rules, sample, spin, trial, tuners,
};
