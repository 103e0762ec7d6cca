//! Makes room in the guests' slice just before the kernel would have to, for as long as a guest is protected.
//!
//! When the whole host is short, the kernel's multi-gen LRU only puts a protected cgroup off once, and then takes from it, too
//! (`shrink_one` in mm/vmscan.c). Reclaim within one cgroup spares its protected children for as long as the others have pages to give.

use super::group::ROOT;
use super::memory::{RECLAIM, is_above_guests, subgroups, tend, unprotected};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::time::{Duration, Instant};
use trimtab_client::host::parse::{ARC_STATS, mem_info};

/// The time between two looks at the available memory.
const LOOK: Duration = Duration::from_millis(100);
/// A request is for this part of the watermark. Asking only for what lacks would follow a growing guest page by page, at a high cost.
const STEPS: u64 = 4;
const TEND_EVERY: Duration = Duration::from_secs(10);

/// Looks after the slices for as long as a guest is protected.
#[derive(Debug, Default)]
pub(super) struct Slices {
    due: Option<Instant>,
    room: Option<Room>,
}

impl Slices {
    /// A protection may have begun.
    pub(super) fn watch(&mut self) {
        self.due.get_or_insert_with(Instant::now);
    }

    /// Returns the time until it has to be called again.
    pub(super) fn tend(&mut self) -> Option<Duration> {
        let now = Instant::now();
        if self.due? <= now {
            self.due = tend().then_some(now + TEND_EVERY);
            let keep = || Room::keep().inspect_err(|error| tracing::warn!(%error, "no room is made")).ok();
            self.room = self.due.and_then(|_| self.room.take().or_else(keep));
        }
        Some(self.due? - now)
    }
}

/// A thread that runs until this is dropped.
#[derive(Debug)]
struct Room {
    _alive: Sender<()>,
}

impl Room {
    fn keep() -> io::Result<Self> {
        let zones = std::fs::read_to_string("/proc/zoneinfo")?;
        let wanted = watermark_pages(&zones) * rustix::param::page_size() as u64;
        let (alive, ended) = channel();
        let keep = move || {
            let mut wait = Duration::ZERO;
            while ended.recv_timeout(wait) == Err(RecvTimeoutError::Timeout) {
                let is_short = available(Path::new("/proc")).is_some_and(|bytes| bytes < wanted);
                wait = if is_short && make(Path::new(ROOT), wanted / STEPS) { Duration::ZERO } else { LOOK };
            }
        };
        std::thread::Builder::new().spawn(keep).map(|_| Self { _alive: alive })
    }
}

/// What kswapd keeps free, which `MemAvailable` leaves out. With as much again, it is not woken.
fn watermark_pages(zoneinfo: &str) -> u64 {
    zoneinfo.lines().filter_map(|line| line.trim().strip_prefix("high ")?.trim().parse::<u64>().ok()).sum()
}

/// In bytes. The kernel shrinks the cache of ZFS, too, before a guest has to give.
fn available(proc: &Path) -> Option<u64> {
    let [info, arc] = ["meminfo", ARC_STATS].map(|file| std::fs::read(proc.join(file)).ok());
    Some(1024 * mem_info(&info?).with_arc(arc.as_deref()).available_kib?)
}

/// Returns whether the kernel has found that much.
fn make(root: &Path, bytes: u64) -> bool {
    let reclaim =
        |(spare, slice): (u64, PathBuf)| std::fs::write(slice.join(RECLAIM), bytes.min(spare).to_string());
    giver(root).map(reclaim).is_some_and(|done| done.is_ok())
}

/// The guests' slice and what it has to give, unless a group of the host's own has more. Then the kernel chooses between them.
fn giver(root: &Path) -> Option<(u64, PathBuf)> {
    let most = subgroups(root).ok()?.map(|dir| (unprotected(&dir), dir)).max()?;
    (most.0 > 0 && is_above_guests(&most.1)).then_some(most)
}

#[cfg(test)]
mod tests {
    use super::super::memory::tests::tree;
    use super::*;

    #[test]
    fn only_what_no_guest_is_promised_is_taken_and_never_for_the_hosts_own_programs() {
        let (root, [a, b]) = tree();
        let root = root.path();
        let asked = |mib: u64| {
            let file = root.join("machine").join(RECLAIM);
            let is_made = std::fs::write(&file, "").is_ok() && make(root, mib << 20);
            is_made.then(|| std::fs::read_to_string(file).unwrap().parse::<u64>().unwrap() >> 20)
        };
        assert_eq!(asked(8), None, "nothing is protected");
        // Every group has 64 MiB.
        a.protect(48 << 10).unwrap();
        assert_eq!([asked(8), asked(500)], [Some(8), Some(80)]);
        b.protect(32 << 10).unwrap();
        assert_eq!(asked(8), None, "the host's services have more to give");
        std::fs::write(root.join("system/memory.min"), "max").unwrap();
        assert_eq!(asked(500), Some(48));
        a.protect(1 << 20).and_then(|()| b.protect(1 << 20)).unwrap();
        assert_eq!(asked(8), None);
        assert!(!root.join("system").join(RECLAIM).exists());
    }

    #[test]
    fn what_zfs_can_give_back_is_available() {
        let proc = tempfile::tempdir().unwrap();
        let (proc, arc) = (proc.path(), proc.path().join(ARC_STATS));
        std::fs::write(proc.join("meminfo"), "MemAvailable: 8 kB\n").unwrap();
        assert_eq!(available(proc), Some(8192));
        std::fs::create_dir_all(arc.parent().unwrap()).unwrap();
        std::fs::write(arc, "c_min 4 1024\nsize 4 3072\n").unwrap();
        assert_eq!(available(proc), Some(8192 + 2048));
    }

    #[test]
    fn the_watermarks_of_all_zones_count_and_those_of_the_cpus_lists_do_not() {
        let zone = "Node 0, zone Normal\n  pages free 9\n   low      70\n   high     100\n  cpu: 0\n   high:  378\n   high_min: 5\n";
        assert_eq!(watermark_pages(&zone.repeat(2)), 200);
    }
}
