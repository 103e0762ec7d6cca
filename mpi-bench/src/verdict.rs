//! The result of `suite accept` as plain data, and its text.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

/// The `what` of a kernel that did not run or did not verify.
pub(crate) const KERNEL: &str = "kernel";
/// The fact in which a kernel that did not verify says where, as a list of [`Finding`].
pub(crate) const FAULTS: &str = "faults";

/// Pass or fail, and why.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Verdict {
    /// There are no findings.
    pub passed: bool,
    /// The share by which a rate could be below its reference.
    pub tolerance: f64,
    /// Nodes tested.
    pub nodes: usize,
    /// Links tested.
    pub links: usize,
    /// The reasons to fail.
    pub findings: Vec<Finding>,
    /// What is worth knowing, but no reason to fail.
    pub notes: Vec<String>,
}

/// One reason to fail.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Finding {
    /// One node, the two of a link, or none if it concerns groups of nodes or the whole run.
    pub nodes: Vec<String>,
    /// The figure, such as `compute`, or the key in `meta.nodes`.
    pub what: String,
    /// All of it in words, with the numbers.
    pub text: String,
}

impl Finding {
    /// A finding about the whole run.
    #[must_use]
    pub fn general(what: &str, text: String) -> Self {
        Self { nodes: Vec::new(), what: what.to_owned(), text }
    }

    /// A finding that reads `node: what text`.
    pub(crate) fn of_node(node: &str, what: &str, text: &str) -> Self {
        Self { nodes: vec![node.to_owned()], what: what.to_owned(), text: format!("{node}: {what} {text}") }
    }

    /// A finding for each link with this `fault`, from its paths' hosts and details; but only one if several links all meet in one node.
    pub(crate) fn of_paths(fault: &str, paths: impl Iterator<Item = ([String; 2], String)>) -> Vec<Self> {
        let links: BTreeMap<BTreeSet<String>, String> =
            paths.map(|(ends, detail)| (ends.into(), detail)).collect();
        let finding = |nodes: Vec<String>, more: String| Self {
            text: format!("{}: {fault}{more}", nodes.join(" - ")),
            nodes,
            what: KERNEL.to_owned(),
        };
        if let Some((ends, detail)) = links.first_key_value().filter(|_| links.len() > 1)
            && let Some(node) = ends.iter().find(|node| links.keys().all(|ends| ends.contains(*node)))
        {
            return vec![finding(
                vec![node.clone()],
                format!(" on {} of its links; for example, {detail}", links.len()),
            )];
        }
        links
            .into_iter()
            .map(|(ends, detail)| finding(ends.into_iter().collect(), format!(": {detail}")))
            .collect()
    }
}

/// The most findings, and notes, on a screen.
const LINES: usize = 20;

impl Verdict {
    /// `PASS` or `FAIL`, with what was tested.
    #[must_use]
    pub fn headline(&self) -> String {
        let Self { nodes, links, .. } = self;
        let named = |len: usize| {
            let all = self.findings.iter().map(|finding| &finding.nodes);
            all.filter(|nodes| nodes.len() == len).collect::<BTreeSet<_>>().len()
        };
        // A test with damaged messages has no figures, so its links are not counted.
        let links = named(2).max(*links);
        let word = if self.passed { "PASS" } else { "FAIL" };
        if *nodes == 0 {
            return format!("{word}: the run ended before the nodes could be compared");
        }
        let others = if named(0) > 0 { ", and there are other faults" } else { "" };
        let percent = (1e3 * self.tolerance).round() / 10.0;
        format!(
            "{word}: {} of {nodes} nodes and {} of {links} links stand out (tolerance {percent} %){others}",
            named(1),
            named(2)
        )
    }

    /// The notes, the findings and the headline. Unless `all`, long lists are cut short.
    #[must_use]
    pub fn text(&self, all: bool) -> String {
        let list = |mut lines: Vec<String>| {
            if !all && lines.len() > LINES {
                let more = lines.split_off(LINES).len();
                lines.push(format!("... and {more} more, which the JSON file and `show -v` have"));
            }
            lines.into_iter().map(|line| line + "\n").collect::<String>()
        };
        let notes = list(self.notes.iter().map(|note| format!("note: {note}")).collect());
        let findings = list(self.findings.iter().map(|finding| finding.text.clone()).collect());
        format!("{notes}{findings}{}\n", self.headline())
    }
}
