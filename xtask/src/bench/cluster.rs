//! `cargo xtask bench cluster [--part NAME]`: many hosts in virtual time, planning cost, and three real hosts. The
//! measurements come from trimtab-sim's `cluster` example and trimtab-measure.

use super::Group;
use crate::setup::{Consent, Purpose};
use crate::{cmd, workspace};
use anyhow::Result;
use serde_json::Value;
use std::process::Command;

/// The parts that trimtab-measure has.
const LIVE: [&str; 6] = ["live", "moves", "disks", "balance", "health", "health-cost"];

/// Runs one part or all.
pub(super) fn run(part: Option<&str>, consent: Consent) -> Result<Vec<Value>> {
    let mut rows = Vec::new();
    if part.is_none_or(|part| !LIVE.contains(&part)) {
        rows = simulated(part)?;
    }
    if part.is_none_or(|part| LIVE.contains(&part)) {
        let storage = part.is_none_or(|part| part == "disks").then_some(Purpose::Storage);
        rows.extend(Group::Cluster.live(part, storage.as_slice(), consent)?);
    }
    Ok(rows)
}

fn simulated(part: Option<&str>) -> Result<Vec<Value>> {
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
    Group::Cluster.rows_of(&mut program)
}
