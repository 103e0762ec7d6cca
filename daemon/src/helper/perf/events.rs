//! The hardware events that are opened for each vCPU, in groups.

use super::scale::Scaler;
use perf_event::Builder;
use perf_event::events::{Cache, CacheId, CacheOp, CacheResult, Hardware, Raw};
use serde::{Deserialize, Serialize};
use std::os::fd::OwnedFd;
use std::path::Path;
use trimtab_tuner::sample::PerfEvents;

/// Largest group: instructions, cycles, LLC misses, L2 misses.
const MAX_EVENTS: usize = 4;

/// Last-level-cache read misses.
const LLC_MISSES: Cache = Cache { which: CacheId::LL, operation: CacheOp::READ, result: CacheResult::MISS };

/// A hardware event that Trimtab counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Event {
    /// Retired instructions.
    Instructions,
    /// The core's cycles.
    Cycles,
    /// Reads that miss the last cache.
    LlcMisses,
    /// With the raw event code of a CPU model that lacks the generic event.
    RawLlcMisses(u64),
    /// With the raw event code of this CPU model.
    L2Misses(u64),
}

impl Event {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Instructions => "instructions",
            Self::Cycles => "cycles",
            Self::LlcMisses | Self::RawLlcMisses(_) => "LLC misses",
            Self::L2Misses(_) => "L2 misses",
        }
    }

    /// A disabled counter of this event in user and kernel mode. It counts in guest mode if `guest_only`, and otherwise outside it,
    /// where it cannot get in the way of a mediated PMU.
    pub(crate) fn builder(self, tid: i32, guest_only: bool) -> Builder<'static> {
        let mut builder = match self {
            Self::Instructions => Builder::new(Hardware::INSTRUCTIONS),
            Self::Cycles => Builder::new(Hardware::CPU_CYCLES),
            Self::LlcMisses => Builder::new(LLC_MISSES),
            Self::RawLlcMisses(code) | Self::L2Misses(code) => Builder::new(Raw::new(code)),
        };
        builder.exclude_kernel(false).exclude_hv(false).exclude_host(guest_only).observe_pid(tid);
        builder.exclude_guest(!guest_only);
        builder
    }

    pub(crate) fn slot(self, counts: &mut PerfEvents) -> &mut Option<f64> {
        match self {
            Self::Instructions => &mut counts.instructions,
            Self::Cycles => &mut counts.cycles,
            Self::LlcMisses | Self::RawLlcMisses(_) => &mut counts.llc_misses,
            Self::L2Misses(_) => &mut counts.l2_misses,
        }
    }
}

/// Counters that are scheduled and read together.
#[derive(Debug)]
pub struct Group {
    /// The leader first. The others are held because an event leaves its group when it is closed.
    files: Vec<OwnedFd>,
    events: Vec<Event>,
    scaler: Scaler<MAX_EVENTS>,
}

impl Group {
    /// `files` are what `open_counters` has made of the events.
    pub fn new(events: Vec<Event>, files: Vec<OwnedFd>) -> Self {
        Self { files, events, scaler: Scaler::default() }
    }

    /// Number of open file descriptors.
    pub fn descriptors(&self) -> usize {
        self.files.len()
    }

    /// Reads the group into `counts`, which is left unchanged on failure.
    pub fn read_into(&mut self, counts: &mut PerfEvents) {
        // The number of events, the times enabled and running, and a value and an id for each event in the order of their opening.
        let mut words = [[0; 8]; 3 + 2 * MAX_EVENTS];
        let Some(Ok(1..)) =
            self.files.first().map(|leader| rustix::io::read(leader, words.as_flattened_mut()))
        else {
            return;
        };
        let words = words.map(u64::from_ne_bytes);
        let raw = std::array::from_fn(|n| words[3 + 2 * n]);
        let Some(scaled) = self.scaler.update(words[1], words[2], raw) else { return };
        for (event, value) in self.events.iter().zip(scaled) {
            *event.slot(counts) = Some(value);
        }
    }
}

/// The CPU identification that selects raw event codes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CpuModel {
    /// `vendor_id` (x86).
    pub vendor: String,
    /// `cpu family`.
    pub family: u32,
    /// `model`.
    pub model: u32,
    /// A 64-bit ARM, whose PMU has architected event numbers.
    pub is_arm64: bool,
}

impl CpuModel {
    /// From `/proc/cpuinfo`; empty where it cannot be read.
    pub fn read(proc_root: &Path) -> Self {
        let text = std::fs::read_to_string(proc_root.join("cpuinfo")).unwrap_or_default();
        Self { is_arm64: cfg!(target_arch = "aarch64"), ..Self::parse(&text) }
    }
    /// Parses the first processor entry of `/proc/cpuinfo`.
    pub fn parse(text: &str) -> Self {
        let field = |name: &str| {
            let line =
                text.lines().find(|line| line.split(':').next().is_some_and(|key| key.trim() == name))?;
            Some(line.split_once(':')?.1.trim())
        };
        let number = |name: &str| field(name).and_then(|value| value.parse().ok()).unwrap_or(0);
        Self {
            vendor: field("vendor_id").unwrap_or_default().to_owned(),
            family: number("cpu family"),
            model: number("model"),
            is_arm64: false,
        }
    }
}

/// The raw event code for last-level misses on AMD's Zen, which has no generic event for them.
///
/// Event 0x43 counts the data cache's demand fills, and its mask selects the sources beyond the core's own L3. It is `ls_refills_from_sys`
/// in amdzen2 and `ls_dmnd_fills_from_sys` in amdzen3 to amdzen6, all in Linux's tools/perf/pmu-events/arch/x86, where mapfile.csv assigns
/// the models. Linux lists no such event for Zen 1.
pub fn llc_misses(model: &CpuModel) -> Option<u64> {
    let sources = match (model.vendor.as_str(), model.family, model.model) {
        // Zen 2 has near memory (0x08), far caches (0x10) and far memory (0x40). It cannot tell other near caches from its own.
        ("AuthenticAMD", 0x17, 0x30..) => 0x58,
        // Zen 3 adds the other near caches (0x04).
        ("AuthenticAMD", 0x19, 0x00..=0x0f | 0x20..=0x2f | 0x40..=0x5f) => 0x5c,
        // Zen 4 to 6 add extension memory (0x80).
        ("AuthenticAMD", 0x19 | 0x1a, _) => 0xdc,
        _ => return None,
    };
    Some((sources << 8) | 0x43)
}

/// The raw event code for L2 misses, if known for this CPU: Intel `L2_RQSTS.MISS` (server and client cores since Haswell, except
/// hybrid CPUs), AMD `l2_cache_req_stat.ic_dc_miss_in_l2` (Zen and later), Arm `L2D_CACHE_REFILL`.
pub fn l2_misses(model: &CpuModel) -> Option<u64> {
    const INTEL: [u32; 26] = [
        0x3c, 0x3f, 0x45, 0x46, 0x3d, 0x47, 0x4f, 0x56, 0x4e, 0x5e, 0x55, 0x8e, 0x9e, 0xa5, 0xa6, 0x7d, 0x7e,
        0x6a, 0x6c, 0x8c, 0x8d, 0xa7, 0x8f, 0xcf, 0xad, 0xae,
    ];
    match (model.vendor.as_str(), model.family) {
        ("GenuineIntel", 6) if INTEL.contains(&model.model) => Some(0x3f24),
        ("AuthenticAMD", 0x17 | 0x19 | 0x1a) | ("HygonGenuine", 0x18) => Some(0x0964),
        _ if model.is_arm64 => Some(0x17),
        _ => None,
    }
}
