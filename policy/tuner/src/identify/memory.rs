//! Tracks a guest's free memory and detects shortages (docs/internals/MEMORY.md).

use crate::sample::MemoryStats;
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;
use trimtab_base::units::MonoNs;

/// Memory counts as spare only if it has been free for this long.
const WINDOW_MS: u64 = 10_000;
/// Statistics older than this are ignored. Typical libvirt periods are 2 to 10 s.
const STALE_MS: u64 = 25_000;
/// Below this fraction a guest has effectively no free memory, since its kernel reserves about as much.
const LOW_FREE: f64 = 0.05;
/// The fraction of a guest's memory that lending leaves free. Other balloon managers keep 15 to 20 %.
pub(crate) const RESERVE: f64 = 0.15;
/// Rates that any guest reaches occasionally. They indicate a shortage only above this level and above twice the rate
/// before ballooning.
const NORMAL_FAULTS_PER_S: f64 = 20.0;
const NORMAL_READ_BYTES_PER_S: f64 = 1e6;
/// The time allowed for reaching the target. A balloon takes 1.2 s, and is reported up to a second later.
const BALLOON_DELAY_MS: u64 = 4_000;
/// The fraction by which a balloon may miss its target.
const BALLOON_TOLERANCE: f64 = 0.02;

/// A shortage can look like a different kind of load, so a change of habit this soon after ballooning counts as one if
/// the guest has had to use its reserve. Detecting it takes two windows, so it lasts for at least three.
const LOAD_CHANGE_MS: u64 = 15_000;

/// The rates derived from one update of the guest's statistics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct Reading {
    at: MonoNs,
    free_kib: u64,
    faults_per_s: f64,
    swapped_kib_per_s: f64,
    read_bytes_per_s: f64,
}

/// How a shortage shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Symptom {
    Deflated,
    Swaps,
    Faults,
    Rereads,
    Changed,
}

/// A guest's recent memory statistics and its shortage state.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct MemoryUse {
    /// Readings of the last window, the newest last.
    readings: VecDeque<Reading>,
    /// The latest statistics, and when they arrived.
    last: Option<(MonoNs, MemoryStats)>,
    /// When the guest last changed to another kind of load.
    pub changed: Option<MonoNs>,
    /// The window over which such changes are found.
    pub window_ms: u64,
    /// Trimtab's balloon target in KiB, if any, and when it was set.
    held: (Option<i64>, MonoNs),
    /// Whether the balloon has reached that target.
    reached_target: bool,
    /// The peak major faults and bytes read per second before ballooning.
    before: (f64, f64),
    shortage: Option<Symptom>,
    /// The number of shortages while ballooned, which determines the back-off.
    shortages: u32,
    backoff_until: MonoNs,
}

impl MemoryUse {
    /// Processes the latest statistics. `held` is Trimtab's balloon target in KiB, and `backoff_ms` the first and
    /// longest back-off after a shortage.
    pub fn update(
        &mut self,
        now: MonoNs,
        stats: Option<&MemoryStats>,
        read_bytes_per_s: Option<f64>,
        held: Option<i64>,
        backoff_ms: (u64, u64),
    ) {
        if self.held.0 != held {
            if self.held.0.is_none() {
                let most = |of: fn(&Reading) -> f64| self.readings.iter().map(of).fold(0.0, f64::max);
                self.before =
                    (most(|reading| reading.faults_per_s), most(|reading| reading.read_bytes_per_s));
            }
            self.readings.clear();
            (self.held, self.reached_target) = ((held, now), false);
        }
        // Deflation is visible before the guest updates its statistics.
        if stats.is_some_and(|stats| self.has_deflated(now, stats.current_kib)) {
            return self.set_shortage(now, Some(Symptom::Deflated), backoff_ms);
        }
        let Some(stats) =
            stats.filter(|new| self.last.is_none_or(|(_, last)| last.updated_s != new.updated_s))
        else {
            return;
        };
        let Some((_, was)) = self.last.replace((now, *stats)) else { return };
        let seconds = stats.updated_s.saturating_sub(was.updated_s).max(1) as f64;
        let reading = Reading {
            at: now,
            free_kib: stats.unused_kib,
            faults_per_s: stats.major_faults.saturating_sub(was.major_faults) as f64 / seconds,
            swapped_kib_per_s: stats.swap_in_kib.saturating_sub(was.swap_in_kib) as f64 / seconds,
            read_bytes_per_s: read_bytes_per_s
                .or(self.readings.back().map(|reading| reading.read_bytes_per_s))
                .unwrap_or(0.0),
        };
        self.readings.push_back(reading);
        while self.readings.get(1).is_some_and(|second| now.ms_since(second.at) >= WINDOW_MS) {
            self.readings.pop_front();
        }
        self.set_shortage(now, self.symptom(&reading, stats, &was), backoff_ms);
    }

