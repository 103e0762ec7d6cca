//! What a guest gains by Trimtab, what it loses to each resource, for whom it waits, and what it has of the memory.

use super::define::{as_rfc3339, record};
use trimtab_tuner::gain::Gain;
use trimtab_tuner::host::Guest;
use trimtab_tuner::identify::footprint::{COLD, RESERVED, RESIDENT, SWAPPED, WORKING_SET};
use trimtab_tuner::identify::lost::Lost;

record! {
    /// A guest's work under Trimtab, relative to what it would have done untouched: 0.1 is 10 % more. Failed trials, and the time in
    /// which kept changes were lifted, count as cost.
    pub struct GainRecord {
        /// The estimate.
        pub mean: f64,
        /// The lower end of its 95 % confidence interval.
        pub low: f64,
        /// The upper end.
        pub high: f64,
        /// When the first trial that concerned the guest began, in ms since the Unix epoch.
        #[json(serialize_with = "as_rfc3339")]
        pub since: i64,
        /// The seconds since then in which the guest worked and the daemon ran. The gain is a mean over these.
        pub seconds: f64,
        /// True if only the interval is known, because the guest's spinning was not measured; otherwise missing. `mean` is then a guess.
        pub range_only: Option<bool>,
    }
}

impl From<Gain> for GainRecord {
    fn from(Gain { mean, low, high, since, seconds, range_only }: Gain) -> Self {
        Self { mean, low, high, since: since.0, seconds, range_only: range_only.then_some(true) }
    }
}

impl GainRecord {
    /// The estimate, unless only the interval is known.
    pub fn estimate(&self) -> Option<f64> {
        (self.range_only != Some(true)).then_some(self.mean)
    }

    /// Whether the whole interval is below 0.
    pub fn is_loss(&self) -> bool {
        self.high < 0.0
    }
}

record! {
    /// The part of its speed that a guest loses to each resource, 0..=1. Waits can overlap, so the parts need not add up.
    pub struct LostRecord {
        /// Waiting for CPUs, and spinning while another of its vCPUs does.
        pub cpu: f64,
        /// A limit on its CPU time that is not Trimtab's.
        pub quota: f64,
        /// Waiting for a device that others use, or for a limit on its disk.
        pub disk: f64,
        /// Reading back what a shortage of memory has displaced, in the guest or on the host.
        pub memory: f64,
        /// Cores and caches that it shares with other threads.
        pub cache: f64,
        /// Waiting in the queue of a full link, or for a limit on its card; missing from older daemons.
        pub network: Option<f64>,
    }
}

impl From<Lost> for LostRecord {
    fn from(Lost { cpu, quota, disk, memory, cache, network }: Lost) -> Self {
        Self { cpu, quota, disk, memory, cache, network: Some(network) }
    }
}

impl From<&LostRecord> for Lost {
    fn from(&LostRecord { cpu, quota, disk, memory, cache, network }: &LostRecord) -> Self {
        Self { cpu, quota, disk, memory, cache, network: network.unwrap_or_default() }
    }
}

record! {
    /// A guest's part of its host's memory, in MiB.
    pub struct MemoryRecord {
        /// What its process occupies, reserved huge pages included.
        pub resident_mib: u64,
        /// What it has touched within a minute; missing where that is not measured.
        pub working_set_mib: Option<u64>,
        /// What it occupies outside of that.
        pub cold_mib: Option<u64>,
        /// What it has in the host's swap; missing if the host has none.
        pub swapped_mib: Option<u64>,
    }
}

impl MemoryRecord {
    /// That of a guest whose process has been read.
    pub fn of(guest: &Guest) -> Option<Self> {
        let mib = |name| guest.readings.get(&name).map(|kib| (kib / 1024.0).round() as u64);
        Some(Self {
            resident_mib: mib(RESIDENT)?.saturating_add(mib(RESERVED).unwrap_or(0)),
            working_set_mib: mib(WORKING_SET),
            cold_mib: mib(COLD),
            swapped_mib: mib(SWAPPED),
        })
    }
}

record! {
    /// The other guest that had the CPU for the largest part of a guest's waiting.
    pub struct CauseRecord {
        /// Its current name.
        #[json(rename = "guest")]
        pub guest_name: String,
        /// Its UUID.
        #[json(rename = "uuid")]
        pub guest: String,
        /// That part, 0..=1.
        pub part: f64,
    }
}
