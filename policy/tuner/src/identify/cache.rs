//! What sharing cores and caches costs a guest, which its CPU time does not show (docs/internals/TUNER.md).

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use trimtab_base::topology::{CpuSet, Topology};

/// The speed of a thread whose sibling is busy: two threads on a core are taken to do 1.25 times the work of one.
pub(crate) const SIBLING_SPEED: f64 = 0.625;
/// Misses per instruction count as raised from this multiple of the usual ones, and from one in 10,000 instructions.
const MORE_MISSES: f64 = 1.5;
const MISSES_MIN: f64 = 1e-4;
/// The windows from which on a habit counts.
const MIN_WINDOWS: u32 = 6;
/// The weight of the newest window in a habit. One with raised misses counts so little that it takes about an hour to become usual.
const SMOOTHING: f64 = 0.1;
const SMOOTHING_RAISED: f64 = 0.002;

/// How well a guest's code runs, by the PMU.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Pace {
    /// Instructions per cycle.
    pub ipc: f64,
    /// Misses of the last-level cache per instruction.
    pub misses: f64,
}

/// The pace that is usual for one kind of load of one guest.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct UsualPace {
    pace: Pace,
    windows: u32,
}

impl UsualPace {
    fn is_raised(&self, now: Pace) -> bool {
        self.windows >= MIN_WINDOWS && now.misses >= (MORE_MISSES * self.pace.misses).max(MISSES_MIN)
    }

    /// Adds a window.
    pub fn update(&mut self, now: Pace) {
        let weight = if self.is_raised(now) {
            SMOOTHING_RAISED
        } else {
            SMOOTHING.max(1.0 / f64::from(self.windows + 1))
        };
        self.pace.ipc += weight * (now.ipc - self.pace.ipc);
        self.pace.misses += weight * (now.misses - self.pace.misses);
        self.windows = (self.windows + 1).min(1_000);
    }

    /// The part of its speed that the guest loses to more misses than usual.
    pub(super) fn lost(&self, now: Pace) -> f64 {
        if self.is_raised(now) { (1.0 - now.ipc / self.pace.ipc.max(1e-9)).clamp(0.0, 0.99) } else { 0.0 }
    }
}

/// The least part of the busy time on these CPUs in which a sibling was busy, too. `busy` is each CPU's busy share.
pub fn shared_cores(topology: &Topology, busy: &BTreeMap<u32, f64>, cpus: Option<&CpuSet>) -> f64 {
    // For each core: the busy time of its threads within `cpus`, and of all of them.
    let mut cores: BTreeMap<u32, (f64, f64)> = BTreeMap::new();
    for cpu in &topology.cpus {
        let (busy, (own, all)) =
            (busy.get(&cpu.cpu).copied().unwrap_or_default(), cores.entry(cpu.core).or_default());
        *own += if cpus.is_none_or(|cpus| cpus.contains(cpu.cpu)) { busy } else { 0.0 };
        *all += busy;
    }
    let shared: f64 = cores.values().map(|(own, all)| own * crowded(*all, 1.0)).sum();
    shared / cores.values().map(|(own, _)| own).sum::<f64>().max(1e-9)
}

/// The speed of `threads` busy threads on these CPUs, over that on cores of their own. `busy` lags behind a change of pins, so they
/// are taken to share cores at least with each other.
pub(crate) fn core_speed(
    topology: &Topology,
    busy: &BTreeMap<u32, f64>,
    cpus: Option<&CpuSet>,
    threads: f64,
) -> f64 {
    let all = topology.cpu_set();
    let own = cpus.unwrap_or(&all);
    let cores = topology.cores_in(own);
    if topology.cores_in(&all) == topology.cpus.len() {
        return 1.0;
    }
    1.0 - shared_cores(topology, busy, cpus).max(crowded(threads, cores as f64)) * (1.0 - SIBLING_SPEED)
}

/// The part of `threads` busy threads that have a busy sibling on so many cores, if they are spread as well as possible.
pub fn crowded(threads: f64, cores: f64) -> f64 {
    (2.0 * (threads - cores) / threads.max(1e-9)).clamp(0.0, 1.0)
}
