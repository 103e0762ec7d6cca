//! Installs, uses and removes virtual nodes at a running Slurm site, following docs/guide/SLURM.md. No physical node may go down, no job
//! be lost, and no setting change.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;
use std::time::{Duration, Instant};
use trimtab_tests::outcome::can_run_with;
use trimtab_tests::scenario::vcluster::slurm::{CONFIG, make_key, munge, no_cgroups, write};
use trimtab_tests::scenario::vcluster::stdout_of;
use trimtab_tests::scenario::{Result, ScenarioError};
use trimtab_tests::{Error, Host, Nodes, Process, Site, live, promise_eq};

const LIMIT: Duration = Duration::from_secs(240);

/// A kind of site.
struct Profile {
    nodes: Nodes,
    /// Whether another provider has cloud nodes here, with its own resume and suspend programs.
    has_provider: bool,
    /// Lines of slurm.conf beyond [`SLURM_CONF`].
    conf: &'static str,
}

/// A site that already uses power saving for another provider's cloud nodes.
const WITH_PROVIDER: Profile = Profile {
    nodes: Nodes::Containers,
    has_provider: true,
    conf: "ProctrackType=proctrack/linuxproc
SlurmdParameters=config_overrides
ResumeProgram=DIR/on
SuspendProgram=DIR/off
NodeName=aws[1-2] CPUs=1 RealMemory=500 Port=[7001-7002] State=CLOUD
PartitionName=cloud Nodes=aws[1-2] State=UP SuspendTime=5 SuspendTimeout=5 ResumeTimeout=120
PartitionName=DEFAULT DefMemPerCPU=4000 MinNodes=3 MaxTime=60
",
};

/// A site with physical nodes only, which confines jobs with cgroups.
const PLAIN: Profile = Profile {
    nodes: Nodes::Guests,
    has_provider: false,
    conf: "ProctrackType=proctrack/cgroup\nTaskPlugin=task/cgroup,task/affinity\n",
};

const SLURM_CONF: &str = "ClusterName=site
SlurmctldHost=hosta(10.77.0.1)
SlurmUser=slurm
StateSaveLocation=DIR/state
SlurmctldPidFile=DIR/slurmctld.pid
SlurmctldLogFile=DIR/slurmctld.log
SlurmdPidFile=DIR/slurmd.%n.pid
SlurmdSpoolDir=/run/slurmd.%n
SlurmdLogFile=SHARED/slurmd.%n.log
SelectType=select/cons_tres
SelectTypeParameters=CR_CPU
SchedulerParameters=bf_interval=10
PrivateData=jobs
PrologSlurmctld=DIR/prolog
Prolog=DIR/node-prolog
NodeName=hosta,hostb NodeAddr=10.77.0.1,10.77.0.2 CPUs=4 RealMemory=500
PartitionName=debug Nodes=hosta,hostb Default=YES State=UP
";

/// The site's programs. `on` and `off` run as SlurmUser and only log; `cloud` follows that log as root, and its nodes are local slurmds.
const SCRIPTS: [(&str, &str); 5] = [
    ("prolog", "echo $SLURM_JOB_ID >> DIR/prolog.log"),
    ("node-prolog", "true"),
    ("on", "echo on $1 >> DIR/provider.log"),
    ("off", "echo off $1 >> DIR/provider.log"),
    (
        "cloud",
        "export SLURM_CONF=DIR/physical/slurm.conf
tail -F -n +1 DIR/provider.log | while read -r what node; do case $what in
    on) scontrol update nodename=$node nodeaddr=10.77.0.1; slurmd -b -N $node;;
    off) kill $(cat DIR/slurmd.$node.pid);;
esac; done",
    ),
];

/// Settings that may differ while virtual nodes are installed: unset ones that they need, wrapped programs, and derived values.
const MAY_CHANGE: [&str; 9] = [
    "SlurmctldParameters",
    "ResumeProgram",
    "SuspendProgram",
    "ResumeFailProgram",
    "PrologSlurmctld",
    "SuspendExcNodes",
    "MaxNodeCount",
    "PartitionName=virtual",
    "NodeName=mpi",
];

