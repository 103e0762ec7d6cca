//! `cargo xtask hosts -- COMMAND`: installs packages, builds, then execs the scenario program, which starts two hosts
//! and runs the command.
//!
//! Nothing here may need cleanup after the exec.

use crate::setup::{self, Consent, Purpose};
use crate::{cmd, demo, workspace};
use anyhow::Result;
use std::process::ExitCode;

/// Arguments of `cargo xtask hosts`.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// Fail if system packages are missing instead of installing them
    #[arg(long)]
    no_install: bool,
    /// Start the hosts without guests, ready for `trimtab-vc`
    #[arg(long)]
    clusters: bool,
    /// Start guests that can run trimtab-bench: a1, a2, a3, and with a flaw each quota, old-cpu and old-devices
    #[arg(long, conflicts_with = "clusters")]
    mpi: bool,
    /// The command to run. It can call `trimtab-lab`, and `node NAME` for a shell on hosta, hostb or a guest (a1, a2,
    /// a3, b1)
    #[arg(last = true, required = true, value_name = "COMMAND")]
    command: Vec<String>,
}

/// Starts the hosts and runs the command. Returns only on error.
pub(crate) fn run(args: &Args) -> Result<ExitCode> {
    let consent = Consent { no_install: args.no_install, ..Consent::default() };
    setup::ensure(&[Purpose::Host], consent)?;
    if args.mpi {
        setup::ensure(&[Purpose::Mpi], consent)?;
        let mut build = workspace::cargo();
        cmd::shown_ok(
            build
                .args(["build", "--release", "--locked", "-p", "trimtab-bench"])
                .env("MPICC", "mpicc.openmpi"),
        )?;
    }
    cmd::shown_ok(workspace::cargo().args(["build", "--release", "--locked", "-p", "trimtab-lab"]))?;
    let mut scenario = demo::scenario("hosts")?;
    scenario.args(args.clusters.then_some("--clusters")).args(args.mpi.then_some("--mpi"));
    Err(cmd::become_program(scenario.arg("--").args(&args.command)))
}
