//! Per-rank counters for a kernel run: perf events, context switches, page faults, steal time. An unavailable counter is
//! `None`, never 0.

use std::time::Instant;

use perf_event::events::{Cache, CacheId, CacheOp, CacheResult, Hardware, Raw, Software};
use perf_event::{Builder, CountAndTime, Counter};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use crate::host;
use crate::spec::Variant;

/// One rank's counter deltas over a kernel run. Steal time covers the whole node.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub struct Delta {
    /// Wall-clock seconds from set-up to report.
    pub seconds: f64,
    /// CPU time of the process, user and system.
    pub cpu_seconds: f64,
    /// Context switches because the rank blocked.
    pub voluntary_context_switches: i64,
    /// Context switches because the rank was preempted.
    pub involuntary_context_switches: i64,
    /// Page faults served without I/O.
    pub minor_faults: i64,
    /// Page faults that needed I/O.
    pub major_faults: i64,
    /// Peak RSS so far, in KiB.
    pub max_rss_kib: i64,
    /// Steal time of all the node's CPUs from /proc/stat, in ticks of 1/100 s.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node_steal_ticks: Option<u64>,
    /// perf: migrations between CPUs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cpu_migrations: Option<u64>,
    /// perf: CPU cycles.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cycles: Option<u64>,
    /// perf: retired instructions.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub instructions: Option<u64>,
    /// perf: L1 data cache read misses, that is, L2 accesses.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub l1d_misses: Option<u64>,
    /// perf: L2 misses; `None` if we do not know this CPU's event code.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub l2_misses: Option<u64>,
    /// perf: last-level cache misses.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub llc_misses: Option<u64>,
}

/// All ranks' deltas over one kernel run: an entry of the JSON's `meta.counters`.
#[derive(Debug, Clone, Serialize)]
pub struct OfKernel {
    name: &'static str,
    variant: Variant,
    sum_over_ranks: Map<String, Value>,
    ranks: Vec<Delta>,
}

impl OfKernel {
    /// Sums the counters. One that a rank lacks has no sum.
    #[must_use]
    pub fn new(name: &'static str, variant: Variant, ranks: Vec<Delta>) -> Self {
        let mut deltas = ranks.iter().map(|delta| json!(delta));
        let mut sums = deltas.next().and_then(|first| first.as_object().cloned()).unwrap_or_default();
        sums.values_mut().for_each(|sum| *sum = json!(sum.as_f64()));
        for delta in deltas {
            sums.retain(|key, sum| {
                *sum = json!(sum.as_f64().zip(delta[key].as_f64()).map(|(sum, more)| sum + more));
                !sum.is_null()
            });
        }
        Self { name, variant, sum_over_ranks: sums, ranks }
    }
}

/// A set of running counters.
pub struct Counters {
    begin: Instant,
    usage: libc::rusage,
    steal: Option<u64>,
    migrations: Option<Counter>,
    cycles: Option<Counter>,
    instructions: Option<Counter>,
    l1d: Option<Counter>,
    l2: Option<Counter>,
    llc: Option<Counter>,
}

impl Counters {
    /// Starts all available counters.
    #[must_use]
    pub fn start() -> Self {
        let l1d = Cache { which: CacheId::L1D, operation: CacheOp::READ, result: CacheResult::MISS };
        Self {
            begin: Instant::now(),
            usage: usage(),
            steal: host::steal_ticks(),
            // Migrations happen in kernel mode, so excluding it would always count 0.
            migrations: counter(Builder::new(Software::CPU_MIGRATIONS).include_kernel()),
            cycles: counter(&Builder::new(Hardware::CPU_CYCLES)),
            instructions: counter(&Builder::new(Hardware::INSTRUCTIONS)),
            l1d: counter(&Builder::new(l1d)),
            l2: l2_event().and_then(|code| counter(&Builder::new(Raw::new(code)))),
            llc: counter(&Builder::new(Hardware::CACHE_MISSES)),
        }
    }

