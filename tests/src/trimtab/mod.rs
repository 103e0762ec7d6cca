//! Runs trimtabd inside a testbed host and queries it through trimtabctl.
//!
//! Must not: rely on anything but the daemon's command line, its D-Bus name and trimtabctl's `--json`.

mod records;

pub use crate::testbed::image::program;
pub use records::{Change, Decision, Gain, HeldBack, Move, Status};

use crate::testbed::util::{mkdir, run, wait_for, write};
use crate::{Error, Host, Process, Result};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

/// Where a host has Trimtab's programs.
pub const PROGRAMS: &str = "/run/programs";
/// The path of trimtab-helper.socket.
pub const HELPER: &str = "/run/trimtab/helper";

/// How to start trimtabd.
#[derive(Clone, Debug)]
pub struct Start {
    /// Value of `--mode`; `None` uses the configured mode.
    pub mode: Option<String>,
    /// Content of trimtab.toml.
    pub config: String,
    /// State directory inside the host. The default is per host and persists across starts.
    pub state_dir: Option<PathBuf>,
    /// Bus to serve on; libvirt is always on the system bus.
    pub bus: String,
    /// Log filter (`TRIMTAB_LOG`).
    pub log: String,
    /// Extra environment variables.
    pub env: Vec<(String, String)>,
}

impl Start {
    /// Default options with this mode.
    pub fn mode(mode: &str) -> Self {
        Self {
            mode: Some(mode.to_owned()),
            config: String::new(),
            state_dir: None,
            bus: "system".to_owned(),
            log: "info".to_owned(),
            env: Vec::new(),
        }
    }

    /// For a member of a cluster, which tunes nothing. `config` continues the section `[cluster]`.
    pub fn member(config: &str) -> Self {
        let rule = if crate::testbed::qemu_major() < 10 {
            "[rule.emulated]\nguests = '*'\nallow = ['emulated']\n"
        } else {
            ""
        };
        Self { config: format!("{rule}[cluster]\n{config}\n"), ..Self::mode("observe") }
    }
}

/// A running trimtabd. Killed when dropped, like everything in a host.
#[derive(Debug)]
pub struct Trimtab {
    host: Host,
    start: Start,
    process: Process,
}

/// Gives a host the trimtabd, trimtabctl and trimtab-link in `programs`. Like a package, it leaves running ones alone.
pub fn install(host: &Host, programs: &Path) -> Result<()> {
    run(host.command("mount").arg("--bind").arg(programs).arg(PROGRAMS)).map(drop)
}

/// Socket-activates trimtab-link as trimtab-link.socket would, for as long as the returned process lives.
pub fn link(host: &Host) -> Result<Process> {
    let mut command = host.command("systemd-socket-activate");
    command.args(["--accept", "--inetd", "--listen=/run/trimtab/link"]);
    // Its unit has a dynamic user, who owns as little.
    command.args(["setpriv", "--reuid=nobody", "--regid=nogroup", "--clear-groups"]);
    command.arg(format!("{PROGRAMS}/trimtab-link"));
    let process = host.spawn(command, &host.dir().join("log/trimtab-link.out"))?;
    wait_for("the socket of trimtab-link", Duration::from_secs(30), || {
        if host.dir().join("run/trimtab/link").exists() { Ok(()) } else { Err(process.output()) }
    })?;
    host.exec(&["sh", "-c", "chown trimtab /run/trimtab/link && chmod 600 /run/trimtab/link"])?;
    Ok(process)
}

/// The state directory of a host's trimtabd, unless [`Start::state_dir`] names another.
pub fn state_dir(host: &Host) -> PathBuf {
    host.dir().join("trimtab-state")
}

/// Writes trimtabd's configuration below the host's directory, and returns the command that starts it as the user `trimtab`.
pub fn command(host: &Host, start: &Start) -> Result<Command> {
    let config = host.dir().join("trimtab");
    let state = start.state_dir.clone().unwrap_or_else(|| state_dir(host));
    mkdir(&config)?;
    write(&config.join("trimtab.toml"), &start.config)?;
    host.give("trimtab", "750", &state)?;
    let mut command = host.command_as("trimtab", None, &format!("{PROGRAMS}/trimtabd"));
    command.args(["--bus", &start.bus, "--libvirt-bus", "system", "--config-dir"]).arg(&config);
    command.arg("--state-dir").arg(&state);
    if let Some(mode) = &start.mode {
        command.args(["--mode", mode]);
    }
    command.env("TRIMTAB_HELPER", HELPER);
    command.env("TRIMTAB_LOG", &start.log).env("NO_COLOR", "1").envs(start.env.iter().cloned());
    Ok(command)
}

