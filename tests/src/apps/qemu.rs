//! A guest's CPU knobs and counters, read from the kernel so that neither libvirt nor the guest is disturbed.

use super::reservation::{self, Reservation};
use crate::testbed::proc;
use std::io;
use std::path::{Path, PathBuf};

/// The CPU knobs of a guest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Knobs {
    /// `cpu.shares` or `cpu.weight`, which libvirt passes on as they are.
    pub(super) shares: u64,
    /// What the whole guest may run in a period.
    pub(super) quota_us: Option<u64>,
    pub(super) period_us: u64,
    /// The CPUs of each vCPU.
    pub(super) vcpu_pins: Vec<String>,
    pub(super) emulator_pin: String,
    /// That of each vCPU.
    pub(super) reservation: Option<Reservation>,
}

impl Knobs {
    /// The commands of virsh that set them, except for the reservation.
    pub(super) fn commands(&self, guest: &str) -> Vec<String> {
        let Self { shares, quota_us, period_us, vcpu_pins, emulator_pin, .. } = self;
        let quota = quota_us.map_or_else(|| "-1".to_owned(), |us| us.to_string());
        let pins = vcpu_pins.iter().enumerate().map(|(n, cpus)| format!("vcpupin {guest} {n} {cpus} --live"));
        pins.chain([
            format!("emulatorpin {guest} {emulator_pin} --live"),
            format!(
                "schedinfo {guest} --live cpu_shares={shares} global_period={period_us} global_quota={quota}"
            ),
        ])
        .collect()
    }
}

/// The run-queue wait of some threads since they started.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Wait {
    pub(super) seconds: f64,
    slices: f64,
}

impl Wait {
    fn of(tasks: &[PathBuf]) -> Option<Self> {
        tasks.iter().try_fold(Self::default(), |sum, task| {
            let seconds = sum.seconds + number(task, "schedstat", 1)? as f64 / 1e9;
            Some(Self { seconds, slices: sum.slices + number(task, "schedstat", 2)? as f64 })
        })
    }

    pub(super) fn ms_per_slice_since(self, before: Self) -> f64 {
        1e3 * (self.seconds - before.seconds) / (self.slices - before.slices).max(1.0)
    }
}

/// A guest at one instant.
#[derive(Clone, Debug)]
pub(super) struct Sample {
    pub(super) knobs: Knobs,
    /// The CPU time of all threads.
    pub(super) cpu_s: f64,
    pub(super) vcpus: Wait,
    pub(super) main: Wait,
}

/// A guest's process.
pub(super) struct Qemu {
    pid: i32,
    vcpus: Vec<PathBuf>,
    /// The ids of those threads.
    threads: Vec<i32>,
    group: PathBuf,
}

impl Qemu {
    pub(super) fn find(pid: i32, vcpus: u32) -> Option<Self> {
        let vcpus: Vec<PathBuf> = (0..vcpus).map(|n| proc::vcpu_task(pid, n)).collect::<Option<_>>()?;
        let mut group = proc::cpu_group(vcpus.first()?)?;
        // Only libvirt gives each vCPU a cgroup.
        if group.ends_with("vcpu0") {
            group.pop();
        }
        let threads =
            vcpus.iter().map(|task| task.file_name()?.to_str()?.parse().ok()).collect::<Option<_>>()?;
        Some(Self { pid, vcpus, threads, group })
    }

    /// Gives each vCPU this reservation, or none.
    pub(super) fn reserve(&self, wanted: Option<Reservation>) -> io::Result<()> {
        self.threads.iter().try_for_each(|thread| reservation::set(*thread, wanted))
    }

    /// `None` once it is gone.
    pub(super) fn sample(&self) -> Option<Sample> {
        let main = PathBuf::from(format!("/proc/{0}/task/{0}", self.pid));
        let knob = |v1, v2, word| number(&self.group, v1, 0).or_else(|| number(&self.group, v2, word));
        let pin = |task: &PathBuf| proc::status(task, "Cpus_allowed_list");
        let knobs = Knobs {
            shares: knob("cpu.shares", "cpu.weight", 0)?,
            quota_us: knob("cpu.cfs_quota_us", "cpu.max", 0),
            period_us: knob("cpu.cfs_period_us", "cpu.max", 1)?,
            vcpu_pins: self.vcpus.iter().map(pin).collect::<Option<_>>()?,
            emulator_pin: pin(&main)?,
            reservation: reservation::get(*self.threads.first()?).ok()?,
        };
        Some(Sample {
            knobs,
            cpu_s: proc::cpu_s(self.pid)?,
            vcpus: Wait::of(&self.vcpus)?,
            main: Wait::of(&[main])?,
        })
    }
}

/// A word of a file, unless it is `-1` or `max`.
fn number(dir: &Path, file: &str, word: usize) -> Option<u64> {
    std::fs::read_to_string(dir.join(file)).ok()?.split_whitespace().nth(word)?.parse().ok()
}
