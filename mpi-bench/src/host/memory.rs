//! Finds out how much memory a process can still use, given free memory, `ulimit`, its NUMA nodes, and its v1 or v2 cgroups
//! with all their ancestors (Slurm, systemd, containers). Reclaimable page cache counts as free.

mod numa;

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use procfs_core::process::MountInfo;
use rustix::process::{Resource, getrlimit};
use serde::{Deserialize, Serialize};

use crate::error::{Error, Result};

/// A limit on the memory of one or more processes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Limit {
    /// Where the memory comes from. Processes share a limit if they have a pool in common; a per-process limit has none.
    pools: Vec<Pool>,
    /// Bytes left until the limit is reached.
    free: u64,
}

/// Memory that several processes can draw on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
enum Pool {
    Machine,
    NumaNode(u32),
    /// A cgroup is known by its device and inode, because its path differs between containers.
    Cgroup(u64, u64),
}

/// All limits of this process.
///
/// # Errors
/// /proc/meminfo cannot be read, or has no MemAvailable line.
pub fn limits() -> Result<Vec<Limit>> {
    let path = "/proc/meminfo";
    let text = fs::read_to_string(path).map_err(Error::io("read", path))?;
    let available = number(&text, "MemAvailable:").ok_or_else(|| Error::Input {
        path: path.into(),
        line: 1,
        why: "no MemAvailable line".to_owned(),
    })?;
    let mut limits = vec![Limit { pools: vec![Pool::Machine], free: available << 10 }];
    limits.extend(cgroups(Path::new("/")));
    limits.extend(numa::limit(Path::new("/")));
    limits.extend(own_limits());
    Ok(limits)
}

/// Bytes available to this process if each limit is split equally among the processes in `all` that share it.
#[must_use]
pub fn share(mine: &[Limit], all: &[Vec<Limit>]) -> u64 {
    let share = |limit: &Limit| {
        let overlaps = |other: &Limit| other.pools.iter().any(|pool| limit.pools.contains(pool));
        let processes = all.iter().filter(|limits| limits.iter().any(overlaps)).count();
        limit.free / processes.max(1) as u64
    };
    mine.iter().map(share).min().unwrap_or(0)
}

/// The number in the line that begins with `key` and a space.
pub(super) fn number(text: &str, key: &str) -> Option<u64> {
    let mut lines = text.lines().map(str::split_whitespace);
    lines.find_map(|mut words| (words.next()? == key).then(|| words.next()?.parse().ok())?)
}

/// `ulimit -v` and `-d`.
fn own_limits() -> Vec<Limit> {
    let statm = fs::read_to_string("/proc/self/statm").unwrap_or_default();
    let used =
        |at| Some(statm.split_whitespace().nth(at)?.parse::<u64>().ok()? * rustix::param::page_size() as u64);
    let limit = |(resource, at)| {
        Some(Limit { pools: vec![], free: getrlimit(resource).current?.saturating_sub(used(at)?) })
    };
    [(Resource::As, 0), (Resource::Data, 5)].into_iter().filter_map(limit).collect()
}

/// File and key names of one cgroup version.
struct Version {
    /// Limit files; the smallest value applies.
    limits: &'static [&'static str],
    used: &'static str,
    /// Keys in `memory.stat` for reclaimable memory.
    reclaimable: &'static [&'static str],
}

const V1: Version = Version {
    limits: &["memory.limit_in_bytes"],
    used: "memory.usage_in_bytes",
    reclaimable: &["total_inactive_file", "total_active_file"],
};

/// memory.high counts as a limit, because a job is throttled above it.
const V2: Version = Version {
    limits: &["memory.max", "memory.high"],
    used: "memory.current",
    reclaimable: &["inactive_file", "active_file", "slab_reclaimable"],
};

