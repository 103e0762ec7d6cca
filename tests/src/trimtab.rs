//! Runs trimtabd inside a testbed host and queries it through trimtabctl.
//!
//! Must not: rely on anything but the daemon's command line, its D-Bus name and trimtabctl's `--json`.

use crate::testbed::{util::run, wait_for};
use crate::{Error, Host, Process, Result};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

/// Lets root own the daemon's bus name; the testbed's bus does not have the package's policy.
pub const BUS_POLICY: &str = "<!DOCTYPE busconfig PUBLIC \"-//freedesktop//DTD D-BUS Bus Configuration 1.0//EN\" \
    \"http://www.freedesktop.org/standards/dbus/1.0/busconfig.dtd\"><busconfig><policy user=\"root\">\
    <allow own=\"org.trimtab1\"/></policy><policy context=\"default\"><allow send_destination=\"org.trimtab1\"/></policy></busconfig>";

/// The link in a host's directory that [`install`] makes.
const INSTALLED: &str = "programs";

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
}

/// One change of a decision.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct Change {
    /// Name of the guest.
    pub guest: String,
    /// Knob.
    pub knob: String,
    /// Value before.
    pub from: String,
    /// Value after.
    pub to: String,
}

/// A decision as printed by `trimtabctl --json decisions`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Decision {
    /// The decision's id.
    pub id: u64,
    /// When it was made, RFC 3339.
    pub time: String,
    /// The guest that should gain.
    pub guest: String,
    /// Knob family.
    pub knob: String,
    /// Values before.
    pub from: String,
    /// Values after.
    pub to: String,
    /// The individual changes; reports contain only `from` and `to`.
    #[serde(default, skip_serializing)]
    pub changes: Vec<Change>,
    /// Reasoning.
    pub why: String,
    /// Expected relative gain.
    pub expected: f64,
    /// Live objective before.
    pub before: Option<f64>,
    /// Live objective after.
    pub after: Option<f64>,
    /// `pending`, `kept`, `accepted`, `reverted` or `advised`.
    pub verdict: String,
    /// The reason for the verdict.
    #[serde(default)]
    pub outcome: String,
    /// Time of the verdict, RFC 3339.
    #[serde(default)]
    pub closed: Option<String>,
}

/// The fields of `trimtabctl --json status` that tests need.
#[derive(Clone, Debug, PartialEq, Deserialize)]
pub struct Status {
    /// Mode in force.
    pub mode: String,
    /// Paused by command.
    pub paused: bool,
    /// `connected`, or why not.
    pub libvirt: String,
    /// `ok`, or what the journal lost.
    pub store: String,
    /// Usable CPUs, list format.
    pub cpus: String,
    /// Live objective, 0..=1.
    pub objective: Option<f64>,
    /// Number of guests.
    pub guests: u32,
    /// Ticks since start.
    pub ticks: u64,
}

/// A guest's diagnosis, from `trimtabctl --json guest NAME`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct HeldBack {
    /// Its name.
    pub name: String,
    /// Estimated speed relative to running alone, 0..=1.
    pub speed: Option<f64>,
    /// Its bottleneck: `none`, `cpu`, ...
    pub bottleneck: String,
    /// Why nothing is being done about the bottleneck.
    pub why_nothing: Option<String>,
}

/// A running trimtabd. Killed when dropped, like everything in a host.
#[derive(Debug)]
pub struct Trimtab {
    host: Host,
    bus: String,
    process: Process,
}

/// Finds a Trimtab program next to the current executable, or one directory up for tests in deps/.
pub fn program(name: &str) -> Result<PathBuf> {
    let exe = std::env::current_exe().map_err(Error::io("find this program"))?;
    exe.ancestors()
        .skip(1)
        .take(2)
        .map(|dir| dir.join(name))
        // trimtab-bench has a build directory for each MPI library.
        .chain(exe.ancestors().nth(3).map(|target| target.join("openmpi/debug").join(name)))
        .find(|file| file.is_file())
        .ok_or_else(|| Error::NotBuilt(name.to_owned()))
}

/// Gives a host the trimtabd, trimtabctl and trimtab-link in `programs` instead of today's. Like a package, it leaves running ones alone.
pub fn install(host: &Host, programs: &Path) -> Result<()> {
    run(Command::new("ln").arg("-sfn").arg(programs).arg(host.dir().join(INSTALLED))).map(drop)
}

