//! Counts the host's cores and memory, and assigns new guests to NUMA nodes.

use crate::config::Config;
use crate::error::{Context as _, Result};
use crate::place::Capacity;
use crate::record::Shape;
use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use trimtab_client::host::{parse, topology};
use trimtab_tuner::layout::start::{self, Size, Wish};

/// What a host has for nodes.
#[derive(Debug)]
pub struct Hardware {
    pub(super) cores: Cores,
    /// The total for all nodes.
    pub(super) limit: Shape,
}

impl Hardware {
    /// A host with one NUMA node, and this total for all nodes.
    pub fn uniform(limit: Shape) -> Self {
        Self { cores: Cores::default(), limit }
    }

    /// This host: `vcpus_per_cpu` for each CPU, and 90 % of the memory.
    ///
    /// # Errors
    /// /proc/meminfo is unreadable.
    pub fn read(config: &Config) -> Result<Self> {
        let cores = Cores::read(Path::new("/sys"), config.threads, config.vcpus_per_cpu);
        // The service and its guests may be restricted to a subset of the CPUs.
        let cpus = std::thread::available_parallelism()
            .map_or(cores.count, |most| cores.count.min(usize::from(most) as u32));
        let total = parse::mem_info(&std::fs::read("/proc/meminfo").context("/proc/meminfo")?).total_kib;
        let total_kib = total.ok_or(io::ErrorKind::NotFound).context("MemTotal in /proc/meminfo")?;
        let vcpus = (f64::from(cpus) * config.vcpus_per_cpu) as u32;
        Ok(Self { cores, limit: Shape { vcpus, memory_mib: total_kib / 1024 * 9 / 10 } })
    }
}

/// The host's NUMA nodes, and the guests confined to each.
#[derive(Debug, Default)]
pub(super) struct Cores {
    /// How many CPUs the host has for nodes.
    count: u32,
    nodes: Vec<NumaNode>,
    /// For each confined guest, by UUID: the NUMA node of each of its cells, and its whole size.
    pub(super) assigned: BTreeMap<String, (Vec<u32>, Shape)>,
}

/// One NUMA node of the host.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct NumaNode {
    /// The kernel's node number.
    pub(super) id: u32,
    pub(super) cpus: Vec<u32>,
    pub(super) capacity: Capacity,
}

impl NumaNode {
    fn holds(&self, free: Capacity, cell: Shape) -> bool {
        free.fits(cell) > 0 && cell.vcpus as usize <= self.cpus.len()
    }
}

/// The size of one of a guest's so many cells.
fn cell(shape: Shape, cells: usize) -> Shape {
    Shape { vcpus: shape.vcpus / cells as u32, memory_mib: shape.memory_mib.div_ceil(cells as u64) }
}

impl Cores {
    /// Reads the topology from sysfs. With `threads`, every SMT thread counts as a CPU; otherwise every core.
    fn read(sys: &Path, threads: bool, vcpus_per_cpu: f64) -> Self {
        let topology = topology::read(sys, None);
        let counted = || topology.cpus.iter().filter(|cpu| threads || cpu.core == cpu.cpu);
        let nodes = topology.nodes.iter().map(|node| {
            let id = node.node;
            let cpus = topology.cpus.iter().filter(|cpu| cpu.node == id).map(|cpu| cpu.cpu);
            let vcpus = (counted().filter(|cpu| cpu.node == id).count() as f64 * vcpus_per_cpu) as u32;
            let memory_mib = node.mem_total_kib.unwrap_or_default() / 1024;
            let capacity = Capacity { vcpus, memory_mib, addresses: u32::MAX };
            NumaNode { id, cpus: cpus.collect(), capacity }
        });
        Self { count: counted().count() as u32, nodes: nodes.collect(), assigned: BTreeMap::new() }
    }

    /// All CPUs.
    pub(super) fn cpus(&self) -> Vec<u32> {
        self.nodes.iter().flat_map(|node| &node.cpus).copied().collect()
    }

    /// [`Self::assign`] for a guest that is yet to start, and whose card is on the NUMA node `near`. If it is too large for any NUMA node, it
    /// gets as few equal cells as find room.
    pub(super) fn assign_new(&mut self, uuid: &str, shape: Shape, near: Option<u32>) -> Vec<NumaNode> {
        let is_wide = !self.nodes.iter().any(|node| node.holds(node.capacity, shape));
        let most = if is_wide { self.nodes.len() } else { 1 };
        start::cell_counts(shape.vcpus, 1..=most as u32)
            .map(|cells| self.assign(uuid, shape, &vec![near; cells as usize]))
            .find(|it| !it.is_empty())
            .unwrap_or_default()
    }