#[test]
fn live_at_a_site_with_another_provider() {
    play(&WITH_PROVIDER, 1);
}

#[test]
fn long_three_times_at_a_site_with_another_provider() {
    play(&WITH_PROVIDER, 3);
}

#[test]
fn long_real_guests_at_a_site_with_cgroups_and_no_power_saving() {
    play(&PLAIN, 1);
}

fn play(profile: &Profile, rounds: usize) {
    let config = CONFIG.replace("'root'", "'slurm'");
    let site = live!(can_run_with("sinfo"), Site::of(2).vcd(profile.nodes, &config));
    let (dir, shared) = (site.host(0).dir().join("slurm"), site.work().join("shared"));
    let mut admin = Admin { profile, site: &site, dir, shared, harm: Vec::new() };
    let helpers = admin.start().unwrap();
    (0..rounds).for_each(|_| admin.round().unwrap());
    promise_eq!(admin.harm, [""; 0]);
    drop(helpers);
    site.down().unwrap();
}

/// The admin of the site's Slurm.
struct Admin<'a> {
    profile: &'a Profile,
    site: &'a Site,
    /// Stands in for /etc/slurm on the controller. The physical nodes have their copy in `physical`.
    dir: PathBuf,
    shared: PathBuf,
    /// Physical nodes that were unusable, settings that changed, and jobs that did not run exactly once, in the right partition and with
    /// the site's prolog.
    harm: Vec<String>,
}