impl Version {
    /// The cgroup's memory limit, if it has one.
    fn limit(&self, cgroup: &Path) -> Option<Limit> {
        let read = |name: &str| fs::read_to_string(cgroup.join(name)).ok();
        let bytes = |name: &str| read(name)?.trim().parse::<u64>().ok();
        let limit = self.limits.iter().filter_map(|name| bytes(name)).min()?;
        let stat = read("memory.stat").unwrap_or_default();
        let reclaimable: u64 = self.reclaimable.iter().filter_map(|key| number(&stat, key)).sum();
        let used = bytes(self.used)?.saturating_sub(reclaimable);
        let there = cgroup.metadata().ok()?;
        Some(Limit { pools: vec![Pool::Cgroup(there.dev(), there.ino())], free: limit.saturating_sub(used) })
    }
}

/// The limits of this process's cgroups and their ancestors. `root` contains /proc and /sys.
fn cgroups(root: &Path) -> Vec<Limit> {
    // Any mount point may have a name that is not UTF-8.
    let read =
        |name: &str| String::from_utf8_lossy(&fs::read(root.join(name)).unwrap_or_default()).into_owned();
    let (own, mounts) = (read("proc/self/cgroup"), read("proc/self/mountinfo"));
    let mut limits = Vec::new();
    for line in own.lines() {
        // The format is `hierarchy:controllers:path`.
        let mut words = line.splitn(3, ':').skip(1);
        let (Some(controllers), Some(path)) = (words.next(), words.next()) else { continue };
        let version = match controllers {
            "" => V2,
            list if list.split(',').any(|word| word == "memory") => V1,
            _ => continue,
        };
        let place = mounts.lines().find_map(|mount| place(mount, controllers.is_empty(), path));
        let Some((top, cgroup)) = place else { continue };
        let (top, cgroup) = (root.join(top), root.join(cgroup));
        let parents = cgroup.ancestors().take_while(|parent| parent.starts_with(&top));
        limits.extend(parents.filter_map(|cgroup| version.limit(cgroup)));
    }
    limits
}

/// If this mountinfo line is the memory hierarchy, returns its mount point and the directory of cgroup `path`, both
/// without the leading slash.
fn place(mount: &str, is_v2: bool, path: &str) -> Option<(PathBuf, PathBuf)> {
    let mount = MountInfo::from_line(mount).ok()?;
    match (mount.fs_type.as_str(), is_v2) {
        ("cgroup2", true) => {}
        ("cgroup", false) if mount.super_options.contains_key("memory") => {}
        _ => return None,
    }
    let top = mount.mount_point.strip_prefix("/").ok()?;
    // In a container the mount's root is its own cgroup, and `path` may lie outside it.
    let below = Path::new(path).strip_prefix(&mount.root).ok().filter(|_| !path.contains("/.."));
    Some((top.into(), top.join(below.unwrap_or(Path::new("")))))
}

