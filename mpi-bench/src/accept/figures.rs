//! The figures that decide, and where a result file has them.
//!
//! A node counts with the mean of its laps: where the speed wanders, as in a guest, the best lap is luck. A link has a fixed limit and
//! can only be disturbed, so its best lap counts.

use std::collections::BTreeMap;

use crate::document::Document;
use crate::result::{Facts, Row};

/// A figure of every node, or of every link.
#[derive(Debug)]
pub(super) struct Kind {
    pub(super) what: &'static str,
    kernel: &'static str,
    /// The first of these that a run has counts.
    metrics: &'static [&'static str],
    pub(super) is_link: bool,
    /// Lower is better.
    pub(super) is_time: bool,
}

/// What a link can carry.
pub(super) const BANDWIDTH: Kind = Kind { metrics: &["pair_best", "pair"], ..LOADED };
/// What it carries beside the other pairs of its round.
pub(super) const LOADED: Kind =
    Kind { what: "link bandwidth", kernel: "net-matrix", metrics: &["pair"], is_link: true, is_time: false };

pub(super) static KINDS: [Kind; 4] = [
    Kind { what: "compute", kernel: "dgemm", metrics: &["gflops"], is_link: false, is_time: false },
    Kind { what: "memory bandwidth", kernel: "stream", metrics: &["triad"], is_link: false, is_time: false },
    BANDWIDTH,
    Kind {
        what: "link latency",
        kernel: "net-matrix",
        metrics: &["pair_latency"],
        is_link: true,
        is_time: true,
    },
];

/// The values of one [`Kind`] in one run.
#[derive(Debug, Clone)]
pub(super) struct Figure<'a> {
    pub(super) kind: &'static Kind,
    pub(super) unit: &'a str,
    /// The parameters that two runs must share.
    pub(super) params: Facts,
    /// By a node's name, or by the two of a link in alphabetical order. Never empty.
    pub(super) values: BTreeMap<Vec<&'a str>, f64>,
}

impl Kind {
    pub(super) fn metric(&self, is_there: impl Fn(&str) -> bool) -> Option<&'static str> {
        self.metrics.iter().copied().find(|metric| is_there(metric))
    }

    /// `None` if the run has no verified value.
    pub(super) fn of<'a>(&'static self, run: &'a Document) -> Option<Figure<'a>> {
        let (unit, mut params, values): (_, _, BTreeMap<_, _>) = if self.is_link {
            let metric = self.metric(|metric| run.results.iter().any(|row| row.metric == metric))?;
            let rows = || run.results.iter().filter(|row| row.name == self.kernel && row.metric == metric);
            let first = rows().next()?;
            let mut links = BTreeMap::new();
            // With `between=ranks` two nodes have several pairs, of which the worst counts.
            for (ends, value) in rows().filter_map(|row| self.link(row)) {
                let worst: &mut f64 = links.entry(ends).or_insert(value);
                *worst = if self.is_time { worst.max(value) } else { worst.min(value) };
            }
            (&first.unit, first.params.clone(), links)
        } else {
            let spread =
                run.spreads.iter().find(|it| it.name == self.kernel && it.metric == self.metrics[0])?;
            let nodes = spread
                .nodes
                .iter()
                .filter_map(|node| Some((vec![node.node.as_str()], node.slowest_rank_value?)));
            (&spread.unit, spread.params.clone(), nodes.collect())
        };
        params.retain(|key, _| {
            !matches!(key.as_str(), "from" | "to" | "from_host" | "to_host" | "ends" | "rounds")
        });
        (!values.is_empty()).then_some(Figure { kind: self, unit, params, values })
    }

    fn link<'a>(&self, row: &'a Row) -> Option<(Vec<&'a str>, f64)> {
        let host = |key: &str| row.params.get(key)?.as_str();
        let (from, to) = (host("from_host")?, host("to_host")?);
        let best = row.samples.iter().copied().reduce(self.better())?;
        (from != to).then(|| (vec![from.min(to), from.max(to)], best))
    }

    /// Picks the better of two values.
    pub(super) fn better(&self) -> fn(f64, f64) -> f64 {
        if self.is_time { f64::min } else { f64::max }
    }

    /// The median, or the better of the two in the middle. `values` is not empty.
    pub(super) fn typical(&self, values: impl Iterator<Item = f64>) -> f64 {
        let mut sorted: Vec<f64> = values.collect();
        sorted.sort_by(|a, b| if self.is_time { a.total_cmp(b) } else { b.total_cmp(a) });
        sorted[(sorted.len() - 1) / 2]
    }
}

impl<'a> Figure<'a> {
    /// What a healthy node or link has. Not the median of all links: a third of the nodes have most of those.
    pub(super) fn reference(&self) -> f64 {
        self.kind.typical(self.by_node().into_values())
    }

    /// What the typical node has on its best link, which stays within its rack.
    pub(super) fn top(&self) -> f64 {
        self.kind.typical(
            self.all_by_node().into_values().filter_map(|all| all.into_iter().reduce(self.kind.better())),
        )
    }

    /// Each node's value, or the typical one of its links.
    pub(super) fn by_node(&self) -> BTreeMap<&'a str, f64> {
        self.all_by_node().into_iter().map(|(node, all)| (node, self.kind.typical(all.into_iter()))).collect()
    }

    fn all_by_node(&self) -> BTreeMap<&'a str, Vec<f64>> {
        let mut nodes: BTreeMap<&str, Vec<f64>> = BTreeMap::new();
        for (ends, value) in &self.values {
            ends.iter().for_each(|end| nodes.entry(end).or_default().push(*value));
        }
        nodes
    }
}
