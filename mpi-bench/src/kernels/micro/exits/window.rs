//! Repeats an operation for a given time. A fixed count would not do, since the same operation can take a thousand times as long in a guest.

use std::time::Instant;

use crate::error::Result;
use crate::kernel::{Param, param};
use crate::setup::{Setup, Size};
use crate::watchdog::timed_out;

/// The parameter of the kernels that have a [`Window`].
pub(super) const SECONDS: Param =
    param("seconds", "time for each figure, up to 60 (default 0.5, quick 0.05)");

/// How long each figure is measured.
#[derive(Debug, Clone, Copy)]
pub(super) struct Window {
    pub(super) seconds: f64,
}

/// What was done in a [`Window`].
#[derive(Debug, Clone, Copy)]
pub(super) struct Done {
    pub(super) count: u64,
    /// The mean time of one operation.
    pub(super) each_s: f64,
}

impl Window {
    pub(super) fn of(setup: &Setup<'_>) -> Result<Self> {
        let default = if setup.size() == Size::Quick { 0.05 } else { 0.5 };
        let seconds = setup.get::<f64>(SECONDS.name)?.unwrap_or(default);
        if !(seconds > 0.0 && seconds <= 60.0) {
            return Err(setup.invalid(SECONDS.name, seconds, "must be above 0 and at most 60"));
        }
        Ok(Self { seconds })
    }

    /// Calls `operation` with 1, 2, 3 and so on, at least once. The batches between two readings of the clock double, because a reading
    /// may itself leave the guest.
    #[inline]
    pub(super) fn fill(self, mut operation: impl FnMut(u64) -> Result<()>) -> Result<Done> {
        let (begin, mut count, mut batch) = (Instant::now(), 0, 1);
        loop {
            for _ in 0..batch {
                count += 1;
                operation(count)?;
                if timed_out() {
                    break;
                }
            }
            let spent = begin.elapsed().as_secs_f64();
            let each_s = spent / count as f64;
            // A coarse clock may not have moved yet; the cast then saturates.
            batch = (((self.seconds - spent) / each_s) as u64).min(count);
            if batch == 0 || timed_out() {
                return Ok(Done { count, each_s });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use super::Window;

    #[test]
    fn a_slow_operation_is_counted_and_not_repeated_beyond_the_window() {
        for (seconds, most) in [(1e-9, 1), (0.021, 10)] {
            let (begin, mut seen) = (Instant::now(), Vec::new());
            let sleep = |number| {
                seen.push(number);
                std::thread::sleep(Duration::from_millis(2));
                Ok(())
            };
            let done = Window { seconds }.fill(sleep).unwrap();
            assert!((1..=most).contains(&done.count) && seen.into_iter().eq(1..=done.count), "{done:?}");
            assert!(done.each_s >= 2e-3 && done.each_s * done.count as f64 <= begin.elapsed().as_secs_f64());
        }
    }
}
