//! Finds the guests whose memory may have a page that the kernel has poisoned after an uncorrectable error.
//!
//! A move reads every page, and reading that one kills qemu. From 9.0 on qemu refuses to migrate instead ("migration: prevent
//! migration when VM has poisoned memory"). Only root can see whose page it is, so every guest that ran at the time may have it.

use std::fs;
use std::path::Path;
use std::time::SystemTime;

/// The first qemu that refuses to migrate a KVM guest with a poisoned page.
pub(super) const SAFE_QEMU: u64 = 9_000_000;

/// The poisoned memory of a host.
#[derive(Debug, Default)]
pub(super) struct Poison {
    kib: u64,
    /// When the daemon first saw that much.
    since: Option<SystemTime>,
}

impl Poison {
    /// The poisoned KiB, if a qemu that was started at this time may have some of them. `root` is `/` or a fixture.
    pub(super) fn threatens(&mut self, root: &Path, started: Option<SystemTime>) -> Option<u64> {
        let kib = poisoned_kib(root);
        if std::mem::replace(&mut self.kib, kib) < kib {
            self.since = Some(SystemTime::now());
        }
        let is_younger = started.zip(self.since).is_some_and(|(started, since)| started > since);
        (kib > 0 && !is_younger).then_some(kib)
    }
}

fn poisoned_kib(root: &Path) -> u64 {
    let meminfo = fs::read_to_string(root.join("proc/meminfo")).unwrap_or_default();
    let value = meminfo.lines().find_map(|line| line.strip_prefix("HardwareCorrupted:"));
    let kib = value.and_then(|value| value.split_whitespace().next()?.parse().ok()).unwrap_or(0);
    // That includes pages whose contents were moved away in time. Linux 6.3 and later count the others apart.
    let nodes = fs::read_dir(root.join("sys/devices/system/node")).into_iter().flatten().flatten();
    let failures = nodes.filter_map(|node| fs::read_to_string(node.path().join("memory_failure/total")).ok());
    if failures.map(|count| count.trim() == "0").reduce(|a, b| a && b) == Some(true) { 0 } else { kib }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn only_guests_that_ran_when_a_page_was_lost_may_have_it() {
        let root = tempfile::tempdir().unwrap();
        let put = |path: &str, text: &str| {
            let file = root.path().join(path);
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::write(file, text).unwrap();
        };
        let (mut poison, hour) = (Poison::default(), Duration::from_secs(3600));
        let starts = [Some(SystemTime::now() - hour), None, Some(SystemTime::now() + hour)];
        let mut threats = || starts.map(|started| poison.threatens(root.path(), started));
        put("proc/meminfo", "HardwareCorrupted:     0 kB\n");
        assert_eq!(threats(), [None; 3]);
        put("proc/meminfo", "HardwareCorrupted:     4 kB\n");
        assert_eq!(threats(), [Some(4), Some(4), None]);
        put("sys/devices/system/node/node0/memory_failure/total", "0\n");
        assert_eq!(threats(), [None; 3], "it was retired in time");
        put("sys/devices/system/node/node1/memory_failure/total", "1\n");
        assert_eq!(threats()[0], Some(4));
    }
}
