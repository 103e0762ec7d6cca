//! Samples one host thread of a guest, keeping its /proc files open between ticks.

use super::Context;
use super::files::{self, Budget, RelPath};
use super::parse;
use super::perf::{Level, PerfSensor, Progress, Request, ThreadPerf};
use rustix::io::Errno;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use trimtab_tuner::sample::{PerfEvents, ThreadRole, ThreadSample};

/// `stat` files stay open while less than this fraction of the descriptor budget is used. `schedstat` may use all of it.
const STAT_SHARE: f64 = 0.7;
/// The fraction of the budget up to which `io` and `sched` files stay open; they are seldom read.
const SELDOM_SHARE: f64 = 0.5;

/// Ticks between checks whether a vCPU that makes no progress is sleeping or starved.
const STARVED_TICKS: u64 = 3;
/// The fraction of the budget up to which perf events are opened, up to four for a vCPU.
const PERF_SHARE: f64 = 0.9;

/// The perf events of a thread.
#[derive(Debug)]
enum PerfState {
    /// The thread is short-lived.
    Never,
    /// It has none now.
    Closed,
    /// What came of opening these events.
    Opened(Request, Option<Box<ThreadPerf>>),
}

/// A thread's open files and the state carried between its samples.
#[derive(Debug)]
pub(super) struct Thread {
    /// The qemu that it works for.
    pid: i32,
    pub(super) tid: i32,
    pub(super) role: ThreadRole,
    /// A kernel thread outside of the process: its files are at `/proc/TID`.
    pub(super) is_kernel_thread: bool,
    sched_stat: Option<OwnedFd>,
    stat: Option<OwnedFd>,
    io: Option<OwnedFd>,
    sched: Option<OwnedFd>,
    /// Run time and slices at the last sample.
    progress: Progress,
    /// Its time in guest mode, once it has any: then it is a vCPU of KVM.
    guest_ns: Option<u64>,
    /// Runnable, but has not run since the last sample.
    starved: bool,
    /// `slices` when `stat` was last read; absent if it never was.
    stat_slices: Option<u64>,
    last_cpu: Option<u32>,
    blkio_ns: Option<u64>,
    perf_state: PerfState,
}

impl Thread {
    /// A thread whose files are opened at its first sample.
    pub(super) fn new(pid: i32, tid: i32, role: ThreadRole, is_kernel_thread: bool) -> Self {
        Self {
            pid,
            tid,
            role,
            is_kernel_thread,
            sched_stat: None,
            stat: None,
            io: None,
            sched: None,
            progress: (None, None),
            guest_ns: None,
            starved: false,
            stat_slices: None,
            last_cpu: None,
            blkio_ns: None,
            perf_state: PerfState::Never,
        }
    }

    /// Enables perf events and the counts from `sched`. Meant for long-lived threads: vCPUs, IOThreads, the main thread and vhost workers.
    pub(super) fn count_events(&mut self) {
        if matches!(self.perf_state, PerfState::Never) {
            self.perf_state = PerfState::Closed;
        }
    }

    /// Number of open file descriptors.
    pub(super) fn descriptors(&self) -> usize {
        let events =
            if let PerfState::Opened(_, Some(perf)) = &self.perf_state { perf.descriptors() } else { 0 };
        [&self.sched_stat, &self.stat, &self.io, &self.sched].into_iter().flatten().count() + events
    }

    /// Whether its files are reopened for each read because the descriptor budget is exhausted.
    pub(super) fn is_reopened(&self) -> bool {
        self.sched_stat.is_none() && self.stat.is_none()
    }

    /// Whether it is a vCPU that KVM has run.
    pub(super) fn has_guest_time(&self) -> bool {
        self.guest_ns.is_some()
    }

