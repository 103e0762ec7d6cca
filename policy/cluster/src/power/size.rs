//! Amounts of CPU and memory.

use super::PowerConfig;
use crate::summary::Summary;
use serde::{Deserialize, Serialize};

/// An amount of CPU and memory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Size {
    /// CPUs.
    pub cores: f64,
    /// Memory.
    pub memory_mib: f64,
}

impl Size {
    /// A host's capacity and load, if it knows them.
    pub fn of(host: &Summary) -> Option<(Self, Self)> {
        let (cpu, memory) = (host.cpu?, host.memory?);
        let total = memory.total_mib as f64;
        let used = total - memory.free_mib as f64 + host.excess_mib as f64;
        Some((Self { cores: cpu.cores, memory_mib: total }, Self { cores: cpu.wanted, memory_mib: used }))
    }

    pub(super) fn plus(self, times: f64, other: Self) -> Self {
        Self {
            cores: self.cores + times * other.cores,
            memory_mib: self.memory_mib + times * other.memory_mib,
        }
    }

    pub(super) fn max(self, other: Self) -> Self {
        Self { cores: self.cores.max(other.cores), memory_mib: self.memory_mib.max(other.memory_mib) }
    }

    pub(super) fn covers(self, load: Self) -> bool {
        self.cores >= load.cores && self.memory_mib >= load.memory_mib
    }

    /// What remains of this capacity after `part` of the reserved shares.
    pub(super) fn less_reserve(self, config: &PowerConfig, part: f64) -> Self {
        Self {
            cores: self.cores * (1.0 - part * config.reserve_cpu_pct / 100.0),
            memory_mib: self.memory_mib * (1.0 - part * config.reserve_memory_pct / 100.0),
        }
    }
}