    /// Whether the guest has more memory than the target, although the balloon had reached it or should have by now.
    fn has_deflated(&mut self, now: MonoNs, current_kib: u64) -> bool {
        let (Some(leaves), since) = self.held else { return false };
        let is_near = current_kib as f64 <= leaves as f64 * (1.0 + BALLOON_TOLERANCE);
        self.reached_target |= is_near;
        !is_near && (self.reached_target || now.ms_since(since) >= BALLOON_DELAY_MS)
    }

    fn set_shortage(&mut self, now: MonoNs, symptom: Option<Symptom>, backoff_ms: (u64, u64)) {
        let previous = std::mem::replace(&mut self.shortage, symptom);
        if self.shortage.is_some() && previous.is_none() && self.held.0.is_some() {
            let (first, longest) = backoff_ms;
            self.backoff_until = now.after_ms((first << self.shortages.min(20)).min(longest));
            self.shortages = self.shortages.saturating_add(1);
        }
    }

    fn symptom(&self, reading: &Reading, now: &MemoryStats, was: &MemoryStats) -> Option<Symptom> {
        if now.swap_in_kib > was.swap_in_kib {
            return Some(Symptom::Swaps);
        }
        let (_, since) = self.held.0.map(|_| self.held)?;
        let is_low = (now.unused_kib as f64) < LOW_FREE * now.total_kib as f64;
        if is_low && reading.faults_per_s > NORMAL_FAULTS_PER_S.max(2.0 * self.before.0) {
            return Some(Symptom::Faults);
        }
        if is_low && reading.read_bytes_per_s > NORMAL_READ_BYTES_PER_S.max(2.0 * self.before.1) {
            return Some(Symptom::Rereads);
        }
        let changed = self
            .changed
            .is_some_and(|at| at > since && at.ms_since(since) <= LOAD_CHANGE_MS.max(3 * self.window_ms));
        // A guest with memory to spare has evicted nothing, and the habit of a nearly idle one changes by chance.
        let uses_reserve = (now.unused_kib as f64) < RESERVE * now.total_kib as f64;
        (changed && uses_reserve).then_some(Symptom::Changed)
    }

