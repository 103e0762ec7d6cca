//! Noise, CPU, memory and network kernels, which show effects of virtualisation and placement that the classic benchmarks
//! average out.

mod allreduce;
mod cpu;
mod detour;
pub(crate) mod exits;
mod memory_latency;
mod net_matrix;
mod node_hpl;
mod per_rank;
mod quantum;

pub(crate) use net_matrix::{PATIENCE, PATIENCE_S};

use crate::entry::{Entry, entry};

/// The kernels of this family, in the order of `list`.
#[must_use]
pub fn entries() -> Vec<Entry> {
    vec![
        entry::<quantum::FixedQuantum>(),
        entry::<detour::Detour>(),
        entry::<allreduce::Allreduce>(),
        entry::<cpu::Cpu>(),
        entry::<node_hpl::NodeHpl>(),
        entry::<memory_latency::MemoryLatency>(),
        entry::<net_matrix::NetMatrix>(),
    ]
}
