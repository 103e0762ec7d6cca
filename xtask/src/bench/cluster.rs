//! `cargo xtask bench cluster [--part NAME]`: many hosts in virtual time, planning cost, and three real hosts. The
//! measurements come from trimtab-sim's `cluster` example and trimtab-measure.

use crate::setup::{self, Consent, Purpose};
use crate::{cmd, demo, workspace};
use anyhow::{Result, bail};
use serde_json::Value;
use std::process::Command;

/// The parts with real hosts, each with the command of trimtab-measure.
const LIVE: [(&str, &str); 6] = [
    ("live", "cluster"),
    ("moves", "moves"),
    ("disks", "disks"),
    ("balance", "balance"),
    ("health", "health"),
    ("health-cost", "health-cost"),
];

/// Runs one part or all. Returns the JSON rows and whether every bound is met.
pub(super) fn run(part: Option<&str>, consent: Consent) -> Result<(Vec<Value>, bool)> {
    let (mut rows, mut all_met) = (Vec::new(), true);
    if LIVE.iter().all(|(name, _)| part != Some(name)) {
        (rows, all_met) = simulated(part)?;
    }
    for (_, command) in LIVE.iter().filter(|(name, _)| part.is_none_or(|part| part == *name)) {
        let (new, met) = live(command, None, consent)?;
        rows.extend(new);
        all_met &= met;
    }
    Ok((rows, all_met))
}

/// Runs a command of trimtab-measure, or one part of it, on real hosts.
pub(super) fn live(command: &str, part: Option<&str>, consent: Consent) -> Result<(Vec<Value>, bool)> {
    setup::ensure(
        if command == "disks" { &[Purpose::Host, Purpose::Storage] } else { &[Purpose::Host] },
        consent,
    )?;
    let mut program = demo::benchmark("trimtab-measure", command)?;
    program.args(part.iter().flat_map(|part| ["--part", part]));
    measured(program)
}

fn simulated(part: Option<&str>) -> Result<(Vec<Value>, bool)> {
    let mut build = workspace::cargo();
    build.args(["build", "--release", "--locked", "-p", "trimtab-sim", "--example", "cluster"]);
    cmd::shown_ok(&mut build)?;
    if part.is_none_or(|part| part == "plan") {
        // The part `plan` times the command, too.
        let mut build = workspace::cargo();
        build.args(["build", "--release", "--locked", "-p", "trimtabd", "--bin", "trimtabctl"]);
        cmd::shown_ok(&mut build)?;
    }
    let mut program = Command::new(workspace::target_dir().join("release/examples/cluster"));
    if let Some(part) = part {
        program.args(["--part", part]);
    }
    measured(program)
}

/// Runs a program with `--json` and reads the rows that it writes.
pub(super) fn measured(mut program: Command) -> Result<(Vec<Value>, bool)> {
    let rows = workspace::target_dir().join("bench-cluster.json");
    let status = cmd::shown(program.arg("--json").arg(&rows))?;
    match status.code() {
        Some(0 | 1) => Ok((super::read(&rows)?, status.success())),
        _ => bail!("the benchmark ended early ({status})"),
    }
}
