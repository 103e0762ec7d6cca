//! Sums the perf and I/O counters of a guest's threads.

use super::{per_s, per_s_f, share, sum};
use crate::sample::{PerfEvents, ThreadSample};

/// The perf and I/O rates of a guest, summed over its threads.
#[derive(Default)]
pub(super) struct ThreadTotals {
    /// For instructions, cycles, LLC misses and L2 misses: the sum over the vCPUs, and how many of them contributed.
    hardware: [(f64, u32); 4],
    context_switches: Option<f64>,
    cpu_migrations: Option<f64>,
    pub(super) block_delay: Option<f64>,
    pub(super) read: Option<f64>,
    pub(super) written: Option<f64>,
}

impl ThreadTotals {
    pub(super) fn add(&mut self, begin: &ThreadSample, end: &ThreadSample, dt_s: f64) {
        self.block_delay = sum(self.block_delay, share(begin.blkio_ns, end.blkio_ns, dt_s));
        self.read = sum(self.read, per_s(begin.read_bytes, end.read_bytes, dt_s));
        self.written = sum(self.written, per_s(begin.write_bytes, end.write_bytes, dt_s));
        let (Some(b), Some(e)) = (begin.perf, end.perf) else { return };
        self.context_switches =
            sum(self.context_switches, per_s_f(b.context_switches, e.context_switches, dt_s));
        self.cpu_migrations = sum(self.cpu_migrations, per_s_f(b.cpu_migrations, e.cpu_migrations, dt_s));
        if end.role.is_service() {
            return;
        }
        let counts = |p: PerfEvents| [p.instructions, p.cycles, p.llc_misses, p.l2_misses];
        for ((total, threads), (b, e)) in self.hardware.iter_mut().zip(counts(b).into_iter().zip(counts(e))) {
            if let Some(rate) = per_s_f(b, e, dt_s) {
                *total += rate;
                *threads += 1;
            }
        }
    }

    /// The guest's perf rates. A hardware event is `None` unless all `vcpus` contributed.
    pub(super) fn perf(&self, vcpus: u32) -> PerfEvents {
        let [instructions, cycles, llc_misses, l2_misses] =
            self.hardware.map(|(total, threads)| (threads > 0 && threads == vcpus).then_some(total));
        let (context_switches, cpu_migrations) = (self.context_switches, self.cpu_migrations);
        PerfEvents { instructions, cycles, llc_misses, l2_misses, context_switches, cpu_migrations }
    }
}
