//! A two-host cluster for testing migrations under faults, used by the live tests and the cluster benchmark.
//!
//! Moves are requested from trimtabd, as an admin would.

pub mod faults;

use super::{Result, ScenarioError, finish};
use crate::testbed::{Accel, wait_for};
use crate::trimtab::{Start, Trimtab, link};
use crate::{Disk, Guest, GuestSpec, Host, Options, Place, Process, Testbed};
use faults::{Fault, WIRE};
use serde::Deserialize;
use std::fmt;
use std::time::Duration;

/// Timeout for a move to settle: more than twice libvirtd's timeout for a dead connection.
pub(super) const SETTLED: Duration = Duration::from_secs(150);
/// The other host's libvirt, reached through the `finish` proxy.
const URI: &str = "qemu+tcp://127.0.0.1:17000/system";
/// Maximum attempts at a round in which the guest crashes.
const TRIES: usize = 4;
/// A row limit that covers all moves.
const ALL: &str = "10000";

/// Where guest disks are stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Disks {
    /// In a local directory that all hosts share.
    Shared,
    /// In a pool on each host; a move copies them.
    Copied,
}

/// A move as printed by `trimtabctl --json moves`.
#[derive(Clone, Debug, Deserialize)]
pub struct Move {
    /// The move's id.
    pub id: String,
    /// Name of the guest.
    pub guest: String,
    /// Source host.
    pub from: String,
    /// Target host.
    pub to: String,
    /// The reason, if this host knows it.
    pub why: Option<String>,
    /// When it began, RFC 3339.
    pub began: String,
    /// Current phase or outcome.
    pub state: String,
    /// How long it took, once it is over.
    pub seconds: Option<f64>,
    /// How long it was expected to take.
    pub expected_s: Option<f64>,
    /// Actual downtime, if this host knows it.
    pub downtime_s: Option<f64>,
    /// Predicted downtime.
    pub expected_downtime_s: Option<f64>,
}

impl fmt::Display for Move {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { guest, from, to, state, why, .. } = self;
        write!(f, "{guest} from {from} to {to}, {state}: {}", why.as_deref().unwrap_or_default())
    }
}

/// Hosts of one cluster, each with its trimtabd.
pub struct Cluster {
    daemons: Vec<Trimtab>,
    disks: Disks,
    config: String,
    _helpers: Vec<Process>,
    testbed: Testbed,
}

impl Cluster {
    /// Starts a cluster of two hosts that move guests only on request.
    pub fn new(disks: Disks) -> Result<Self> {
        Self::with(Options::plain(2), disks, "")
    }

    /// Like [`Self::new`], with extra `settings` for the `[cluster]` section.
    pub fn with(options: Options, disks: Disks, settings: &str) -> Result<Self> {
        Self::on(Testbed::new(options)?, disks, settings)
    }

    /// Like [`Self::with`], on hosts that run already.
    pub fn on(testbed: Testbed, disks: Disks, settings: &str) -> Result<Self> {
        let mut helpers = testbed.hosts().iter().map(link).collect::<Result<Vec<_>, _>>()?;
        for (host, other) in [(0, 1), (1, 0)] {
            helpers.push(finish::start(testbed.host(host), testbed.host(other))?);
        }
        if disks == Disks::Copied {
            testbed.hosts().iter().try_for_each(Host::pool)?;
        }
        let kind = if disks == Disks::Shared { "assume-shared" } else { "copied" };
        let config = format!("[cluster]\nlibvirt_uri = \"{URI}\"\ndisks = \"{kind}\"\n{settings}");
        let start = |host: &Host| start(host, &config, Vec::new());
        let daemons = testbed.hosts().iter().map(start).collect::<Result<Vec<_>>>()?;
        let cluster = Self { daemons, disks, config, _helpers: helpers, testbed };
        let first = cluster.testbed.host(0);
        cluster.daemons[0].ctl(&["cluster", "init", "--address", &first.address()])?;
        let key = first.dir().join("trimtab-state/cluster.key");
        for daemon in &cluster.daemons[1..] {
            daemon.ctl(&["cluster", "join", first.name(), "--key", &key.to_string_lossy()])?;
        }
        cluster.meet()?;
        Ok(cluster)
    }

