//! A host's CPU and memory load, and a model of how it changes when a guest arrives or leaves.
//!
//! CPU wait has two parts. Demand beyond the host's capacity always waits. Below capacity, guests still wait when their bursts
//! coincide; that share is measured, and assumed to grow with the square of the load once the host is half full.

use serde::{Deserialize, Serialize};

/// Excess demand below this is treated as measurement noise.
const NOISE_CORES: f64 = 0.05;
/// The largest acceptable share of runnable time spent waiting.
pub(crate) const MAX_WAIT_SHARE: f64 = 0.10;
/// Total CPU wait below this is ignored.
const MIN_WAIT_CORES: f64 = 0.10;

/// A host's CPU load in cores, averaged over the planner's window.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct Cpu {
    /// Capacity available to guests.
    pub cores: f64,
    /// Demand: the time that guest threads spend running or runnable.
    pub wanted: f64,
    /// The part of `wanted` that is spent waiting.
    pub waiting: f64,
}

impl Cpu {
    /// A load without measured wait times: only demand beyond capacity is assumed to wait.
    pub fn unmeasured(cores: f64, wanted: f64) -> Self {
        Self { cores, wanted, waiting: (wanted - cores).max(0.0) }
    }

    /// Demand beyond capacity.
    pub fn missing(&self) -> f64 {
        (self.wanted - self.cores).max(0.0)
    }

    /// Share of the guests' runnable time that is spent waiting.
    pub fn wait_share(&self) -> f64 {
        if self.wanted > 0.0 { self.waiting / self.wanted } else { 0.0 }
    }

    /// Whether demand exceeds capacity, or guests wait too much.
    pub fn is_short(&self) -> bool {
        self.missing() > NOISE_CORES || self.waits_long()
    }

    /// Whether guests wait more than is acceptable.
    pub fn waits_long(&self) -> bool {
        self.wait_share() > MAX_WAIT_SHARE && self.waiting > MIN_WAIT_CORES
    }

    /// The predicted load after demand changes by `more` cores, which may be negative.
    pub fn with(&self, more: f64) -> Self {
        let wanted = (self.wanted + more).max(0.0);
        let half = self.cores / 2.0;
        let growth = wanted.max(half) / self.wanted.max(half);
        // An idle host's few wake-ups say nothing about how much a busy guest would wait there.
        let share = (self.waiting - self.missing()).max(0.0) / self.wanted.min(self.cores).max(1.0);
        let missing = (wanted - self.cores).max(0.0);
        Self { cores: self.cores, wanted, waiting: missing + share * growth * growth * (wanted - missing) }
    }

    /// Idle share of the capacity; negative if the host is overloaded.
    pub fn spare_share(&self) -> f64 {
        1.0 - self.wanted / self.cores
    }
}

/// Memory of a host in MiB.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Memory {
    /// Physical memory times `cluster.memory_factor`.
    pub total_mib: u64,
    /// Memory that is neither assigned to a guest nor promised to one.
    pub free_mib: u64,
}

impl Memory {
    /// Whether a guest fits. A tenth of the memory is kept free as headroom and page cache, unless the guest `must` move.
    pub fn fits(&self, guest_mib: u64, must: bool) -> bool {
        let left = self.free_mib.checked_sub(guest_mib);
        left.is_some_and(|left| must || left.saturating_mul(10) >= self.total_mib)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_is_short_when_guests_want_more_or_wait_long() {
        assert!(!Cpu::unmeasured(8.0, 8.0).is_short());
        assert!(!Cpu::unmeasured(1.0, 1.02).is_short(), "a busy guest and its emulator just fill a core");
        assert!(Cpu::unmeasured(8.0, 8.1).is_short());
        assert!(Cpu { cores: 8.0, wanted: 6.0, waiting: 0.7 }.is_short());
        assert!(!Cpu { cores: 8.0, wanted: 6.0, waiting: 0.5 }.is_short());
        assert!(!Cpu { cores: 8.0, wanted: 0.1, waiting: 0.05 }.is_short(), "nobody notices");
    }

    #[test]
    fn what_is_missing_waits_and_the_rest_waits_less_on_an_emptier_host() {
        let full = Cpu::unmeasured(8.0, 12.0);
        assert_eq!((full.waiting, full.with(-3.0).waiting, full.with(-4.0).waiting), (4.0, 1.0, 0.0));
        let bursts = Cpu { cores: 8.0, wanted: 8.0, waiting: 1.0 };
        assert_eq!(bursts.with(-4.0).waiting, 0.125, "half the guests, and each waits a quarter as often");
        assert_eq!(bursts.with(0.0), bursts);
    }

    #[test]
    fn an_idle_host_is_not_taken_for_a_crowded_one() {
        let idle = Cpu { cores: 16.0, wanted: 0.05, waiting: 0.01 };
        assert!(!idle.with(8.0).is_short());
    }

    #[test]
    fn a_tenth_of_the_memory_stays_free() {
        let memory = Memory { total_mib: 1000, free_mib: 300 };
        assert!(memory.fits(200, false) && !memory.fits(201, false));
        assert!(memory.fits(300, true) && !memory.fits(301, true), "unless it has to go somewhere");
    }
}