/// Simulates a killed daemon: changes three knobs on each guest and records their originals in its metadata. All guests must start with the
/// same shares and pins.
pub fn turn_and_leave(host: &Host, guests: &[&str]) -> Result<()> {
    let first = guests.first().copied().unwrap_or_default();
    let ask = |question: &str| host.virsh(&[&format!("{question} {first}")]);
    let (pins, parameters) = (ask("emulatorpin")?, ask("schedinfo")?);
    let last = |text: &str| text.split_whitespace().last().unwrap_or_default().to_owned();
    let shares = parameters.lines().find(|line| line.starts_with("cpu_shares")).map(last);
    let shares: u64 = shares.and_then(|shares| shares.parse().ok()).ok_or(Error::Answer(parameters))?;
    let (cpus, more) = (last(&pins), 2 * shares);
    let cpu = if cpus == "0" { "1" } else { "0" };
    let pin = |knob: &str| format!("<knob name=\"{knob}\" original=\"cpus:{cpus}\" set=\"cpus:{cpu}\"/>");
    let record = format!(
        "<held>{}{}<knob name=\"cpu.shares\" original=\"{shares}\" set=\"{more}\"/></held>",
        pin("vcpu0.affinity"),
        pin("emulator.affinity")
    );
    let metadata = "--uri urn:trimtab:held:1 --key trimtab-held --live";
    let of = |name: &&str| {
        format!(
            "metadata {name} {metadata} --set '{record}'; vcpupin {name} 0 {cpu} --live; \
             emulatorpin {name} {cpu} --live; schedinfo {name} --live cpu_shares={more}"
        )
    };
    let commands: Vec<String> = guests.iter().map(of).collect();
    // Stay within the length limit of a command line.
    for some in commands.chunks(50) {
        host.virsh(&some.iter().map(String::as_str).collect::<Vec<_>>())?;
    }
    Ok(())
}

impl Trimtab {
    /// Starts trimtabd in `host` and waits until it answers. It knows of no `pause` or `mode` of an earlier daemon.
    pub fn start(host: &Host, start: &Start) -> Result<Self> {
        let state = start.state_dir.clone().unwrap_or_else(|| state_dir(host));
        run(host.command("rm").arg("-f").arg(state.join("stops.json")))?;
        let trimtab = Self::spawn(host, start)?;
        trimtab.wait_up()?;
        Ok(trimtab)
    }

    /// Starts trimtabd without waiting.
    pub fn spawn(host: &Host, start: &Start) -> Result<Self> {
        let process = host.spawn(command(host, start)?, &host.dir().join("log/trimtabd.out"))?;
        Ok(Self { host: host.clone(), start: start.clone(), process })
    }

    /// Kills it, if it runs, and starts it as before.
    pub fn restart(&mut self) -> Result<()> {
        self.restart_with(&self.start.clone())
    }

    /// Kills it, if it runs, and starts it differently.
    pub fn restart_with(&mut self, start: &Start) -> Result<()> {
        self.process.kill()?;
        *self = Self::spawn(&self.host, start)?;
        self.wait_up()
    }

    /// Joins the cluster of another host's daemon.
    pub fn join(&self, member: &Self) -> Result<()> {
        let key = state_dir(&member.host).join("cluster.key");
        self.ctl(&["cluster", "join", member.host.name(), "--key", &key.to_string_lossy()]).map(drop)
    }

    /// The host that it runs on.
    pub fn host(&self) -> &Host {
        &self.host
    }

    /// Waits until it answers on the bus.
    pub fn wait_up(&self) -> Result<()> {
        wait_for("trimtabd on the bus", Duration::from_secs(60), || {
            if !self.process.running() {
                return Err(format!("it ended: {}", self.process.output()));
            }
            self.status().map(|_| ()).map_err(|e| e.to_string())
        })
    }

    /// The bus it serves on.
    pub fn bus(&self) -> &str {
        &self.start.bus
    }

    /// The process.
    pub fn process(&self) -> &Process {
        &self.process
    }

    /// The process, to be signalled and waited for.
    pub fn process_mut(&mut self) -> &mut Process {
        &mut self.process
    }

    /// Its log so far, including earlier runs on this host.
    pub fn log(&self) -> String {
        self.process.output()
    }

