//! The overlap of threads from the kernel's records of their context switches (`PERF_RECORD_SWITCH` in perf_event_open(2)).
//!
//! The same buffers take samples of the instruction pointers, if those are wanted. The records wait there until the next tick, so nothing
//! wakes up among the vCPUs.

use super::MIN_OBSERVED;
use super::code::Bin;
use crate::helper::{Helper, perf};
use crate::sensors::ring::{PERF_RECORD_SAMPLE, Ring, now, records};
use std::io;
use std::ops::Range;
use std::time::Duration;

/// Size of a thread's buffer. It is locked memory, of which an unprivileged user has 516 KiB for each CPU.
const BUFFER: usize = 32 * 1024;
/// Samples are left out for this long after a thread has come onto a CPU: cold caches slow some code more than other.
const WARM_UP: Duration = Duration::from_micros(200);
/// From <linux/perf_event.h>.
const PERF_RECORD_MISC_CPUMODE_MASK: u16 = 7;
const PERF_RECORD_MISC_KERNEL: u16 = 1;
const PERF_RECORD_MISC_USER: u16 = 2;
const PERF_RECORD_SWITCH: u32 = 14;
const PERF_RECORD_MISC_SWITCH_OUT: u16 = 1 << 13;

/// The threads of one guest.
pub(super) struct Switches {
    /// Each thread's buffer, and its run time in ns at the last reading.
    threads: Vec<(Ring, u64)>,
    at: Duration,
    is_sampling: bool,
}

impl std::fmt::Debug for Switches {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Switches").field("at", &self.at).finish_non_exhaustive()
    }
}

/// What a thread has done since the last reading.
#[derive(Debug, Default)]
struct Course {
    runs_at_first: bool,
    /// When it came onto a CPU (`true`) or left it.
    switches: Vec<(Duration, bool)>,
    /// When it was sampled, and where it was unless that was the host's kernel or cannot be seen.
    samples: Vec<(Duration, Option<Bin>)>,
    /// When its buffer filled up.
    filled: Option<Duration>,
}

/// What the threads have done since the last reading.
#[derive(Debug)]
pub(super) struct Seen {
    /// The fraction of the time in which all ran.
    pub(super) together: f64,
    /// Each thread's samples, with whether all ran at that moment; `None` if the guest's code cannot be seen.
    pub(super) samples: Option<Vec<Vec<(Bin, bool)>>>,
}

impl Switches {
    /// Starts to record these threads of the qemu `pid`.
    pub(super) fn open(helper: &Helper, pid: i32, tids: &[i32], is_sampling: bool) -> io::Result<Self> {
        let open = |tid: &i32| Ok((Ring::map(helper.switches(pid, *tid, is_sampling)?, BUFFER)?, 0));
        Ok(Self { threads: tids.iter().map(open).collect::<io::Result<_>>()?, at: now(), is_sampling })
    }

    /// What has happened since the last call. If a buffer has filled up, it covers the time until then. An error if that is too short.
    pub(super) fn read(&mut self) -> io::Result<Option<Seen>> {
        let (from, to) = (self.at, now());
        if to.saturating_sub(from) < MIN_OBSERVED {
            return Ok(None);
        }
        self.at = to;
        let courses = self.threads.iter_mut().map(|(buffer, ran)| read(buffer, ran));
        let seen = overlap(&courses.collect::<io::Result<Vec<_>>>()?, from..to);
        let seen = seen.ok_or_else(|| io::Error::other("too many context switches"))?;
        Ok(Some(Seen { samples: seen.samples.filter(|_| self.is_sampling), ..seen }))
    }
}

fn read(buffer: &mut Ring, ran_ns: &mut u64) -> io::Result<Course> {
    let (mut course, mut bytes) = (Course::default(), Vec::new());
    let is_full = buffer.drain(&mut bytes);
    for record in records(&bytes) {
        let body = record.body;
        // The time is the last word of both kinds of record, and a sample's address the first.
        let (Some(first), Some(last)) = (body.first_chunk(), body.last_chunk()) else { continue };
        let (address, at) = (u64::from_ne_bytes(*first), Duration::from_nanos(u64::from_ne_bytes(*last)));
        let mode = record.misc & PERF_RECORD_MISC_CPUMODE_MASK;
        match record.kind {
            PERF_RECORD_SWITCH => {
                course.switches.push((at, record.misc & PERF_RECORD_MISC_SWITCH_OUT == 0));
            }
            PERF_RECORD_SAMPLE => {
                // KVM does not know the address of an encrypted guest.
                let is_guests = mode != PERF_RECORD_MISC_KERNEL && address != 0;
                course.samples.push((at, is_guests.then(|| Bin::of(address, mode == PERF_RECORD_MISC_USER))));
            }
            _ => {}
        }
        course.filled = is_full.then_some(at);
    }
    let before = std::mem::replace(ran_ns, perf::count(&*buffer)?);
    // Without a switch it has run all the time, or not at all.
    let has_run = Duration::from_nanos(ran_ns.saturating_sub(before)) > MIN_OBSERVED / 2;
    Ok(Course { runs_at_first: course.switches.first().map_or(has_run, |(_, arrives)| !arrives), ..course })
}

