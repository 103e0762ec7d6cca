//! What the gate and the qualification share: building the tests, running them with nextest and reading their results.

pub(crate) mod leftovers;
pub(crate) mod nextest;
pub(crate) mod report;

use crate::{mpi, workspace};
use std::process::Command;

/// Limits the number of seeds with which the simulator plays each fault.
pub(crate) const SEEDS_VARIABLE: &str = "TRIMTAB_SEEDS";

/// The crates of one build.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Crates {
    /// The workspace, with Open MPI.
    All,
    /// All but trimtab-bench.
    WithoutMpi,
    /// Only trimtab-bench, with MPICH and in a build directory of its own.
    Mpich,
    /// Only the simulators, optimised.
    Simulators,
}

impl Crates {
    /// A subcommand of cargo for these crates.
    pub(crate) fn cargo(self, subcommand: &[&str]) -> Command {
        let [open_mpi, mpich] = &mpi::LIBRARIES;
        let mut command = workspace::cargo();
        command.args(subcommand).arg("--locked");
        command.arg(if subcommand.starts_with(&["nextest"]) { "--cargo-profile" } else { "--profile" });
        command.arg(if self == Self::Simulators { "test" } else { "dev" });
        match self {
            Self::Simulators => _ = command.args(["-p", "trimtab-policy", "-p", "trimtab-sim"]),
            Self::All => open_mpi.select(command.arg("--workspace")),
            Self::WithoutMpi => _ = command.args(workspace::ALL_CRATES),
            Self::Mpich => mpich.apply(command.args(["-p", "trimtab-bench"])),
        }
        command
    }

    /// Builds the tests and the programs that they run, so that no compiler takes the CPUs from a test.
    pub(crate) fn build(self) -> Command {
        let mut command = self.cargo(&["build"]);
        match self {
            Self::Mpich => command.args(["--test", "mpi"]),
            Self::Simulators => command.arg("--tests"),
            // The tests of the packages call `workspace::build_as_for_tests`, which builds the example.
            Self::All | Self::WithoutMpi => command.args(["--bins", "--tests", "--example", "sample_cost"]),
        };
        command
    }
}