    /// The change since `start`.
    #[must_use]
    pub fn delta(mut self) -> Delta {
        let now = usage();
        let cpu = |u: &libc::rusage| {
            (u.ru_utime.tv_sec + u.ru_stime.tv_sec) as f64
                + (u.ru_utime.tv_usec + u.ru_stime.tv_usec) as f64 * 1e-6
        };
        let read =
            |c: &mut Option<Counter>| c.as_mut().and_then(|c| c.read_count_and_time().ok()).and_then(scaled);
        Delta {
            seconds: self.begin.elapsed().as_secs_f64(),
            cpu_seconds: cpu(&now) - cpu(&self.usage),
            voluntary_context_switches: now.ru_nvcsw - self.usage.ru_nvcsw,
            involuntary_context_switches: now.ru_nivcsw - self.usage.ru_nivcsw,
            minor_faults: now.ru_minflt - self.usage.ru_minflt,
            major_faults: now.ru_majflt - self.usage.ru_majflt,
            max_rss_kib: now.ru_maxrss,
            node_steal_ticks: host::steal_ticks()
                .zip(self.steal)
                .map(|(end, begin)| end.saturating_sub(begin)),
            cpu_migrations: read(&mut self.migrations),
            cycles: read(&mut self.cycles),
            instructions: read(&mut self.instructions),
            l1d_misses: read(&mut self.l1d),
            l2_misses: read(&mut self.l2),
            llc_misses: read(&mut self.llc),
        }
    }
}

/// Scales a multiplexed counter to the whole interval. `None` if it was never scheduled.
fn scaled(seen: CountAndTime) -> Option<u64> {
    match seen.time_running {
        0 => None,
        running if running >= seen.time_enabled => Some(seen.count),
        running => Some((seen.count as f64 * seen.time_enabled as f64 / running as f64) as u64),
    }
}

/// A running counter, or nothing where the event is not available (no PMU in a guest, perf_event_paranoid).
fn counter(builder: &Builder<'_>) -> Option<Counter> {
    let mut counter = builder.build().ok()?;
    counter.enable().ok()?;
    Some(counter)
}

/// The raw event for L2 misses, for which perf has no generic name. From the vendors' manuals: Intel's L2_RQSTS.MISS
/// (Haswell and later), AMD's L2CacheReqStat (missed fills, Zen and later), Arm's L2D_CACHE_REFILL.
fn l2_event() -> Option<u64> {
    #[cfg(target_arch = "x86_64")]
    {
        let leaf = std::arch::x86_64::__cpuid(0);
        let modern = is_x86_feature_detected!("avx2");
        // Four letters of the vendor are enough to tell them apart: Genu-ineI-ntel, Auth-enti-cAMD.
        match &leaf.ebx.to_le_bytes() {
            b"Genu" if modern => Some(0x3f24),
            b"Auth" if modern => Some(0x0964),
            _ => None,
        }
    }
    #[cfg(target_arch = "aarch64")]
    return Some(0x17);
    #[cfg(not(any(target_arch = "x86_64", target_arch = "aarch64")))]
    None
}

fn usage() -> libc::rusage {
    // SAFETY: rusage is plain data, all zeroes is valid, and getrusage only writes it. It cannot fail for RUSAGE_SELF.
    unsafe {
        let mut usage: libc::rusage = std::mem::zeroed();
        libc::getrusage(libc::RUSAGE_SELF, &raw mut usage);
        usage
    }
}

#[cfg(test)]
mod tests {
    use perf_event::CountAndTime;

    use super::{Counters, scaled};

    /// Moves this thread between two CPUs; the counter may not be there (perf_event_paranoid).
    #[test]
    fn a_move_between_cpus_is_counted() {
        let counters = Counters::start();
        let moved = [0, 1, 0, 1].iter().filter(|&&cpu| runs_on(cpu)).count();
        let counted = counters.delta().cpu_migrations;
        assert!(moved < 4 || counted.is_none_or(|moves| moves >= 3), "{counted:?}");
    }

    /// Binds this thread to a CPU, if it may run there.
    fn runs_on(cpu: usize) -> bool {
        // SAFETY: a CPU set is plain data; the calls only write and read it.
        unsafe {
            let mut one: libc::cpu_set_t = std::mem::zeroed();
            libc::CPU_SET(cpu, &mut one);
            libc::sched_setaffinity(0, size_of::<libc::cpu_set_t>(), &raw const one) == 0
        }
    }

    #[test]
    fn a_count_covers_the_whole_time_or_is_absent() {
        let of =
            |count, time_enabled, time_running| scaled(CountAndTime { count, time_enabled, time_running });
        assert_eq!(of(0, 100, 0), None, "its turn never came");
        assert_eq!(of(7, 100, 100), Some(7));
        assert_eq!(of(7, 100, 25), Some(28));
        assert_eq!(of(0, 100, 25), Some(0));
    }
}
