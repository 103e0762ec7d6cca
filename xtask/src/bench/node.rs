//! `cargo xtask bench node [--part NAME]`: the knobs other than placement and priority on a real libvirt host, and
//! bottleneck classification on simulated hosts.

use super::{Group, hosts};
use crate::setup::Consent;
use anyhow::Result;
use serde_json::Value;
use trimtab_stats::row::Bound::AtLeast;

/// The one part that trimtab-measure does not have.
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

/// Runs one part, or all.
pub(super) fn run(part: Option<&str>, consent: Consent) -> Result<Vec<Value>> {
    let mut rows = Vec::new();
    if part.is_none_or(|part| part == SIMULATED) {
        rows = hosts::simulate("names_of_many_hosts", 10_000, &ROWS)?;
    }
    if part != Some(SIMULATED) {
        rows.extend(Group::Node.live(part, &[], consent)?);
    }
    Ok(rows)
}
