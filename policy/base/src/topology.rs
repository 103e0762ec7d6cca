//! The host's CPU, cache and NUMA topology. `client/src/host/topology.rs` reads it from /sys.

pub use crate::cpu_set::{BadCpuList, CpuSet, MAX_CPU};

use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The CPU controller that guests are in.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum CpuGroups {
    /// cgroup v1: `cpu.shares`, 2..=262144, default 1024.
    V1,
    /// cgroup v2: `cpu.weight`, 1..=10000, default 100.
    V2,
    /// No controller (session mode, or not mounted): each thread is scheduled on its own.
    #[default]
    None,
}

/// Where one logical CPU sits. Ids are the kernel's (`topology/core_id` made unique across packages by the sensor).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cpu {
    /// Logical CPU number.
    pub cpu: u32,
    /// Physical core, unique across the host: SMT siblings share it.
    pub core: u32,
    /// Last-level-cache domain, unique across the host.
    pub llc: u32,
    /// Physical package (socket).
    pub package: u32,
    /// NUMA node.
    pub node: u32,
}

/// One NUMA node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Node {
    /// The kernel's node number.
    pub node: u32,
    /// Memory in KiB; absent if the tree does not say.
    pub mem_total_kib: Option<u64>,
    /// Free memory in KiB at the last scan.
    pub mem_free_kib: Option<u64>,
    /// ACPI SLIT distances to every node, in the order of the kernel's `distance` file; empty if absent.
    pub distances: Vec<u32>,
}

/// The host's shape: the *usable* CPUs (online and within the daemon's own cpuset for guests) and the NUMA nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Topology {
    /// Usable CPUs in ascending order of number.
    pub cpus: Vec<Cpu>,
    /// NUMA nodes in ascending order; a host without NUMA has node 0.
    pub nodes: Vec<Node>,
    /// CPUs that are slower than the fastest (little cores), and how fast they are relative to it, in thousandths.
    #[serde(default)]
    pub slow: BTreeMap<u32, u32>,
}

impl Topology {
    /// All usable CPUs.
    pub fn cpu_set(&self) -> CpuSet {
        self.cpus.iter().map(|c| c.cpu).collect()
    }
    /// How fast a CPU is relative to the fastest, 0 to 1.
    pub fn speed(&self, cpu: u32) -> f64 {
        self.slow.get(&cpu).map_or(1.0, |&speed| f64::from(speed) / 1000.0)
    }

    /// The number of cores that have a thread among `cpus`.
    pub fn cores_in(&self, cpus: &CpuSet) -> usize {
        self.cores(cpus).len()
    }

    /// These CPUs with their SMT siblings.
    pub fn whole_cores(&self, cpus: &CpuSet) -> CpuSet {
        let cores = self.cores(cpus);
        self.cpus.iter().filter(|c| cores.contains(&c.core)).map(|c| c.cpu).collect()
    }

    fn cores(&self, cpus: &CpuSet) -> BTreeSet<u32> {
        self.cpus.iter().filter(|c| cpus.contains(c.cpu)).map(|c| c.core).collect()
    }

    /// A flat host of `n` CPUs: one node, one LLC, no SMT.
    pub fn flat(n: u32) -> Self {
        Self {
            cpus: (0..n).map(|cpu| Cpu { cpu, core: cpu, llc: 0, package: 0, node: 0 }).collect(),
            nodes: vec![Node { node: 0, mem_total_kib: None, mem_free_kib: None, distances: vec![10] }],
            slow: BTreeMap::new(),
        }
    }
}

/// A guest's disk and the device that backs it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskPlace {
    /// Its name, `vda`.
    pub target: String,
    /// The device of the host, `sda`, or the address of a server.
    pub device: String,
}

/// The state of the memory on a host's NUMA nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Numa {
    /// Whether the kernel moves pages to the threads that use them (`kernel.numa_balancing`).
    pub balances: bool,
    /// The free memory of each node. The page cache does not count, since the kernel drops none of it for such a move.
    pub free_kib: BTreeMap<u32, u64>,
}

/// A NUMA node that a guest sees.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct VirtualCell {
    /// The numbers of its vCPUs.
    pub vcpus: CpuSet,
    /// The host's node, if the admin has bound the cell's memory to a single one.
    pub node: Option<u32>,
}
