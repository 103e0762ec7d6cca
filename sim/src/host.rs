//! One host: its hardware and configuration, what libvirt has, what is on its disk, and its daemon.

use crate::guest::{Domain, Guest};
use core::net::{Ipv4Addr, SocketAddr};
use rand::rngs::StdRng;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use trimtab_base::units::{GuestId, MonoNs};
use trimtab_cluster::controller::{Client, Controller, Settings, Ticket};
use trimtab_cluster::domain::Activity;
use trimtab_cluster::health::Reading;
use trimtab_cluster::link::PORT;
use trimtab_cluster::machine::Saved;
use trimtab_cluster::member::Member;
use trimtab_cluster::peer::HostId;
use trimtab_cluster::power::Mac;
use trimtab_cluster::promise::MoveId;
use trimtab_cluster::safety::Definition;
use trimtab_cluster::settle::Mark;
use trimtab_cluster::state::LibvirtState;
use trimtab_cluster::view::MoveView;

/// The address of the first host; the others follow.
const FIRST_ADDRESS: u32 = Ipv4Addr::new(10, 0, 0, 1).to_bits();

pub(crate) fn address_of(host: usize) -> SocketAddr {
    (Ipv4Addr::from_bits(FIRST_ADDRESS + host as u32), PORT).into()
}

/// The host that would have this address.
pub(crate) fn host_at(address: SocketAddr) -> Option<usize> {
    let SocketAddr::V4(address) = address else { return None };
    Some(address.ip().to_bits().checked_sub(FIRST_ADDRESS)? as usize)
}

/// A host of the site.
pub struct Host {
    /// Its name, which its daemon reads when it starts.
    pub name: String,
    /// Its address in the cluster.
    pub address: SocketAddr,
    /// The address of its network port.
    pub mac: Mac,
    /// Its CPUs.
    pub cores: u32,
    /// The memory that guests can have. The host's own comes on top.
    pub memory_mib: u64,
    /// Hash of its CPU model.
    pub cpu_model: u32,
    /// Its configuration, which its daemon reads when it starts.
    pub settings: Settings,
    /// `sensors.interval_ms`.
    pub interval_ms: u64,
    /// How far its wall clock is ahead.
    pub clock_ms: i64,
    /// The share of the time in which its guests stall on memory.
    pub memory_pressure: f64,
    /// What its hardware reports.
    pub readings: Vec<Reading>,
    /// Its admin tries tuning.
    pub is_tried: bool,
    /// What logind has against switching it off.
    pub inhibitor: Option<String>,
    /// The time from a signal to wake until its daemon runs; `None` if it ignores signals.
    pub wake_ms: Option<u64>,
    /// The guests whose qemu fails to start here when they come by migration.
    pub refuses: BTreeSet<String>,
    /// Why its daemon finds that no guest can come safely.
    pub obstacle: Option<String>,
    /// How long its daemon needs to find out whether a guest can come.
    pub check_ms: u64,
    /// How long qemu needs to start for an incoming guest.
    pub qemu_start_ms: u64,
    /// The rate at which it sends a guest.
    pub mib_per_s: f64,
    /// The speed that its port reports.
    pub link_mbit_per_s: Option<f64>,
    /// It has qemu 7.2 instead of 10.0.
    pub has_old_qemu: bool,
    /// Stands for its version of the protocol. Only hosts with the same number understand each other.
    pub release: u8,
    /// The longest that a call waits until libvirt works on it.
    pub call_ms: u64,
    /// Knobs cannot be put back.
    pub knobs_are_stuck: bool,
    /// Its daemon does not get round to reading the metadata of guests.
    pub misses_marks: bool,
    /// Why trimtab-link cannot listen.
    pub link_fault: Option<String>,
    /// How often it has booted.
    pub boots: u32,
    /// The guests that have a definition here.
    pub defined: BTreeSet<GuestId>,
    /// What outlives its daemon.
    pub disk: Disk,
    /// What has been counted on it.
    pub tally: Tally,
    pub(crate) is_on: bool,
    pub(crate) is_booting: bool,
    pub(crate) has_libvirtd: bool,
    pub(crate) has_bridge: bool,
    pub(crate) domains: BTreeMap<GuestId, Domain>,
    pub(crate) daemon: Option<Daemon>,
    /// When a daemon last started or ended.
    pub(crate) daemon_changed: MonoNs,
    /// When somebody else than Trimtab last brought a guest here.
    pub(crate) last_start: Option<MonoNs>,
}

impl Host {
    pub(crate) fn new(at: usize) -> Self {
        Self {
            name: format!("h{at}"),
            address: address_of(at),
            mac: [2, 0, 0, 0, (at >> 8) as u8, at as u8],
            cores: 8,
            memory_mib: 16 << 10,
            cpu_model: 0,
            settings: Settings::default(),
            interval_ms: 1_000,
            clock_ms: 0,
            memory_pressure: 0.0,
            readings: Vec::new(),
            is_tried: false,
            inhibitor: None,
            wake_ms: Some(20_000),
            refuses: BTreeSet::new(),
            obstacle: None,
            check_ms: 0,
            qemu_start_ms: 300,
            mib_per_s: 1_100.0,
            link_mbit_per_s: None,
            has_old_qemu: false,
            release: 0,
            call_ms: 4,
            knobs_are_stuck: false,
            misses_marks: false,
            link_fault: None,
            boots: 1,
            defined: BTreeSet::new(),
            disk: Disk::default(),
            tally: Tally::default(),
            is_on: true,
            is_booting: false,
            has_libvirtd: true,
            has_bridge: true,
            domains: BTreeMap::new(),
            daemon: None,
            daemon_changed: MonoNs(0),
            last_start: None,
        }
    }

