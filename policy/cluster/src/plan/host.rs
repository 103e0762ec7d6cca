//! A host as the planner sees it.

use crate::guest::Guest;
use crate::room::{Cpu, Memory};
use crate::summary::{Admission, Summary};

/// A host and its guests.
#[derive(Clone, Debug, PartialEq)]
pub struct Host {
    /// The host's capacity and load.
    pub summary: Summary,
    /// Those of its guests that are known individually.
    pub guests: Vec<Guest>,
}

impl Host {
    /// Builds a host from its capacity and its guests, without measurements.
    pub fn new(name: String, cores: Option<f64>, memory_mib: Option<u64>, guests: Vec<Guest>) -> Self {
        let wanted = guests.iter().map(|guest| guest.cores).sum();
        let used: u64 = guests.iter().map(|guest| guest.memory_mib).sum();
        let memory = |total_mib: u64| Memory { total_mib, free_mib: total_mib.saturating_sub(used) };
        let summary = Summary {
            name,
            cpu: cores.map(|cores| Cpu::unmeasured(cores, wanted)),
            memory: memory_mib.map(memory),
            excess_mib: memory_mib.map_or(0, |total| used.saturating_sub(total)),
            labels: guests.iter().flat_map(|guest| guest.rules.labels()).collect(),
            ..Summary::default()
        };
        Self { summary, guests }
    }

    /// The cluster as `hosts[own]` knows it: only its own guests are listed.
    pub(crate) fn from_summaries(hosts: &[Summary], own: usize, guests: &[Guest]) -> Vec<Self> {
        let host = |(at, summary): (usize, &Summary)| Self {
            summary: summary.clone(),
            guests: if at == own { guests.to_vec() } else { Vec::new() },
        };
        hosts.iter().enumerate().map(host).collect()
    }

    /// Marks the host as being evacuated.
    pub fn evacuate(&mut self) {
        self.summary.admission = Admission::Evacuating;
    }

    /// Cordons the host: it accepts no guests and keeps its own.
    pub fn cordon(&mut self) {
        self.summary.admission = Admission::Cordoned;
    }
}
