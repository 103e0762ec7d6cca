//! Decides when enough laps have been run.

use std::time::Duration;

use trimtab_stats::sample;

use crate::kernel::Reading;

/// Rule for the number of laps.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Repeat {
    /// A fixed number of laps, at least 1.
    Times(u32),
    /// Until the 95 % interval of every metric is within +-`relative_half_width` of its mean, at most `limit` laps.
    Until {
        /// 0.02 for 2 %.
        relative_half_width: f64,
        /// Maximum number of laps.
        limit: u32,
    },
}

/// Laps beyond those of [`Repeat`], while the scatter leaves open whether some node or link is slow.
#[derive(Debug, Clone, Copy)]
pub struct UntilClear {
    /// The metrics of the Star variant that decide, all of them rates.
    pub metrics: &'static [&'static str],
    /// Gets the laps so far and the tolerance.
    pub links_are_clear: fn(&[Vec<Reading>], f64) -> bool,
    /// How far a node may be below the median.
    pub tolerance: f64,
    /// Maximum number of laps.
    pub max_laps: usize,
}

/// Laps are taken beyond this number only within [`UNCLEAR_TIME`]. Short laps scatter most, and many of them cost little.
const UNCLEAR_LAPS: usize = 40;
const UNCLEAR_TIME: Duration = Duration::from_secs(120);

impl UntilClear {
    /// Whether the figures count as they are, clear or not.
    pub(super) fn gives_up(&self, laps: usize, spent: Duration) -> bool {
        laps >= self.max_laps || laps >= UNCLEAR_LAPS && spent >= UNCLEAR_TIME
    }
}

/// Minimum for [`Repeat::Until`], since two laps can agree by chance.
const MIN_LAPS: usize = 3;

impl Repeat {
    /// Whether these laps are enough. All laps have the same metrics in the same order.
    #[must_use]
    pub fn satisfied(&self, laps: &[Vec<Reading>]) -> bool {
        match *self {
            Self::Times(n) => laps.len() >= n.max(1) as usize,
            Self::Until { relative_half_width, limit } => {
                laps.len() >= limit as usize
                    || (laps.len() >= MIN_LAPS && widest(laps).is_some_and(|w| w <= relative_half_width))
            }
        }
    }
}

/// The widest relative half width over the metrics; `None` with fewer than two laps.
fn widest(laps: &[Vec<Reading>]) -> Option<f64> {
    let metrics = laps.first()?.len();
    let width = |i: usize| {
        let samples: Vec<f64> = laps.iter().filter_map(|lap| lap.get(i)).map(|r| r.value).collect();
        let summary = sample::summary(&samples)?;
        let half = summary.half_width()?;
        Some(if summary.mean == 0.0 { half } else { half / summary.mean.abs() })
    };
    (0..metrics).map(width).try_fold(0.0_f64, |widest, w| Some(widest.max(w?)))
}

#[cfg(test)]
mod tests {
    use super::{Duration, Repeat, UntilClear};
    use crate::kernel::Reading;

    fn laps(values: &[f64]) -> Vec<Vec<Reading>> {
        values.iter().map(|&v| vec![Reading::new("x", v)]).collect()
    }

    #[test]
    fn fixed_number() {
        assert!(!Repeat::Times(2).satisfied(&laps(&[1.0])));
        assert!(Repeat::Times(2).satisfied(&laps(&[1.0, 9.0])));
        assert!(!Repeat::Times(0).satisfied(&laps(&[])));
    }

    #[test]
    fn an_unclear_node_gets_forty_long_laps_or_two_minutes_of_short_ones() {
        let rule = UntilClear { metrics: &[], links_are_clear: |_, _| true, tolerance: 0.08, max_laps: 400 };
        let laps = |ms: u64| (1..1000).find(|n| rule.gives_up(*n as usize, Duration::from_millis(n * ms)));
        assert_eq!([60_000, 1000, 1].map(laps), [40, 120, 400].map(Some));
    }

    #[test]
    fn until_narrow_or_out_of_patience() {
        let rule = Repeat::Until { relative_half_width: 0.02, limit: 5 };
        assert!(!rule.satisfied(&laps(&[1.0, 1.0])), "two laps agree by chance");
        assert!(rule.satisfied(&laps(&[1.0, 1.001, 0.999])));
        assert!(!rule.satisfied(&laps(&[1.0, 2.0, 1.5])));
        assert!(rule.satisfied(&laps(&[1.0, 2.0, 1.5, 1.0, 3.0])));
    }
}
