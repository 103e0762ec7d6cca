//! Reads what can be done with the memory of the host's NUMA nodes.

use super::parse;
use std::path::Path;
use trimtab_base::topology::{Numa, Topology};

/// `NUMA_BALANCING_NORMAL` in `kernel.numa_balancing`. The other bit only moves pages between fast and slow memory.
const BALANCING_NORMAL: u32 = 1;

pub(super) fn read(proc_root: &Path, sys_root: &Path, topology: &Topology) -> Numa {
    let setting = std::fs::read_to_string(proc_root.join("sys/kernel/numa_balancing")).unwrap_or_default();
    let free = |node: u32| {
        let text = std::fs::read(sys_root.join(format!("devices/system/node/node{node}/meminfo"))).ok()?;
        Some((node, parse::mem_info(&text).free_kib?))
    };
    Numa {
        balances: setting.trim().parse().is_ok_and(|bits: u32| bits & BALANCING_NORMAL != 0),
        free_kib: topology.nodes.iter().filter_map(|it| free(it.node)).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_tiering_alone_does_not_bring_pages_to_their_threads() {
        let root = tempfile::tempdir().unwrap();
        let put = |file: &str, text: &str| {
            std::fs::create_dir_all(root.path().join(file).parent().unwrap()).unwrap();
            std::fs::write(root.path().join(file), text).unwrap();
        };
        let found = || read(root.path(), root.path(), &Topology::flat(2));
        assert_eq!(found(), Numa::default());
        put("devices/system/node/node0/meminfo", "Node 0 MemTotal:   900 kB\nNode 0 MemFree:    700 kB\n");
        for (setting, balances) in [("0\n", false), ("1\n", true), ("2\n", false), ("3\n", true)] {
            put("sys/kernel/numa_balancing", setting);
            assert_eq!(found(), Numa { balances, free_kib: [(0, 700)].into() });
        }
    }
}
