//! Hardware counters of the vCPUs' threads, and the probe for which perf events the host allows.
//!
//! The level is probed at startup and when the host's settings change, and the reason for any fallback is kept for the status. The helper
//! opens the events. Under KVM a vCPU's hardware events count in guest mode only, since exits and halt polling are
//! not the guest's work. A read interrupts the thread's CPU, so threads that have not run are skipped, and those on isolated CPUs are not
//! counted at all. An event slows every context switch of its thread, so nothing that /proc has is counted here.
//!
//! tests/pmu compiles this module on its own, and needs a stand-in for whatever it uses from the rest of the daemon.

#[cfg(test)]
mod tests;

use super::files::Budget;
use crate::helper::perf::{Event, Group, pmu};
use crate::helper::{Helper, is_away};
use std::io;
use std::path::{Path, PathBuf};
use trimtab_base::topology::CpuSet;
use trimtab_tuner::sample::PerfEvents;

/// The status while the PMU is left to the guests.
const MEDIATED: &str = "software: the PMU is left to the guests (KVM's enable_mediated_pmu), which hardware counters would keep from starting";
/// What the status says is lost while perf is denied.
const LOST: &str = "spinning cannot be told from work, and trials see no instructions or cache misses";

/// Which perf events are available.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Level {
    /// The PMU's counters, and software events.
    Hardware,
    /// Only software events: the records of context switches, and samples by timer.
    Software,
    /// None; only schedstat is used.
    Off,
}

/// How a thread's hardware events should count. They are opened anew when this changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Request {
    guest_only: bool,
}

/// The result of probing perf.
#[derive(Debug)]
pub(super) struct PerfSensor {
    level: Level,
    text: String,
    hardware: Vec<Event>,
    helper: Helper,
    /// The helper has not answered, and is asked again at every tick.
    pub(super) lacks_helper: bool,
    paranoid: Option<i32>,
    sys_root: PathBuf,
    is_mediated: bool,
    /// The CPUs that must not be interrupted.
    pub(super) isolated: CpuSet,
    /// Number of threads whose events could not be opened, and the latest reason.
    refused: (usize, String),
}

impl PerfSensor {
    /// Probes the available events, or leaves perf off unless `wanted`.
    pub(super) fn probe(proc_root: &Path, sys_root: &Path, helper: &Helper, wanted: bool) -> Self {
        let mut sensor = Self {
            level: Level::Off,
            text: "off: by configuration".to_owned(),
            hardware: Vec::new(),
            helper: helper.clone(),
            lacks_helper: false,
            paranoid: paranoid(proc_root),
            sys_root: sys_root.to_owned(),
            is_mediated: pmu::is_mediated(sys_root),
            isolated: CpuSet::new(),
            refused: (0, String::new()),
        };
        match wanted.then(|| helper.probe()) {
            Some(Ok(found)) => {
                let mut open = |level| match level {
                    Level::Hardware => found.hardware.clone().map(|events| sensor.hardware = events),
                    Level::Software | Level::Off => found.software,
                };
                (sensor.level, sensor.text) =
                    probe_levels(|level| open(level).map_err(io::Error::from_raw_os_error), sensor.paranoid);
            }
            Some(Err(error)) => sensor.lose_helper(&error),
            None => {}
        }
        if sensor.level == Level::Hardware {
            sensor.text = format!("{}: {}", sensor.text, pmu::describe(&sensor.hardware));
        }
        sensor.yield_to_guests();
        sensor
    }

    fn lose_helper(&mut self, error: &io::Error) {
        (self.level, self.text, self.lacks_helper) = (Level::Off, format!("off: {error}"), true);
    }

    /// Gives up the hardware events if KVM hands the PMU to its guests.
    fn yield_to_guests(&mut self) {
        if self.level == Level::Hardware && pmu::is_mediated(&self.sys_root) {
            (self.level, self.text, self.is_mediated) = (Level::Software, MEDIATED.to_owned(), true);
        }
    }

    /// Probes again if the admin has changed who may use it, or if the helper has gone or may be back.
    pub(super) fn refresh(&mut self, proc_root: &Path, wanted: bool) {
        if self.lacks_helper
            || (wanted && self.helper.probe().is_err())
            || self.paranoid != paranoid(proc_root)
            || self.is_mediated != pmu::is_mediated(&self.sys_root)
        {
            let probed = Self::probe(proc_root, &self.sys_root, &self.helper, wanted);
            *self = Self { isolated: std::mem::take(&mut self.isolated), ..probed };
        }
    }

    /// The level for a thread that last ran on this CPU.
    pub(super) fn level(&self, last_cpu: Option<u32>) -> Level {
        if last_cpu.is_some_and(|cpu| self.isolated.contains(cpu)) { Level::Off } else { self.level }
    }

