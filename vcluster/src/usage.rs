//! What a user's clusters take of the site, as quotas count it.

use crate::is_default;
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
    /// The memory of clusters that are parked or offer to be, and of checkpoints, which is what they take on disk.
    pub parked_mib: u64,
    /// Scratch disks.
    #[serde(skip_serializing_if = "is_default")]
    pub scratch_mib: u64,
}

impl Usage {
    /// What one cluster takes.
    pub fn of(request: &Request, is_parked: bool) -> Self {
        Self::with(request, is_parked, false)
    }

    /// The same for one that may have checkpoints without having asked for them at its start. Two are kept.
    pub(crate) fn with(request: &Request, is_parked: bool, has_checkpoints: bool) -> Self {
        let checkpoints = if has_checkpoints || request.checkpoint_every_s.is_some() { 2 } else { 0 };
        let nodes = u64::from(request.nodes);
        let memory_mib = nodes.saturating_mul(request.shape.memory_mib);
        Self {
            nodes,
            urgent_nodes: if request.urgent { nodes } else { 0 },
            vcpus: nodes * u64::from(request.shape.vcpus),
            memory_mib,
            parked_mib: memory_mib.saturating_mul(u64::from(is_parked || request.may_park) + checkpoints),
            scratch_mib: nodes.saturating_mul(request.scratch_mib),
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
            scratch_mib: a.scratch_mib.saturating_add(b.scratch_mib),
        })
    }
}
