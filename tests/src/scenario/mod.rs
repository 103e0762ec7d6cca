//! Hosts and guests at work, measured from /proc: what demos, benchmarks and live tests share.
//!
//! The main one is the noisy neighbour: on two CPUs, one guest writes (O_DIRECT, 64 KiB, sequential) while two others burn two vCPUs each.
//! Its arms are: untouched, under Trimtab, the best static configuration (oracle), and each guest alone (solo).
//!
//! Must not: know how Trimtab decides. Scenarios start the daemon as an admin would, and query it through trimtabctl.

pub mod arms;
pub mod balance;
pub mod course;
pub mod disks;
pub mod finish;
pub mod gang;
pub mod hosts;
pub mod job;
pub mod machines;
pub mod moves;
pub mod nbd;
pub mod objective;
pub mod others;
pub mod paired;
pub mod progress;
pub mod report;
pub mod rig;
pub mod setting;
pub mod times;
pub mod tuning;
pub mod vcluster;
pub mod writers;

use crate::testbed::{Testbed, interrupt};
use std::process::ExitCode;

/// What can go wrong in a scenario.
#[derive(thiserror::Error)]
pub enum ScenarioError {
    /// The testbed failed.
    #[error(transparent)]
    Testbed(#[from] crate::Error),
    /// The machine is too small.
    #[error("the scenario needs {needed} CPUs, this process may use {have}")]
    Cpus {
        /// CPUs required.
        needed: usize,
        /// CPUs available.
        have: usize,
    },
    /// A measurement failed.
    #[error("{0}")]
    Failed(String),
    /// A report could not be written.
    #[error("write {path}: {source}")]
    Report {
        /// The report file.
        path: String,
        /// The cause.
        source: std::io::Error,
    },
}

/// As `Display`, so that a test that unwraps an error prints logs line by line.
impl std::fmt::Debug for ScenarioError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        std::fmt::Display::fmt(self, f)
    }
}

/// The result type of scenarios.
pub type Result<T, E = ScenarioError> = std::result::Result<T, E>;

/// The exit status for a scenario's result: 0 for a gain or for bounds that are met, 1 if not, 2 for an error.
pub fn exit_status(result: &Result<bool>) -> u8 {
    match result {
        Ok(true) => 0,
        Ok(false) => 1,
        Err(_) => 2,
    }
}

/// Begins a program: checks that this machine can run test hosts, and has signals take them down.
pub fn prepare() -> Result<()> {
    Testbed::available().map_err(|missing| ScenarioError::Failed(missing.to_string()))?;
    interrupt::take_down_on_signals().map_err(|error| ScenarioError::Failed(error.to_string()))
}

/// Ends a program: prints its error, if it has one, and returns its [`exit_status`].
pub fn conclude(result: &Result<bool>) -> ExitCode {
    interrupt::wait_if_interrupted();
    if let Err(error) = result {
        eprintln!("error: {error}");
    }
    ExitCode::from(exit_status(result))
}
