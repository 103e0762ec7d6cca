//! Measures the guests' working sets by a sample of their pages (docs/internals/MEMORY.md).
//!
//! The results go into a file that everybody can read, so that a checkup has them without a right of its own.

use super::damon::{KDAMONDS, Monitor};
use super::guest::{Guest, Guests};
use std::collections::BTreeMap;
use std::fs::{File, Permissions};
use std::hash::{BuildHasher, RandomState};
use std::io::{self, Write as _};
use std::ops::Range;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};
use trimtab_tuner::identify::footprint::WINDOW_MS;

/// Has a line `PID KIB` for each guest that has been measured. systemd removes its directory when the helper ends.
const FILE: &str = "/run/trimtab-helper/working-sets";
/// Memory that is touched within this time is in use.
const WINDOW: Duration = Duration::from_millis(WINDOW_MS);
/// The least time between the starts of two measurements of a guest.
const AGAIN: Duration = Duration::from_mins(4);
/// The pages that stand for a guest. The standard error is then at most 1.6 % of its memory.
const PAGES: u64 = 1024;
/// The guests that are measured at once. This bounds the cost.
const AT_ONCE: usize = 4;
/// A smaller mapping is a stack or a buffer of qemu.
const MAPPING_MIN: u64 = 16 << 20;

/// The working set of the guest with this qemu, in KiB.
pub fn working_set_kib(pid: i32) -> Option<u64> {
    let (text, prefix) = (std::fs::read_to_string(FILE).ok()?, format!("{pid} "));
    text.lines().find_map(|line| line.strip_prefix(&prefix)?.parse().ok())
}

/// The guests take turns in rounds, each of which has a thread.
#[derive(Debug)]
pub(super) struct WorkingSets {
    pid_dir: PathBuf,
    /// When each guest's latest round began, and the last result.
    guests: BTreeMap<i32, (Instant, Option<u64>)>,
    round: Option<JoinHandle<io::Result<BTreeMap<i32, u64>>>>,
    failure: Option<String>,
}

impl WorkingSets {
    pub(super) fn new(pid_dir: &Path) -> Self {
        Self { pid_dir: pid_dir.to_owned(), guests: BTreeMap::new(), round: None, failure: None }
    }

    /// Publishes the results of a round that has ended, and begins the next if one is due.
    ///
    /// # Errors
    /// Why the last round has failed.
    pub(super) fn go_on(&mut self) -> io::Result<()> {
        if self.round.as_ref().is_none_or(JoinHandle::is_finished) {
            let mut found = Guests::find(&self.pid_dir)?;
            let (count, has_news) = (self.guests.len(), self.round.is_some());
            if let Some(round) = self.round.take() {
                self.note(
                    &round.join().unwrap_or_else(|_| Err(io::Error::other("the measurement has panicked"))),
                );
            }
            self.guests.retain(|pid, _| found.contains_key(pid));
            if has_news || self.guests.len() != count {
                self.publish().map_err(|error| io::Error::other(format!("{FILE}: {error}")))?;
            }
            let began = |pid: &i32| self.guests.get(pid).map(|(began, _)| *began);
            found.retain(|pid, _| began(pid).is_none_or(|began| began.elapsed() >= AGAIN));
            let mut due: Vec<Arc<Guest>> = found.into_values().collect();
            due.sort_by_key(|guest| began(&guest.pid));
            due.truncate(AT_ONCE);
            for guest in &due {
                self.guests.entry(guest.pid).or_insert((Instant::now(), None)).0 = Instant::now();
            }
            if !due.is_empty() {
                self.round = Some(std::thread::Builder::new().spawn(move || measure(&due))?);
            }
        }
        self.failure.clone().map_or(Ok(()), |why| Err(io::Error::other(why)))
    }

    /// After a failure no figure is kept, since none may be renewed.
    fn note(&mut self, result: &io::Result<BTreeMap<i32, u64>>) {
        self.failure = result.as_ref().err().map(ToString::to_string);
        for (pid, (_, kib)) in &mut self.guests {
            *kib = result.as_ref().ok().and_then(|measured| measured.get(pid).copied().or(*kib));
        }
    }

    fn publish(&self) -> io::Result<()> {
        let lines = self.guests.iter().filter_map(|(pid, (_, kib))| Some(format!("{pid} {}\n", (*kib)?)));
        let new = Path::new(FILE).with_extension("new");
        let mut file = File::create(&new)?;
        file.set_permissions(Permissions::from_mode(0o644))?;
        file.write_all(lines.collect::<String>().as_bytes())?;
        std::fs::rename(new, FILE)
    }
}

