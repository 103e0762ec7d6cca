//! Holds all copies of one direction to a rate, while a job on this host needs the link.

use crate::locked;
use std::sync::Mutex;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

/// A paced copy sends this many pieces a second, so that none fills the link's queue for long.
const PIECES_PER_S: u64 = 200;

/// The rate in bytes per second, if there is a limit, and when the next piece may go.
#[derive(Default)]
pub(super) struct Pace(Mutex<Option<(u64, Instant)>>);

impl Pace {
    pub(super) fn set(&self, bytes_per_s: Option<u64>) {
        let mut pace = locked(&self.0);
        *pace = bytes_per_s
            .map(|rate| (rate.max(PIECES_PER_S), pace.map_or_else(Instant::now, |(_, next)| next)));
    }

    /// The size of the next piece, at `most`.
    pub(super) fn piece(&self, most: usize) -> usize {
        locked(&self.0)
            .and_then(|(rate, _)| usize::try_from(rate / PIECES_PER_S).ok())
            .map_or(most, |it| it.min(most))
    }

    /// Waits until these bytes are within the rate.
    pub(super) async fn pass(&self, bytes: usize) {
        let due = locked(&self.0).as_mut().map(|(rate, next)| {
            // Timers are late by up to a millisecond, which must not add up.
            let earliest = Instant::now().checked_sub(Duration::from_millis(2)).unwrap_or(*next);
            *next = earliest.max(*next) + Duration::from_secs_f64(bytes as f64 / *rate as f64);
            *next
        });
        if let Some(due) = due {
            sleep_until(due).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn copies_share_the_rate_while_it_is_set() {
        let pace = Pace::default();
        let copy = async || {
            let mut left = 1_000_000;
            while left > 0 {
                let piece = pace.piece(left);
                pace.pass(piece).await;
                left -= piece;
            }
        };
        for (rate, seconds) in [(Some(500_000), 4), (None, 0)] {
            pace.set(rate);
            let begin = Instant::now();
            tokio::join!(copy(), copy());
            assert_eq!(begin.elapsed().as_secs_f64().round() as u64, seconds);
        }
    }
}
