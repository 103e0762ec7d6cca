//! The memory of a simulated guest: kernel, processes, page cache and an auto-deflating balloon.

use trimtab_tuner::sample::MemoryStats;

/// What the kernel and the daemons of a guest take, KiB.
const KERNEL: u64 = 40 << 10;
/// What a kernel that is short of memory still keeps free, KiB.
const FREE: u64 = 3 << 10;
/// Bytes a second that a guest reads whose files are not in memory.
const READS: u64 = 50_000_000;

/// A guest's memory. Sizes are in KiB.
#[derive(Clone, Debug)]
pub(crate) struct Ram {
    /// `<locked/>`: the host gets nothing back from the balloon.
    pub(crate) is_locked: bool,
    /// `<hugepages/>`: the same.
    pub(crate) is_reserved: bool,
    pub(crate) all: u64,
    /// Used by processes.
    pub(crate) used: u64,
    /// Files that it reads again and again.
    pub(crate) files: u64,
    /// Whether its statistics have stopped updating.
    pub(crate) is_mute: bool,
    /// Whether it reads memory back from its swap all the time.
    pub(crate) swaps: bool,
    told: u64,
    left: u64,
    /// Bytes read from its disk.
    pub(crate) read: u64,
    stats: MemoryStats,
}

impl Ram {
    /// Takes the sizes of the whole memory, the processes and the files in MiB.
    pub(crate) fn new(all: u64, used: u64, files: u64) -> Self {
        let [all, used, files] = [all, used, files].map(|mib| mib << 10);
        let stats = MemoryStats::default();
        Self {
            all,
            used,
            files,
            is_locked: false,
            is_reserved: false,
            is_mute: false,
            swaps: false,
            told: all,
            left: all,
            read: 0,
            stats,
        }
    }

    /// Part of its files that are in memory.
    pub(crate) fn speed(&self) -> f64 {
        if self.files == 0 { 1.0 } else { self.cached() as f64 / self.files as f64 }
    }

    fn cached(&self) -> u64 {
        self.files.min(self.left.saturating_sub(KERNEL + self.used))
    }

    /// Simulates one second with the balloon target `told`.
    pub(crate) fn second(&mut self, now_s: u64, told: u64) {
        if self.told != told {
            (self.told, self.left) = (told, told);
        }
        self.left = self.left.max(KERNEL + self.used + FREE).min(self.all);
        self.read += (READS as f64 * (1.0 - self.speed())) as u64;
        if self.is_mute {
            return;
        }
        self.stats = MemoryStats {
            current_kib: self.left,
            total_kib: self.left,
            unused_kib: self.left.saturating_sub(KERNEL + self.used + self.cached()).max(FREE),
            swap_in_kib: self.stats.swap_in_kib + u64::from(self.swaps && self.left < self.all) * 1000,
            updated_s: now_s,
            ..self.stats
        };
    }

    /// The guest's memory after ballooning.
    pub(crate) fn left(&self) -> u64 {
        self.left
    }

    pub(crate) fn stats(&self) -> MemoryStats {
        self.stats
    }
}
