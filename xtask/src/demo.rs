//! `cargo xtask demo`: installs packages, builds, then execs the scenario program.
//!
//! Nothing here may need cleanup after the exec. The scenario owns the terminal and signals, and always cleans up after
//! itself.

use crate::setup::{self, Consent, Purpose};
use crate::{cmd, workspace};
use anyhow::{Result, bail};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

/// Arguments of `cargo xtask demo`.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// Fail if system packages are missing instead of installing them
    #[arg(long)]
    no_install: bool,
    /// Install missing system packages without prompting (prompts appear only on a terminal)
    #[arg(long, short)]
    yes: bool,
    /// neighbour: an I/O guest against two CPU hogs (up to 10 minutes); gang: an MPI guest against a CPU hog (2 minutes);
    /// disk: three writers on a slow disk (2 minutes); balance: an overloaded host migrates a guest (3 minutes);
    /// apps: LAMMPS beside xz and Redis, none of them marked (3 minutes); nova: the same under OpenStack, on Debian 13 (7 minutes);
    /// job: an MPI job on two hosts against CPU hogs (4 minutes);
    /// survive: an MPI job outlives an evacuation and a preemption (2 minutes)
    #[arg(long, value_name = "NAME", default_value = "neighbour", value_parser = ["neighbour", "apps", "nova", "gang", "job", "disk", "balance", "survive"])]
    scenario: String,
    /// Write the arms, gains and decisions to this file as JSON
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    /// Further arguments for `trimtab-scenario demo`
    #[arg(last = true, value_name = "ARGS")]
    rest: Vec<String>,
}

/// Runs the demo. Returns only on error.
pub(crate) fn run(args: &Args) -> Result<ExitCode> {
    let json = args.json.as_ref().map(std::path::absolute).transpose()?;
    // Fail now, not after the minutes that a demo takes.
    if let Some(file) = json.as_ref().filter(|file| file.is_dir() || !file.parent().is_some_and(Path::is_dir))
    {
        bail!("--json {}: cannot be written", file.display());
    }
    need_root()?;
    let beside = cmd::Beside::start(&mut workspace::build_as_for_tests(&[
        "trimtabd",
        "trimtabctl",
        "trimtab-scenario",
    ]))?;
    let (purposes, more): (&[Purpose], &[&str]) = match args.scenario.as_str() {
        "nova" => (&[Purpose::Host, Purpose::Managers], &[]),
        "balance" => (&[Purpose::Host], &["trimtab-link"]),
        "job" | "survive" => (&[Purpose::Host, Purpose::Mpi], &["trimtab-link", "trimtab-vc", "trimtab-vcd"]),
        _ => (&[Purpose::Host], &[]),
    };
    setup::ensure(purposes, Consent { yes: args.yes, no_install: args.no_install, dry_run: false })?;
    println!("Building trimtabd, trimtabctl and the scenarios");
    beside.show()?;
    // If the first build failed, this one reports the error.
    let wanted = [&["trimtabd", "trimtabctl", "trimtab-scenario"], more].concat();
    cmd::shown_ok(&mut workspace::build_as_for_tests(&wanted))?;
    let mut scenario = Command::new(workspace::target_dir().join("debug/trimtab-scenario"));
    scenario.args(["demo", "--scenario", &args.scenario]);
    if let Some(file) = json {
        scenario.arg("--json").arg(file);
    }
    scenario.args(&args.rest);
    Err(cmd::become_program(&mut scenario))
}

pub(crate) fn need_root() -> Result<()> {
    if !cmd::is_root() {
        bail!("a private libvirt host needs root for its namespaces: run this as root");
    }
    Ok(())
}

/// Builds the programs for benchmarks, optimised, and returns the command that runs the subcommand `name` of `program`.
pub(crate) fn benchmark(program: &str, name: &str) -> Result<Command> {
    need_root()?;
    println!("Building trimtabd, trimtabctl, trimtab-link, trimtab-vc and the benchmarks");
    let programs = [
        "trimtabd",
        "trimtabctl",
        "trimtab-link",
        "trimtab-vc",
        "trimtab-vcd",
        "trimtab-scenario",
        "trimtab-measure",
    ];
    // The example measures what a tick costs. It is not a binary, so that `cargo install` leaves it out.
    cmd::shown_ok(workspace::build(&programs).args(["--release", "--example", "sample_cost"]))?;
    let mut command = Command::new(workspace::target_dir().join("release").join(program));
    command.arg(name);
    Ok(command)
}
