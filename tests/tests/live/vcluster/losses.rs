//! A job with checkpoints on three hosts that lose nodes, die and come back.

use super::{record, until};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use rustix::process::Signal;
use std::process::Stdio;
use std::thread::sleep;
use std::time::{Duration, Instant};
use trimtab_tests::scenario::vcluster::survive::{JOB, Job, SOON, told};
use trimtab_tests::scenario::{Result, ScenarioError};
use trimtab_tests::site::Builder;
use trimtab_tests::testbed::{proc, wait_for};
use trimtab_tests::{Daemon, Error, Host, Nodes, Site};
use trimtab_vc::record::Stage;

/// Three hosts that share a directory for checkpoints.
pub(super) fn site() -> Builder {
    let config = "vcpus_per_cpu = 2.0\ngrace_s = 60\nboot_s = 600\n[park]\ndir = '$WORK/parked'";
    Site::of(3).cpus(&[0, 1]).vcd(Nodes::Guests, config)
}

/// What is lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Loss {
    /// A node's qemu is killed.
    Node,
    /// A host with a node dies, which is not the coordinator's.
    Host,
    /// The coordinator's host dies.
    Coordinator,
    /// A host with a node is cut off from the others, but not from the checkpoints.
    Link,
}

/// What the job's user has just asked for when the loss comes, if anything.
pub(super) const MOMENTS: [Option<&str>; 3] = [None, Some("checkpoint"), Some("restart")];

/// The job under test, and what has been measured.
pub(super) struct Losses {
    job: Job,
    random: StdRng,
    /// The host on which the job's output is shown.
    client: usize,
    /// The seconds of each `trimtab-vc checkpoint`, during a part of which the job stands still.
    pub(super) checkpoints_s: Vec<f64>,
    /// The seconds from each death of a host that stays dead until all nodes run again.
    pub(super) recoveries_s: Vec<f64>,
}

fn index(site: &Site, name: &str) -> usize {
    site.hosts().iter().position(|host| host.name() == name).unwrap_or_default()
}

fn kill(pids: impl IntoIterator<Item = i32>) {
    // Some may have ended by themselves.
    pids.into_iter().for_each(|pid| drop(proc::signal(pid, Signal::KILL)));
}

/// Ends all that a power cut would, and empties /run.
fn die(site: &Site, host: usize) -> Result<()> {
    let host = site.host(host);
    kill(
        ["trimtab-vcd", "trimtabd", "trimtab-link", "trimtab-vc", "ssh"]
            .iter()
            .flat_map(|name| host.processes(name)),
    );
    host.signal(Daemon::Libvirtd, Signal::KILL)?;
    kill(host.processes("qemu-system-x86"));
    Ok(host.exec(&["rm", "-r", "/run/trimtab-vc"]).map(drop)?)
}

fn boot(site: &mut Site, host: usize) -> Result<()> {
    site.host(host).start_daemon(Daemon::Libvirtd)?;
    site.restart_daemon(host)?;
    Ok(site.services[host].start_again()?)
}

/// Fails if a node has a qemu on two hosts.
fn check_no_twins(site: &Site) -> Result<()> {
    for node in ["job-1", "job-2"] {
        let is_node =
            |pid: &i32| proc::command_line(*pid).is_some_and(|it| it.contains(&format!("guest={node},")));
        let has_node = |host: &&Host| host.processes("qemu-system-x86").iter().any(is_node);
        // Twice, since the hosts are not looked at in one moment.
        if (0..2).all(|_| site.hosts().iter().filter(has_node).count() > 1) {
            return Err(Error::Broken(format!("{node} is on two hosts\n{}", site.logs())).into());
        }
    }
    Ok(())
}

impl Losses {
    /// Starts the job on the first host, and waits for its first checkpoint.
    pub(super) fn start(site: &Site, seed: u64) -> Result<Self> {
        let job = Job::start_exact(site, &["-n", "2", "--checkpoint-every", "15s"])?;
        until(site, "the first checkpoint", |record| !record.checkpoints.whole.is_empty())?;
        let (checkpoints_s, recoveries_s) = Default::default();
        Ok(Self { job, random: StdRng::seed_from_u64(seed), client: 0, checkpoints_s, recoveries_s })
    }

