//! The verdict of `suite accept`: which nodes and links stand out from their peers or from a stored run, or miss a limit.
//! It needs nothing but result files.

mod draw;
mod endurance;
mod figures;
mod groups;
mod judge;
mod junit;
mod limits;
mod makeup;
mod noise;
#[cfg(test)]
mod tests;

pub use draw::charts;
pub use judge::links_are_clear;
pub(crate) use junit::junit;
pub(crate) use limits::Limits;

use crate::document::Document;
use crate::verdict::{Finding, KERNEL, Verdict};
use figures::KINDS;

/// How much slower than the reference a node or link may be by default.
pub const TOLERANCE: f64 = 0.08;

/// The key in `meta` that says whether the nodes were tested in turns, as guests that share hosts are.
pub(crate) const IN_TURNS: &str = "in_turns";

/// Whether a run has what [`judge()`] compares with.
#[must_use]
pub fn is_reference(stored: &Document) -> bool {
    let mut nodes = stored.spreads.iter().flat_map(|spread| &spread.nodes);
    stored.acceptance.as_ref().is_some_and(|verdict| verdict.nodes > 0)
        && nodes.all(|node| node.slowest_rank_value.is_some())
}

/// Whether a run has measured HPL on each node.
pub(crate) fn has_hpl(run: &Document) -> bool {
    figures::HPL.is_due(run)
}

/// Judges a run. `failures` are the messages of kernels that did not run or did not verify.
#[must_use]
pub fn judge(run: &Document, stored: Option<&Document>, tolerance: f64, failures: &[String]) -> Verdict {
    judge_with(
        run,
        stored,
        tolerance,
        failures.iter().map(|text| Finding::general(KERNEL, text.clone())).collect(),
    )
}

/// As [`judge()`], with failures that may name their nodes.
pub(crate) fn judge_with(
    run: &Document,
    stored: Option<&Document>,
    tolerance: f64,
    mut findings: Vec<Finding>,
) -> Verdict {
    let nodes = makeup::nodes(run).len();
    let limits = Limits::of(run);
    let (faults, mut notes) = endurance::faults(run, &limits);
    findings.extend(faults.into_iter().chain(makeup::against_limits(run, &limits)));
    if nodes < 2 && stored.is_none() && limits == Limits::default() {
        let text = "all ranks are on one node, which has no peers: start them on several, or give --against or --limits";
        findings.push(Finding::general("nodes", text.to_owned()));
    } else if nodes <= 2 && stored.is_none() && KINDS.iter().all(|kind| (kind.limit)(&limits).is_none()) {
        let one = if nodes == 2 { "link" } else { "node" };
        notes.push(format!("one {one} has no peers: --against compares it with a stored run"));
    }
    let skipped = KINDS.iter().filter(|kind| !kind.is_due(run));
    let skipped = skipped.filter(|kind| stored.is_some_and(|stored| kind.of(stored).is_some()));
    notes.extend(skipped.map(|kind| format!("only the stored run has {}", kind.what)));
    if nodes < 2 && limits.min_link_gbytes_s.or(limits.max_link_latency_us).is_some() {
        let text = "all ranks are on one node, so the limits on links cannot be checked";
        findings.push(Finding::general("links", text.to_owned()));
    }
    for kind in KINDS.iter().filter(|kind| kind.is_due(run)) {
        let Some(mut figure) = kind.of(run) else {
            findings.push(Finding::general(kind.what, format!("{} was not measured", kind.what)));
            continue;
        };
        findings.extend(judge::unmeasured(&figure, makeup::nodes(run).iter().map(makeup::name)));
        let (apart, rest) = groups::split(&figure, tolerance);
        if run.meta.get(IN_TURNS).is_some_and(|it| it == true) {
            // The guests of each host are such a group.
            notes.extend(apart.into_iter().map(|finding| finding.text));
        } else {
            findings.extend(apart);
            figure = rest;
        }
        let mut found = judge::against_peers(&figure, tolerance);
        match stored.map(|stored| (kind.of(stored), kind.is_due(stored))) {
            Some((Some(before), _)) => found.extend(judge::against_stored(&figure, &before, tolerance)),
            Some((None, true)) => {
                found.push(Finding::general(
                    kind.what,
                    format!("the stored run failed to measure {}", kind.what),
                ));
            }
            Some((None, false)) => notes.push(format!("the stored run has no {}", kind.what)),
            None => {}
        }
        if let Some(limit) = (kind.limit)(&limits) {
            found.extend(judge::against_limit(&figure.of_whole_nodes(run), limit));
        }
        findings.extend(found);
    }
    findings.extend(noise::straggler(run, tolerance));
    notes.extend(groups::oversubscription(run).into_iter().chain(noise::slowdown(run)));
    findings.extend(stored.and_then(|stored| groups::lost_capacity(run, stored, tolerance)));
    let (faults, remarks) = makeup::differences(run, stored, &limits);
    findings.extend(faults);
    notes.extend(remarks);
    let links = KINDS.iter().filter(|kind| kind.is_link).find_map(|kind| kind.of(run));
    let links = links.map_or(0, |figure| figure.values.len());
    Verdict { passed: findings.is_empty(), tolerance, nodes, links, findings, notes }
}
