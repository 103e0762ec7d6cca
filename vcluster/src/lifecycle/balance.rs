//! Decides whether moving a cluster's crowded nodes pays. Its ranks wait for each other, so it loses what its most crowded node loses.

use super::polling::Reports;
use super::time::Now;
use crate::order::{Crowded, HostState};
use crate::record::{NodeState, Record};

/// The time that moves win must be this many times their duration, for which the job is taken to stand still.
const MARGIN: u64 = 2;

/// The nodes to move, the most crowded first; none if the job will not run long enough to repay that.
pub(super) fn crowded<'a>(record: &Record, reports: &'a Reports, now: Now) -> Vec<&'a Crowded> {
    let nodes = record
        .nodes
        .iter()
        .filter(|node| node.state == NodeState::Up && reports.is(&node.host, HostState::Open));
    let mut all: Vec<&Crowded> = nodes
        .filter_map(|node| {
            reports.statuses.get(&node.host)?.crowded.as_ref().filter(|it| it.node == node.name)
        })
        .collect();
    all.sort_by_key(|it| std::cmp::Reverse(it.wait_percent));
    // Most jobs end long before their limit. One of this age is as likely as not to run as long again (Harchol-Balter and Downey, 1997).
    let age_s = now.unix_s.saturating_sub(record.started);
    let left_s = record.until.map_or(age_s, |until| until.saturating_sub(now.unix_s).min(age_s));
    let won_s = all.first().map_or(0, |it| left_s * u64::from(it.wait_percent) / 100);
    if won_s > MARGIN * all.iter().map(|it| u64::from(it.move_s)).sum::<u64>() { all } else { Vec::new() }
}
