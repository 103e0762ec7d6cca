//! The figures that decide, and where a result file has them.
//!
//! A node counts with the mean of its laps: where the speed wanders, as in a guest, the best lap is luck. A link has a fixed limit and
//! can only be disturbed, so its best lap counts.

use std::collections::BTreeMap;

use super::{Limits, makeup};
use crate::burn_in::{self, BurnIn};
use crate::document::Document;
use crate::result::{Facts, Row};
use crate::spread::NODE_HPL;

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
    /// Its limit, which is that of a whole node or of a link.
    pub(super) limit: fn(&Limits) -> Option<f64>,
}

/// What a link can carry.
pub(super) const BANDWIDTH: Kind = Kind { metrics: &["pair_best", "pair"], ..LOADED };
/// What it carries beside the other pairs of its round.
pub(super) const LOADED: Kind = Kind {
    what: "link bandwidth",
    kernel: "net-matrix",
    metrics: &["pair"],
    is_link: true,
    is_time: false,
    limit: |it| it.min_link_gbytes_s,
};

pub(super) const HPL: Kind = Kind {
    what: "HPL",
    kernel: NODE_HPL,
    metrics: &["gflops"],
    is_link: false,
    is_time: false,
    limit: |it| it.min_hpl_gflops,
};

pub(super) static KINDS: [Kind; 6] = [
    Kind { what: "compute", kernel: "dgemm", limit: |it| it.min_dgemm_gflops, ..HPL },
    Kind {
        what: "memory bandwidth",
        kernel: "stream",
        metrics: &["triad"],
        limit: |it| it.min_triad_gbytes_s,
        ..HPL
    },
    HPL,
    Kind { what: "sustained HPL", kernel: burn_in::KEY, ..HPL },
    BANDWIDTH,
    Kind {
        what: "link latency",
        kernel: "net-matrix",
        metrics: &["pair_latency"],
        is_link: true,
        is_time: true,
        limit: |it| it.max_link_latency_us,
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
    /// Whether the ranks of a node produce the figure together.
    pub(super) fn is_of_node(&self) -> bool {
        [NODE_HPL, burn_in::KEY].contains(&self.kernel)
    }

    /// Whether this run was to measure it.
    pub(super) fn is_due(&self, run: &Document) -> bool {
        match self.kernel {
            NODE_HPL => (self.limit)(&Limits::of(run)).is_some() || self.is_in(run),
            burn_in::KEY => run.meta.contains_key(burn_in::KEY),
            _ => !self.is_link || makeup::nodes(run).len() > 1,
        }
    }

    fn is_in(&self, run: &Document) -> bool {
        run.spreads.iter().any(|it| it.name == self.kernel)
    }

    pub(super) fn misses(&self, (value, limit): (f64, f64)) -> bool {
        if self.is_time { value > limit } else { value < limit }
    }

    pub(super) fn metric(&self, is_there: impl Fn(&str) -> bool) -> Option<&'static str> {
        self.metrics.iter().copied().find(|metric| is_there(metric))
    }

    /// `None` if the run has no verified value.
    pub(super) fn of<'a>(&'static self, run: &'a Document) -> Option<Figure<'a>> {
        let (unit, mut params, values): (&str, _, BTreeMap<_, _>) = if self.is_link {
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
        } else if self.kernel == burn_in::KEY {
            let all = BurnIn::of(run);
            let rates: BTreeMap<_, _> = all.iter().map(|it| (it.node.as_str(), it.gflops)).collect();
            let names = makeup::nodes(run).iter().map(makeup::name);
            let nodes = names.filter_map(|name| Some((vec![name], (*rates.get(name)?)?)));
            ("GF/s", all.first()?.params.clone(), nodes.collect())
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
                && !crate::keys::INCIDENTAL.contains(&key.as_str())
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
    /// The figure as its limit means it: that of a node's slowest rank counts once for each rank.
    pub(super) fn of_whole_nodes(mut self, run: &'a Document) -> Self {
        for node in makeup::nodes(run).iter().filter(|_| !self.kind.is_of_node()) {
            if let Some(value) = self.values.get_mut(&[makeup::name(node)][..]) {
                *value *= node["ranks"].as_f64().unwrap_or(1.0);
            }
        }
        self
    }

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
