//! The result of a burn-in as plain data: `meta.burn_in` of the JSON file.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use trimtab_stats::page::Table;
use trimtab_stats::text::short;

use crate::document::Document;
use crate::host::health::Health;
use crate::result::Facts;

/// The key in `meta`.
pub(crate) const KEY: &str = "burn_in";

/// The burn-in of one node.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct BurnIn {
    pub(crate) node: String,
    /// Those of HPL.
    pub(crate) params: Facts,
    pub(crate) seconds: f64,
    /// The rounds that were right.
    pub(crate) rounds: u64,
    /// The memory that holds the pattern.
    pub(crate) bytes: u64,
    /// The rate in the slowest quarter of the time, since a node may overheat late; `None` after a fault.
    pub(crate) gflops: Option<f64>,
    /// The end of each slice of the time in seconds, with its rate.
    pub(crate) course: Vec<(f64, f64)>,
    /// What has ended this node's burn-in early.
    pub(crate) fault: Option<String>,
    #[serde(flatten)]
    pub(crate) health: Health,
}

impl BurnIn {
    /// Those of a run's nodes; none if it had no burn-in.
    pub(crate) fn of(run: &Document) -> Vec<Self> {
        run.meta.get(KEY).and_then(|all| Vec::deserialize(all).ok()).unwrap_or_default()
    }

    fn gib(&self) -> f64 {
        self.bytes as f64 / f64::from(1 << 30)
    }
}

/// One line about all nodes.
pub(crate) fn line(nodes: &[BurnIn]) -> Option<String> {
    let range = |of: fn(&BurnIn) -> Option<f64>, unit: &str| {
        let [low, high] =
            [f64::min, f64::max].map(|pick| nodes.iter().filter_map(of).reduce(pick).map(short));
        let (low, high) = low.zip(high)?;
        Some(if low == high { format!("{low} {unit}") } else { format!("{low} to {high} {unit}") })
    };
    let parts = [
        Some(range(|it| Some(it.seconds), "s")?),
        range(|it| Some(it.rounds as f64), "rounds"),
        range(|it| Some(it.gib()), "GiB"),
        range(|it| it.gflops, "GF/s"),
        range(|it| Some(it.health.joules? / it.seconds), "W"),
    ];
    Some(format!("burn-in of each node: {}", parts.into_iter().flatten().collect::<Vec<_>>().join(", ")))
}

/// A row for each node, first those that a finding names.
pub(crate) fn table(run: &Document) -> Option<Table> {
    let mut nodes = Some(BurnIn::of(run)).filter(|nodes| !nodes.is_empty())?;
    let named: BTreeSet<&[String]> =
        run.acceptance.as_ref()?.findings.iter().map(|it| &it.nodes[..]).collect();
    let verdict = |it: &BurnIn| if named.contains(std::slice::from_ref(&it.node)) { "FAIL" } else { "pass" };
    nodes.sort_by_key(verdict);
    let head = [
        "node",
        "in the whole suite",
        "seconds",
        "rounds",
        "GiB",
        "GF/s",
        "corrected errors",
        "uncorrected errors",
        "throttle events",
        "Wh",
    ];
    let row = |it: &BurnIn| {
        let Health { corrected_errors, uncorrected_errors, throttle_events, joules } = it.health;
        let known = [
            it.node.clone(),
            verdict(it).to_owned(),
            format!("{:.0}", it.seconds),
            it.rounds.to_string(),
            short(it.gib()),
        ];
        let counts = [corrected_errors, uncorrected_errors, throttle_events].map(|n| Some(n?.to_string()));
        let others =
            [it.gflops.map(short)].into_iter().chain(counts).chain([joules.map(|j| short(j / 3600.0))]);
        known.into_iter().chain(others.map(|cell| cell.unwrap_or_else(|| "-".to_owned()))).collect()
    };
    Some(Table { head: head.map(str::to_owned).into(), rows: nodes.iter().map(row).collect() })
}