    /// Samples the thread, whose directory is in `dir`. `None` if it has exited; values that are unreadable for other reasons are left
    /// empty. `is_kvm`: a vCPU of its guest has guest time, so one that was just plugged in will have some, too.
    pub(super) fn sample(
        &mut self,
        dir: BorrowedFd<'_>,
        with_io: bool,
        is_kvm: bool,
        context: &Context,
        perf: &mut PerfSensor,
        budget: &mut Budget,
    ) -> Option<ThreadSample> {
        let mut files = Files { dir, tid: self.tid, budget };
        let mut sample = self.blank();
        if context.has_sched_stat
            && let Some(seen) =
                files.read::<128, _>(&mut self.sched_stat, "schedstat", 1.0, parse::sched_stat)?
        {
            sample.run_ns = Some(seen.run_ns);
            sample.wait_ns = Some(seen.wait_ns);
            sample.slices = Some(seen.slices);
        }
        let progress = (sample.run_ns, sample.slices);
        // A vCPU without progress is asleep or starved. Once starved, it stays so until it runs.
        let stalled = context.has_sched_stat && !self.role.is_service() && progress == self.progress;
        self.progress = progress;
        self.starved &= stalled;
        let is_due =
            context.tick.wrapping_add(u64::from(self.tid.unsigned_abs())).is_multiple_of(STARVED_TICKS);
        if stalled
            && !self.starved
            && is_due
            && let Some(stat) = files.read::<1024, _>(&mut self.stat, "stat", STAT_SHARE, parse::stat)?
        {
            self.starved = stat.runnable;
        }
        sample.starved = self.starved;
        if self.stat_due(sample.slices, stalled, is_kvm, context)
            && let Some(stat) = files.read::<1024, _>(&mut self.stat, "stat", STAT_SHARE, parse::stat)?
        {
            self.stat_slices = sample.slices;
            self.last_cpu = stat.processor;
            let ns = |ticks: u64| ticks.checked_mul(context.tick_ns);
            self.guest_ns =
                stat.guest_ticks.filter(|ticks| *ticks > 0 && !self.role.is_service()).and_then(ns);
            self.blkio_ns = stat.blkio_ticks.filter(|_| context.has_delay_accounting).and_then(ns);
            if !context.has_sched_stat {
                sample.run_ns = stat.utime_ticks.checked_add(stat.stime_ticks).and_then(ns);
            }
        }
        (sample.last_cpu, sample.blkio_ns, sample.guest_ns) = (self.last_cpu, self.blkio_ns, self.guest_ns);
        let parse_io = |text: &[u8]| Some(parse::io(text));
        if with_io && let Some(io) = files.read::<512, _>(&mut self.io, "io", SELDOM_SHARE, parse_io)? {
            (sample.read_bytes, sample.write_bytes) = (io.read_bytes, io.write_bytes);
        }
        if matches!(self.perf_state, PerfState::Never) {
            return Some(sample);
        }
        let parse_sched = |text: &[u8]| Some(parse::sched(text));
        let sched = if context.with_sched {
            // Some kernels lack the file, so its absence does not mean that the thread has exited.
            files.read::<4096, _>(&mut self.sched, "sched", SELDOM_SHARE, parse_sched).flatten()
        } else {
            None
        };
        sample.perf = self.hardware_events(progress, perf, budget);
        if let Some(sched) = sched {
            let counts = sample.perf.get_or_insert_default();
            counts.context_switches = sched.switches.map(|count| count as f64);
            counts.cpu_migrations = sched.migrations.map(|count| count as f64);
        }
        Some(sample)
    }

    pub(super) fn blank(&self) -> ThreadSample {
        ThreadSample {
            tid: self.tid,
            role: self.role,
            run_ns: None,
            guest_ns: None,
            wait_ns: None,
            slices: None,
            starved: false,
            blkio_ns: None,
            last_cpu: None,
            read_bytes: None,
            write_bytes: None,
            perf: None,
        }
    }

    /// Reads the counters of a vCPU. Nobody would use those of other threads.
    fn hardware_events(
        &mut self,
        progress: Progress,
        perf: &mut PerfSensor,
        budget: &mut Budget,
    ) -> Option<PerfEvents> {
        match perf.request(self.guest_ns.is_some(), self.last_cpu).filter(|_| !self.role.is_service()) {
            None => self.perf_state = PerfState::Closed,
            Some(wanted) if matches!(self.perf_state, PerfState::Opened(was, _) if was == wanted) => {}
            Some(wanted) => {
                let opened = perf.open((self.pid, self.tid), wanted, budget, PERF_SHARE);
                // A refusal is final, but a helper that has gone may come back.
                self.perf_state = match perf.level(None) {
                    Level::Off => PerfState::Closed,
                    _ => PerfState::Opened(wanted, opened.map(Box::new)),
                };
            }
        }
        let PerfState::Opened(_, Some(events)) = &mut self.perf_state else { return None };
        Some(events.read(progress))
    }

    /// Whether `stat` has to be read at this tick (see guest.rs for the reasons).
    fn stat_due(&self, slices: Option<u64>, stalled: bool, is_kvm: bool, context: &Context) -> bool {
        let (Some(slices), Some(then)) = (slices, self.stat_slices) else { return true };
        let is_due =
            context.tick.wrapping_add(u64::from(self.tid.unsigned_abs())).is_multiple_of(context.stat_ticks);
        // A vCPU can keep running without being rescheduled, so `slices` does not tell whether it has run.
        let has_guest_time = !self.role.is_service() && !stalled && (is_kvm || is_due);
        has_guest_time || ((context.has_delay_accounting || is_due) && then != slices)
    }
}

/// The files of one thread.
struct Files<'a> {
    dir: BorrowedFd<'a>,
    tid: i32,
    budget: &'a mut Budget,
}

impl Files<'_> {
    /// Reads and parses up to `N` bytes of the file `name`. Caches its descriptor in `kept` while at most `share` of the budget is used.
    /// Returns `None` if the thread has exited, and `Some(None)` if the file is unreadable or malformed.
    fn read<const N: usize, T>(
        &mut self,
        kept: &mut Option<OwnedFd>,
        name: &str,
        share: f64,
        parse: impl FnOnce(&[u8]) -> Option<T>,
    ) -> Option<Option<T>> {
        let mut buf = [0; N];
        if kept.is_none() {
            match files::open_at(self.dir, &RelPath::of(self.tid, name)) {
                Ok(file) => *kept = Some(file),
                Err(Errno::NOENT | Errno::SRCH) => return None,
                Err(_) => return Some(None),
            }
            if !self.budget.take(1, share) {
                let once = kept.take()?;
                return outcome(files::read_start(once.as_fd(), &mut buf)).map(|text| text.and_then(parse));
            }
        }
        outcome(files::read_start(kept.as_ref()?.as_fd(), &mut buf)).map(|text| text.and_then(parse))
    }
}

/// Outer `None`: the thread has ended.
fn outcome(read: Result<&[u8], Errno>) -> Option<Option<&[u8]>> {
    match read {
        Ok(text) => Some(Some(text)),
        Err(Errno::SRCH | Errno::NOENT) => None,
        Err(_) => Some(None),
    }
}
