//! Runs a spinning MPI guest and one neighbour on two CPUs, and records their work every second.

use super::course::Course;
use super::paired::{self, SETTLE};
use super::progress::Progress;
use super::tuning::{Patience, Tuned, Tuning};
use super::{Result, ScenarioError, rig};
use crate::{Error, Guest, GuestSpec, GuestStats, Host};
use std::time::Duration;
use trimtab_stats::pairs::{Order, Pairs};

/// Names: the MPI guest, then its neighbour.
pub const NAMES: [&str; 2] = ["job", "neighbour"];
/// Tuning has settled once a decision is kept and no trial has run for this long.
const QUIET: Duration = Duration::from_secs(4);
/// How long the guests are measured with a setting before it is switched.
const BLOCK: Duration = Duration::from_secs(2);

/// Metadata that marks a guest as a gang.
const GANG: &str = "<trimtab:guest xmlns:trimtab='urn:trimtab:guest:1'><trimtab:job gang='yes'>demo</trimtab:job></trimtab:guest>";

/// How a guest's work is counted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WorkUnit {
    /// Rounds of its ranks.
    Rounds,
    /// 10^6 bytes written.
    Megabytes,
    /// Seconds of CPU time.
    Cpu,
}

impl WorkUnit {
    fn of(load: &str) -> Self {
        match load.split(':').next() {
            Some("ranks") => Self::Rounds,
            Some("io") => Self::Megabytes,
            _ => Self::Cpu,
        }
    }

    /// The unit of the work rate.
    pub fn unit(self) -> &'static str {
        match self {
            Self::Rounds => "rounds/s",
            Self::Megabytes => "MB/s",
            Self::Cpu => "CPUs",
        }
    }
}

/// The two guests and their recorded history.
pub struct Gang<'a> {
    host: &'a Host,
    guests: [Guest; 2],
    pids: [i32; 2],
    /// How each guest's work is counted.
    pub works: [WorkUnit; 2],
    /// Their work over time.
    pub course: Course<2>,
}

/// A guest's CPU shares and limit, as arguments of `virsh schedinfo`.
pub struct Setting(String);

impl<'a> Gang<'a> {
    /// Starts both guests; `load` and `vcpus` describe the neighbour.
    pub fn start(host: &'a Host, load: &str, vcpus: u32) -> Result<Self> {
        let mut job = GuestSpec::new(NAMES[0]).load("ranks:2");
        GANG.clone_into(&mut job.metadata);
        let mut neighbour = GuestSpec::new(NAMES[1]).vcpus(vcpus).load(load).disk_in_memory(rig::DISK_MIB);
        neighbour.max_vcpus = vcpus;
        let works = [WorkUnit::Rounds, WorkUnit::of(load)];
        if works[1] == WorkUnit::Rounds {
            GANG.clone_into(&mut neighbour.metadata);
        }
        let guests: [Guest; 2] = host
            .guests(&[job, neighbour])?
            .try_into()
            .map_err(|_| ScenarioError::Failed("two guests were asked for".to_owned()))?;
        let pids = [guests[0].qemu_pid()?, guests[1].qemu_pid()?];
        std::thread::sleep(SETTLE);
        Ok(Self { host, guests, pids, works, course: Course::default() })
    }

    /// Destroys and undefines both guests.
    pub fn end(self) -> Result<()> {
        let commands = NAMES.map(|name| format!("destroy {name}; undefine {name}"));
        self.host.virsh(&commands.each_ref().map(String::as_str))?;
        Ok(())
    }

    /// Measures each guest's work per second.
    pub fn measure(&mut self, length: Duration) -> Result<[f64; 2]> {
        let Self { guests, pids, works, course, .. } = self;
        course.measure(length, || done(guests, *pids, *works))
    }

    /// Measures the MPI guest's work per second while its neighbour is suspended.
    pub fn alone(&mut self, length: Duration) -> Result<f64> {
        self.host.virsh(&[&format!("suspend {}", NAMES[1])])?;
        let [job, _] = self.measure(length)?;
        self.host.virsh(&[&format!("resume {}", NAMES[1])])?;
        Ok(job)
    }

    /// Switches the MPI guest between its present setting and `other` in short blocks, which cancels a machine's changing speed. Returns
    /// each guest's work per second with the one and with the other.
    pub fn alternate(&mut self, progress: &Progress, other: &Setting, pairs: u32) -> Result<Pairs<[f64; 2]>> {
        let present = self.setting()?;
        let paired = paired::run(progress, "what Trimtab has kept", Order::Swapped, pairs, |phase| {
            self.set(phase.arm.pick(&present, other))?;
            self.measure(BLOCK)
        })?;
        self.set(&present).map(|()| paired)
    }

    fn setting(&self) -> Result<Setting> {
        let text = self.host.virsh(&[&format!("schedinfo {}", NAMES[0])])?;
        let argument = |line: &str| {
            let (key, value) = line.split_once(':').map(|(key, value)| (key.trim(), value.trim()))?;
            // No limit is shown as a huge number, and set as -1.
            let value = value.parse::<i32>().unwrap_or(-1);
            ["cpu_shares", "global_period", "global_quota"].contains(&key).then(|| format!("{key}={value}"))
        };
        Ok(Setting(text.lines().filter_map(argument).collect::<Vec<_>>().join(" ")))
    }

    fn set(&self, setting: &Setting) -> Result<()> {
        self.host.virsh(&[&format!("schedinfo {} --live {}", NAMES[0], setting.0)])?;
        Ok(())
    }

    /// Lets a new daemon tune for up to `longest`, and measures. Returns each guest's work per second, the MPI guest's setting meanwhile,
    /// and what the daemon has done. The knobs are then as before.
    pub fn under_trimtab(
        &mut self,
        name: &str,
        longest: Duration,
        length: Duration,
    ) -> Result<([f64; 2], Setting, Tuned)> {
        let patience = Patience { tuning: longest, quiet: QUIET, verdict: Duration::ZERO };
        let tuning = Tuning::settle(self.host, name, &NAMES, patience, || {
            std::thread::sleep(Duration::from_secs(1));
            done(&self.guests, self.pids, self.works).map(|done| self.course.look(done))
        })?;
        let measured = (self.measure(length)?, self.setting()?, tuning.end()?);
        std::thread::sleep(SETTLE);
        Ok(measured)
    }
}

/// Rounds that the ranks in a guest have finished.
pub fn rounds(guest: &Guest) -> Result<f64> {
    let text = guest.shell("cat /tmp/ranks")?;
    text.trim().parse().map_err(|_| Error::Guest(format!("{}: {text:?} rounds", guest.name())).into())
}

/// Each guest's cumulative work.
fn done(guests: &[Guest; 2], pids: [i32; 2], works: [WorkUnit; 2]) -> Result<[f64; 2]> {
    let of = |i: usize| -> Result<f64> {
        if works[i] == WorkUnit::Rounds {
            return rounds(&guests[i]);
        }
        let GuestStats { cpu_s, written, .. } = guests[i].stats_of(pids[i])?;
        Ok(if works[i] == WorkUnit::Cpu { cpu_s } else { written as f64 / 1e6 })
    };
    Ok([of(0)?, of(1)?])
}
