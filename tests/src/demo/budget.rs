//! Divides the demo's time limit among its rounds, according to the speed of this machine.

use std::time::Duration;

/// Maximum tuning time per round: the longest trial, and the wait before it.
const LONGEST: Duration = Duration::from_secs(100);
/// Minimum tuning time per round, enough for a first verdict.
const LEAST: Duration = Duration::from_secs(40);

/// The time limit, and the fixed costs measured so far.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Budget {
    /// Limit for the whole demo.
    pub limit: Duration,
    /// Time needed after the last round.
    pub closing: Duration,
    /// Time per round, excluding tuning.
    pub round: Duration,
}

impl Budget {
    /// Returns how many of the `wanted` rounds still fit, and the tuning time for the next one.
    pub fn rounds(&self, elapsed: Duration, wanted: usize) -> (usize, Duration) {
        for rounds in (1..=wanted).rev() {
            let n = rounds as u32;
            let each = self.limit.saturating_sub(elapsed + self.closing + self.round * n) / n;
            if each >= LEAST {
                return (rounds, each.min(LONGEST));
            }
        }
        (0, Duration::ZERO)
    }

    /// The latest start that leaves enough tuning time for this many rounds.
    pub fn begin(&self, rounds: usize) -> Duration {
        let each = self.round + (LEAST + LONGEST) / 2;
        self.limit.saturating_sub(self.closing + each * rounds as u32)
    }
}

/// Tuning time for the first round, such that the `rest` of the round still ends within `limit`.
pub fn first(limit: Duration, elapsed: Duration, rest: Duration) -> Duration {
    limit.saturating_sub(elapsed + rest).clamp(LEAST, LONGEST)
}

#[cfg(test)]
mod tests {
    use super::*;

    const S: Duration = Duration::from_secs(1);
    const BUDGET: Budget = Budget {
        limit: Duration::from_secs(600),
        closing: Duration::from_secs(45),
        round: Duration::from_secs(25),
    };

    #[test]
    fn patience_shrinks_with_the_time_left_and_then_the_rounds_do() {
        assert_eq!(BUDGET.rounds(210 * S, 2), (2, 100 * S));
        assert_eq!(BUDGET.rounds(405 * S, 2), (2, 50 * S));
        assert_eq!(BUDGET.rounds(430 * S, 2), (1, 100 * S));
        assert_eq!(BUDGET.rounds(500 * S, 2), (0, Duration::ZERO));
        assert_eq!(BUDGET.rounds(210 * S, 0).0, 0);
        for elapsed in (0..600).step_by(7) {
            let (rounds, each) = BUDGET.rounds(elapsed * S, 3);
            let end = elapsed * S + (each + BUDGET.round) * rounds as u32 + BUDGET.closing;
            assert!(rounds == 0 || end <= BUDGET.limit, "{elapsed}: {rounds} of {each:?}");
        }
    }

    #[test]
    fn rounds_that_begin_in_time_all_fit() {
        let (rounds, each) = BUDGET.rounds(BUDGET.begin(2), 2);
        assert!(rounds == 2 && each >= LEAST, "{each:?}");
        assert_eq!(first(180 * S, 55 * S, 20 * S), 100 * S);
        assert_eq!(first(180 * S, 110 * S, 20 * S), 50 * S);
        assert_eq!(first(180 * S, 200 * S, 20 * S), LEAST, "late, but not for nothing");
    }
}
