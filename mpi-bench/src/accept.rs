//! The verdict of `suite accept`: which nodes and links stand out from their peers, or from a stored run. It needs
//! nothing but result files.

mod draw;
mod figures;
mod judge;
mod makeup;
#[cfg(test)]
mod tests;

pub use draw::charts;
pub use judge::links_are_clear;

use crate::document::Document;
use crate::verdict::{Finding, Verdict};
use figures::KINDS;

/// How much slower than the reference a node or link may be by default.
pub const TOLERANCE: f64 = 0.08;

/// Whether a run has what [`judge()`] compares with.
#[must_use]
pub fn is_reference(stored: &Document) -> bool {
    let mut nodes = stored.spreads.iter().flat_map(|spread| &spread.nodes);
    stored.acceptance.is_some() && nodes.all(|node| node.slowest_rank_value.is_some())
}

/// Judges a run. `failures` are the messages of kernels that did not run or did not verify.
#[must_use]
pub fn judge(run: &Document, stored: Option<&Document>, tolerance: f64, failures: &[String]) -> Verdict {
    let mut findings: Vec<Finding> =
        failures.iter().map(|text| Finding::general("kernel", text.clone())).collect();
    let nodes = makeup::nodes(run).len();
    let mut notes = Vec::new();
    if nodes < 2 && stored.is_none() {
        notes.push("one node has no peers: --against compares it with a stored run".to_owned());
    }
    if nodes == 2 && stored.is_none() {
        notes.push("one link has no peers: --against compares it with a stored run".to_owned());
    }
    for kind in KINDS.iter().filter(|kind| nodes > 1 || !kind.is_link) {
        let Some(figure) = kind.of(run) else {
            findings.push(Finding::general(kind.what, format!("{} was not measured", kind.what)));
            continue;
        };
        let mut found = judge::against_peers(&figure, tolerance);
        match stored.map(|stored| kind.of(stored)) {
            Some(Some(before)) => found.extend(judge::against_stored(&figure, &before, tolerance)),
            Some(None) => notes.push(format!("the stored run has no {}", kind.what)),
            None => {}
        }
        findings.extend(found);
    }
    let (faults, remarks) = makeup::differences(run, stored);
    findings.extend(faults);
    notes.extend(remarks);
    let links = KINDS.iter().filter(|kind| kind.is_link).find_map(|kind| kind.of(run));
    let links = links.map_or(0, |figure| figure.values.len());
    Verdict { passed: findings.is_empty(), tolerance, nodes, links, findings, notes }
}
