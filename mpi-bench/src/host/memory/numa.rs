//! The memory that is left to a process whose cpuset or memory policy confines it to some NUMA nodes (`numactl --membind`,
//! Slurm's `--mem-bind`). When those nodes are full, the kernel kills a process instead of using another node.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{BufRead as _, BufReader};
use std::path::Path;

use super::{Limit, Pool};
// The kernel writes lists of nodes as it does lists of CPUs.
use crate::placement::cpus as list;

/// The lines of a node's meminfo that count as free.
const FREE: [&str; 4] = ["MemFree:", "Active(file):", "Inactive(file):", "SReclaimable:"];

/// `None` if the kernel does not say. `root` contains /proc and /sys.
pub(super) fn limit(root: &Path) -> Option<Limit> {
    let read = |name: &str| fs::read_to_string(root.join(name)).ok();
    let all = list(&read("sys/devices/system/node/has_memory")?)?;
    let cpuset = read("proc/self/status").and_then(|status| list(after(&status, "Mems_allowed_list:")?));
    let nodes = [cpuset, bound(root)].into_iter().flatten().fold(all.clone(), |left, nodes| &left & &nodes);
    let pools = nodes.iter().copied().map(Pool::NumaNode).collect();
    if nodes == all || nodes.is_empty() {
        // The machine's limit is enough for this process, but it may fill the nodes to which others are confined.
        return Some(Limit { pools, free: u64::MAX });
    }
    let free_kib = |node: &u32| -> Option<u64> {
        let meminfo = read(&format!("sys/devices/system/node/node{node}/meminfo"))?;
        FREE.iter().map(|key| after(&meminfo, key)?.parse::<u64>().ok()).sum()
    };
    Some(Limit { pools, free: nodes.iter().map(free_kib).sum::<Option<u64>>()? << 10 })
}

/// The nodes of the policy `bind`, which is the only one that does not fall back to others (`set_mempolicy(2)`).
///
/// The first mapping, the program's own file, has the policy of the process. The kernel's `mpol_to_str` writes it as
/// `bind:0-1` or, with flags, as `bind=static:0-1`.
fn bound(root: &Path) -> Option<BTreeSet<u32>> {
    let maps = File::open(root.join("proc/self/numa_maps")).ok()?;
    let line = BufReader::new(maps).split(b'\n').next()?.ok()?;
    let line = String::from_utf8_lossy(&line);
    list(line.split(' ').nth(1)?.strip_prefix("bind")?.split_once(':')?.1)
}

/// The word that follows the word `key`.
fn after<'a>(text: &'a str, key: &str) -> Option<&'a str> {
    text.split_whitespace().skip_while(|word| *word != key).nth(1)
}

#[cfg(test)]
mod tests {
    use super::super::share;
    use super::*;

    /// The limit on a machine whose nodes 0, 1 and 2 have 100, 200 and 300 MiB free, and whose node 3 has no memory.
    fn limit_of(cpuset: &str, policy: &str) -> Option<Limit> {
        let root = tempfile::tempdir().expect("tempdir");
        let write = |name: &str, text: String| {
            let path = root.path().join(name);
            fs::create_dir_all(path.parent().expect("a directory")).expect("made");
            fs::write(path, text).expect("written");
        };
        write("sys/devices/system/node/has_memory", "0-2\n".to_owned());
        write("proc/self/status", format!("Mems_allowed:\tf\nMems_allowed_list:\t{cpuset}\n"));
        write("proc/self/numa_maps", format!("5568d000 {policy} file=/bin/a:3 N0=2\n7f00 bind:2 anon=1\n"));
        for node in 0..3 {
            let lines = [("MemTotal", 900), ("MemFree", 70), ("Active(anon)", 500), ("Active(file)", 15)];
            let lines = lines.into_iter().chain([("Inactive(file)", 10), ("SReclaimable", 5)]);
            let line =
                |(key, mib): (&str, u64)| format!("Node {node} {key}:  {} kB\n", (mib * (node + 1)) << 10);
            write(&format!("sys/devices/system/node/node{node}/meminfo"), lines.map(line).collect());
        }
        limit(root.path())
    }

    #[test]
    fn only_the_nodes_that_a_process_may_use_count() {
        for (cpuset, policy, mib) in [
            ("0-2", "default", None),
            ("0-3", "bind:0-2", None),
            ("0-2", "prefer:1", None),
            ("0-2", "prefer (many):0-1", None),
            ("0-2", "interleave:0-1", None),
            ("0-2", "bind:1", Some(200)),
            ("0-2", "bind=static|balancing:0,2", Some(400)),
            ("1-3", "default", Some(500)),
            ("1-2", "bind=static:0-1", Some(200)),
        ] {
            let free = limit_of(cpuset, policy).expect("a limit").free;
            assert_eq!(free, mib.map_or(u64::MAX, |mib: u64| mib << 20), "{policy} in {cpuset}");
        }
    }

    #[test]
    fn ranks_share_their_nodes_with_all_that_may_use_one_of_them() {
        let mib = |policies: [&str; 3]| {
            let ranks = policies.map(|policy| Vec::from_iter(limit_of("0-2", policy)));
            ranks.each_ref().map(|mine| share(mine, &ranks) >> 20)
        };
        assert_eq!(mib(["bind:0", "bind:0", "bind:1"]), [50, 50, 200]);
        assert_eq!(mib(["bind:0-1", "bind:1-2", "bind:2"]), [150, 166, 150]);
        assert_eq!(mib(["bind:0", "bind:1", "default"])[..2], [50, 100]);
    }
}
