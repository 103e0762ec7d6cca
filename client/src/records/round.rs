//! Rounds figures for clients.
//!
//! Fractions are rounded to 0.001, CPUs to 0.01 and rates to whole bytes. Otherwise noise would change every property at every tick, even
//! for idle guests.

use super::{CauseRecord, GainRecord, GuestRecord, LostRecord, ManagerRecord};

/// Rounded to 0.001.
pub fn share(value: f64) -> f64 {
    rounded(value, 1000.0)
}

/// Rounded to 0.01.
pub fn cpus(value: f64) -> f64 {
    rounded(value, 100.0)
}

fn rounded(value: f64, steps: f64) -> f64 {
    // Adding 0.0 turns the -0.0 of an empty sum into 0.0.
    (value * steps).round() / steps + 0.0
}

impl GuestRecord {
    /// The record as clients see it.
    pub fn rounded(&self) -> Self {
        Self {
            cpu_cores: self.cpu_cores.map(cpus),
            run_delay: self.run_delay.map(share),
            wait_per_slice_ms: self.wait_per_slice_ms.map(|ms| rounded(ms, 1000.0)),
            wait_p99_ms: self.wait_p99_ms.map(|ms| rounded(ms, 100.0)),
            wait_cause: self.wait_cause.clone().map(|it| CauseRecord { part: share(it.part), ..it }),
            read_bytes_per_s: self.read_bytes_per_s.map(f64::round),
            write_bytes_per_s: self.write_bytes_per_s.map(f64::round),
            received_bytes_per_s: self.received_bytes_per_s.map(f64::round),
            sent_bytes_per_s: self.sent_bytes_per_s.map(f64::round),
            speed: self.speed.map(share),
            lost: self.lost.as_ref().map(LostRecord::rounded),
            remote_memory: self.remote_memory.map(share),
            shared_cores: self.shared_cores.map(share),
            gain: self.gain.as_ref().map(GainRecord::rounded),
            ..self.clone()
        }
    }
}

impl GainRecord {
    /// The record as clients see it.
    pub fn rounded(&self) -> Self {
        let [mean, low, high] = [self.mean, self.low, self.high].map(share);
        Self { mean, low, high, seconds: self.seconds.round(), ..*self }
    }
}

impl LostRecord {
    /// The record as clients see it.
    pub fn rounded(&self) -> Self {
        let [cpu, quota, disk, memory, cache] =
            [self.cpu, self.quota, self.disk, self.memory, self.cache].map(share);
        Self { cpu, quota, disk, memory, cache, network: self.network.map(share) }
    }
}

impl ManagerRecord {
    /// The record as clients see it.
    pub fn rounded(&self) -> Self {
        Self {
            host_busy: self.host_busy.map(share),
            host_pressure: self.host_pressure.map(share),
            objective: self.objective.map(share),
            ..self.clone()
        }
    }
}