    /// Waits until every host has a summary of every other.
    pub(super) fn meet(&self) -> Result<()> {
        let others = self.daemons.len() - 1;
        wait_for("all hosts in sight", SETTLED, || {
            for daemon in &self.daemons {
                let peers: Vec<serde_json::Value> =
                    daemon.json(&["cluster", "peers"]).map_err(|error| error.to_string())?;
                let known = peers.iter().filter(|peer| peer["memory_mib"].is_u64()).count();
                if known != others {
                    return Err(format!("{known} of {others} known"));
                }
            }
            Ok(())
        })?;
        Ok(())
    }

    /// One of the hosts.
    pub fn host(&self, index: usize) -> &Host {
        self.testbed.host(index)
    }

    /// The trimtabd of one host.
    pub fn daemon(&self, index: usize) -> &Trimtab {
        &self.daemons[index]
    }

    /// Throttles the link between the hosts to this rate and maximum queueing delay.
    pub fn wire(&self, mbit_per_s: u32, wait_ms: u32) -> Result<()> {
        Ok(self.host(1).slow(self.host(0), mbit_per_s, wait_ms)?)
    }

    /// Boots a guest on the first host and enables its autostart.
    pub fn guest(&self, spec: &GuestSpec) -> Result<Guest> {
        let guest = self.host(0).guest(&GuestSpec { disk: Some(self.disk()), ..spec.clone() })?;
        self.host(0).virsh(&[&format!("autostart {}", guest.name())])?;
        guest.booted()?;
        Ok(guest)
    }

    fn disk(&self) -> Disk {
        Disk { mib: 16, place: if self.copies_disks() { Place::Local } else { Place::Shared } }
    }

    pub(super) fn copies_disks(&self) -> bool {
        self.disks == Disks::Copied
    }

    /// The virsh arguments that migrate a guest with the same options as trimtabd.
    pub(super) fn migrate(&self, guest: &str) -> Vec<String> {
        let disks = if self.copies_disks() { "--copy-storage-all" } else { "--unsafe" };
        let flags = ["--live", "--p2p", "--persistent", "--undefinesource", "--auto-converge", disks];
        ["migrate"].iter().chain(&flags).chain(&[guest, URI]).map(ToString::to_string).collect()
    }

    /// Returns the hosts on which the guest runs, and the number of paused copies.
    fn copies(&self, guest: &Guest) -> Result<(Vec<usize>, usize)> {
        let (mut running, mut other) = (Vec::new(), 0);
        for (at, host) in self.testbed.hosts().iter().enumerate() {
            let names = |state: &str| host.virsh(&[&format!("list --name {state}")]);
            let has = |text: &str| text.lines().any(|line| line == guest.name());
            if has(&names("--state-running")?) {
                running.push(at);
            } else if has(&names("--state-paused")?) {
                other += 1;
            }
        }
        Ok((running, other))
    }

    /// A host's current moves, then its past ones, newest first.
    pub fn moves(&self, index: usize) -> Result<Vec<Move>> {
        Ok(self.daemons[index].json(&["moves", "-n", ALL])?)
    }

    /// Waits until the guest runs on exactly one host, with no paused copy and no unfinished move. Returns that host.
    pub fn settled(&self, guest: &Guest) -> Result<usize> {
        let mut at = 0;
        wait_for(&format!("{} on one host", guest.name()), SETTLED, || {
            let (running, other) = self.copies(guest).map_err(|error| error.to_string())?;
            for index in 0..self.daemons.len() {
                let moves = self.moves(index).map_err(|error| error.to_string())?;
                if let Some(open) = moves.iter().find(|it| it.seconds.is_none()) {
                    return Err(format!("host {index}: {open:?}"));
                }
            }
            match running[..] {
                [host] if other == 0 => {
                    at = host;
                    Ok(())
                }
                _ => Err(format!("runs on {running:?}, and {other} others have it")),
            }
        })?;
        Ok(at)
    }

