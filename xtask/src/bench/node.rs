//! `cargo xtask bench node [--part NAME]`: the knobs other than placement and priority on a real libvirt host, and
//! bottleneck classification on simulated hosts.

use super::{Group, hosts, scenario};
use crate::setup::Consent;
use anyhow::{Result, bail};
use serde_json::Value;
use trimtab_stats::row::Bound::AtLeast;

/// Parts of trimtab-measure.
const LIVE: [&str; 14] = [
    "gang",
    "disk",
    "memory",
    "not-full",
    "lending",
    "cpu-limit",
    "beside",
    "interval",
    "named",
    "job",
    "rules",
    "busy-neighbour",
    "busy-gang",
    "busy-disk",
];
const SIMULATED: &str = "simulated";

/// The simulation's figures and their bounds.
const ROWS: [hosts::Wanted; 2] = [
    ("bottleneck.simulated", "bottleneck named right, 10,000 simulated hosts", AtLeast(97.0), "%"),
    (
        "habits.known",
        "windows beside neighbours that are known as the load that they are alone, simulated",
        AtLeast(90.0),
        "%",
    ),
];

/// Runs one part, or all. Returns the rows and whether every bound is met.
pub(super) fn run(part: Option<&str>, consent: Consent) -> Result<(Vec<Value>, bool)> {
    let wanted = |name: &str| part.is_none_or(|part| part == name);
    if !LIVE.iter().chain([&SIMULATED]).any(|name| wanted(name)) {
        bail!("the group node has no such part, but {}, {SIMULATED}", LIVE.join(", "));
    }
    let (mut rows, mut all_met) = (Vec::new(), true);
    if wanted(SIMULATED) {
        (rows, all_met) = hosts::simulate("names_of_many_hosts", 10_000, &ROWS)?;
    }
    let parts: Vec<&str> =
        LIVE.into_iter().filter(|name| wanted(name)).flat_map(|name| ["--part", name]).collect();
    if !parts.is_empty() {
        let (live, met) = scenario(Group::Node, &parts, consent)?;
        rows.extend(live);
        all_met &= met;
    }
    Ok((rows, all_met))
}