    /// Whether the machine runs.
    pub fn is_on(&self) -> bool {
        self.is_on
    }

    /// Whether libvirt can be reached over D-Bus.
    pub fn has_libvirt(&self) -> bool {
        self.has_libvirtd && self.has_bridge
    }

    /// Whether trimtabd runs.
    pub fn has_daemon(&self) -> bool {
        self.daemon.is_some()
    }

    /// The active domains, including those that are still coming.
    pub fn domains(&self) -> impl Iterator<Item = &Domain> {
        self.domains.values()
    }

    /// This host's copy of a guest.
    pub fn domain(&self, id: GuestId) -> Option<&Domain> {
        self.domains.get(&id)
    }

    /// The same, to change it without an event from libvirt.
    pub fn domain_mut(&mut self, id: GuestId) -> Option<&mut Domain> {
        self.domains.get_mut(&id)
    }

    /// The controller of its daemon, while that runs.
    pub fn controller(&self) -> Option<&Controller> {
        self.daemon.as_ref().map(|daemon| &daemon.controller)
    }

    /// The number of other hosts that its daemon takes for alive.
    pub fn peers(&self) -> usize {
        self.controller().and_then(Controller::node).map_or(0, |node| node.peers().count())
    }

    /// The CPU time that its running guests want.
    pub fn wanted_cores(&self) -> f64 {
        let running = self.domains().filter(|it| it.activity == Activity::Running);
        running.map(|it| it.guest.cores).sum()
    }

    /// Sets the CPU time that each guest wants.
    pub fn set_load(&mut self, mut cores: impl FnMut(&Guest) -> f64) {
        for domain in self.domains.values_mut() {
            let cores = cores(&domain.guest);
            if cores != domain.guest.cores {
                Arc::make_mut(&mut domain.guest).cores = cores;
            }
        }
    }

    /// Whether its journal has a note with this text in it.
    pub fn has_noted(&self, text: &str) -> bool {
        self.disk.notes.iter().any(|note| note.contains(text))
    }

    /// The daemon with this life, if it still runs.
    pub(crate) fn daemon_of(&mut self, life: u32) -> Option<&mut Daemon> {
        self.daemon.as_mut().filter(|daemon| daemon.life == life)
    }
}

/// A host's state directory.
#[derive(Clone, Debug, Default)]
pub struct Disk {
    /// `cluster.toml` and `cluster.key`.
    pub member: Option<Member>,
    /// `machine.json`.
    pub saved: Saved,
    /// The journal's moves, oldest first.
    pub moves: Vec<MoveView>,
    /// The journal's notes, oldest first.
    pub notes: Vec<String>,
    /// What is on the host besides running guests, one line each.
    pub leftovers: Vec<String>,
    /// The moves that may have left something on their target: that target, whether the move has failed, and the definition that is new there.
    pub(crate) requested: BTreeMap<MoveId, (HostId, bool, Option<Definition>)>,
    /// The moves for which this host has made files that no guest has run on yet.
    pub(crate) made: BTreeMap<MoveId, GuestId>,
}

/// Counts over all daemons of a host.
#[derive(Clone, Copy, Debug, Default)]
pub struct Tally {
    /// The bytes that it has sent to other hosts, headers included.
    pub sent_bytes: u64,
    /// Frames that it has found to be forged or replayed.
    pub bad_frames: u32,
    /// How often it has taken another host for gone.
    pub peers_lost: u32,
    /// Guests that it has migrated away.
    pub moved: u32,
    /// Calls to libvirt to migrate a guest.
    pub migrations: u32,
    /// How often it has discarded what it was reading about a guest.
    pub read_again: u32,
}

/// A running trimtabd.
pub(crate) struct Daemon {
    pub(crate) controller: Controller,
    /// Tells it from all other daemons of the site, past and future.
    pub(crate) life: u32,
    /// The origin of its monotonic clock.
    pub(crate) started: MonoNs,
    pub(crate) libvirt: LibvirtState,
    /// The guests as it last heard of them.
    pub(crate) known: BTreeMap<GuestId, Known>,
    pub(crate) is_listed: bool,
    pub(crate) last_tick: Option<MonoNs>,
    /// When its controller is called for a timeout.
    pub(crate) timeout: Option<MonoNs>,
    pub(crate) frozen_until: MonoNs,
    pub(crate) is_stopping: bool,
    pub(crate) has_link: bool,
    pub(crate) peers: usize,
    pub(crate) clients: BTreeSet<Client>,
    pub(crate) withdrawn: BTreeSet<Ticket>,
    /// The requests of other hosts that hold a slot in its trimtab-link.
    pub(crate) unanswered: BTreeSet<u32>,
    /// When it has finished checking each request of a source.
    pub(crate) checks: BTreeMap<(HostId, u64), MonoNs>,
    pub(crate) entropy: RefCell<StdRng>,
}

/// What a daemon knows of a guest.
pub(crate) struct Known {
    pub(crate) guest: Arc<Guest>,
    pub(crate) number: u32,
    pub(crate) mark: Option<Mark>,
    /// libvirt tells nothing about a guest that is still coming.
    pub(crate) has_stats: bool,
    pub(crate) is_stopped: bool,
}
