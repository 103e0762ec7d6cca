//! The measurement of the non-blocking collectives: how much of one is hidden behind computation.
//!
//! As in the original, the collective is first timed alone. Then each rank computes for that long between start and
//! wait, without calling MPI.

use mpi::datatype::Equivalence;

use super::plan::Counts;
use crate::kernel::Metric;
use crate::mpi_raw::Prepared;
use crate::team::Team;

/// In the order of OSU's columns.
pub(super) const METRICS: &[Metric] = &[
    Metric::cost("overall", "us"),
    Metric::cost("compute", "us"),
    Metric::cost("init", "us"),
    Metric::cost("wait", "us"),
    Metric::cost("pure", "us").headline(""),
    Metric::cost("pure_min", "us"),
    Metric::cost("pure_max", "us"),
    Metric::rate("overlap", "%"),
];

/// This rank's mean seconds for starting, computing for `busy` seconds, and waiting.
fn phases<T: Equivalence>(
    team: &Team,
    counts: Counts,
    call: &mut Prepared<'_, T>,
    busy: Option<f64>,
) -> [f64; 3] {
    let mut once = || {
        let begin = mpi::time();
        let pending = call.start();
        // Timed alone, the collective has no readings of the clock within it.
        let (started, computed) = busy.map_or((begin, begin), spin);
        pending.wait();
        let end = mpi::time();
        team.barrier();
        [started - begin, computed - started, end - computed]
    };
    for _ in 0..counts.skip {
        once();
    }
    let add = |sums: [f64; 3], more: [f64; 3]| std::array::from_fn(|at| sums[at] + more[at]);
    (0..counts.iterations).map(|_| once()).fold([0.0; 3], add).map(|sum| sum / counts.iterations as f64)
}

/// Keeps the core busy, and returns from when to when.
fn spin(seconds: f64) -> (f64, f64) {
    let begin = mpi::time();
    loop {
        let now = mpi::time();
        if now - begin >= seconds {
            return (begin, now);
        }
    }
}

/// The seconds of all metrics but the last. Collective.
pub(super) fn time<T: Equivalence>(team: &Team, counts: Counts, mut call: Prepared<'_, T>) -> Vec<f64> {
    let [.., pure] = phases(team, counts, &mut call, None);
    let mean = |seconds: f64| team.sum(seconds) / f64::from(team.size());
    let [init, compute, wait] = phases(team, counts, &mut call, Some(pure)).map(mean);
    vec![init + compute + wait, compute, init, wait, mean(pure), team.min(pure), team.max(pure)]
}

/// The figures of [`METRICS`] from what [`time`] returns.
pub(super) fn figures(seconds: &[f64]) -> Vec<f64> {
    let (overall, compute, pure) = (seconds[0], seconds[1], seconds[4]);
    let overlap = (100.0 * (1.0 - (overall - compute) / pure)).max(0.0);
    seconds.iter().map(|s| 1e6 * s).chain([overlap]).collect()
}

#[cfg(test)]
mod tests {
    #[test]
    fn overlap_is_the_share_of_the_collective_that_computing_hides() {
        let overlap = |overall: f64| super::figures(&[overall, 4.0, 0.0, 0.0, 4.0, 4.0, 4.0])[7];
        assert_eq!([4.0, 5.0, 8.0, 9.0].map(overlap), [100.0, 75.0, 0.0, 0.0]);
    }
}