    /// The hardware events for a vCPU that last ran on this CPU, if it may have any.
    pub(super) fn request(&self, is_kvm_vcpu: bool, last_cpu: Option<u32>) -> Option<Request> {
        (self.level(last_cpu) == Level::Hardware).then_some(Request { guest_only: is_kvm_vcpu })
    }

    /// The status text.
    pub(super) fn text(&self) -> String {
        match &self.refused {
            (0, _) => self.text.clone(),
            (n, why) => format!("{}; {n} threads without: {why}", self.text),
        }
    }

    /// Opens a thread's events. `None` if the kernel refuses or more than `share` of the budget would be used.
    pub(super) fn open(
        &mut self,
        (pid, tid): (i32, i32),
        request: Request,
        budget: &mut Budget,
        share: f64,
    ) -> Option<ThreadPerf> {
        let Request { guest_only } = request;
        if guest_only {
            // KVM may have been loaded since the last refresh. It cannot be loaded anew while this vCPU exists.
            self.yield_to_guests();
        }
        if self.level != Level::Hardware || !budget.take(self.hardware.len(), share) {
            return None;
        }
        let group = self.note(self.helper.counters(pid, tid, guest_only))?;
        Some(ThreadPerf { group, counts: PerfEvents::default(), at: (None, None) })
    }

    /// Counts a failure for the status, unless the thread has simply exited.
    fn note(&mut self, opened: io::Result<Group>) -> Option<Group> {
        opened
            .inspect_err(|error| {
                if is_away(error) {
                    self.lose_helper(error);
                } else if error.raw_os_error() != Some(libc::ESRCH) {
                    self.refused = (self.refused.0 + 1, reason(error, self.paranoid));
                }
            })
            .ok()
    }
}

/// A thread's run time and number of time slices. While neither changes, its counters cannot change either.
pub(super) type Progress = (Option<u64>, Option<u64>);

/// The events of one thread, and their last reading.
#[derive(Debug)]
pub(super) struct ThreadPerf {
    group: Group,
    counts: PerfEvents,
    at: Progress,
}

impl ThreadPerf {
    /// Counts since opening. They are `None` if the group is unreadable or was never scheduled.
    pub(super) fn read(&mut self, progress: Progress) -> PerfEvents {
        let known = progress.0.is_some() && progress.1.is_some();
        if !known || self.at != progress {
            self.counts = PerfEvents::default();
            self.group.read_into(&mut self.counts);
            self.at = progress;
        }
        self.counts
    }

    /// Number of open file descriptors.
    pub(super) fn descriptors(&self) -> usize {
        self.group.descriptors()
    }
}

/// Tries each level, best first. Returns the first that works, with a status text that explains any fallback.
pub fn probe_levels(mut open: impl FnMut(Level) -> io::Result<()>, paranoid: Option<i32>) -> (Level, String) {
    let hardware = match open(Level::Hardware) {
        Ok(()) => return (Level::Hardware, "hardware".to_owned()),
        Err(error) => error,
    };
    match open(Level::Software) {
        Ok(()) => (Level::Software, format!("software: {}", reason(&hardware, paranoid))),
        Err(error) => (Level::Off, format!("off: {}{}", reason(&error, paranoid), advice(&error, paranoid))),
    }
}

/// What is lost and how to get it, if perf_event_paranoid explains the error; otherwise empty.
fn advice(error: &io::Error, paranoid: Option<i32>) -> String {
    match paranoid.filter(|_| error.kind() == io::ErrorKind::PermissionDenied) {
        Some(2..) => format!("; {LOST}; the helper of `systemctl start trimtabd` may open them"),
        _ => String::new(),
    }
}

/// Why perf_event_open failed, with the errno's name.
fn reason(error: &io::Error, paranoid: Option<i32>) -> String {
    match error.raw_os_error() {
        Some(libc::ENOENT) => "no PMU (ENOENT)".to_owned(),
        Some(libc::ENODEV) => "no PMU (ENODEV)".to_owned(),
        Some(libc::EOPNOTSUPP) => "no PMU (EOPNOTSUPP)".to_owned(),
        Some(libc::ENOSYS) => "no perf_event in this kernel (ENOSYS)".to_owned(),
        Some(code @ (libc::EACCES | libc::EPERM)) => {
            let name = if code == libc::EACCES { "EACCES" } else { "EPERM" };
            paranoid.map_or_else(
                || format!("not permitted ({name})"),
                |value| format!("perf_event_paranoid={value} ({name})"),
            )
        }
        _ => error.to_string(),
    }
}

fn paranoid(proc_root: &Path) -> Option<i32> {
    let text = std::fs::read_to_string(proc_root.join("sys/kernel/perf_event_paranoid")).ok()?;
    text.trim().parse().ok()
}
