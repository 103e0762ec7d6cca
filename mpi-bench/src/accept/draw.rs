//! The charts of `suite accept`: a bar for each node, and a heat map of the links.

use std::collections::{BTreeMap, BTreeSet};

use trimtab_stats::chart::{Axis, Bar, Chart, Group, Plot};

use super::figures::{Figure, KINDS};
use crate::document::Document;
use crate::heat_map;
use crate::verdict::Verdict;

/// The most bars in a chart.
const BARS: usize = 40;

/// The charts of a run; none unless it has a verdict.
#[must_use]
pub fn charts(run: &Document) -> Vec<Chart> {
    let Some(verdict) = &run.acceptance else { return Vec::new() };
    let figures = KINDS.iter().filter_map(|kind| kind.of(run));
    figures.flat_map(|figure| [Some(bars(&figure, verdict)), links(&figure)]).flatten().collect()
}

fn file_name(figure: &Figure<'_>) -> String {
    format!("accept-{}", figure.kind.what.replace(' ', "-"))
}

/// The nodes that stand out come first, and then the others from the worst on.
fn bars(figure: &Figure<'_>, verdict: &Verdict) -> Chart {
    let kind = figure.kind;
    let own = verdict.findings.iter().filter(|finding| finding.what == kind.what && finding.nodes.len() == 1);
    let named: BTreeSet<&str> = own.map(|finding| finding.nodes[0].as_str()).collect();
    let mut nodes: Vec<(&str, f64)> = figure.by_node().into_iter().collect();
    nodes.sort_by(|a, b| if kind.is_time { b.1.total_cmp(&a.1) } else { a.1.total_cmp(&b.1) });
    nodes.sort_by_key(|(node, _)| !named.contains(node));
    let group = |&(node, value): &(&str, f64)| {
        let bar = |stands_out| (named.contains(node) == stands_out).then_some(Bar { value, ci95: None });
        Group { name: node.to_owned(), bars: vec![bar(false), bar(true)] }
    };
    let of = if kind.is_link { "the median of its links" } else { "its slowest rank" };
    let most =
        if nodes.len() > BARS { format!(", the worst {BARS} of {}", nodes.len()) } else { String::new() };
    Chart {
        name: file_name(figure),
        title: format!("Each node's {}: {of}{most}", kind.what),
        plot: Plot::Bars {
            value: Axis::linear(figure.unit),
            series: vec!["within the tolerance".to_owned(), "stands out".to_owned()],
            groups: nodes.iter().take(BARS).map(group).collect(),
        },
    }
}

fn links(figure: &Figure<'_>) -> Option<Chart> {
    let kind = Some(figure.kind).filter(|kind| kind.is_link)?;
    let mut names: Vec<&str> = figure.by_node().into_keys().collect();
    // n2 before n10.
    names.sort_by_key(|name| name.len());
    let places: BTreeMap<&str, usize> = names.iter().copied().zip(0..).collect();
    let ends: Vec<_> =
        (1..).zip(&names).map(|(at, name): (usize, _)| (at.to_string(), format!("{name} ({at})"))).collect();
    let pairs = figure.values.iter().map(|(ends, value)| (places[ends[0]], places[ends[1]], *value));
    let worse = if kind.is_time { f64::max } else { f64::min };
    Some(Chart {
        name: file_name(figure) + "-map",
        title: format!("The {} between nodes", kind.what),
        plot: heat_map::of_pairs(("node", figure.unit), &ends, pairs, worse),
    })
}
