//! A real MPI job on two hosts of one CPU, each node beside a burner: what the demo `job`, its benchmark and the live tests share.

pub mod link;

use super::course::Course;
use super::progress::Progress;
use super::{Result, ScenarioError, paired, rig};
use crate::testbed::{proc, run, wait_for};
use crate::trimtab::Decision;
use crate::{Error, Guest, GuestSpec, Nodes, Process, Site};
use std::process::Command;
use std::time::Duration;
use trimtab_stats::pairs::{Arm, Order, Pairs};

/// How long a change may take to be kept: two trials to their last look.
pub const PATIENCE: Duration = Duration::from_secs(420);
/// The address of the guest that mostly sleeps.
const SLEEPER: &str = "10.77.0.52";

/// The hosts with the running job. Nothing is marked by hand, and the daemons observe.
pub struct Stage {
    /// `trimtab-vc run`, whose output has the job's own counter.
    client: Process,
    burners: Vec<Guest>,
    /// The job's rounds and each burner's CPU time, over time.
    pub course: Course<3>,
    /// The hosts.
    pub site: Site,
}

impl Stage {
    /// Starts the hosts and the job. The burners rest until [`Stage::burn`]. `has_sleeper` adds a guest that only answers pings.
    pub fn start(has_sleeper: bool) -> Result<Self> {
        let cpus = rig::cpus()?;
        // Guests boot faster on both CPUs, and a host of one has no room for a node until it has been idle for a minute.
        let site = Site::of(2)
            .cpus(&cpus)
            .vcd(Nodes::Guests, "vcpus_per_cpu = 2.0\nboot_s = 600")
            .lively()
            .start()?;
        let program = site.work().join("rounds").display().to_string();
        let source = concat!(env!("CARGO_MANIFEST_DIR"), "/guest/rounds.c");
        run(Command::new("mpicc.openmpi").args(["-O2", source, "-o", &program]))?;
        let job =
            site.services[0].command(&["run", "-n", "2", "--mem", "128M", "--name", "job", "--", &program]);
        let client = site.host(0).spawn(job, &site.host(0).dir().join("log/trimtab-vc.out"))?;
        let mut stage = Self { client, burners: Vec::new(), course: Course::default(), site };
        let has_nodes = || if stage.site.guests() == [1, 1] { Ok(()) } else { Err(stage.client.output()) };
        wait_for("a node on each host", Duration::from_secs(120), has_nodes)?;
        let small = |name: &str| GuestSpec { disk: None, iothreads: 0, ..GuestSpec::new(name).vcpus(1) };
        for (host, name) in stage.site.hosts().iter().zip(["burner-a", "burner-b"]) {
            stage.burners.push(host.guest(&small(name))?);
        }
        if has_sleeper {
            stage.site.host(0).guest(&GuestSpec { ip: Some(format!("{SLEEPER}/24")), ..small("sleeper") })?;
        }
        wait_for("the job's first rounds", Duration::from_secs(240), || {
            stage.rounds().ok_or_else(|| stage.client.output())
        })?;
        for (host, cpu) in stage.site.hosts().iter().zip(cpus) {
            host.set_cpus(&[cpu].into_iter().collect())?;
        }
        stage.course = Course::default();
        Ok(stage)
    }

    fn rounds(&self) -> Option<f64> {
        let output = self.client.output();
        let whole = &output[..output.rfind('\n')?];
        whole.lines().rev().find_map(|line| line.strip_prefix("rounds ")?.parse().ok())
    }

    /// Starts or ends the burners' load.
    pub fn burn(&self, is_on: bool) -> Result<()> {
        Ok(self.burners.iter().try_for_each(|guest| guest.load(if is_on { "cpu:1" } else { "idle" }))?)
    }

    /// Sets the mode of both daemons.
    pub fn mode(&self, mode: &str) -> Result<()> {
        Ok(self.site.daemons.iter().try_for_each(|daemon| daemon.ctl(&["mode", mode]).map(drop))?)
    }

