//! A step is fixed work followed by an allreduce. The sum also tells the ranks which step is the last.

use mpi::collective::SystemOperation;

use super::super::quantum::Work;
use crate::mpi_raw::all_reduce_in_place;
use crate::team::Team;
use crate::watchdog::timed_out;

/// What a step sums up: a number to check, and 1 from a rank 0 whose time is over.
pub(super) type Message = [u64; 2];

/// Does the work of steps and checks their sums.
pub(super) struct Stepper {
    work: Work,
    wrong: u64,
    /// The last sum, as received and as expected.
    last: [u64; 2],
}

impl Stepper {
    pub(super) fn new(work: Work) -> Self {
        Self { work, wrong: 0, last: [0; 2] }
    }

    /// Forgets the last lap.
    pub(super) fn reset(&mut self) {
        (self.wrong, self.last) = (0, [0; 2]);
    }

    /// Wrong results of the work, and wrong sums.
    pub(super) fn wrong(&self) -> u64 {
        self.wrong + u64::from(self.last[0] != self.last[1])
    }

    pub(super) fn corrupt(&mut self) {
        self.last[0] ^= 1;
    }

    /// Does the work of step `number`. Returns this rank's part of the sum, and the time.
    pub(super) fn work(&mut self, team: &Team, number: usize, until: f64) -> (Message, f64) {
        self.wrong += u64::from(!self.work.run());
        let now = mpi::time();
        ([(number + team.index()) as u64, u64::from(team.is_root() && (now >= until || timed_out()))], now)
    }

    /// Checks the sum of step `number`, and tells whether that was the last.
    pub(super) fn conclude(&mut self, team: &Team, number: usize, sum: Message) -> bool {
        let ranks = team.len();
        self.wrong = self.wrong();
        self.last = [sum[0], (ranks * number + ranks * (ranks - 1) / 2) as u64];
        sum[1] > 0
    }

    /// Takes steps for this long. Returns their mean time over that of the undisturbed work on the slowest rank, and the seconds that
    /// this rank spent in each allreduce. Collective.
    fn time(&mut self, team: &Team, seconds: f64) -> (f64, Vec<f64>) {
        let (mut quickest, mut waits) = (f64::INFINITY, Vec::new());
        let begin = mpi::time();
        let mut last = begin;
        loop {
            let (mut message, arrived) = self.work(team, waits.len(), begin + seconds);
            all_reduce_in_place(team.comm(), &mut message, SystemOperation::sum());
            let is_last = self.conclude(team, waits.len(), message);
            quickest = quickest.min(arrived - last);
            last = mpi::time();
            waits.push(last - arrived);
            if is_last {
                return ((last - begin) / waits.len() as f64 / team.max(quickest), waits);
            }
        }
    }
}

/// `smallest`, twice that and so on, and last `ranks`.
pub(super) fn sizes(smallest: usize, ranks: usize) -> impl Iterator<Item = usize> {
    std::iter::successors(Some(smallest.min(ranks)), move |size| (*size < ranks).then(|| ranks.min(2 * size)))
}

/// A team cut into groups of neighbouring ranks, once for each size. All groups of a size step at once, so that the nodes are equally
/// busy at every size.
pub(super) struct Groups {
    /// Each size with this rank's group, which is smaller if it has the ranks that are left over. The last is the whole team.
    mine: Vec<(usize, Team)>,
}

/// What [`Groups::time`] has measured.
pub(super) struct Timed {
    /// The mean of the groups, for each size.
    pub(super) slowdowns: Vec<f64>,
    /// The seconds of each allreduce of the whole team, summed over its ranks.
    pub(super) latencies: Vec<f64>,
}

impl Groups {
    /// Collective.
    pub(super) fn new(team: &Team, smallest: usize) -> Self {
        let group = |size| (size, team.split((team.index() / size) as i32));
        Self { mine: sizes(smallest, team.len()).map(group).collect() }
    }

    pub(super) fn sizes(&self) -> impl Iterator<Item = usize> {
        self.mine.iter().map(|(size, _)| *size)
    }

    /// Times each size for this long. Collective.
    pub(super) fn time(&self, stepper: &mut Stepper, seconds: f64) -> Timed {
        let mut timed = Timed { slowdowns: Vec::new(), latencies: Vec::new() };
        let Some((_, all)) = self.mine.last() else { return timed };
        for (size, group) in &self.mine {
            all.barrier();
            let (slowdown, waits) = stepper.time(group, seconds);
            let sum = all.sum(if group.len() == *size { slowdown } else { 0.0 });
            timed.slowdowns.push(sum / (all.len() / size * size) as f64);
            timed.latencies = waits;
        }
        all_reduce_in_place(all.comm(), &mut timed.latencies, SystemOperation::sum());
        timed
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn sizes_double_and_end_with_all_ranks() {
        let sizes = |smallest, ranks| super::sizes(smallest, ranks).collect::<Vec<_>>();
        assert_eq!((sizes(1, 1), sizes(1, 4), sizes(2, 11)), (vec![1], vec![1, 2, 4], vec![2, 4, 8, 11]));
    }
}
