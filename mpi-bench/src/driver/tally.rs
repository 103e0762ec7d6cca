//! Keeps each rank's figures over the laps of the Star variant, on rank 0.

use crate::kernel::{Reading, Spec};
use crate::nodes::Nodes;
use crate::result::Row;
use crate::spread::{NodeValue, Spread};

/// One rank's values of one reading.
#[derive(Debug, Clone, Copy)]
struct Laps {
    count: u32,
    sum: f64,
    min: f64,
    max: f64,
}

const NONE: Laps = Laps { count: 0, sum: 0.0, min: f64::INFINITY, max: f64::NEG_INFINITY };

/// By reading, then by rank.
#[derive(Debug, Default)]
pub(super) struct Tally(Vec<Vec<Laps>>);

impl Tally {
    /// Adds one lap of one rank.
    pub(super) fn add(&mut self, rank: usize, readings: &[Reading]) {
        self.0.resize(self.0.len().max(readings.len()), Vec::new());
        for (ranks, &Reading { value, .. }) in self.0.iter_mut().zip(readings) {
            ranks.resize(ranks.len().max(rank + 1), NONE);
            let Laps { count, sum, min, max } = ranks[rank];
            ranks[rank] =
                Laps { count: count + 1, sum: sum + value, min: min.min(value), max: max.max(value) };
        }
    }

    /// The spread of each verified row. The rows are in the order of the readings.
    pub(super) fn spreads(&self, spec: &Spec, rows: &[Row], nodes: &Nodes) -> Vec<Spread> {
        let of_row = |(row, ranks): (&Row, &Vec<Laps>)| {
            let metric = spec.metrics.iter().find(|metric| metric.name == row.metric)?;
            spread(row, metric.higher_is_better, ranks, (&nodes.names, &nodes.of_rank))
        };
        rows.iter().zip(&self.0).filter(|(row, _)| row.verified).filter_map(of_row).collect()
    }
}

fn spread(
    row: &Row,
    higher_is_better: bool,
    ranks: &[Laps],
    (names, of_rank): (&[String], &[usize]),
) -> Option<Spread> {
    let worse = if higher_is_better { f64::min } else { f64::max };
    let mut means: Vec<(usize, f64)> = Vec::new();
    // Ranks, the sum of their means, and the worst of their best laps.
    let mut nodes = vec![(0u32, 0.0, f64::NAN); names.len()];
    for (rank, laps) in ranks.iter().enumerate().filter(|(_, laps)| laps.count > 0) {
        let (mean, best) =
            (laps.sum / f64::from(laps.count), if higher_is_better { laps.max } else { laps.min });
        let node = &mut nodes[of_rank[rank]];
        *node = (node.0 + 1, node.1 + mean, worse(node.2, best));
        means.push((rank, mean));
    }
    let low = means.iter().min_by(|a, b| a.1.total_cmp(&b.1))?;
    let high = means.iter().max_by(|a, b| a.1.total_cmp(&b.1))?;
    let slowest_rank = if higher_is_better { low.0 } else { high.0 };
    let value = |(name, (ranks, sum, slowest_rank_best_lap)): (&String, (u32, f64, f64))| {
        (ranks > 0).then(|| NodeValue {
            node: name.clone(),
            value: sum / f64::from(ranks),
            slowest_rank_best_lap,
        })
    };
    Some(Spread {
        name: row.name.clone(),
        metric: row.metric.clone(),
        unit: row.unit.clone(),
        params: row.params.clone(),
        min: low.1,
        mean: means.iter().map(|(_, mean)| mean).sum::<f64>() / means.len() as f64,
        max: high.1,
        slowest_rank,
        slowest_node: names[of_rank[slowest_rank]].clone(),
        nodes: names.iter().zip(nodes).filter_map(value).collect(),
    })
}

#[cfg(test)]
mod tests {
    use super::{Reading, Tally, spread};
    use crate::keys::tests::row;

    #[test]
    fn ranks_and_nodes_keep_their_values_in_either_direction() {
        let mut tally = Tally::default();
        for lap in [[10.0, 10.0, 2.0, 8.0], [10.0, 14.0, 6.0, 8.0]] {
            (0..).zip(lap).for_each(|(rank, value)| tally.add(rank, &[Reading::new("x", value)]));
        }
        let names = ["a", "b"].map(str::to_owned);
        let of = |higher| spread(&row("x", 1, &[1.0]), higher, &tally.0[0], (&names, &[0, 0, 1, 1])).unwrap();
        for (higher, slowest, best_laps) in
            [(true, "rank 2 on b", [10.0, 6.0]), (false, "rank 1 on a", [10.0, 8.0])]
        {
            let spread = of(higher);
            assert_eq!((spread.min, spread.mean, spread.max), (4.0, 8.5, 12.0));
            assert_eq!(spread.slowest().as_deref(), Some(slowest));
            let nodes: Vec<_> = spread.nodes.iter().map(|n| (n.value, n.slowest_rank_best_lap)).collect();
            assert_eq!(nodes, [(11.0, best_laps[0]), (6.0, best_laps[1])]);
        }
    }
}