fn measure(guests: &[Arc<Guest>]) -> io::Result<BTreeMap<i32, u64>> {
    let (random, page) = (RandomState::new(), rustix::param::page_size() as u64);
    let mut all: Vec<_> = guests.iter().map(|guest| (guest.pid, memory(&guest.maps()))).collect();
    all.retain(|(_, ranges)| !ranges.is_empty());
    if all.is_empty() {
        return Ok(BTreeMap::new());
    }
    let pages: Vec<_> =
        all.iter().map(|(pid, ranges)| (*pid, sample(ranges, page, |n| random.hash_one((pid, n))))).collect();
    let monitor = Monitor::start(Path::new(KDAMONDS), &pages)?;
    std::thread::sleep(WINDOW);
    let untouched = monitor.untouched()?;
    let sizes = all.iter().zip(&pages).map(|((pid, ranges), (_, pages))| {
        let touched = pages.iter().filter(|page| !untouched.contains(page)).count();
        (*pid, size(ranges) / 1024 * touched as u64 / pages.len() as u64)
    });
    Ok(sizes.collect())
}

/// The mappings in `/proc/PID/maps` that can be a guest's memory. That leaves out emulated code, and the registers of devices.
fn memory(maps: &str) -> Vec<Range<u64>> {
    let range = |line: &str| {
        let (addresses, rest) = line.split_once(' ')?;
        let (start, end) = addresses.split_once('-')?;
        let range = u64::from_str_radix(start, 16).ok()?..u64::from_str_radix(end, 16).ok()?;
        let is_device = rest.contains(" anon_inode:") || rest.contains(" /dev/vfio/");
        (rest.starts_with("rw-") && !is_device && range.end.checked_sub(range.start)? >= MAPPING_MIN)
            .then_some(range)
    };
    maps.lines().filter_map(range).collect()
}

fn size(ranges: &[Range<u64>]) -> u64 {
    ranges.iter().map(|range| range.end - range.start).sum()
}

/// One random page from each of up to [`PAGES`] equal parts of the memory. Memory that is used together lies together, so that is more
/// exact than a simple random sample. It takes only every second page, so that no two are adjacent.
fn sample(ranges: &[Range<u64>], page: u64, random: impl Fn(u64) -> u64) -> Vec<u64> {
    let slots = |range: &Range<u64>| (range.end - range.start) / (2 * page);
    let all: u64 = ranges.iter().map(slots).sum();
    let parts = PAGES.min(all);
    let address = |part: u64| {
        let (first, next) = (part * all / parts, (part + 1) * all / parts);
        let mut slot = first + random(part) % (next - first);
        for range in ranges {
            match slot.checked_sub(slots(range)) {
                Some(rest) => slot = rest,
                None => return Some(range.start + slot * 2 * page),
            }
        }
        None
    };
    (0..parts).filter_map(address).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const MAPS: &str = "55d0c0000000-55d0c0400000 rw-p 00000000 00:00 0      [heap]
7f0000000000-7f0020000000 rw-p 00000000 00:00 0
7f0020000000-7f0060000000 rw-s 00000000 00:01 2051   /memfd:memory-backend-memfd (deleted)
7f0100000000-7f0140000000 rwxp 00000000 00:00 0
7f0200000000-7f0204000000 ---p 00000000 00:00 0
7f0300000000-7f2300000000 rw-s 10000000000 00:0e 1045 anon_inode:[vfio-device]
";

    #[test]
    fn only_large_mappings_of_data_are_a_guests_memory() {
        assert_eq!(memory(MAPS), [0x7f00_0000_0000..0x7f00_2000_0000, 0x7f00_2000_0000..0x7f00_6000_0000]);
        assert_eq!(memory("2-1 rw-p\n-\n\n"), []);
    }

    #[test]
    fn the_sample_is_spread_evenly_and_no_two_pages_are_adjacent() {
        let spread = |n: u64| n.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 7;
        for (ranges, page) in
            [(memory(MAPS), 4096), (vec![0..MAPPING_MIN, 1 << 40..(1 << 40) + MAPPING_MIN], 65536)]
        {
            for random in [spread, |_| 0, |_| u64::MAX] {
                let pages = sample(&ranges, page, random);
                assert_eq!(pages.len() as u64, PAGES.min(size(&ranges) / page / 2));
                assert!(pages.array_windows().all(|[one, next]| one + page < *next));
                for range in &ranges {
                    let found = pages.iter().filter(|page| range.contains(page)).count() as u64;
                    assert!(
                        found.abs_diff(pages.len() as u64 * (range.end - range.start) / size(&ranges)) <= 1
                    );
                }
            }
        }
    }
}