    /// Evacuates the guest under a fault, and checks that it survives on one host with its memory, definition and autostart. Returns that
    /// host.
    ///
    /// qemu 7.2 sometimes loses memory of an emulated guest during migration, even with plain `virsh migrate` (docs/guide/CLUSTER.md). The guest
    /// then panics and reboots. No injected fault causes that, so the round is repeated.
    ///
    /// # Errors
    /// The failed check, with the logs of both daemons.
    pub fn round(&mut self, guest: &Guest, from: usize, fault: Fault) -> Result<usize> {
        let mut from = from;
        for _ in 0..TRIES {
            let boots = self.boots(guest);
            let result = self.leave(guest, from, fault);
            if self.boots(guest) == boots || self.host(0).accel() != Accel::Tcg {
                return result.map_err(|error| {
                    let logs = self.daemons.iter().map(Trimtab::log).collect::<Vec<_>>().join("\n---\n");
                    ScenarioError::Failed(format!("{fault:?}: {error}\n{logs}"))
                });
            }
            eprintln!(
                "{fault:?}: qemu has lost memory of {}, which has booted anew: once more",
                guest.name()
            );
            from = self.settled(guest)?;
            // The ticks count from 1 again.
            self.testbed.hosts().iter().try_for_each(|host| guest.on(host).empty_console())?;
            guest.on(self.host(from)).booted()?;
        }
        Err(ScenarioError::Failed(format!("{fault:?}: the guest has crashed {TRIES} times")))
    }

    fn boots(&self, guest: &Guest) -> usize {
        self.testbed.hosts().iter().map(|host| guest.on(host).boots()).sum()
    }

    fn leave(&mut self, guest: &Guest, from: usize, fault: Fault) -> Result<usize> {
        let ticks = guest.on(self.host(from)).ticks();
        let to = 1 - from.min(1);
        let (before, knobs) = (self.moves(from)?.len(), self.knobs(guest, from)?);
        let mut broken = self.prepare(guest, from, to, fault)?;
        self.daemons[from].ctl(&["evacuate"])?;
        let is_refused = fault == Fault::TargetFull && self.copies_disks();
        if is_refused {
            wait_for("a plan that finds no room", SETTLED, || {
                let plan = self.daemons[from].ctl(&["--json", "plan"]).map_err(|error| error.to_string())?;
                if plan.contains("no room for its disks") { Ok(()) } else { Err(plan) }
            })?;
        } else if !matches!(fault, Fault::ByHand | Fault::OneName) {
            self.wait_for_copy(from, before)?;
        }
        self.inject(guest, from, to, fault, &mut broken)?;
        // `uncordon` would stop the move, and the faults at its end would never strike.
        wait_for("the end of the move", SETTLED, || {
            let moves = self.moves(from).map_err(|error| error.to_string())?;
            moves.iter().find(|it| it.seconds.is_none()).map_or(Ok(()), |open| Err(format!("{open:?}")))
        })?;
        self.daemons[from].ctl(&["uncordon"])?;
        let at = self.settled(guest)?;
        self.mend(to, fault, broken)?;
        let there = guest.on(self.host(at));
        there.wait_ticks(2)?;
        wait_for("knobs at their originals", SETTLED, || {
            let found = self.knobs(guest, at).map_err(|error| error.to_string())?;
            if found == knobs { Ok(()) } else { Err(format!("{found}, once {knobs}")) }
        })?;
        let info = self.host(at).virsh(&[&format!("dominfo {}", guest.name())])?;
        let is = |key: &str, value: &str| {
            info.lines().any(|line| line.starts_with(key) && line.trim_end().ends_with(value))
        };
        // `virsh migrate` does not carry autostart over.
        let whole = is("Persistent:", "yes") && (is("Autostart:", "enable") || fault == Fault::ByHand);
        // The journal must have the right outcome, even if the daemon learned it later.
        let told = self.moves(from)?.into_iter().next().map(|it| it.state);
        let is_told = match fault {
            _ if is_refused => at == from,
            Fault::OneName => at == from,
            Fault::ByHand => true,
            _ => told.as_ref().is_some_and(|state| (state == "moved") == (at != from)),
        };
        if there.ticks() < ticks || !whole || !is_told {
            let text = format!("on {at}, told {told:?}; tick {ticks:?}, then {:?}\n{info}", there.ticks());
            return Err(ScenarioError::Failed(text));
        }
        if fault == Fault::ByHand {
            self.host(at).virsh(&[&format!("autostart {}", guest.name())])?;
        }
        Ok(at)
    }