    /// Assigns each cell of a guest to a different NUMA node that still has room for it: the one that `near` names for the cell, or else the
    /// emptiest. Returns none if the host has only one, or if a cell finds no room: sharing cores would slow an MPI job far more than
    /// remote memory does.
    pub(super) fn assign(&mut self, uuid: &str, shape: Shape, near: &[Option<u32>]) -> Vec<NumaNode> {
        self.assigned.remove(uuid);
        let own = cell(shape, near.len().max(1));
        // Each NUMA node offers the memory of one cell, so that no two cells meet.
        let size = |vcpus: u32| Size { cores: vcpus as usize, kib: own.memory_mib << 10 };
        let free = |node: &NumaNode| {
            let guests = self.assigned.values().filter(|(ids, _)| ids.contains(&node.id));
            let free = guests.fold(node.capacity, |free, (ids, shape)| free.minus(cell(*shape, ids.len())));
            if node.holds(free, own) { size(free.vcpus) } else { Size::default() }
        };
        let wishes = Vec::from_iter(near.iter().map(|id| Wish {
            size: size(own.vcpus),
            near: self.nodes.iter().position(|node| Some(node.id) == *id),
        }));
        let found = start::nodes(self.nodes.iter().map(free).collect(), &wishes).unwrap_or_default();
        if self.nodes.len() < 2 || found.is_empty() {
            return Vec::new();
        }
        let chosen = Vec::from_iter(found.into_iter().map(|at| self.nodes[at].clone()));
        self.assigned.insert(uuid.to_owned(), (chosen.iter().map(|node| node.id).collect(), shape));
        chosen
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    /// Two NUMA nodes of two cores with two threads each.
    fn machine() -> tempfile::TempDir {
        let dir = tempfile::tempdir().unwrap();
        let write = |file: &str, text: &str| {
            let path = dir.path().join("devices/system").join(file);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        };
        write("cpu/online", "0-7");
        for cpu in 0..8 {
            write(&format!("cpu/cpu{cpu}/topology/core_cpus_list"), &format!("{},{}", cpu % 4, cpu % 4 + 4));
        }
        for node in 0..2 {
            let first = node * 2;
            write(
                &format!("node/node{node}/cpulist"),
                &format!("{first}-{},{}-{}", first + 1, first + 4, first + 5),
            );
            write(&format!("node/node{node}/meminfo"), &format!("Node {node} MemTotal: 8388608 kB\n"));
        }
        write("node/online", "0-1");
        dir
    }

    #[test]
    fn cores_are_counted_unless_threads_are_wanted() {
        let machine = machine();
        assert_eq!(Cores::read(machine.path(), false, 1.0).count, 4);
        assert_eq!(Cores::read(machine.path(), true, 1.0).count, 8);
    }

    #[test]
    fn a_guest_stays_in_the_emptiest_numa_node_that_it_fits_into() {
        let mut cores = Cores::read(machine().path(), false, 1.0);
        let shape = |vcpus, memory_mib| Shape { vcpus, memory_mib };
        let mut take = |uuid, shape| cores.assign_new(uuid, shape, None).pop().map(|node| node.id);
        assert_eq!(take("a", shape(2, 1024)), Some(0));
        assert_eq!(take("b", shape(1, 1024)), Some(1));
        assert_eq!(take("cpus", shape(2, 1024)), None, "only one core is left");
        assert_eq!(take("memory", shape(1, 8000)), None, "only 7 GiB are left");
        assert_eq!(take("c", shape(1, 1024)), Some(1));
        assert_eq!(take("d", shape(3, 1024)), None);
        assert_eq!(take("e", shape(1, 9000)), None);
        cores.assigned.remove("a");
        assert_eq!(
            cores.assign_new("f", shape(1, 1024), None).pop().map(|node| node.cpus),
            Some(vec![0, 1, 4, 5])
        );
    }

    #[test]
    fn a_guest_that_is_too_large_for_a_numa_node_gets_cells() {
        let mut cores = Cores::read(machine().path(), false, 1.0);
        let mut take = |uuid, vcpus, memory_mib, near| {
            Vec::from_iter(cores.assign_new(uuid, Shape { vcpus, memory_mib }, near).iter().map(|it| it.id))
        };
        assert!(take("a", 3, 1024, None).is_empty(), "its cells would differ");
        assert_eq!(take("a", 4, 1024, None), [0, 1]);
        assert_eq!(take("a", 2, 9000, Some(1)), [1, 0]);
        assert!(take("b", 1, 4000, None).is_empty(), "each has given 4,500 of its 8,192 MiB");
        assert_eq!([take("b", 1, 3000, None), take("c", 1, 3000, None)], [[0], [1]]);
    }

    #[test]
    fn a_guest_goes_to_its_card_or_memory_while_there_is_room() {
        let mut cores = Cores::read(machine().path(), false, 1.0);
        let shape = Shape { vcpus: 1, memory_mib: 1024 };
        let mut near = |uuid, id| cores.assign(uuid, shape, &[Some(id)]).pop().map(|node| node.id);
        let ids = [near("a", 1), near("b", 1), near("b", 1), near("c", 1), near("d", 7), near("e", 1)];
        assert_eq!(ids, [Some(1), Some(1), Some(1), Some(0), Some(0), None]);
    }
}
