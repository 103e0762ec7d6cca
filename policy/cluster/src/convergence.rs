//! Brings the migration of a busy guest to an end: it lets the downtime grow, and as the last resort has the guest paused.
//!
//! A running move feeds [`Pilot`] with libvirt's statistics, and the planner feeds it with predicted ones (`migration`).

use crate::transfer::{Limits, Overrun, Progress, Watch};

/// qemu's default `downtime-limit`.
pub(crate) const FIRST_DOWNTIME_MS: u32 = 300;
/// The link's rate is measured over one to two periods of this length.
const RATE_PERIOD_S: f64 = 5.0;
/// What the handover adds to a pause.
const HANDOVER_S: f64 = 0.5;
/// Predicted times may be too short by this factor. A pause that has to be broken off has stopped its guest for nothing.
const MARGIN: f64 = 1.2;
/// After an abort, libvirt resumes the guest only once the target has answered, or has been silent for 30 s (`keepalive_interval`
/// and `keepalive_count` in qemu.conf). So a pause is broken off this long before its limit.
const ABORT_S: f64 = 35.0;
/// A guest that must not be throttled does not converge if this many passes in a row each leave this share of what they began with.
const STUCK: (u32, f64) = (3, 0.9);

/// The least `cluster.max_pause_s` under which a guest is paused for a copy of this length.
pub(crate) fn needed_limit_s(copy_s: f64) -> f64 {
    MARGIN * (copy_s + HANDOVER_S) + ABORT_S
}

/// What has to be done about a running migration.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Remedy {
    /// Let qemu stop the guest for up to this many milliseconds at the end.
    Downtime(u32),
    /// Pause the guest until it is copied, which will take about this many seconds.
    Pause(f64),
    /// Abort the migration.
    GiveUp(Overrun),
}

/// qemu's last look at which pages the guest has changed. Only then is it known how much is left.
#[derive(Clone, Copy, Debug, Default)]
struct DirtySync {
    number: u64,
    at_s: f64,
    left_bytes: f64,
}

/// Steers one migration within its limits.
#[derive(Clone, Debug)]
pub(crate) struct Pilot {
    limits: Limits,
    pub(crate) watch: Watch,
    /// When the last two periods began, and the bytes sent by then.
    sent: [(f64, u64); 2],
    sync: DirtySync,
    stuck: u32,
    pub(crate) downtime_ms: u32,
    /// When the guest was to be paused.
    pub(crate) paused_s: Option<f64>,
}

impl Pilot {
    /// For a guest with this much memory and copied disks.
    pub(crate) fn new(limits: Limits, size_mib: u64) -> Self {
        let (sent, sync, stuck, paused_s) = Default::default();
        let watch = Watch::new(limits, size_mib);
        Self { limits, watch, sent, sync, stuck, downtime_ms: FIRST_DOWNTIME_MS, paused_s }
    }

    /// Takes the statistics at `at_s` seconds into the migration.
    pub(crate) fn observe(&mut self, at_s: f64, progress: &Progress) -> Option<Remedy> {
        let overrun = self.watch.observe(at_s, progress);
        if let Some(since_s) = self.paused_s {
            let (most_s, paused_s) = (self.limits.pause_s, at_s - since_s);
            // A link that has become far too slow is not waited for.
            let rest_s = progress
                .remaining
                .zip(progress.copied)
                .map_or(0.0, |(left, copied)| left as f64 / self.rate(at_s, copied));
            let is_late = paused_s + ABORT_S > most_s.into() || rest_s > 2.0 * f64::from(most_s);
            let late = is_late.then_some(Overrun::Pause(most_s));
            return late.or(self.watch.has_stalled(at_s).then_some(Overrun::Stall)).map(Remedy::GiveUp);
        }
        let (Some(number), Some(left), Some(copied)) = (progress.syncs, progress.remaining, progress.copied)
        else {
            return overrun.map(Remedy::GiveUp);
        };
        let (rate, left_bytes, before) = (self.rate(at_s, copied), left as f64, self.sync);
        if number <= before.number {
            // The guest has changed at most as much again as this pass began with.
            let most_bytes = progress.total.map_or(f64::INFINITY, |bytes| bytes as f64);
            let pause = self.fitting_pause_s((left_bytes + before.left_bytes).min(most_bytes) / rate);
            return self.last_resort(
                at_s,
                pause.filter(|_| overrun.is_some_and(|it| it != Overrun::Stall)),
                overrun,
            );
        }
        self.sync = DirtySync { number, at_s, left_bytes };
        let kept = if number > 2 { left_bytes / before.left_bytes } else { 0.0 };
        let may_grow = self.downtime_ms < self.limits.downtime_ms;
        self.stuck = if kept > STUCK.1 && !may_grow { self.stuck + 1 } else { 0 };
        let until_next_s = MARGIN * (left_bytes / rate).min(at_s - before.at_s) + 1.0;
        let is_hopeless = overrun.is_some()
            || self.watch.runs_out(at_s, until_next_s, progress)
            || self.limits.throttle_percent == 0 && self.stuck >= STUCK.0;
        let pause = self.fitting_pause_s(left_bytes / rate).filter(|_| is_hopeless);
        self.last_resort(at_s, pause, overrun).or_else(|| {
            (may_grow && kept > 0.5).then(|| {
                self.downtime_ms = self.limits.downtime_ms.min(2 * self.downtime_ms);
                Remedy::Downtime(self.downtime_ms)
            })
        })
    }

