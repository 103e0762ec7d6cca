//! Compensates for PMU multiplexing.
//!
//! Each increment between two readings is scaled by the fraction of that time for which the group was counting. Scaling the totals instead
//! could make a count decrease. Times are in ns of thread run time.

/// Scaled counts of a group of at most `N` events since the events were opened.
#[derive(Clone, Debug, PartialEq)]
pub struct Scaler<const N: usize> {
    enabled_ns: u64,
    running_ns: u64,
    raw: [u64; N],
    scaled: [f64; N],
}

impl<const N: usize> Default for Scaler<N> {
    fn default() -> Self {
        Self { enabled_ns: 0, running_ns: 0, raw: [0; N], scaled: [0.0; N] }
    }
}

impl<const N: usize> Scaler<N> {
    /// Adds a reading and returns the scaled totals. `None` if the thread ran but the group was never scheduled; the next usable reading
    /// covers that gap.
    pub fn update(&mut self, enabled_ns: u64, running_ns: u64, raw: [u64; N]) -> Option<[f64; N]> {
        let enabled = enabled_ns.saturating_sub(self.enabled_ns);
        let running = running_ns.saturating_sub(self.running_ns);
        if enabled > 0 && running == 0 {
            return None;
        }
        // The two times are not read atomically, so clamp the factor to at least 1.
        let factor = if running == 0 { 1.0 } else { (enabled as f64 / running as f64).max(1.0) };
        for ((scaled, raw), before) in self.scaled.iter_mut().zip(raw).zip(self.raw) {
            *scaled += raw.saturating_sub(before) as f64 * factor;
        }
        (self.enabled_ns, self.running_ns, self.raw) = (enabled_ns, running_ns, raw);
        Some(self.scaled)
    }
}