    /// Records the course until `length` has passed, or `is_over` says so. Returns the job's rounds a second, and the burners' CPUs.
    fn watch(&mut self, length: Duration, is_over: impl Fn(&Site) -> Result<bool>) -> Result<[f64; 2]> {
        let mut course = std::mem::take(&mut self.course);
        let pids: Vec<i32> = self.burners.iter().map(Guest::qemu_pid).collect::<crate::Result<_>>()?;
        let done = || {
            let all = || Some([self.rounds()?, proc::cpu_s(pids[0])?, proc::cpu_s(pids[1])?]);
            all().filter(|_| self.client.running()).ok_or_else(|| ScenarioError::Failed(self.site.logs()))
        };
        let (begun, before) = (course.now(), done()?);
        course.watch(length, done, || is_over(&self.site))?;
        let (seconds, after) = (course.now() - begun, done()?);
        self.course = course;
        Ok([after[0] - before[0], f64::midpoint(after[1] - before[1], after[2] - before[2])]
            .map(|it| it / seconds))
    }

    /// The job's rounds a second and the burners' mean CPUs, over this time.
    pub fn measure(&mut self, length: Duration) -> Result<[f64; 2]> {
        self.watch(length, |_| Ok(false))
    }

    /// Waits until both hosts have kept a change, and returns their decisions.
    pub fn until_kept(&mut self) -> Result<Option<Vec<Decision>>> {
        let kept = |site: &Site| -> Result<Option<Vec<Decision>>> {
            let all = site
                .daemons
                .iter()
                .map(|daemon| Ok(daemon.decisions()?.into_iter().find(Decision::is_in_force)));
            Ok(all.collect::<crate::Result<_>>()?)
        };
        // Asking takes CPU time from the guests.
        let looks = std::cell::Cell::new(0_u32);
        self.watch(PATIENCE, |site| {
            Ok(looks.replace(looks.get() + 1).is_multiple_of(4) && kept(site)?.is_some())
        })?;
        kept(&self.site)
    }

    /// Ends the daemons' tuning, and switches what they had `kept` off and on. Returns the results of `measure`, without and with it.
    /// A shared machine's speed changes too much within a minute for anything else. The periods stay aligned meanwhile.
    pub fn alternate<T>(
        &mut self,
        progress: &Progress,
        kept: &[Decision],
        pairs: u32,
        measure: impl Fn(&mut Self) -> Result<T>,
    ) -> Result<Pairs<T>> {
        self.mode("observe")?;
        self.site.daemons.iter().try_for_each(crate::trimtab::Trimtab::given_back)?;
        let paired = paired::run(progress, "what Trimtab has kept", Order::Swapped, pairs, |phase| {
            self.set(kept, phase.arm)?;
            // The job's counter lags.
            self.measure(Duration::from_millis(600))?;
            measure(self)
        })?;
        self.set(kept, Arm::Base).map(|()| paired)
    }

    fn set(&self, kept: &[Decision], arm: Arm) -> Result<()> {
        for (host, decision) in self.site.hosts().iter().zip(kept) {
            for change in &decision.changes {
                let name = if change.knob == "cpu.quota" { "global_quota" } else { "cpu_shares" };
                let value = arm.pick(&change.from, &change.to);
                host.virsh(&[&format!("schedinfo {} --live {name}={value}", change.guest)])?;
            }
        }
        Ok(())
    }

    /// The longest of 40 pings to the sleeper, in ms.
    pub fn worst_delay_ms(&self) -> Result<f64> {
        let said = self.site.host(0).exec(&["busybox", "ping", "-c", "40", "-i", "0.113", SLEEPER])?;
        Ok(round_trips_ms(&said).into_iter().reduce(f64::max).ok_or(Error::Answer(said))?)
    }

    /// On how many hosts a guest has a quota, or other than the usual shares. Reads the cgroups, whatever libvirt and the daemons do.
    pub fn turned_hosts(&self) -> usize {
        let is_turned = |dir: std::fs::DirEntry| {
            let differs = |(file, usual): (&str, &str)| {
                std::fs::read_to_string(dir.path().join(file)).is_ok_and(|text| text.trim() != usual)
            };
            let v2 = [("cpu.max", "max 100000"), ("cpu.weight", "100")];
            v2.into_iter().chain([("cpu.cfs_quota_us", "-1"), ("cpu.shares", "1024")]).any(differs)
        };
        let guests = |host: &crate::Host| -> Vec<std::fs::DirEntry> {
            host.cgroups()
                .iter()
                .flat_map(|dir| std::fs::read_dir(dir.join("machine")))
                .flatten()
                .flatten()
                .collect()
        };
        self.site.hosts().iter().filter(|host| guests(host).into_iter().any(is_turned)).count()
    }
}

/// The times in the output of ping.
fn round_trips_ms(output: &str) -> Vec<f64> {
    output.lines().filter_map(|line| line.split_once("time=")?.1.split(' ').next()?.parse().ok()).collect()
}
