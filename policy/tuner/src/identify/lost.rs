//! The time that a guest loses, by resource.

use serde::{Deserialize, Serialize};

/// The part of its speed that a guest loses to each resource, 0..=1. Waits for different resources can overlap, so the parts need not add up.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Lost {
    /// Waiting for CPUs, and spinning while another of its vCPUs does.
    pub cpu: f64,
    /// A limit on its CPU time that is not Trimtab's.
    pub quota: f64,
    /// Waiting for a limit on its disk, or at most this much for a device that others use.
    pub disk: f64,
    /// Reading back what a shortage of memory has displaced.
    pub memory: f64,
    /// Cores and caches that it shares with other threads.
    pub cache: f64,
    /// Waiting in the queue of a full link, or for a limit on its card.
    pub network: f64,
}

impl Lost {
    /// The largest part.
    pub fn largest(&self) -> f64 {
        [self.cpu, self.quota, self.disk, self.memory, self.cache, self.network]
            .into_iter()
            .fold(0.0, f64::max)
    }
}