/// Bytes of this process that are on transparent huge pages; 0 if the kernel does not say.
pub(crate) fn huge_page_bytes() -> u64 {
    let text = fs::read_to_string("/proc/self/smaps_rollup").unwrap_or_default();
    number(&text, "AnonHugePages:").unwrap_or(0) << 10
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    /// Free MiB under each limit, for files given as `NAME: TEXT` lines, where `|` stands for a newline.
    fn free(files: &str) -> Vec<u64> {
        let root = tempfile::tempdir().expect("tempdir");
        for file in files.lines().filter(|line| !line.trim().is_empty()) {
            let (name, text) = file.trim().split_once(": ").expect("a name");
            let path = root.path().join(name);
            fs::create_dir_all(path.parent().expect("a directory")).expect("made");
            fs::write(path, text.replace('|', "\n")).expect("written");
        }
        cgroups(root.path()).iter().map(|limit| limit.free / MIB).collect()
    }

    /// Slurm with ConstrainRAMSpace: the job has the limit, the process is three levels below.
    #[test]
    fn the_limit_of_a_parent_counts_and_its_page_cache_is_free() {
        let files = "
            proc/self/cgroup: 0::/slurmstepd.scope/job_7/step_0/user/task_1
            proc/self/mountinfo: 30 24 0:26 / /sys/fs/cgroup rw shared:4 - cgroup2 cgroup2 rw,nsdelegate
            sys/fs/cgroup/slurmstepd.scope/job_7/memory.max: 1073741824
            sys/fs/cgroup/slurmstepd.scope/job_7/memory.high: max
            sys/fs/cgroup/slurmstepd.scope/job_7/memory.current: 1023410176
            sys/fs/cgroup/slurmstepd.scope/job_7/memory.stat: anon 79691776|inactive_file 838860800|active_file 104857600
            sys/fs/cgroup/slurmstepd.scope/job_7/step_0/memory.max: max
            sys/fs/cgroup/slurmstepd.scope/job_7/step_0/memory.high: 209715200
            sys/fs/cgroup/slurmstepd.scope/job_7/step_0/memory.current: 104857600";
        assert_eq!(free(files), [100, 948]);
    }

    /// Slurm on cgroup v1, alongside systemd's v2 hierarchy without controllers.
    #[test]
    fn version_1_has_other_names() {
        let files = "
            proc/self/cgroup: 9:cpu,cpuacct:/x|4:memory:/slurm/uid_5/job_7/step_0|0::/system.slice
            proc/self/mountinfo: 30 24 0:26 / /sys/fs/cgroup/unified rw - cgroup2 cgroup2 rw|\
                31 24 0:27 / /sys/fs/cgroup/cpu rw - cgroup cgroup rw,cpu,cpuacct|\
                32 24 0:28 / /sys/fs/cgroup/memory rw - cgroup cgroup rw,memory
            sys/fs/cgroup/memory/slurm/uid_5/memory.limit_in_bytes: 9223372036854771712
            sys/fs/cgroup/memory/slurm/uid_5/memory.usage_in_bytes: 524288000
            sys/fs/cgroup/memory/slurm/uid_5/job_7/memory.limit_in_bytes: 629145600
            sys/fs/cgroup/memory/slurm/uid_5/job_7/memory.usage_in_bytes: 524288000
            sys/fs/cgroup/memory/slurm/uid_5/job_7/memory.stat: cache 7|total_inactive_file 419430400";
        assert_eq!(free(files), [500, (1 << 43) - 501]);
    }

    /// Docker without a cgroup namespace mounts the container's own cgroup; with one, a path may lead out of it.
    #[test]
    fn a_container_has_its_own_top() {
        for (own, mounted) in
            [("/docker/abc", "/docker/abc"), ("/", "/"), ("/../../other", "/"), ("/x", "/docker/abc")]
        {
            let files = format!(
                "proc/self/cgroup: 0::{own}
                 proc/self/mountinfo: 30 24 0:26 {mounted} /sys/fs/cgroup ro - cgroup2 cgroup rw
                 sys/fs/cgroup/memory.max: 67108864
                 sys/fs/cgroup/memory.current: 0"
            );
            assert_eq!(free(&files), [64], "{own} in {mounted}");
        }
    }

    #[test]
    fn who_shares_a_limit_shares_what_it_leaves() {
        let limit = |id: u64, free| Limit { pools: vec![Pool::Cgroup(1, id)], free };
        // Two ranks in separate containers, on a machine without enough memory for both.
        let ranks = [vec![limit(0, 300), limit(1, 100)], vec![limit(0, 300), limit(2, 200)]];
        assert_eq!(ranks.each_ref().map(|mine| share(mine, &ranks)), [100, 150]);
        let own = |free| vec![limit(0, 300), Limit { pools: vec![], free }];
        assert_eq!(share(&own(70), &[own(70), own(80)]), 70);
    }

    #[test]
    fn this_host_answers() {
        let limits = limits().expect("linux");
        assert!(share(&limits, std::slice::from_ref(&limits)) > MIB);
        assert_eq!(number("MemTotal:  100 kB\nMemAvailable:  42 kB\n", "MemAvailable:"), Some(42));
        assert_eq!(number("MemTotal:  100 kB\n", "Mem"), None);
    }
}
