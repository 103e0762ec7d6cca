//! Times of `[policy]` follow the interval between two samples: none is shorter than the ticks that it needs.

use super::PolicyConfig;

/// A time that was too short for the interval.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Raised {
    /// The dotted path of its key.
    pub key: &'static str,
    /// Its configured value.
    pub from_ms: u64,
    /// The ticks that it spans now.
    pub ticks: u64,
}

impl PolicyConfig {
    /// Raises the times that are too short for this interval, and returns them. A valid configuration stays valid.
    pub fn follow_interval(&mut self, interval_ms: u64) -> Vec<Raised> {
        let Self { identify, trial, .. } = self;
        let needs = [
            // A finding needs two ticks, and one may be missing.
            ("policy.identify.window_ms", &mut identify.window_ms, 3),
            // A late tick is no gap, and a busy libvirt gives statistics at every other one.
            ("policy.identify.gap_max_ms", &mut identify.gap_max_ms, 3),
            // With fewer, the work of a gang cannot be measured.
            ("policy.trial.before_ms", &mut trial.before_ms, 4),
            // With fewer on either side, hardly any gain is significant.
            ("policy.trial.before_max_ms", &mut trial.before_max_ms, 8),
            ("policy.trial.after_max_ms", &mut trial.after_max_ms, 8),
            // The tick in which a knob was turned shows both of its values.
            ("policy.trial.settle_ms", &mut trial.settle_ms, 1),
            ("policy.trial.after_ms", &mut trial.after_ms, 3),
        ];
        let raise = |(key, ms, ticks): (_, &mut u64, u64)| {
            let least_ms = ticks.saturating_mul(interval_ms);
            (*ms < least_ms).then(|| Raised { key, from_ms: std::mem::replace(ms, least_ms), ticks })
        };
        needs.into_iter().filter_map(raise).collect()
    }
}
