//! The constants of a host and of a guest's program. Their ranges are assumed, unless a source is named. Those that are fitted make
//! the median host reproduce the live demos (`calibration.rs`).

use crate::world::host::Draw;

/// How a host's kernel and hardware behave.
#[derive(Clone, Debug)]
pub(crate) struct Constants {
    /// Whether instructions, cycles and cache misses are counted.
    pub(crate) has_pmu: bool,
    /// The part of the wake-ups on a busy CPU that do not preempt a vCPU of equal weight.
    /// Fitted to the writer. It decides what shares and service cores gain.
    pub(crate) unlucky: f64,
    /// The part of those that no weight would have changed.
    /// Fitted to the writer.
    pub(crate) stubborn: f64,
    /// The mean rest of a time slice, for which a woken thread then waits.
    /// A time slice is taken to last about 3 ms.
    pub(crate) rest_of_slice_s: f64,
    /// What a vCPU loses when another thread interrupts it.
    /// An exit costs 2,000 cycles at 2.93 GHz, and at times ten times that in cold caches (Landau, Ben-Yehuda, Gordon: `SplitX`).
    pub(crate) interruption_s: f64,
    /// The chance that a waiting vCPU is queued behind another of the same guest.
    /// Fitted to the gang.
    pub(crate) stacking: f64,
    /// The part of a period for which CPUs idle when a guest's quota runs out.
    /// Fitted to the gang's neighbour.
    pub(crate) turn_gap: f64,
    /// The part of the second after a change of knobs in which the former state lasts.
    pub(crate) lag: f64,
    /// What the second thread of a core adds to the first.
    pub(crate) second_thread: f64,
    /// The part of the wake-ups that take a core's second thread although a whole core is idle.
    pub(crate) careless: f64,
    /// Handing a request to another last-level cache.
    /// That is 64 lines, each of 23 ns within a cache of an EPYC 7R13 and 107 ns between two (nviennot/core-to-core-latency).
    pub(crate) other_cache_s: f64,
    /// The cycles that a miss in the last-level cache costs.
    pub(crate) miss_cycles: f64,
    /// How much longer work takes with all its memory, or with its card, on another node.
    /// The latency is about 20 % longer for memory (xapi-project/xen-api#6763), and up to 28 % for a card (Smolyar et al., ASPLOS 2020).
    pub(crate) remote_memory: f64,
    pub(crate) remote_card: f64,
    /// The part of the threads and pages that automatic NUMA balancing brings together; 0 if it is off.
    pub(crate) numa_balancing: f64,
    /// How fast it moves the pages of a cell.
    pub(crate) pages_bytes_per_s: u64,
    /// The relative standard deviation of a second's work.
    pub(crate) work_noise: f64,
    /// That of the CPU time of a guest that waits as long as it runs.
    pub(crate) cpu_noise: f64,
    /// The correlation of either noise with that of the second before.
    pub(crate) correlation: f64,
}

impl Default for Constants {
    fn default() -> Self {
        Self {
            has_pmu: true,
            unlucky: 0.1,
            stubborn: 0.1,
            rest_of_slice_s: 1.5e-3,
            interruption_s: 4e-6,
            stacking: 0.45,
            turn_gap: 0.04,
            lag: 0.0,
            second_thread: 0.25,
            careless: 0.1,
            other_cache_s: 5.4e-6,
            miss_cycles: 200.0,
            remote_memory: 0.2,
            remote_card: 0.28,
            numa_balancing: 0.0,
            pages_bytes_per_s: 1 << 30,
            work_noise: 0.017,
            cpu_noise: 0.02,
            correlation: 0.0,
        }
    }
}

impl Constants {
    pub(crate) fn drawn(draw: &mut Draw) -> Self {
        let numa = &mut draw.clone().fork();
        Self {
            numa_balancing: if numa.chance(0.8) { numa.between(0.5, 0.9) } else { 0.0 },
            pages_bytes_per_s: numa.log_between(2.5e8, 2e9) as u64,
            has_pmu: draw.chance(0.7),
            unlucky: draw.between(0.02, 0.16),
            stubborn: draw.between(0.0, 0.15),
            rest_of_slice_s: draw.between(1e-3, 2e-3),
            interruption_s: draw.log_between(2e-6, 8e-6),
            stacking: draw.between(0.1, 0.8),
            turn_gap: draw.between(0.01, 0.07),
            lag: draw.between(0.05, 0.5),
            second_thread: draw.between(0.1, 0.4),
            careless: draw.between(0.0, 0.2),
            other_cache_s: draw.between(3e-6, 8e-6),
            miss_cycles: draw.between(100.0, 300.0),
            remote_memory: draw.between(0.05, 0.35),
            remote_card: draw.between(0.1, 0.3),
            work_noise: draw.log_between(0.01, 0.1),
            cpu_noise: draw.log_between(0.03, 0.2),
            correlation: draw.between(0.2, 0.9),
        }
    }
}

/// How a guest's program behaves.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Traits {
    /// Instructions per cycle on a core and a cache of its own.
    pub(crate) ipc: f64,
    /// The instructions per cycle of its spinning, relative to those of its work.
    pub(crate) spinning: f64,
    /// Its misses per instruction in a cache of its own.
    pub(crate) misses: f64,
    /// How much longer its work takes when others have displaced all its data from the cache.
    /// With a pressure P of the others, it takes this times P / (1 + P) longer. The form is after Bubble-Up (Mars et al., MICRO 2011).
    pub(crate) sensitivity: f64,
    /// How many cores' part of a cache each of its running threads fills.
    pub(crate) pressure: f64,
    /// A factor on its speed while its vCPUs may not use all CPUs. It stands for causes that no sensor shows.
    pub(crate) confined: f64,
    pub(crate) request_bytes: u64,
    /// Whether its requests go to the network instead of its disk.
    pub(crate) sends: bool,
    /// Whether it writes a block to a log on its disk every second.
    pub(crate) logs: bool,
}

impl Default for Traits {
    fn default() -> Self {
        Self {
            ipc: 1.0,
            spinning: 1.0,
            misses: 3e-4,
            sensitivity: 0.0,
            pressure: 0.0,
            confined: 1.0,
            request_bytes: 4096,
            sends: false,
            logs: false,
        }
    }
}

impl Traits {
    pub(crate) fn drawn(draw: &mut Draw) -> Self {
        Self {
            ipc: draw.between(0.5, 2.5),
            spinning: draw.log_between(0.5, 2.0),
            misses: draw.log_between(1e-4, 2e-3),
            sensitivity: draw.log_between(0.02, 1.0),
            pressure: draw.log_between(0.1, 8.0),
            confined: 1.0,
            request_bytes: draw.of(&[4096, 16_384, 65_536]),
            sends: draw.chance(0.2),
            logs: draw.chance(0.5),
        }
    }
}
