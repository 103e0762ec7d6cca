//! `cargo xtask hosts -- COMMAND`: installs packages, builds, then execs the scenario program, which starts two hosts
//! and runs the command.
//!
//! Nothing here may need cleanup after the exec.

use crate::setup::{self, Consent, Purpose};
use crate::{cmd, demo, mpi, workspace};
use anyhow::Result;
use std::process::{Command, ExitCode};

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
    /// Use optimised programs, as measurements with trimtab-bench need. They take several times as long to build
    #[arg(long)]
    release: bool,
    /// The command to run, whose exit status is passed on. It can call `trimtab-lab`, and `node NAME` for a shell on hosta, hostb or a guest (a1, a2,
    /// a3, b1)
    #[arg(last = true, required = true, value_name = "COMMAND")]
    command: Vec<String>,
}

/// Starts the hosts and runs the command. Returns only on error.
pub(crate) fn run(args: &Args) -> Result<ExitCode> {
    demo::need_root()?;
    let release = args.release.then_some("--release");
    let consent = Consent { no_install: args.no_install, ..Consent::default() };
    setup::ensure(&[Purpose::Host], consent)?;
    if args.mpi {
        setup::ensure(&[Purpose::Mpi], consent)?;
        let mut build = workspace::cargo();
        mpi::LIBRARIES[0].select(&mut build);
        cmd::shown_ok(build.args(["build", "--locked", "-p", "trimtab-bench"]).args(release))?;
    }
    let mut programs = vec!["trimtabd", "trimtabctl", "trimtab-lab", "trimtab-scenario"];
    if args.clusters {
        programs.extend(["trimtab-link", "trimtab-vc", "trimtab-vcd"]);
    }
    cmd::shown_ok(workspace::build_as_for_tests(&programs).args(release))?;
    let dir = workspace::target_dir().join(if args.release { "release" } else { "debug" });
    let mut scenario = Command::new(dir.join("trimtab-scenario"));
    scenario.arg("hosts");
    scenario.args(args.clusters.then_some("--clusters")).args(args.mpi.then_some("--mpi"));
    Err(cmd::become_program(scenario.arg("--").args(&args.command)))
}
