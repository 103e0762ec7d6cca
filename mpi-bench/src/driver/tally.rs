//! Keeps each rank's figures over the laps of the Star variant, on rank 0.

use std::collections::BTreeMap;

use trimtab_stats::sample::Summary;

use crate::kernel::{Reading, Spec};
use crate::nodes::Nodes;
use crate::result::Row;
use crate::spread::{NodeValue, Spread};

/// One rank's values of one reading.
#[derive(Debug, Clone, Copy, Default)]
struct Laps {
    count: u32,
    sum: f64,
    squares: f64,
}

impl Laps {
    fn summary(self) -> Summary {
        let (n, mean) = (f64::from(self.count), self.sum / f64::from(self.count));
        let variance = (self.squares - n * mean * mean).max(0.0) / (n - 1.0).max(1.0);
        Summary { n: self.count as usize, mean, sd: variance.sqrt() }
    }
}

/// Widens the 95 % interval, since many ranks are looked at after every lap.
const CAUTION: f64 = 1.5;

/// By reading, then by rank.
#[derive(Debug, Default)]
pub(super) struct Tally(Vec<Vec<Laps>>);

impl Tally {
    /// Adds one lap of one rank.
    pub(super) fn add(&mut self, rank: usize, readings: &[Reading]) {
        self.0.resize(self.0.len().max(readings.len()), Vec::new());
        for (ranks, &Reading { value, .. }) in self.0.iter_mut().zip(readings) {
            ranks.resize(ranks.len().max(rank + 1), Laps::default());
            let Laps { count, sum, squares } = ranks[rank];
            ranks[rank] = Laps { count: count + 1, sum: sum + value, squares: squares + value * value };
        }
    }

    /// Whether it is clear of every node if its slowest rank is more than `tolerance` below the median of those, in this reading.
    pub(super) fn is_clear(&self, reading: usize, tolerance: f64, node_of_rank: &[usize]) -> bool {
        let mut slowest: BTreeMap<usize, Summary> = BTreeMap::new();
        for (rank, node) in
            self.0.get(reading).into_iter().flatten().map(|laps| laps.summary()).zip(node_of_rank)
        {
            let known = slowest.entry(*node).or_insert(rank);
            *known = if rank.mean < known.mean { rank } else { *known };
        }
        let mut means: Vec<f64> = slowest.values().map(|rank| rank.mean).collect();
        means.sort_by(f64::total_cmp);
        // Of two in the middle the better counts, as in the verdict.
        let limit = (1.0 - tolerance) * means.get(means.len() / 2).unwrap_or(&0.0);
        slowest
            .values()
            .all(|rank| rank.half_width().is_some_and(|half| (rank.mean - limit).abs() >= CAUTION * half))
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
    // Ranks, the sum of their means, and the worst of those.
    let mut nodes = vec![(0u32, 0.0, f64::NAN); names.len()];
    for (rank, laps) in ranks.iter().enumerate().filter(|(_, laps)| laps.count > 0) {
        let mean = laps.summary().mean;
        let node = &mut nodes[of_rank[rank]];
        *node = (node.0 + 1, node.1 + mean, worse(node.2, mean));
        means.push((rank, mean));
    }
    let low = means.iter().min_by(|a, b| a.1.total_cmp(&b.1))?;
    let high = means.iter().max_by(|a, b| a.1.total_cmp(&b.1))?;
    let slowest_rank = if higher_is_better { low.0 } else { high.0 };
    let value = |(name, (ranks, sum, slowest)): (&String, (u32, f64, f64))| {
        (ranks > 0).then(|| NodeValue {
            node: name.clone(),
            value: sum / f64::from(ranks),
            slowest_rank_value: Some(slowest),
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
    fn noisy_ranks_need_more_laps_to_be_told_from_a_slow_one() {
        let laps_needed = |noise: f64, third: f64| {
            let mut tally = Tally::default();
            (1..100).find(|lap| {
                let wobble = if lap % 2 == 0 { noise } else { -noise };
                (0..)
                    .zip([100.0, 100.0, third])
                    .for_each(|(rank, value)| tally.add(rank, &[Reading::new("x", value + wobble)]));
                tally.is_clear(0, 0.08, &[0, 1, 2])
            })
        };
        assert_eq!([85.0, 100.0].map(|third| laps_needed(0.1, third)), [Some(2); 2]);
        assert!(laps_needed(10.0, 85.0).is_some_and(|laps| (15..30).contains(&laps)));
        assert_eq!(laps_needed(1.0, 92.0), None, "on the limit");
    }

    #[test]
    fn ranks_and_nodes_keep_their_values_in_either_direction() {
        let mut tally = Tally::default();
        for lap in [[10.0, 10.0, 2.0, 8.0], [10.0, 14.0, 6.0, 8.0]] {
            (0..).zip(lap).for_each(|(rank, value)| tally.add(rank, &[Reading::new("x", value)]));
        }
        let names = ["a", "b"].map(str::to_owned);
        let of = |higher| spread(&row("x", 1, &[1.0]), higher, &tally.0[0], (&names, &[0, 0, 1, 1])).unwrap();
        for (higher, slowest, worst) in
            [(true, "rank 2 on b", [10.0, 4.0]), (false, "rank 1 on a", [12.0, 8.0])]
        {
            let spread = of(higher);
            assert_eq!((spread.min, spread.mean, spread.max), (4.0, 8.5, 12.0));
            assert_eq!(spread.slowest().as_deref(), Some(slowest));
            let nodes: Vec<_> =
                spread.nodes.iter().map(|n| (n.value, n.slowest_rank_value.unwrap())).collect();
            assert_eq!(nodes, [(11.0, worst[0]), (6.0, worst[1])]);
        }
    }
}
