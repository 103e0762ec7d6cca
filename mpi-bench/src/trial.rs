//! Chooses between code paths by trying them, outside the timed part. A CPU's name or features do not tell which one is fastest.

use std::time::Instant;

/// Every way is tried this often at least. The first turn also warms the caches.
const MIN_TURNS: usize = 3;
/// Short work scatters most, so it gets more turns, while the trial has taken less than [`ENOUGH_S`].
const MAX_TURNS: usize = 20;
const ENOUGH_S: f64 = 0.02;

/// For each of `N` tasks, the way that has done it in the shortest time. `seconds` does the tasks in one way. The ways take turns, so that
/// noise affects all alike, and a single way is not tried.
///
/// If the tasks are collective, all ranks must have the same ways, and `seconds` must return the same on all.
///
/// # Panics
/// There is no way.
pub(crate) fn fastest<W: Copy, const N: usize>(ways: &[W], mut seconds: impl FnMut(W) -> [f64; N]) -> [W; N] {
    let (mut best, mut spent) = ([(f64::INFINITY, ways[0]); N], 0.0);
    for turn in 0..MAX_TURNS {
        if ways.len() == 1 || (turn >= MIN_TURNS && spent >= ENOUGH_S) {
            break;
        }
        for &way in ways {
            for (best, took) in best.iter_mut().zip(seconds(way)) {
                spent += took;
                if took < best.0 {
                    *best = (took, way);
                }
            }
        }
    }
    best.map(|(_, way)| way)
}

/// The seconds that `work` takes.
pub(crate) fn timed(work: impl FnOnce()) -> f64 {
    let begin = Instant::now();
    work();
    begin.elapsed().as_secs_f64()
}

#[cfg(test)]
mod tests {
    use super::{MAX_TURNS, MIN_TURNS, fastest};

    #[test]
    fn each_task_gets_its_fastest_way_although_some_turns_are_disturbed() {
        let mut calls = 0;
        let chosen = fastest(&[0, 1, 2], |way: usize| {
            calls += 1;
            let noise = if way > 0 && !(4..=6).contains(&calls) { 9.0 } else { 0.0 };
            [[3.0, 2.0], [1.0, 3.0], [2.0, 1.0]][way].map(|seconds| seconds + noise)
        });
        assert_eq!(chosen, [1, 2]);
    }

    #[test]
    fn short_work_gets_more_turns_and_a_single_way_none() {
        let turns = |ways: &[u8], seconds: f64| {
            let mut calls = 0;
            fastest(ways, |_| {
                calls += 1;
                [seconds]
            });
            calls / ways.len()
        };
        assert_eq!([turns(&[0, 1], 1.0), turns(&[0, 1], 1e-6), turns(&[0], 1.0)], [MIN_TURNS, MAX_TURNS, 0]);
    }
}