    /// The bytes sent in a second, lately.
    fn rate(&mut self, at_s: f64, copied: u64) -> f64 {
        if copied == 0 {
            self.sent = [(at_s, 0); 2];
        } else if at_s - self.sent[1].0 >= RATE_PERIOD_S {
            self.sent = [self.sent[1], (at_s, copied)];
        }
        copied.saturating_sub(self.sent[0].1) as f64 / (at_s - self.sent[0].0)
    }

    /// The pause for a copy of this length, if the admin allows one so long. The first pass also counts memory that was never used.
    fn fitting_pause_s(&self, copy_s: f64) -> Option<f64> {
        (self.sync.number > 1 && needed_limit_s(copy_s) <= self.limits.pause_s.into())
            .then_some(copy_s + HANDOVER_S)
    }

    fn last_resort(&mut self, at_s: f64, pause_s: Option<f64>, overrun: Option<Overrun>) -> Option<Remedy> {
        self.paused_s = pause_s.map(|_| at_s);
        pause_s.map(Remedy::Pause).or(overrun.map(Remedy::GiveUp))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What is done in which second about a guest whose every pass takes 10 s, and that is throttled by `step` % more in each.
    fn remedies(limits: Limits, step: u64) -> Vec<(u64, Remedy)> {
        let (mut pilot, mut all) = (Pilot::new(limits, 1 << 10), Vec::new());
        for second in 0..1_000 {
            let progress = Progress {
                copied: Some(second * 100),
                remaining: Some(1_000 - second % 10 * 100),
                syncs: Some(1 + second / 10),
                throttle_percent: Some(second / 10 * step),
                ..Progress::default()
            };
            all.extend(pilot.observe(second as f64, &progress).map(|it| (second, it)));
            if matches!(all.last(), Some((_, Remedy::GiveUp(_)))) {
                break;
            }
        }
        all
    }

    #[test]
    fn the_downtime_grows_to_its_limit_and_nobody_is_paused_for_longer_than_allowed() {
        use Remedy::{Downtime, GiveUp};
        for pause_s in [0, 47] {
            assert_eq!(
                remedies(Limits { pause_s, ..Limits::default() }, 10),
                [(20, Downtime(600)), (30, Downtime(1_000)), (90, GiveUp(Overrun::Throttle(80)))]
            );
        }
    }

    #[test]
    fn a_pause_comes_last_and_ends_at_its_limit() {
        let allowed = Limits { pause_s: 55, ..Limits::default() };
        for (limits, step, second) in [
            (allowed, 10, 90),
            (Limits { throttle_s: 12, ..allowed }, 10, 50),
            (Limits { throttle_percent: 0, ..allowed }, 0, 60),
            (allowed, 0, 290),
        ] {
            let expected = [(second, Remedy::Pause(10.5)), (second + 21, Remedy::GiveUp(Overrun::Pause(55)))];
            assert_eq!(remedies(limits, step)[2..], expected, "{limits:?}");
        }
    }
}
