//! What a user's clusters take of the site, as quotas count it.

use crate::record::Request;
use serde::{Deserialize, Serialize};
use std::iter::Sum;

/// The total of some clusters, running or parked.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Usage {
    /// Nodes, each with an address.
    pub nodes: u64,
    /// Nodes in urgent clusters.
    pub urgent_nodes: u64,
    /// vCPUs.
    pub vcpus: u64,
    /// Memory.
    pub memory_mib: u64,
    /// The memory of clusters that are parked or offer to be, which is what they take on disk.
    pub parked_mib: u64,
}

impl Usage {
    /// What one cluster takes.
    pub fn of(request: &Request, is_parked: bool) -> Self {
        let nodes = u64::from(request.nodes);
        let memory_mib = nodes.saturating_mul(request.shape.memory_mib);
        Self {
            nodes,
            urgent_nodes: if request.urgent { nodes } else { 0 },
            vcpus: nodes * u64::from(request.shape.vcpus),
            memory_mib,
            parked_mib: if is_parked || request.may_park { memory_mib } else { 0 },
        }
    }
}

impl Sum for Usage {
    fn sum<I: Iterator<Item = Self>>(all: I) -> Self {
        all.fold(Self::default(), |a, b| Self {
            nodes: a.nodes.saturating_add(b.nodes),
            urgent_nodes: a.urgent_nodes.saturating_add(b.urgent_nodes),
            vcpus: a.vcpus.saturating_add(b.vcpus),
            memory_mib: a.memory_mib.saturating_add(b.memory_mib),
            parked_mib: a.parked_mib.saturating_add(b.parked_mib),
        })
    }
}
