//! Which ranks `net-matrix` measures, and who meets whom in which round. Each rank works out only its own part, in
//! constant time and memory.

/// Up to this many ranks all take part. With more, about this many do, but at least one of each node.
const ENDS: usize = 8;
/// The rounds in which [`ENDS`] ranks all meet.
pub(super) const ROUNDS: usize = ENDS - 1;

/// The ranks that take part, called ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Between {
    /// See [`ENDS`].
    Sample,
    /// The first rank of each node.
    Nodes,
    /// Every rank.
    Ranks,
}

impl Between {
    /// Whether rank `at` of the `here` ranks of a node is an end. A node's first rank always is.
    pub(super) fn includes(self, (at, here): (usize, usize), ranks: usize, nodes: usize) -> bool {
        match self {
            Self::Ranks => true,
            Self::Sample if ranks <= ENDS => true,
            Self::Sample => at.is_multiple_of(here.div_ceil((ENDS / nodes).max(1))),
            Self::Nodes => at == 0,
        }
    }
}

/// One end's part in a round.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Meeting {
    pub(super) partner: usize,
    /// The pair's place in the round, below [`Schedule::turns`].
    pub(super) turn: usize,
}

/// A round robin, or some of its rounds at even distances, so that an end's partners are both near and far.
///
/// An odd number of ends sit on a circle, and in each round those meet that mirror each other about another centre.
/// The centre meets the end that is left over, if there is one.
#[derive(Debug, Clone, Copy)]
pub(super) struct Schedule {
    ends: usize,
    circle: usize,
    pub(super) rounds: usize,
}

impl Schedule {
    /// At most `rounds` rounds for two ends or more.
    pub(super) fn new(ends: usize, rounds: usize) -> Self {
        let circle = ends.next_multiple_of(2) - 1;
        Self { ends, circle, rounds: rounds.min(circle) }
    }

    /// Places in a round.
    pub(super) fn turns(&self) -> usize {
        self.circle.div_ceil(2)
    }

    /// Whom `end` meets in `round`; `None` if it sits out.
    pub(super) fn meeting(&self, round: usize, end: usize) -> Option<Meeting> {
        let Self { ends, circle, rounds } = *self;
        // Two ends meet when their sum is this. The circle is odd, so it has a half.
        let sum = round * circle / rounds;
        let centre = if sum.is_multiple_of(2) { sum / 2 } else { (sum + circle) / 2 };
        if end == circle {
            return Some(Meeting { partner: centre, turn: 0 });
        }
        match (end + circle - centre) % circle {
            0 => (circle < ends).then_some(Meeting { partner: circle, turn: 0 }),
            away => Some(Meeting { partner: (sum + circle - end) % circle, turn: away.min(circle - away) }),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::{Between, Meeting, ROUNDS, Schedule};

    /// All pairs. Partners must agree, and no pair may meet twice or share its turn.
    fn pairs(ends: usize, rounds: usize) -> BTreeSet<(usize, usize)> {
        let schedule = Schedule::new(ends, rounds);
        let mut met = BTreeSet::new();
        for round in 0..schedule.rounds {
            let mut taken = vec![false; schedule.turns()];
            for end in 0..ends {
                let Some(Meeting { partner, turn }) = schedule.meeting(round, end) else { continue };
                assert!(partner < ends && partner != end);
                assert_eq!(schedule.meeting(round, partner), Some(Meeting { partner: end, turn }));
                if end < partner {
                    assert!(met.insert((end, partner)) && !std::mem::replace(&mut taken[turn], true));
                }
            }
        }
        met
    }

    #[test]
    fn with_enough_rounds_everybody_meets_everybody_once() {
        for ends in 2..40 {
            assert_eq!(pairs(ends, usize::MAX).len(), ends * (ends - 1) / 2, "{ends} ends");
        }
        assert_eq!((pairs(7, ROUNDS).len(), pairs(8, ROUNDS).len()), (21, 28));
    }

    #[test]
    fn pairs_grow_with_the_ends_and_leave_nobody_out() {
        for ends in [9, 30, 513, 99_999, 100_000] {
            let pairs = pairs(ends, ROUNDS);
            assert_eq!(pairs.len(), ROUNDS * (ends / 2));
            let mut partners = vec![0; ends];
            pairs.iter().flat_map(|(a, b)| [*a, *b]).for_each(|end| partners[end] += 1);
            assert!(partners.iter().all(|count| *count >= ROUNDS - 1), "{ends} ends");
        }
    }

    #[test]
    fn many_ranks_are_measured_by_node() {
        let ends = |between: Between, nodes: usize, here: usize| {
            nodes * (0..here).filter(|at| between.includes((*at, here), nodes * here, nodes)).count()
        };
        for (nodes, here, sampled) in
            [(1, 2, 2), (2, 4, 8), (1, 9, 5), (1, 24, 8), (2, 64, 8), (30, 64, 30), (1000, 100, 1000)]
        {
            assert_eq!(ends(Between::Sample, nodes, here), sampled, "{nodes} x {here}");
            assert_eq!(ends(Between::Nodes, nodes, here), nodes);
            assert_eq!(ends(Between::Ranks, nodes, here), nodes * here);
        }
    }
}
