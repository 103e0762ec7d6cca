//! How a figure of the Star variant differs between ranks and nodes.

use serde::{Deserialize, Serialize};
use trimtab_stats::text::significant;

use crate::result::Facts;

/// One metric of one kernel in the Star variant. A rank's value is the mean of its laps.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Spread {
    /// Kernel.
    pub name: String,
    /// Metric's name.
    pub metric: String,
    /// Metric's unit.
    pub unit: String,
    /// As in the metric's row.
    pub params: Facts,
    /// The lowest value of a rank.
    pub min: f64,
    /// The mean of the ranks.
    pub mean: f64,
    /// The highest value of a rank.
    pub max: f64,
    /// The rank with the worst value.
    pub slowest_rank: usize,
    /// Its node.
    pub slowest_node: String,
    /// Each node, in the order of `meta.nodes`.
    pub nodes: Vec<NodeValue>,
}

/// A node's part of a [`Spread`].
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct NodeValue {
    /// The node's name.
    pub node: String,
    /// The mean of its ranks.
    pub value: f64,
    /// The value of its worst rank, which shows a single slow core. Files of earlier versions lack it.
    pub slowest_rank_value: Option<f64>,
}

/// The kernel whose ranks all report the figures of their node.
pub(crate) const NODE_HPL: &str = "hpl-node";

/// Ranks that are closer together than this share have no slowest one worth naming.
const ALIKE: f64 = 0.02;

impl Spread {
    /// How far the lowest value is below the highest, from 0 to 1.
    #[must_use]
    pub fn gap(&self) -> f64 {
        if self.max > 0.0 { 1.0 - self.min / self.max } else { 0.0 }
    }

    /// `rank 2 on n1`; `None` if the ranks are alike.
    #[must_use]
    pub fn slowest(&self) -> Option<String> {
        (self.gap() > ALIKE).then(|| format!("rank {} on {}", self.slowest_rank, self.slowest_node))
    }

    /// One line with minimum, mean, maximum and the slowest rank.
    #[must_use]
    pub fn line(&self) -> String {
        let Self { name, metric, unit, .. } = self;
        let [min, mean, max] = [self.min, self.mean, self.max].map(significant);
        let slowest = self.slowest().map_or_else(String::new, |who| format!("; slowest: {who}"));
        let each = if name == NODE_HPL { "node" } else { "rank" };
        format!("{name} {metric} of each {each}: min {min}, mean {mean}, max {max} {unit}{slowest}")
    }
}
