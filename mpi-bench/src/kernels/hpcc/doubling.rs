//! Plans that reach any number of ranks in ceil(log2(ranks)) steps, by doubling the distance (Bruck et al., IEEE TPDS 1997).

use std::ops::Range;

/// One step of one rank, on a ring.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Hop {
    pub(super) distance: usize,
    /// The ranks at that distance.
    pub(super) ahead: usize,
    pub(super) behind: usize,
}

/// The steps of a rank, nearest first.
pub(super) fn hops(rank: usize, ranks: usize) -> impl DoubleEndedIterator<Item = Hop> {
    (0..ranks.next_power_of_two().ilog2()).map(move |step| {
        let distance = 1 << step;
        Hop { distance, ahead: (rank + distance) % ranks, behind: (rank + ranks - distance) % ranks }
    })
}

impl Hop {
    /// In an all-gather: the parts that come from `ahead`, counted from this rank's own. As many from its own on go to `behind`.
    pub(super) fn gathered(self, ranks: usize) -> Range<usize> {
        self.distance..ranks.min(2 * self.distance)
    }

    /// In a scatter, whose hops are taken farthest first: what the rank that is `at` ahead of the root does. Parts are counted from
    /// the root's.
    pub(super) fn scattered(self, at: usize, ranks: usize) -> Option<Scattered> {
        let parts = |first: usize| first..ranks.min(first + self.distance);
        match at % (2 * self.distance) {
            0 if at + self.distance < ranks => Some(Scattered::GoAhead(parts(at + self.distance))),
            rest if rest == self.distance => Some(Scattered::ComeFromBehind(parts(at))),
            _ => None,
        }
    }
}

/// Parts that move in one step of a scatter.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Scattered {
    GoAhead(Range<usize>),
    ComeFromBehind(Range<usize>),
}

#[cfg(test)]
mod tests {
    use super::{Scattered, hops};

    fn counts() -> impl Iterator<Item = usize> {
        (1..=70).chain([100, 513, 65_536, 100_000])
    }

    #[test]
    fn an_all_gather_brings_every_part_once_in_few_steps() {
        for ranks in counts() {
            let (rank, mut held) = (ranks / 3, 1);
            for (step, hop) in hops(rank, ranks).enumerate() {
                let parts = hop.gathered(ranks);
                assert!(
                    parts.start == held && parts.len() <= held && !parts.is_empty(),
                    "{ranks}: {parts:?}"
                );
                assert_eq!(hops(hop.ahead, ranks).nth(step).map(|it| it.behind), Some(rank));
                held = parts.end;
            }
            assert_eq!(held, ranks);
            assert_eq!(hops(rank, ranks).count() as f64, (ranks as f64).log2().ceil());
        }
    }

    #[test]
    fn a_scatter_brings_every_rank_its_part() {
        for ranks in counts() {
            let mut held = vec![0..0; ranks];
            held[0] = 0..ranks;
            for hop in hops(0, ranks).rev() {
                let moves = |at| hop.scattered(at, ranks);
                for at in 0..ranks {
                    let Some(Scattered::ComeFromBehind(parts)) = moves(at) else { continue };
                    let from = at - hop.distance;
                    assert_eq!(moves(from), Some(Scattered::GoAhead(parts.clone())));
                    assert!(held[from].start < parts.start && parts.end <= held[from].end, "{ranks}: {at}");
                    held[at] = parts;
                }
            }
            assert!(held.iter().enumerate().all(|(at, parts)| parts.contains(&at)), "{ranks}");
        }
    }
}
