//! Names the node that the others wait for, from the rows of `noise-allreduce`.
//!
//! In each round, one node has delayed the others most. If the nodes are alike, each has the same chance to be that one, however noisy
//! they all are. So a node's count of such rounds is binomial, and needs no model of the noise. So is its count of such laps, which
//! shows noise that is too rare for the rounds.

use trimtab_stats::sample::median;

use crate::result::Row;
use crate::verdict::Finding;

/// The kernel.
pub(crate) const KERNEL: &str = "noise-allreduce";
/// A node's metric: the percentage of the time that the others waited for it alone.
pub(crate) const DELAY: &str = "delay";
/// A node's metric: the rounds in which its delay was the largest.
pub(crate) const WORST_ROUNDS: &str = "worst_rounds";
/// The parameter of those rows that has the node's name.
pub(crate) const NODE: &str = "node";

/// The most that the chance may be of naming any node of a cluster whose nodes are alike.
const FALSE_ALARMS: f64 = 1e-3;

/// The percentage of the time that a node may cost beyond the median node. No two nodes are quite alike, and enough rounds show
/// any difference.
pub(crate) const HARMLESS: f64 = 0.5;

/// The node that is the worst more often than chance explains, if it costs over `harmless` percent more than the median of the others.
///
/// A node's delay is the median of its laps, so that one passing disturbance blames nobody.
pub(crate) fn find(rows: &[Row], harmless: f64) -> Option<Finding> {
    let of = |metric| rows.iter().filter(move |row| row.name == KERNEL && row.metric == metric);
    let counts: Vec<u64> = of(WORST_ROUNDS).map(|row| row.samples.iter().sum::<f64>() as u64).collect();
    let nodes: Vec<&Row> = of(DELAY).collect();
    let mut delays: Vec<f64> =
        nodes.iter().map(|row| row.value.and(median(&row.samples))).collect::<Option<_>>()?;
    let at = (0..delays.len()).max_by(|a, b| delays[*a].total_cmp(&delays[*b]))?;
    let (delay, usual) = (delays.remove(at), median(&delays)?);
    let laps = &nodes[at].samples;
    let leads = |(lap, mine): &(usize, &f64)| {
        nodes.iter().filter(|row| row.samples.get(*lap) >= Some(mine)).count() == 1
    };
    let times = [
        (*counts.get(at)?, counts.iter().sum(), "rounds"),
        (laps.iter().enumerate().filter(leads).count() as u64, laps.len() as u64, "laps"),
    ];
    let (chance, tests) = (1.0 / nodes.len() as f64, (times.len() * nodes.len()) as f64);
    let (worst, all, what) = times
        .into_iter()
        .find(|(worst, all, _)| tests * chance_of_at_least(*worst, *all, chance) <= FALSE_ALARMS)?;
    let text = format!(
        "makes the others wait {delay:.2} % of the time (its peers {usual:.2} %), and was the worst in {worst} of {all} {what}"
    );
    let node = nodes[at].params.get(NODE)?.as_str()?;
    (delay - usual > harmless).then(|| Finding::of_node(node, "noise", &text))
}

/// The upper tail of the binomial distribution. The terms are logarithms, since they underflow with many nodes or rounds.
fn chance_of_at_least(hits: u64, tries: u64, chance: f64) -> f64 {
    let (mut term, mut sum) = (tries as f64 * chance.ln(), 0.0);
    for k in (hits..=tries).rev() {
        sum += term.exp();
        term += (k as f64 / (tries - k + 1) as f64 * (1.0 - chance) / chance).ln();
    }
    sum
}

#[cfg(test)]
pub(crate) mod tests {
    use super::{DELAY, FALSE_ALARMS, HARMLESS, KERNEL, NODE, WORST_ROUNDS, chance_of_at_least, find};
    use crate::keys::tests::row;
    use crate::result::Row;
    use crate::rng::Rng;

    /// The rows of nodes n0, n1 and so on, from the delay and the count of each.
    pub(crate) fn rows(nodes: &[(f64, f64)]) -> Vec<Row> {
        let of = |(n, (delay, count)): (usize, &(f64, f64))| {
            [(DELAY, *delay), (WORST_ROUNDS, *count)].map(|(metric, value)| Row {
                name: KERNEL.to_owned(),
                params: [(NODE.to_owned(), format!("n{n}").into())].into(),
                ..row(metric, 0, &[value])
            })
        };
        nodes.iter().enumerate().flat_map(of).collect()
    }

    #[test]
    fn the_tail_is_that_of_the_tables() {
        for (hits, tries, chance, expected) in
            [(8, 10, 0.5, 56.0 / 1024.0), (2, 3, 0.125, 22.0 / 512.0), (0, 5000, 1e-4, 1.0), (0, 0, 0.5, 1.0)]
        {
            assert!(
                (chance_of_at_least(hits, tries, chance) / expected - 1.0).abs() < 1e-7,
                "{hits} of {tries}"
            );
        }
    }

    #[test]
    fn a_node_is_named_if_it_is_often_the_worst_and_that_costs_time() {
        let named = |nodes: &[(f64, f64)]| find(&rows(nodes), HARMLESS).map(|finding| finding.text);
        assert_eq!(
            named(&[(0.1, 3.0), (2.0, 33.0), (0.3, 4.0)]).unwrap(),
            "n1: noise makes the others wait 2.00 % of the time (its peers 0.20 %), and was the worst in 33 of 40 rounds"
        );
        assert_eq!(named(&[(0.1, 13.0), (9.0, 14.0), (0.3, 13.0)]), None, "one long stop");
        assert_eq!(named(&[(3.0, 0.0), (3.4, 40.0), (3.0, 0.0)]), None, "a difference that costs little");
        assert_eq!(named(&[(5.0, 40.0)]), None, "no peers");
    }

    #[test]
    fn rare_noise_is_named_if_every_lap_has_it() {
        let named = |count: f64, laps: [f64; 5]| {
            let mut rows = rows(&[(0.1, (40.0 - count) / 7.0); 8]);
            rows.iter_mut().step_by(2).for_each(|row| row.samples = vec![0.1; 5]);
            (rows[0].samples, rows[1].samples) = (laps.to_vec(), vec![count]);
            find(&rows, HARMLESS).map(|finding| finding.text)
        };
        let text = named(12.0, [10.0; 5]).unwrap();
        assert!(text.starts_with("n0: ") && text.ends_with("in 5 of 5 laps"), "{text}");
        assert_eq!(named(19.0, [0.1, 30.0, 30.0, 0.1, 0.1]), None, "a disturbance that passes");
    }

    #[test]
    fn nodes_that_are_alike_are_rarely_named() {
        const RUNS: usize = 5000;
        let mut rng = Rng::new(1);
        for count in [2, 8, 30] {
            let mut is_named = || {
                let mut nodes = vec![(0.0, 0.0); count];
                for _ in 0..40 {
                    let worst = &mut nodes[rng.below(count as u64) as usize];
                    *worst = (worst.0 + 10.0, worst.1 + 1.0);
                }
                find(&rows(&nodes), HARMLESS).is_some()
            };
            let alarms = (0..RUNS).filter(|_| is_named()).count();
            assert!(alarms as f64 <= 2.0 * FALSE_ALARMS * RUNS as f64, "{count} nodes: {alarms}");
        }
    }
}