    /// Counts the ticks logged after byte offset `from`; needs the log filter `trimtabd::tick=trace`. Fails if a tick is missing or was
    /// observed more than one tick late, which means that the loop was blocked.
    pub fn rhythm(&self, from: usize) -> Result<usize> {
        let log = self.log();
        let log = log.get(from..).unwrap_or_default();
        let numbers = |word: &str| -> Vec<u64> {
            let number = |line: &str| line.split_once("tick=")?.1.split(' ').next()?.trim().parse().ok();
            log.lines().filter(|line| line.contains(word)).filter_map(number).collect()
        };
        let (ticks, looks) = (numbers(" tick tick="), numbers("observed"));
        let in_time = |tick: &u64| looks.contains(tick) || looks.contains(&(tick + 1));
        // The last tick's observation may still be in progress.
        let due = &ticks[..ticks.len().saturating_sub(1)];
        let consecutive = ticks.windows(2).all(|pair| pair[1] == pair[0] + 1);
        if consecutive && due.iter().rev().skip(1).all(in_time) && looks.len() + 1 >= due.len() {
            return Ok(ticks.len());
        }
        Err(Error::Answer(format!("ticks {ticks:?}, looked during {looks:?}")))
    }

    /// Runs trimtabctl inside the host and returns its standard output.
    pub fn ctl(&self, arguments: &[&str]) -> Result<String> {
        run(self.host.command(format!("{PROGRAMS}/trimtabctl")).args(["--bus", self.bus()]).args(arguments))
    }

    /// Runs `trimtabctl --json` inside the host.
    pub fn json<T: DeserializeOwned>(&self, arguments: &[&str]) -> Result<T> {
        let mut all = vec!["--json"];
        all.extend(arguments);
        let text = self.ctl(&all)?;
        serde_json::from_str(&text)
            .map_err(|e| Error::Answer(format!("trimtabctl --json {}: {e}: {text}", arguments.join(" "))))
    }

    /// All decisions of the journal, newest first.
    pub fn decisions(&self) -> Result<Vec<Decision>> {
        self.json(&["decisions", "-n", "1000"])
    }

    /// Its current moves, then all past ones, newest first.
    pub fn moves(&self) -> Result<Vec<Move>> {
        self.json(&["moves", "-n", "10000"])
    }

    /// The daemon's diagnosis of one guest.
    pub fn held_back(&self, guest: &str) -> Result<HeldBack> {
        self.json(&["guest", guest])
    }

    /// What the daemon says that it has brought a guest.
    pub fn gain(&self, guest: &str) -> Result<Option<Gain>> {
        #[derive(Deserialize)]
        struct Shown {
            gain: Option<Gain>,
        }
        Ok(self.json::<Shown>(&["guest", guest])?.gain)
    }

    /// The daemon's status.
    pub fn status(&self) -> Result<Status> {
        self.json(&["status"])
    }

    /// Restores all knobs, and waits for guests that respond late, as emulated ones sometimes do.
    pub fn restore(&self) -> Result<()> {
        match self.ctl(&["restore", "--all"]) {
            Err(error) if error.to_string().contains("goes on trying") => self.given_back(),
            answer => answer.map(|_| ()),
        }
    }

    /// Waits until the daemon holds no knobs. That can take a while, since it retries with back-off.
    pub fn given_back(&self) -> Result<()> {
        #[derive(Debug, Deserialize)]
        struct Held {
            originals: Vec<serde_json::Value>,
            not_tuned: Option<String>,
            profile: String,
        }
        // A daemon that has just started reports no originals until it has read the guests' metadata and knobs.
        let unread = ["not been read yet", "does not answer", "job is active"];
        let known = |guest: &Held| {
            let why = guest.not_tuned.as_deref().unwrap_or_default();
            !guest.profile.is_empty() && !unread.iter().any(|text| why.contains(text))
        };
        let back = |guest: &Held| known(guest) && guest.originals.is_empty();
        wait_for("every knob back", Duration::from_secs(120), || {
            let all: Vec<Held> = self.json(&["guests"]).map_err(|error| error.to_string())?;
            if !all.is_empty() && all.iter().all(back) { Ok(()) } else { Err(format!("{all:?}")) }
        })
        .map_err(Error::broken)
    }

    /// How many knobs it holds.
    pub fn held(&self) -> Result<usize> {
        let guests: Vec<serde_json::Value> = self.json(&["guests"])?;
        Ok(guests.iter().filter_map(|guest| Some(guest["originals"].as_array()?.len())).sum())
    }

    /// Stops it as systemd would.
    pub fn stop(mut self) -> Result<()> {
        let status = self.process.stop()?;
        if status.success() {
            return Ok(());
        }
        Err(Error::Answer(format!("trimtabd ended with {status}: {}", self.process.output())))
    }
}
