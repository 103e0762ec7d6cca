//! The charts of `suite accept`: a bar for each node and each bad link below those of the limits, a heat map of the links, and the course
//! of a burn-in.

use std::collections::{BTreeMap, BTreeSet};

use trimtab_stats::chart::{Axis, Bar, Chart, Group, Line, Mark, Panel, Plot, Tone};

use super::figures::{Figure, KINDS};
use super::{Limits, judge};
use crate::burn_in::BurnIn;
use crate::document::Document;
use crate::heat_map;
use crate::verdict::Verdict;

/// The most bars in a chart.
const BARS: usize = 40;
/// The most slow nodes that get a line.
const LINES: usize = 3;

/// The charts of a run; none unless it has a verdict.
#[must_use]
pub fn charts(run: &Document) -> Vec<Chart> {
    let Some(verdict) = &run.acceptance else { return Vec::new() };
    let figures = KINDS.iter().filter_map(|kind| kind.of(run));
    let drawn = figures.flat_map(|figure| [Some(bars(run, figure.clone(), verdict)), links(&figure)]);
    drawn.chain([course(run)]).flatten().collect()
}

fn file_name(figure: &Figure<'_>) -> String {
    format!("accept-{}", figure.kind.what.to_lowercase().replace(' ', "-"))
}

/// The series of a bar.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Series {
    Passes,
    Fails,
    Limit,
}

fn group(name: &str, value: f64, series: Series) -> Group {
    let bar = |it| (it == series).then_some(Bar { value, ci95: None });
    Group { name: name.to_owned(), bars: [Series::Passes, Series::Fails, Series::Limit].map(bar).into() }
}

/// The limits come first, then the nodes and links that stand out, and then the other nodes from the worst on.
fn bars<'a>(run: &'a Document, figure: Figure<'a>, verdict: &Verdict) -> Chart {
    let kind = figure.kind;
    let limit = (kind.limit)(&Limits::of(run));
    let figure = if limit.is_some() { figure.of_whole_nodes(run) } else { figure };
    let own = verdict.findings.iter().filter(|finding| finding.what == kind.what);
    let named: BTreeSet<String> = own.map(|finding| finding.nodes.join(" - ")).collect();
    let links = figure.values.iter().filter(|_| kind.is_link).map(|(ends, value)| (ends.join(" - "), *value));
    let mut all: Vec<(String, f64)> = links.filter(|(name, _)| named.contains(name)).collect();
    all.extend(figure.by_node().into_iter().map(|(node, value)| (node.to_owned(), value)));
    all.sort_by(|a, b| if kind.is_time { b.1.total_cmp(&a.1) } else { a.1.total_cmp(&b.1) });
    all.sort_by_key(|(name, _)| !named.contains(name));
    let of_peers =
        (figure.values.len() > 1).then(|| judge::bound(kind, verdict.tolerance, figure.reference()));
    let limits = [("limit", limit), ("limit by peers", of_peers)].into_iter();
    let limits = limits.filter_map(|(name, value)| Some(group(name, value?, Series::Limit)));
    let series = |name: &String, value: f64| {
        let fails = named.contains(name) || limit.is_some_and(|limit| kind.misses((value, limit)));
        if fails { Series::Fails } else { Series::Passes }
    };
    let of = match limit {
        _ if kind.is_link => ": the median of its links",
        _ if kind.is_of_node() => "",
        Some(_) => ": its slowest rank times its ranks",
        None => ": its slowest rank",
    };
    let most = if all.len() > BARS { format!(", the worst {BARS} of {}", all.len()) } else { String::new() };
    let side = if kind.is_time { "at most" } else { "at least" };
    Chart {
        name: file_name(&figure),
        title: format!("Each node's {}{of}{most}", kind.what),
        plot: Plot::Bars {
            value: Axis::linear(figure.unit),
            series: ["within the tolerance", "stands out", side].map(str::to_owned).into(),
            groups: limits
                .chain(all.iter().take(BARS).map(|(name, value)| group(name, *value, series(name, *value))))
                .collect(),
        },
    }
}

/// The slowest nodes of a burn-in and the fastest.
fn course(run: &Document) -> Option<Chart> {
    let mut nodes = BurnIn::of(run);
    let end = nodes.iter().map(|it| it.seconds).reduce(f64::max)?;
    nodes.sort_by(|a, b| a.gflops.unwrap_or(0.0).total_cmp(&b.gflops.unwrap_or(0.0)));
    let fastest = nodes.pop();
    let which =
        if nodes.len() > LINES { format!(": the {LINES} worst nodes and the best") } else { String::new() };
    let nodes: Vec<BurnIn> = nodes.into_iter().take(LINES).chain(fastest).collect();
    let mark = |it: &BurnIn| Mark {
        from: it.seconds,
        to: None,
        text: format!("{} fails", it.node),
        tone: Tone::Bad,
    };
    let marks = nodes.iter().filter(|it| it.fault.is_some()).map(mark).collect();
    let limit = Limits::of(run).min_hpl_gflops;
    let limit = limit.map(|it| Line { name: "limit".to_owned(), points: vec![(0.0, it), (end, it)] });
    let lines = nodes.into_iter().map(|it| Line { name: it.node, points: it.course }).chain(limit).collect();
    Some(Chart {
        name: "accept-burn-in".to_owned(),
        title: format!("HPL during the burn-in{which}"),
        plot: Plot::Lines {
            x: Axis::time("time"),
            panels: vec![Panel { y: Axis::linear("GF/s"), lines }],
            marks,
        },
    })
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