impl Admin<'_> {
    fn head(&self) -> &Host {
        self.site.host(0)
    }

    fn fill_in(&self, text: &str) -> String {
        text.replace("DIR", &self.dir.to_string_lossy()).replace("SHARED", &self.shared.to_string_lossy())
    }

    /// Runs shell commands as the admin on the controller; `$vc` is trimtab-vc.
    fn sh(&self, script: &str) -> Result<String> {
        let mut command = self.head().command("sh");
        command.args(["-ec", &self.fill_in(&format!("cd DIR; {script}"))]);
        command.env("SLURM_CONF", self.dir.join("slurm.conf")).env("vc", self.site.services[0].inner(&[]));
        stdout_of(command)
    }

    fn script(&self, name: &str, text: &str) -> Result<()> {
        write(&self.dir.join(name), &self.fill_in(&format!("#!/bin/sh\n{text}\n")), 0o755)
    }

    fn start(&mut self) -> Result<Vec<Process>> {
        fs::create_dir_all(self.dir.join("physical")).map_err(Error::io("make a directory"))?;
        make_key(self.site, &self.dir)?;
        write(&self.dir.join("site.orig"), &self.fill_in(&[SLURM_CONF, self.profile.conf].concat()), 0o644)?;
        let none = no_cgroups(self.head())?;
        let cgroups = if self.profile.nodes == Nodes::Guests {
            "ConstrainCores=yes\nConstrainRAMSpace=yes\n"
        } else {
            none
        };
        write(&self.dir.join("cgroup.conf"), cgroups, 0o644)?;
        write(&self.dir.join("physical/cgroup.conf"), none, 0o644)?;
        SCRIPTS.iter().try_for_each(|(name, text)| self.script(name, text))?;
        for name in ["resume", "suspend", "fail", "ready"] {
            let run = self.site.services[0].inner(&["power", name]);
            self.script(name, &format!("SLURM_CONF=DIR/slurm.conf exec {run} \"$@\" 2>>DIR/power.log"))?;
        }
        // Makes them appear in /usr/libexec/trimtab-vc, on this host only.
        self.sh("mkdir state /run/libexec /run/libexec.own; mount --bind /usr/libexec /run/libexec.own
            ln -s /run/libexec.own/* /run/libexec; ln -sfn DIR /run/libexec/trimtab-vc
            mount --bind /run/libexec /usr/libexec; chown slurm . state; cp site.orig slurm.conf")?;
        let helpers = self.site.services.iter().map(|service| munge(service.host(), &self.dir));
        let mut helpers = helpers.collect::<Result<Vec<_>>>()?;
        helpers.push(
            self.head().spawn(self.head().command(self.dir.join("cloud")), &self.dir.join("cloud.out"))?,
        );
        self.restart()?;
        self.wait("[ \"$(sinfo -h -p debug -o '%D %t')\" = '2 idle' ]")?;
        self.harm.clear();
        Ok(helpers)
    }

    /// Copies the configuration to the physical nodes and restarts all daemons. Each daemon stops its predecessor by its pid file.
    fn restart(&self) -> Result<()> {
        // The testbed's hosts have no systemd to delegate cgroups, and fewer CPUs than they claim.
        self.sh("scontrol ping >/dev/null && scontrol shutdown slurmctld
            timeout 60 sh -c 'while pgrep -x -r R,S,D slurmctld; do sleep .2; done'
            [ ! -e trimtab.conf ] || cp trimtab.conf physical
            sed '/^TaskPlugin/d; s,proctrack/cgroup,proctrack/linuxproc\\nSlurmdParameters=config_overrides,' slurm.conf > physical/new
            mv physical/new physical/slurm.conf")?;
        for host in self.site.hosts() {
            host.exec(&[
                "env",
                &self.fill_in("SLURM_CONF=DIR/physical/slurm.conf"),
                "/usr/sbin/slurmd",
                "-N",
                host.name(),
            ])?;
        }
        // After any restart, slurmctld calls an idle node unknown until its slurmd has registered.
        self.sh("/usr/sbin/slurmctld
            timeout 60 sh -c 'until sinfo && ! sinfo -h -p debug -o %t | grep -q unk; do sleep .2; done'")
            .map(drop)
    }

    /// Waits until a shell condition holds, noting unusable physical nodes meanwhile.
    fn wait(&mut self, condition: &str) -> Result<()> {
        let begin = Instant::now();
        while begin.elapsed() < LIMIT {
            let states = self.sh("sinfo -h -N -p debug -o %t")?;
            // A trailing - marks a node that backfill has planned a job for.
            let is_up = |state: &&str| {
                ["idle", "alloc", "mix", "comp", "plnd"].contains(&state.trim_end_matches(['-', '+']))
            };
            if states.lines().filter(is_up).count() != 2 {
                self.harm.push(format!("physical nodes are {states:?} while waiting for {condition}"));
            }
            if self.sh(condition).is_ok() {
                return Ok(());
            }
            std::thread::sleep(Duration::from_secs(1));
        }
        let state =
            self.sh("squeue -o '%i %P %T %r %N %k'; sinfo -N -o '%N %t %E'; tail -n 20 *.log SHARED/*.log")?;
        Err(ScenarioError::Failed(format!("timed out waiting for {condition}\n{state}")))
    }

    /// The configuration in force, one line per setting, partition and node, without what varies by itself.
    fn settings(&self) -> Result<BTreeSet<String>> {
        let all = self.sh("scontrol show config | grep -vE '^(BOOT_TIME|NEXT_JOB_ID|Configuration)'
            scontrol -a -o show partitions; sinfo -h -N -p debug -o 'NodeName=%N %o %c %m %f %w'")?;
        // Once power saving is on, Slurm 24.11 also prints these defaults for every partition.
        let defaults = " ResumeTimeout=GLOBAL SuspendTimeout=GLOBAL SuspendTime=GLOBAL PowerDownOnIdle=NO";
        Ok(all.lines().map(|line| line.replace(defaults, "")).collect())
    }

    fn compare(&mut self, before: &BTreeSet<String>, except: &[&str]) -> Result<()> {
        for line in before.symmetric_difference(&self.settings()?) {
            if !except.iter().any(|key| line.starts_with(key)) {
                self.harm.push(format!("changed: {line}"));
            }
        }
        Ok(())
    }

    /// Submits a job that logs its id and node under `name`, then runs `script`.
    fn submit(&self, name: &str, options: &str, script: &str) -> Result<()> {
        let wrap = format!("echo $SLURM_JOB_ID $SLURMD_NODENAME >> {name}; {script} && echo done >> {name}");
        self.sh(&format!("sbatch -D SHARED/jobs -o {name}.out -J {name} {options} --wrap='{wrap}'")).map(drop)
    }

    fn round(&mut self) -> Result<()> {
        let before = self.settings()?;
        self.sh("rm -rf SHARED/jobs; mkdir SHARED/jobs")?;
        // This job runs from before the installation until after the removal. The other physical node is mostly idle.
        let mut jobs = vec![("long".to_owned(), "host")];
        self.submit("long", "-w hostb", "srun sh -c \"touch started; until [ -e stop ]; do sleep 1; done\"")?;
        self.wait("[ -e SHARED/jobs/started ]")?;
        let mut reconciler = self.install()?;
        self.compare(&before, &MAY_CHANGE)?;
        let cloud = usize::from(self.profile.has_provider);
        for (node, options, count) in
            [("host", "", 10), ("mpi", "-p virtual -N2", 10), ("aws", "-p cloud", cloud)]
        {
            for name in (0..count).map(|number| format!("{node}{number}")) {
                self.submit(&name, options, "srun sleep 1")?;
                jobs.push((name, node));
            }
        }
        self.wait("[ \"$(squeue -h -o %j)\" = long ]")?;
        self.wait("[ \"$($vc --json ls)\" = [] ] && ! tail -n 1 provider.log | grep ^on")?;
        reconciler.kill()?;
        self.sh("! grep -E 'mpi|host' provider.log")?;
        // A node makes the site's directories and scripts before its slurmd needs them.
        self.sh("ls SHARED/slurmd.mpi1.log; ! grep 'Unable to open pidfile' SHARED/slurmd.mpi*.log")?;
        self.sh("cp site.orig slurm.conf")?;
        self.restart()?;
        self.sh("touch SHARED/jobs/stop")?;
        self.wait("[ -z \"$(squeue -h)\" ]")?;
        let prologs = self.sh("cat prolog.log")?;
        for (name, expected) in jobs {
            let log = self.sh(&format!("cat SHARED/jobs/{name}")).unwrap_or_default();
            let words: Vec<&str> = log.split_whitespace().collect();
            if !matches!(words[..], [id, node, "done"] if node.starts_with(expected) && prologs.lines().any(|line| line == id))
            {
                self.harm.push(format!(
                    "lost: {name}: {log} {:?}",
                    self.sh(&format!("cat SHARED/jobs/{name}.out"))
                ));
            }
        }
        self.compare(&before, &[])
    }

    /// Follows docs/guide/SLURM.md, but with a SuspendTime that suits a test. Returns the reconciler.
    fn install(&self) -> Result<Process> {
        // Emulated guests with more vCPUs starve the daemons of a small machine.
        let vcpus = if self.profile.nodes == Nodes::Guests { 1 } else { 2 };
        self.sh(&format!("$vc slurm-conf -n 2 --vcpus {vcpus} --mem 1G > trimtab.conf"))?;
        self.sh("sed -i s/SuspendTime=300/SuspendTime=15/ trimtab.conf")?;
        let wrapped = [("ready", "prolog"), ("resume", "on"), ("suspend", "off")];
        for (hook, own) in &wrapped[..if self.profile.has_provider { 3 } else { 1 }] {
            self.sh(&format!(
                "$vc slurm-check --wrapper {hook} > trimtab-{hook}; chmod 755 trimtab-{hook}
                sed -i 's,/{own}$,/trimtab-{hook},' slurm.conf"
            ))?;
        }
        self.sh("echo Include trimtab.conf >> slurm.conf")?;
        self.restart()?;
        self.sh("$vc slurm-check; ! $vc slurm-check --wrapper ready")?;
        let mut reconcile = self.site.services[0].command(&["power", "reconcile"]);
        reconcile.env("SLURM_CONF", self.dir.join("slurm.conf"));
        Ok(self.head().spawn(reconcile, &self.dir.join("reconcile.log"))?)
    }
}