    /// Waits until a new move from this host has reached or passed the copy phase.
    fn wait_for_copy(&self, from: usize, before: usize) -> Result<()> {
        wait_for("a copy under way", SETTLED, || {
            let moves = self.moves(from).map_err(|error| error.to_string())?;
            let begun = moves.len().checked_sub(before).and_then(|new| moves.get(..new)).unwrap_or_default();
            let is_copied = |it: &Move| {
                ["preparing", "asking", "stayed: no room"].iter().all(|state| !it.state.starts_with(state))
            };
            if begun.iter().any(is_copied) { Ok(()) } else { Err(format!("{moves:?}")) }
        })?;
        Ok(())
    }

    /// Kills a trimtabd and restarts it with extra environment variables.
    pub(super) fn restart(&mut self, index: usize, env: Vec<(String, String)>) -> Result<()> {
        self.daemons[index].process_mut().kill()?;
        self.daemons[index] = start(self.host(index), &self.config, env)?;
        Ok(())
    }

    /// Kills a trimtabd and restarts it in `enforce` mode with extra settings.
    pub fn enforce(&mut self, index: usize, settings: &str) -> Result<()> {
        self.daemons[index].process_mut().kill()?;
        let config = format!("{}{settings}", self.config);
        self.daemons[index] = Trimtab::start(self.host(index), &Start { config, ..Start::mode("enforce") })?;
        Ok(())
    }

    /// The guest's CPU shares and balloon size, as virsh prints them.
    pub(super) fn knobs(&self, guest: &Guest, at: usize) -> Result<String> {
        let name = guest.name();
        let text = self.host(at).virsh(&[&format!("schedinfo {name}"), &format!("dommemstat {name}")])?;
        let is_knob = |line: &&str| line.starts_with("cpu_shares") || line.starts_with("actual");
        Ok(text.lines().filter(is_knob).collect::<Vec<_>>().join("\n"))
    }

    /// Runs one round per fault. Returns the number of failed rounds.
    pub(super) fn all_faults(&mut self, mut step: impl FnMut(Fault)) -> Result<u32> {
        self.wire(WIRE.0, WIRE.1)?;
        let guest = self.guest(&moving("mem:4"))?;
        let (mut at, mut bad) = (0, 0);
        for fault in Fault::ALL {
            step(fault);
            match self.round(&guest, at, fault) {
                Ok(host) => at = host,
                Err(error) => {
                    bad += 1;
                    eprintln!("{error}");
                    at = self.settled(&guest)?;
                }
            }
        }
        Ok(bad)
    }

    /// Takes everything down.
    pub fn down(self) -> Result<()> {
        drop(self.daemons);
        Ok(self.testbed.down()?)
    }
}

/// A migratable guest with this load and a shared disk. It has one vCPU, because qemu 7.2 loses memory writes when it migrates an emulated
/// guest with two.
pub fn moving(load: &str) -> GuestSpec {
    GuestSpec {
        disk: Some(Disk { mib: 16, place: Place::Shared }),
        lends: true,
        ..GuestSpec::new("g").vcpus(1).load(load)
    }
}

fn start(host: &Host, config: &str, env: Vec<(String, String)>) -> Result<Trimtab> {
    Ok(Trimtab::start(host, &Start { config: config.to_owned(), env, ..Start::mode("observe") })?)
}
