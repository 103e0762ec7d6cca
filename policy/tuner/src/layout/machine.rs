//! The cores that a layout may hand out, by node and cache.

use super::{Cell, Site, union};
use std::collections::BTreeMap;
use std::ops::Range;
use trimtab_base::topology::CpuSet;

/// A last-level cache, or its part on one node where several nodes share it.
pub(super) struct Cache {
    /// The position of its node.
    pub(super) node: usize,
    /// Its open cores, each with its threads.
    pub(super) cores: Vec<CpuSet>,
    pub(super) cpus: CpuSet,
    /// The number of its other cores, which belong to the host or to guests that their admin has pinned.
    pub(super) closed: usize,
}

/// A NUMA node that has open cores.
pub(super) struct Node {
    /// The kernel's number.
    pub(super) id: u32,
    /// The positions of its caches.
    pub(super) caches: Range<usize>,
    pub(super) cores: usize,
    pub(super) cpus: CpuSet,
}

pub(super) struct Machine {
    pub(super) nodes: Vec<Node>,
    pub(super) caches: Vec<Cache>,
    /// The threads that every core has.
    pub(super) threads: usize,
}

impl Machine {
    pub(super) fn of(site: Site<'_>) -> Self {
        let mut found: BTreeMap<(u32, u32), BTreeMap<u32, CpuSet>> = BTreeMap::new();
        for cpu in &site.topology.cpus {
            let core = found.entry((cpu.node, cpu.llc)).or_default().entry(cpu.core).or_default();
            core.extend(site.open.contains(cpu.cpu).then_some(cpu.cpu));
        }
        let (mut nodes, mut caches) = (Vec::<Node>::new(), Vec::new());
        for ((id, _), cores) in found {
            let (closed, cores): (Vec<_>, Vec<_>) = cores.into_values().partition(CpuSet::is_empty);
            if cores.is_empty() {
                continue;
            }
            if nodes.last().is_none_or(|node| node.id != id) {
                nodes.push(Node { id, caches: caches.len()..caches.len(), cores: 0, cpus: CpuSet::new() });
            }
            let (at, cpus) = (nodes.len() - 1, union(&cores));
            nodes[at].caches.end += 1;
            nodes[at].cores += cores.len();
            nodes[at].cpus = nodes[at].cpus.or(&cpus);
            caches.push(Cache { node: at, cores, cpus, closed: closed.len() });
        }
        let threads = caches.iter().flat_map(|it| &it.cores).map(CpuSet::len).min().unwrap_or(1);
        Self { nodes, caches, threads }
    }

    /// The busy vCPUs for each core, or 1 if each has its own.
    pub(super) fn crowding(&self, cells: &[Cell]) -> f64 {
        (cells.iter().map(|it| it.busy).sum::<usize>() as f64 / self.cores().max(1) as f64).max(1.0)
    }

    /// Adds up the numbers for the caches of each node.
    pub(super) fn by_node(&self, by_cache: &[usize]) -> Vec<usize> {
        self.nodes.iter().map(|node| by_cache[node.caches.clone()].iter().sum()).collect()
    }

    pub(super) fn cores(&self) -> usize {
        self.nodes.iter().map(|node| node.cores).sum()
    }
}

/// The part of a cell's vCPUs that is on these CPUs now.
pub(super) fn presence(cell: &Cell, cpus: &CpuSet) -> f64 {
    let inside = |now: &CpuSet| now.and(cpus).len() as f64 / now.len().max(1) as f64;
    cell.vcpus.iter().map(inside).sum::<f64>() / cell.vcpus.len().max(1) as f64
}