/// Finds one of a host's programs.
fn program_of(host: &Host, name: &str) -> Result<PathBuf> {
    let installed = host.dir().join(INSTALLED);
    if installed.exists() { Ok(installed.join(name)) } else { program(name) }
}

/// Socket-activates trimtab-link as trimtab-link.socket would, for as long as the returned process lives.
pub fn link(host: &Host) -> Result<Process> {
    let dir = host.dir().join("run/trimtab");
    std::fs::create_dir_all(&dir).map_err(Error::io(format!("create {}", dir.display())))?;
    let mut command = host.command("systemd-socket-activate");
    command
        .args(["--accept", "--inetd", "--listen=/run/trimtab/link"])
        .arg(program_of(host, "trimtab-link")?);
    let process = host.spawn(command, &host.dir().join("log/trimtab-link.out"))?;
    wait_for("the socket of trimtab-link", Duration::from_secs(10), || {
        if dir.join("link").exists() { Ok(()) } else { Err(process.output()) }
    })?;
    Ok(process)
}

/// Writes trimtabd's configuration below the host's directory, and returns the command that starts it.
pub fn command(host: &Host, start: &Start) -> Result<Command> {
    let config = host.dir().join("trimtab");
    let state = start.state_dir.clone().unwrap_or_else(|| host.dir().join("trimtab-state"));
    let make =
        |dir: &Path| std::fs::create_dir_all(dir).map_err(Error::io(format!("create {}", dir.display())));
    make(&config)?;
    make(&state)?;
    let file = config.join("trimtab.toml");
    std::fs::write(&file, &start.config).map_err(Error::io(format!("write {}", file.display())))?;
    let mut command = host.command(program_of(host, "trimtabd")?);
    command.args(["--bus", &start.bus, "--libvirt-bus", "system", "--config-dir"]).arg(&config);
    command.arg("--state-dir").arg(&state);
    if let Some(mode) = &start.mode {
        command.args(["--mode", mode]);
    }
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
    /// Starts trimtabd in `host` and waits until it answers.
    pub fn start(host: &Host, start: &Start) -> Result<Self> {
        let trimtab = Self::spawn(host, start)?;
        trimtab.wait_up()?;
        Ok(trimtab)
    }

    /// Starts trimtabd without waiting.
    pub fn spawn(host: &Host, start: &Start) -> Result<Self> {
        if !host.dir().join("bus-policy/org.trimtab1.conf").exists() {
            host.add_bus_policy("org.trimtab1.conf", BUS_POLICY)?;
        }
        let process = host.spawn(command(host, start)?, &host.dir().join("log/trimtabd.out"))?;
        Ok(Self { host: host.clone(), bus: start.bus.clone(), process })
    }

    /// Waits until it answers on the bus.
    pub fn wait_up(&self) -> Result<()> {
        wait_for("trimtabd on the bus", Duration::from_secs(30), || {
            if !self.process.running() {
                return Err(format!("it ended: {}", self.process.output()));
            }
            self.status().map(|_| ()).map_err(|e| e.to_string())
        })
    }

    /// The bus it serves on.
    pub fn bus(&self) -> &str {
        &self.bus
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
        let program = program_of(&self.host, "trimtabctl")?;
        let program = program.to_string_lossy();
        let mut all = vec![program.as_ref(), "--bus", &self.bus];
        all.extend(arguments);
        self.host.exec(&all)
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

    /// The daemon's diagnosis of one guest.
    pub fn held_back(&self, guest: &str) -> Result<HeldBack> {
        self.json(&["guest", guest])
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
        let unread = ["excluded by its metadata", "not been read yet", "does not answer", "job is active"];
        let known = |guest: &Held| {
            let why = guest.not_tuned.as_deref().unwrap_or_default();
            !guest.profile.is_empty() && !unread.iter().any(|text| why.contains(text))
        };
        let back = |guest: &Held| known(guest) && guest.originals.is_empty();
        wait_for("every knob back", Duration::from_secs(120), || {
            let all: Vec<Held> = self.json(&["guests"]).map_err(|error| error.to_string())?;
            if !all.is_empty() && all.iter().all(back) { Ok(()) } else { Err(format!("{all:?}")) }
        })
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
