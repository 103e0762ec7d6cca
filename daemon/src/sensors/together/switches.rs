//! The overlap of threads from the kernel's records of their context switches (`PERF_RECORD_SWITCH` in perf_event_open(2)).
//!
//! The records wait in a buffer until the next tick, so nothing wakes up among the vCPUs.

use super::MIN_OBSERVED;
use perf_event::events::Software;
use perf_event::{Builder, Clock, SampleFlag, Sampler};
use rustix::time::{ClockId, clock_gettime};
use std::io;
use std::ops::Range;
use std::time::Duration;

/// Size of a thread's buffer. It is locked memory, of which an unprivileged user has 516 KiB for each CPU.
const BUFFER: usize = 32 * 1024;
/// Size of a record: a header and the time.
const RECORD: usize = 16;
/// With this many records a buffer may have been full, and the kernel drops the newest.
const FULL: usize = BUFFER / RECORD - 8;
/// From <linux/perf_event.h>.
const PERF_RECORD_SWITCH: u32 = 14;
const PERF_RECORD_MISC_SWITCH_OUT: u16 = 1 << 13;

/// The threads of one guest.
pub(super) struct Switches {
    /// Each thread's buffer, and its run time in ns at the last reading.
    threads: Vec<(Sampler, u64)>,
    at: Duration,
}

impl std::fmt::Debug for Switches {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Switches").field("at", &self.at).finish_non_exhaustive()
    }
}

/// What a thread has done since the last reading.
#[derive(Debug)]
struct Course {
    runs_at_first: bool,
    /// When it came onto a CPU (`true`) or left it.
    switches: Vec<(Duration, bool)>,
}

impl Switches {
    pub(super) fn open(tids: &[i32]) -> io::Result<Self> {
        let open = |tid: &i32| {
            let mut builder = Builder::new(Software::TASK_CLOCK);
            builder.observe_pid(*tid).any_cpu().enabled(true).context_switch(true);
            builder.sample(SampleFlag::TIME).sample_id_all(true).clockid(Clock::MONOTONIC);
            Ok((builder.build()?.sampled(BUFFER)?, 0))
        };
        Ok(Self { threads: tids.iter().map(open).collect::<io::Result<_>>()?, at: now() })
    }

    /// Fraction of the time since the last call in which all threads ran. If a buffer has filled up, it covers the time until then.
    /// An error if that is too short.
    pub(super) fn overlap(&mut self) -> io::Result<Option<f64>> {
        let (from, to) = (self.at, now());
        if to.saturating_sub(from) < MIN_OBSERVED {
            return Ok(None);
        }
        self.at = to;
        let courses = self.threads.iter_mut().map(|(buffer, ran)| read(buffer, ran));
        let overlap = overlap(&courses.collect::<io::Result<Vec<_>>>()?, from..to);
        overlap.map(Some).ok_or_else(|| io::Error::other("too many context switches"))
    }
}

fn now() -> Duration {
    clock_gettime(ClockId::Monotonic).try_into().unwrap_or_default()
}

fn read(buffer: &mut Sampler, ran_ns: &mut u64) -> io::Result<Course> {
    let mut switches = Vec::new();
    while let Some(record) = buffer.next_record() {
        if record.ty() == PERF_RECORD_SWITCH {
            let time = record.to_contiguous().first_chunk().copied().ok_or(io::ErrorKind::InvalidData)?;
            let at = Duration::from_nanos(u64::from_ne_bytes(time));
            switches.push((at, record.misc() & PERF_RECORD_MISC_SWITCH_OUT == 0));
        }
    }
    let before = std::mem::replace(ran_ns, buffer.read()?);
    // Without a switch it has run all the time, or not at all.
    let has_run = Duration::from_nanos(ran_ns.saturating_sub(before)) > MIN_OBSERVED / 2;
    Ok(Course { runs_at_first: switches.first().map_or(has_run, |(_, arrives)| !arrives), switches })
}

fn overlap(courses: &[Course], time: Range<Duration>) -> Option<f64> {
    let filled = courses.iter().filter_map(|course| Some(course.switches.get(FULL)?.0));
    let (start, end) = (time.start, filled.fold(time.end, Duration::min));
    let observed = end.checked_sub(start).filter(|observed| *observed >= MIN_OBSERVED)?;
    let mut switches: Vec<(Duration, usize, bool)> = Vec::new();
    for (thread, course) in courses.iter().enumerate() {
        switches
            .extend(course.switches.iter().map(|(at, arrives)| (*at.clamp(&start, &end), thread, *arrives)));
    }
    switches.sort_by_key(|(at, ..)| *at);
    let mut runs: Vec<bool> = courses.iter().map(|course| course.runs_at_first).collect();
    let (mut since, mut together) = (start, Duration::ZERO);
    for (at, thread, arrives) in switches.into_iter().chain([(end, 0, false)]) {
        if !runs.contains(&false) {
            together += at.saturating_sub(since);
        }
        (*runs.get_mut(thread)?, since) = (arrives, at);
    }
    Some(together.div_duration_f64(observed))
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
        Course { runs_at_first, switches: times.into_iter().enumerate().map(switch).collect() }
    }

    fn until(end_ms: u64, courses: &[Course]) -> f64 {
        overlap(courses, Duration::ZERO..Duration::from_millis(end_ms)).unwrap()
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
        let found = until(60_000, &[course(true, 1..=(BUFFER / RECORD) as u64), course(true, [])]);
        assert!((found - 0.5).abs() < 0.001, "{found}");
        let restless = course(true, (0..BUFFER as u64).map(|n| n / 20));
        assert_eq!(overlap(&[restless], Duration::ZERO..Duration::from_secs(1)), None);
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
            let opened = [&tids[..], &tids[..1], &tids[1..]].map(Switches::open);
            std::thread::sleep(3 * MIN_OBSERVED);
            let found = opened.map(|it| it.and_then(|mut it| it.overlap()));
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