fn overlap(courses: &[Course], time: Range<Duration>) -> Option<Seen> {
    let filled = courses.iter().filter_map(|course| course.filled);
    let (start, end) = (time.start, filled.fold(time.end, Duration::min));
    let observed = end.checked_sub(start).filter(|observed| *observed >= MIN_OBSERVED)?;
    let mut switches: Vec<(Duration, usize, bool)> = Vec::new();
    for (thread, course) in courses.iter().enumerate() {
        switches
            .extend(course.switches.iter().map(|(at, arrives)| (*at.clamp(&start, &end), thread, *arrives)));
    }
    switches.sort_by_key(|(at, ..)| *at);
    let mut runs: Vec<bool> = courses.iter().map(|course| course.runs_at_first).collect();
    let (mut since, mut together) = (start, Vec::new());
    for (at, thread, arrives) in switches.into_iter().chain([(end, 0, false)]) {
        if !runs.contains(&false) {
            together.push(since..at);
        }
        (*runs.get_mut(thread)?, since) = (arrives, at);
    }
    let all = || courses.iter().flat_map(|course| &course.samples);
    let is_visible = 2 * all().filter(|(_, bin)| bin.is_some()).count() > all().count();
    Some(Seen {
        together: together
            .iter()
            .map(|it| it.end.saturating_sub(it.start))
            .sum::<Duration>()
            .div_duration_f64(observed),
        samples: is_visible
            .then(|| courses.iter().map(|course| course.sort_samples(&together, start..end)).collect()),
    })
}

impl Course {
    /// The usable samples in this `time`, each with whether it lies in one of the spans in which all threads ran `together`.
    fn sort_samples(&self, together: &[Range<Duration>], time: Range<Duration>) -> Vec<(Bin, bool)> {
        let sorted = |&(at, bin): &(Duration, Option<Bin>)| {
            let switched = self.switches[..self.switches.partition_point(|it| it.0 <= at)].last();
            let is_warm = switched.is_none_or(|(came, _)| at >= *came + WARM_UP);
            let span = together.get(together.partition_point(|it| it.end <= at));
            (is_warm && time.contains(&at)).then_some((bin?, span.is_some_and(|it| it.contains(&at))))
        };
        self.samples.iter().filter_map(sorted).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::ErrorKind::{PermissionDenied, Unsupported};
    use std::sync::atomic::{AtomicBool, Ordering};
    use std::sync::mpsc;

    /// A thread that switches at these milliseconds.
    fn course(runs_at_first: bool, times: impl IntoIterator<Item = u64>) -> Course {
        let switch = |(n, ms)| (Duration::from_millis(ms), (n % 2 == 0) != runs_at_first);
        Course {
            runs_at_first,
            switches: times.into_iter().enumerate().map(switch).collect(),
            ..Course::default()
        }
    }

    fn until(end_ms: u64, courses: &[Course]) -> f64 {
        overlap(courses, Duration::ZERO..Duration::from_millis(end_ms)).unwrap().together
    }

    #[test]
    fn only_time_in_which_all_run_counts() {
        let slices = |runs_at_first, shift: u64| course(runs_at_first, (1..300).map(move |n| 4 * n + shift));
        for (other, part) in [
            (slices(true, 0), 0.5),
            (slices(false, 0), 0.0),
            (slices(true, 1), 391.0 / 1040.0),
            (course(true, []), 0.5),
            (course(false, []), 0.0),
        ] {
            let found = until(1040, &[slices(true, 0), other]);
            assert!((found - part).abs() < 1e-9, "{found} for {part}");
        }
    }

    #[test]
    fn the_time_after_a_full_buffer_does_not_count() {
        let full = |ms| Course { filled: Some(Duration::from_millis(ms)), ..course(true, 1..=ms) };
        let found = until(60_000, &[full(2_000), course(true, [])]);
        assert!((found - 0.5).abs() < 0.001, "{found}");
        assert!(overlap(&[full(100)], Duration::ZERO..Duration::from_secs(1)).is_none());
    }

    #[test]
    fn samples_know_whether_the_others_ran_and_cold_or_hidden_ones_are_left_out() {
        let bin = Bin::of(1, false);
        let sorted = |bin| {
            let samples =
                [100_100, 150_000, 250_000, 350_000].map(|us| (Duration::from_micros(us), bin)).into();
            let courses = [Course { samples, ..course(false, [100]) }, course(true, [200, 300])];
            overlap(&courses, Duration::ZERO..Duration::from_secs(1)).unwrap().samples
        };
        assert_eq!(sorted(Some(bin)).unwrap()[0], [(bin, true), (bin, false), (bin, true)]);
        assert_eq!(sorted(None), None);
    }

    /// Sampling finds them together for a sixth of the time.
    #[test]
    fn real_threads_on_one_cpu_never_run_together() {
        let (is_over, (sender, tids)) = (AtomicBool::new(false), mpsc::channel());
        let mut only = rustix::thread::CpuSet::new();
        only.set(rustix::thread::sched_getcpu());
        let found = std::thread::scope(|scope| {
            for _ in 0..2 {
                scope.spawn(|| {
                    let is_pinned = rustix::thread::sched_setaffinity(None, &only).is_ok();
                    sender.send(rustix::thread::gettid().as_raw_pid()).unwrap();
                    while is_pinned && !is_over.load(Ordering::Relaxed) {
                        std::hint::spin_loop();
                    }
                });
            }
            let tids: Vec<i32> = tids.iter().take(2).collect();
            let pid = rustix::process::getpid().as_raw_pid();
            let opened = [&tids[..], &tids[..1], &tids[1..]]
                .map(|tids| Switches::open(&Helper::default(), pid, tids, false));
            std::thread::sleep(3 * MIN_OBSERVED);
            let found = opened.map(|it| it.and_then(|mut it| Ok(it.read()?.map(|seen| seen.together))));
            is_over.store(true, Ordering::Relaxed);
            found
        });
        match found {
            [Ok(Some(both)), Ok(Some(one)), Ok(Some(other))] => {
                assert!(both < 0.02 && one.min(other) > 0.02 && one + other < 1.05, "{both} {one} {other}");
            }
            [Err(error), ..] if matches!(error.kind(), PermissionDenied | Unsupported) => println!("{error}"),
            other => panic!("{other:?}"),
        }
    }
}
