//! qemu's pre-copy of a guest that changes its memory, in steps of time (migration/ram.c and cpu-throttle.c).
//!
//! Must not: use the planner's model, which is tested against this one.

/// From 9.2 on, qemu looks for changed pages at least this often once the first pass is over.
const SYNC_TIMER_S: f64 = 5.0;

/// The memory of one migration.
#[derive(Debug, Default)]
pub(crate) struct Precopy {
    memory_mib: f64,
    /// Pages that qemu knows it has to send.
    pub(crate) left_mib: f64,
    /// What the guest has written since the last sync.
    written_mib: f64,
    pub(crate) syncs: u64,
    pub(crate) throttle_percent: u64,
    pub(crate) downtime_s: f64,
    /// `None` without auto-converge.
    first_throttle_percent: Option<u32>,
    /// The time since the timer last fired, and the syncs by then; `None` without the timer.
    timer: Option<(f64, u64)>,
    /// Seconds, MiB sent and MiB found changed since the throttle was last considered.
    period: (f64, f64, f64),
    busy_periods: u32,
}

impl Precopy {
    pub(crate) fn new(memory_mib: f64, first_throttle_percent: Option<u32>, has_timer: bool) -> Self {
        let timer = (has_timer && first_throttle_percent.is_some()).then_some((0.0, 0));
        Self {
            memory_mib,
            left_mib: memory_mib,
            syncs: 1,
            downtime_s: 0.3,
            first_throttle_percent,
            timer,
            ..Self::default()
        }
    }

    /// Lets time pass. Returns whether the rest fits into the downtime.
    pub(crate) fn advance(&mut self, seconds: f64, mib_per_s: f64, dirty_mib_per_s: f64) -> bool {
        let sent_mib = self.left_mib.min(seconds * mib_per_s);
        self.left_mib -= sent_mib;
        self.written_mib += seconds * dirty_mib_per_s * (1.0 - self.throttle_percent as f64 / 100.0);
        self.period = (self.period.0 + seconds, self.period.1 + sent_mib, self.period.2);
        let threshold_mib = self.downtime_s * mib_per_s;
        if self.left_mib < threshold_mib {
            self.sync();
        }
        if let Some((since_s, syncs)) = self.timer {
            let fires = since_s + seconds >= SYNC_TIMER_S;
            if fires && syncs > 1 && syncs == self.syncs {
                self.sync();
            }
            self.timer = Some(if fires { (0.0, self.syncs) } else { (since_s + seconds, syncs) });
        }
        self.left_mib < threshold_mib
    }

    fn sync(&mut self) {
        // Some writes have hit pages that were yet to be sent anyway.
        let share = (std::mem::take(&mut self.written_mib) / self.memory_mib).min(1.0);
        let found_mib = share * (self.memory_mib - self.left_mib);
        self.left_mib += found_mib;
        self.period.2 += found_mib;
        self.syncs += 1;
        if let Some(first) = self.first_throttle_percent.filter(|_| self.period.0 > 1.0) {
            let (_, sent_mib, changed_mib) = std::mem::take(&mut self.period);
            self.busy_periods += u32::from(changed_mib > sent_mib / 2.0);
            if self.busy_periods >= 2 {
                self.throttle_percent = (first + 10 * (self.busy_periods / 2 - 1)).min(99).into();
            }
        }
    }
}