    /// The symptom of a current shortage, worded to follow the guest's name.
    pub fn shortage(&self) -> Option<&'static str> {
        self.shortage.map(|symptom| match symptom {
            Symptom::Deflated => "took memory back that it had lent",
            Symptom::Swaps => "reads memory back from its swap",
            Symptom::Faults => "reads its programs from the disk again",
            Symptom::Rereads => "reads from its disk what it had in memory",
            Symptom::Changed => "does something else since it lent memory",
        })
    }

    /// The latest major faults per second and KiB swapped in per second.
    pub fn paging_rates(&self) -> (f64, f64) {
        self.readings.back().map_or((0.0, 0.0), |reading| (reading.faults_per_s, reading.swapped_kib_per_s))
    }

    /// Whether the statistics are recent enough to reveal a shortage.
    pub fn has_fresh_stats(&self, now: MonoNs) -> bool {
        self.last.is_some_and(|(at, _)| now.ms_since(at) < STALE_MS)
    }

    /// The lowest free memory of the last window, and the total memory. `None` without a full window, or after a recent
    /// shortage.
    pub fn min_free_kib(&self, now: MonoNs) -> Option<(u64, u64)> {
        let (_, last) = self.last.filter(|_| self.has_fresh_stats(now) && self.shortage.is_none())?;
        let whole = self.readings.front().is_some_and(|first| now.ms_since(first.at) >= WINDOW_MS);
        let free = self.readings.iter().map(|reading| reading.free_kib).min()?;
        (whole && now >= self.backoff_until).then_some((free, last.total_kib))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1024;

    /// A guest of 256 MiB, looked at every second.
    struct Seen {
        of: MemoryUse,
        s: u64,
        stats: MemoryStats,
        held: Option<i64>,
    }

    impl Seen {
        fn new() -> Self {
            let all = 256 * MIB;
            let stats = MemoryStats {
                current_kib: all,
                total_kib: all,
                unused_kib: 200 * MIB,
                ..MemoryStats::default()
            };
            Self { of: MemoryUse::default(), s: 1_000, stats, held: None }
        }
        fn seconds(&mut self, n: u64, read_bytes_per_s: f64) -> Option<(u64, u64)> {
            for _ in 0..n {
                self.s += 1;
                self.stats.updated_s = self.s;
                let now = MonoNs(self.s * 1_000_000_000);
                self.of.update(
                    now,
                    Some(&self.stats),
                    Some(read_bytes_per_s),
                    self.held,
                    (60_000, 3_600_000),
                );
            }
            self.of.min_free_kib(MonoNs(self.s * 1_000_000_000))
        }
    }

    #[test]
    fn what_was_used_for_a_moment_is_not_free() {
        let mut seen = Seen::new();
        assert_eq!(seen.seconds(8, 0.0), None, "not seen for long enough");
        seen.stats.unused_kib = 50 * MIB;
        seen.seconds(1, 0.0);
        seen.stats.unused_kib = 200 * MIB;
        assert_eq!(seen.seconds(6, 0.0), Some((50 * MIB, 256 * MIB)));
        assert_eq!(seen.seconds(12, 0.0), Some((200 * MIB, 256 * MIB)));
    }

    #[test]
    fn need_shows_in_swap_reads_and_a_balloon_that_gives_way() {
        let taken = |change: fn(&mut MemoryStats), reads| {
            let mut seen = Seen::new();
            seen.seconds(12, 100e3);
            seen.held = Some(120 * 1024);
            (seen.stats.current_kib, seen.stats.total_kib) = (120 * MIB, 120 * MIB);
            seen.stats.unused_kib = 30 * MIB;
            seen.seconds(12, 100e3);
            assert_eq!(seen.of.shortage(), None);
            change(&mut seen.stats);
            seen.seconds(1, reads);
            let shortage = seen.of.shortage();
            seen.held = None;
            (shortage, seen.seconds(50, 0.0))
        };
        assert_eq!(taken(|_| (), 0.0), (None, Some((30 * MIB, 120 * MIB))));
        for (change, reads, symptom) in [
            ((|s| s.swap_in_kib += 4) as fn(&mut MemoryStats), 0.0, "swap"),
            (|s| s.current_kib = 198 * MIB, 0.0, "took memory back"),
            (|s| s.unused_kib = 3 * MIB, 20e6, "reads from its disk"),
        ] {
            let (shortage, free) = taken(change, reads);
            assert!(shortage.is_some_and(|shortage| shortage.contains(symptom)), "{shortage:?} {symptom}");
            assert_eq!(free, None, "it rests after {symptom}");
        }
        assert_eq!(taken(|s| s.unused_kib = 3 * MIB, 150e3).0, None, "it always read so much");
    }

    #[test]
    fn another_load_right_after_a_step_is_a_sign_unless_the_reserve_is_free() {
        for (after_s, free_mib, shortage) in [(3, 15, true), (30, 15, false), (3, 30, false)] {
            let mut seen = Seen::new();
            seen.seconds(12, 0.0);
            (seen.held, seen.stats.current_kib, seen.stats.total_kib) =
                (Some(120 * 1024), 120 * MIB, 120 * MIB);
            seen.stats.unused_kib = free_mib * MIB;
            seen.seconds(after_s, 0.0);
            seen.of.changed = Some(MonoNs(seen.s * 1_000_000_000));
            seen.seconds(2, 0.0);
            assert_eq!(seen.of.shortage().is_some(), shortage, "{after_s} s after it, {free_mib} MiB free");
        }
    }

    #[test]
    fn figures_that_stand_still_say_nothing() {
        let mut seen = Seen::new();
        assert!(seen.seconds(12, 0.0).is_some());
        let later = MonoNs((seen.s + 30) * 1_000_000_000);
        assert!(!seen.of.has_fresh_stats(later) && seen.of.min_free_kib(later).is_none());
    }
}