    /// Lets one loss happen at a random moment, and waits until the job goes on and has a new checkpoint. A host that has died comes
    /// back only then, unless it `reboots`.
    pub(super) fn strike(
        mut self,
        site: &mut Site,
        loss: Loss,
        command: Option<&str>,
        reboots: bool,
    ) -> Result<Self> {
        let before = record(site)?;
        let coordinator = index(site, &before.coordinator);
        let mut hosts: Vec<usize> = before.nodes.iter().map(|node| index(site, &node.host)).collect();
        hosts.retain(|host| match loss {
            Loss::Host => *host != coordinator,
            Loss::Link => ![0, self.client].contains(host),
            _ => true,
        });
        let host = hosts
            .choose(&mut self.random)
            .copied()
            .filter(|_| loss != Loss::Coordinator)
            .unwrap_or(coordinator);
        let give = |it| {
            site.services[coordinator].command(&[it, JOB]).stdout(Stdio::null()).stderr(Stdio::null()).spawn()
        };
        let given = command.map(give).transpose().map_err(Error::io("trimtab-vc"))?;
        sleep(Duration::from_millis(
            self.random.random_range(0..if given.is_some() { 2_500 } else { 8_000 }),
        ));
        let is_death = matches!(loss, Loss::Host | Loss::Coordinator);
        match loss {
            Loss::Node => kill(site.host(host).processes("qemu-system-x86").into_iter().take(1)),
            Loss::Link => site.host(host).cut()?,
            Loss::Host | Loss::Coordinator => die(site, host)?,
        }
        let struck = Instant::now();
        if is_death && host == self.client {
            self.client = (host + 1) % 3;
            self.job = self.job.attach_after_death(site, self.client)?;
        }
        if is_death && reboots {
            sleep(Duration::from_millis(self.random.random_range(0..10_000)));
            boot(site, host)?;
        }
        let is_lost = |name: &String| loss != Loss::Node && !reboots && index(site, name) == host;
        let is_back = || {
            let now = check_no_twins(site).map(|()| record(site));
            match now {
                Ok(Ok(it))
                    if it.stage == Stage::Ready && it.checkpoints.restarts > before.checkpoints.restarts =>
                {
                    (!it.nodes.iter().any(|node| is_lost(&node.host)))
                        .then_some(Ok(()))
                        .ok_or(format!("{it:?}"))
                }
                Ok(other) => Err(format!("{other:?}")),
                Err(twins) => Ok(Err(twins)),
            }
        };
        wait_for("the restart", 2 * SOON, is_back)
            .map_err(|why| Error::Broken(format!("{why}\n{}", site.logs())))??;
        let back_s = struck.elapsed().as_secs_f64();
        self.job.goes_on(site)?;
        let name = site.host(host).name();
        println!(
            "{loss:?} on {name}, {command:?}: runs after {back_s:.1} s, new output after {:.1} s",
            struck.elapsed().as_secs_f64()
        );
        if loss == Loss::Link {
            site.host(host).mend()?;
        } else if is_death && !reboots {
            self.recoveries_s.push(back_s);
            boot(site, host)?;
        }
        if let Some(mut given) = given {
            drop(given.kill().and_then(|()| given.wait()));
        }
        self.settle(site).map(|()| self)
    }

    /// Waits until all hosts know the cluster again, and takes a checkpoint.
    fn settle(&mut self, site: &Site) -> Result<()> {
        let knows = |host| site.vc(host, &["ls"]).is_ok_and(|said| said.contains("ready"));
        wait_for("all deputies", SOON, || (0..3).all(knows).then_some(()).ok_or_else(|| site.logs()))?;
        let take = || {
            let (host, begin) =
                (index(site, &record(site).map_err(|why| why.to_string())?.coordinator), Instant::now());
            site.vc(host, &["checkpoint", JOB]).map(|_| begin.elapsed()).map_err(|why| why.to_string())
        };
        self.checkpoints_s.push(wait_for("a checkpoint", SOON, take)?.as_secs_f64());
        check_no_twins(site)
    }

    /// Lets the job end, and checks its result, its output, and that nothing is left.
    pub(super) fn finish(self, site: &Site) -> Result<()> {
        println!("checkpoints: {:.1?} s; recoveries: {:.1?} s", self.checkpoints_s, self.recoveries_s);
        let told = told(site);
        if !told.contains("goes on from its checkpoint") {
            return Err(ScenarioError::Failed(format!("its user was only told: {told}")));
        }
        self.job.finish(site).map(drop)
    }
}
