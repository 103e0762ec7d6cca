//! Whose work a change is judged on, and how that work is measured.

use crate::decision::Decision;
use crate::family::{Families, Spec};
use crate::host::{Guest, Host};
use crate::identify::GuestRole;
use crate::identify::features::Point;
use crate::propose::{self, MIN_SPEEDUP};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use trimtab_base::units::{GuestId, MonoNs};

/// Less overlap counts as this much, like the lowest speed. A job that has none could not be compared with itself.
const TOGETHER_MIN: f64 = 0.01;
/// The most vCPUs of unmarked guests whose overlap one trial measures, which may cost 250 reads a second for each.
const WATCHED_VCPUS: u32 = 32;

/// How a guest's work is measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Unit {
    /// Bytes to and from disks.
    Disk,
    /// Disk requests (a guest that only flushes moves no bytes).
    Requests,
    /// Bytes over the network.
    Network,
    /// Bytes that a node sends, which grow as fast as its job advances. Packets would not do: the slower the job, the more of them
    /// are mere acknowledgements.
    Progress,
    /// Time in which all vCPUs run at once. Unless it `is_watched`, they are taken to be scheduled independently. `by_instructions`
    /// multiplies it by the instructions of a CPU second, which is all that shows a better core, cache or memory node.
    Together { is_watched: bool, by_instructions: bool },
    /// Instructions.
    Instructions,
    /// CPU time of the vCPUs.
    Cpu,
    /// The time in which an idle guest waits for no CPU.
    Promptness,
}

impl Unit {
    /// The work in one tick. Statistics of I/O can span several ticks, and count only if they begin after `since`.
    pub(super) fn of(self, p: &Point, since: MonoNs) -> Option<f64> {
        let io = |rate: Option<f64>| rate.filter(|_| p.stats_from.is_none_or(|from| from >= since));
        match self {
            Self::Disk => io(p.disk_bps),
            Self::Requests => io(p.ops_per_s),
            Self::Network => io(p.net_bps),
            Self::Progress => io(p.sent_bps),
            Self::Together { is_watched, by_instructions } => {
                let vcpus = p.roles.iter().filter(|load| !load.role.is_service());
                let together = if is_watched { p.together? } else { vcpus.map(|load| load.run).product() };
                let pace = if by_instructions { p.instructions_per_s? / p.vcpu_run.max(1e-9) } else { 1.0 };
                Some(together.max(TOGETHER_MIN) * pace)
            }
            Self::Instructions => p.instructions_per_s,
            Self::Cpu => Some(p.vcpu_run),
            Self::Promptness => Some(1.0 - p.roles.iter().map(|load| load.wait).sum::<f64>()),
        }
    }

    /// Whether it is the time in which all vCPUs run.
    pub(super) fn is_together(self) -> bool {
        matches!(self, Self::Together { .. })
    }

    /// Whether it is time on a CPU, which does not show how fast that CPU is.
    pub(super) fn is_time(self) -> bool {
        matches!(self, Self::Cpu | Self::Together { by_instructions: false, .. })
    }

    /// Whether it comes from libvirt's statistics, which may be rare.
    pub(super) fn is_io(self) -> bool {
        matches!(self, Self::Disk | Self::Requests | Self::Network | Self::Progress)
    }
}

/// One measure of a guest's work.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Measure {
    pub(super) unit: Unit,
    /// Turns the work into a speed relative to running alone.
    pub(super) scale: f64,
}

impl Measure {
    /// Describes the speeds without and with a change in the measure's own unit.
    pub(super) fn describe(self, name: &str, off: f64, on: f64) -> String {
        let (was, is) = (off / self.scale, on / self.scale);
        match self.unit {
            Unit::Disk => format!("{name} {:.1} -> {:.1} MB/s", was / 1e6, is / 1e6),
            Unit::Network if was.max(is) < 1e5 => {
                format!("{name} {:.1} -> {:.1} kB/s of network", was / 1e3, is / 1e3)
            }
            Unit::Progress => format!("{name} sends {:.1} -> {:.1} kB/s", was / 1e3, is / 1e3),
            Unit::Network => format!("{name} {:.1} -> {:.1} MB/s of network", was / 1e6, is / 1e6),
            Unit::Requests => format!("{name} {was:.0} -> {is:.0} requests/s"),
            Unit::Together { by_instructions: true, .. } => {
                format!("{name} {:+.0} %", (on / off - 1.0) * 100.0)
            }
            Unit::Together { .. } => {
                format!("all vCPUs of {name} at once {:.0} -> {:.0} % of the time", was * 100.0, is * 100.0)
            }
            Unit::Instructions => format!("{name} {:.2} -> {:.2} G instructions/s", was / 1e9, is / 1e9),
            Unit::Cpu => format!("{name} {was:.2} -> {is:.2} CPU"),
            Unit::Promptness => {
                format!("{name} waits {:.1} -> {:.1} %", (1.0 - was) * 100.0, (1.0 - is) * 100.0)
            }
        }
    }
}

/// What a change is expected to mean to a guest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Side {
    /// The change is for it.
    Gains,
    /// Its knobs are turned, or the model expects it to lose.
    Pays,
    /// It only shares cores, a cache or a device with the others.
    Beside,
}

/// A guest that a change is judged on.
#[derive(Clone, Debug)]
pub(super) struct Subject {
    pub(super) name: String,
    pub(super) weight: u32,
    pub(super) vcpus: u32,
    pub(super) role: GuestRole,
    pub(super) side: Side,
    /// Whether it is known to spin, so that only the time together is its work.
    pub(super) spins: bool,
    /// The first is its work. It must not suffer by any of them.
    pub(super) measures: Vec<Measure>,
    /// Its CPU time at the start, or its floor if that was less.
    pub(super) least: f64,
    /// Whether it works although it seems idle, because it waits for a full link.
    pub(super) is_queued: bool,
}

/// The guests that a change is judged on.
pub(super) type Subjects = BTreeMap<GuestId, Subject>;

/// The guests that a decision is for.
pub(super) fn gainers(host: &Host, families: Families, decision: &Decision) -> BTreeSet<GuestId> {
    let speeds = decision.guests.iter().map(|it| (it.guest, it.before, it.expected));
    propose::gainers(host, decision.guest, families.recipe(&decision.recipe), &decision.changes, speeds)
}

/// The subjects of these decisions among the `affected` guests. `family` is that of the last one.
pub(super) fn subjects(
    host: &Host,
    families: Families,
    family: &Spec,
    decisions: &[&Decision],
    affected: &BTreeSet<GuestId>,
) -> Subjects {
    let guests = || affected.iter().filter_map(|id| host.guests.get(id));
    if decisions.iter().any(|decision| families.recipe(&decision.recipe).saves_energy) {
        let measures = vec![Measure { unit: Unit::Promptness, scale: 1.0 }];
        return guests()
            .map(|guest| (guest.id, Subject::new(guest, Side::Beside, measures.clone(), 0.0)))
            .collect();
    }
    let gain: BTreeSet<GuestId> =
        decisions.iter().flat_map(|decision| gainers(host, families, decision)).collect();
    let lose = decisions.iter().flat_map(|it| &it.guests).filter(|it| it.expected <= it.before - MIN_SPEEDUP);
    let changed = decisions.iter().flat_map(|it| &it.changes).map(|step| step.guest);
    let pay: BTreeSet<GuestId> = lose.map(|it| it.guest).chain(changed).collect();
    let side = |guest: &Guest| match (gain.contains(&guest.id), pay.contains(&guest.id)) {
        (true, _) => Side::Gains,
        (false, true) => Side::Pays,
        (false, false) => Side::Beside,
    };
    // A guest that was given a vCPU at its own wish can use it.
    let spins = |guest: &Guest| !family.is_one_way && (guest.may_spin() || is_gang(guest));
    let mut spinners: Vec<&Guest> = guests().filter(|guest| spins(guest)).collect();
    spinners.sort_by_key(|guest| (Reverse(guest.is_mpi()), side(guest) as u8, guest.vcpus));
    let mut vcpus = 0;
    spinners.retain(|guest| {
        vcpus += guest.known_vcpus();
        guest.meta.gang || vcpus <= WATCHED_VCPUS
    });
    let subject = |guest: &Guest| {
        let term = host.score.term(guest.id)?;
        let is_watched = spinners.iter().any(|it| it.id == guest.id);
        let together = spins(guest).then(|| together(guest, is_watched, family.moves_threads));
        let mut measures = measures(host, guest, together);
        if let Some(work) = by_traffic(guest, family, side(guest)) {
            // Spinning ranks may well get further with less CPU time.
            measures.retain(|it| it.unit != work.unit && (it.unit.is_io() || side(guest) != Side::Gains));
            measures.insert(0, work);
        }
        let least = term.run.min(term.floor);
        (!measures.is_empty()).then(|| (guest.id, Subject::new(guest, side(guest), measures, least)))
    };
    guests().filter_map(subject).collect()
}

impl Subject {
    fn new(guest: &Guest, side: Side, measures: Vec<Measure>, least: f64) -> Self {
        let (name, role) = (guest.name.clone(), guest.finding.role);
        Self {
            name,
            weight: guest.weight(),
            vcpus: guest.known_vcpus(),
            role,
            side,
            spins: is_gang(guest),
            measures,
            least,
            is_queued: guest.traffic.is_queued,
        }
    }

    /// Whether the overlap of its vCPUs has to be measured.
    pub(super) fn is_watched(&self) -> bool {
        self.measures.iter().any(|it| matches!(it.unit, Unit::Together { is_watched: true, .. }))
    }
}

fn is_gang(guest: &Guest) -> bool {
    guest.meta.gang && guest.known_vcpus() > 1 && guest.finding.role != GuestRole::Io
}

fn together(guest: &Guest, is_watched: bool, is_placed: bool) -> Measure {
    let features = &guest.finding.features;
    let pace = features.instructions_per_s.filter(|_| is_placed).map(|it| it / features.vcpu().0);
    let pace = pace.filter(|pace| pace.is_normal());
    Measure {
        unit: Unit::Together { is_watched, by_instructions: pace.is_some() },
        scale: 1.0 / pace.unwrap_or(1.0),
    }
}

/// The guest's work if its traffic shows that: it is a node of a job, or gains or pays by limits on its link.
fn by_traffic(guest: &Guest, family: &Spec, side: Side) -> Option<Measure> {
    let features = &guest.finding.features;
    let (unit, rate) = if family.shares_link && side != Side::Beside {
        (Unit::Network, features.net_bps)
    } else {
        (Unit::Progress, features.sent_bps.filter(|_| guest.shows_progress()))
    };
    Some(Measure { unit, scale: guest.finding.speed? / rate.filter(|rate| *rate > 0.0)? })
}

/// What the guest is there for comes first: its dominant I/O, else the time in which its vCPUs run `together`, else their work.
fn measures(host: &Host, guest: &Guest, together: Option<Measure>) -> Vec<Measure> {
    let (features, config) = (&guest.finding.features, &host.config.identify);
    let measure = |unit, rate: Option<f64>| {
        Some(Measure { unit, scale: guest.finding.speed? / rate.filter(|rate| *rate > 0.0)? })
    };
    let bytes = |bps: Option<f64>| bps.unwrap_or_default() / (config.io_min_kib_per_s * 1024.0);
    let disk = bytes(features.disk_bps).max(features.ops_per_s.unwrap_or_default() / config.io_min_ops_per_s);
    let io = if bytes(features.net_bps) > disk {
        measure(Unit::Network, features.net_bps)
    } else {
        measure(Unit::Disk, features.disk_bps).or_else(|| measure(Unit::Requests, features.ops_per_s))
    };
    let io = io.filter(|_| guest.finding.role.does_io());
    let computes = guest.finding.role != GuestRole::Io || io.is_none();
    let cpu = measure(Unit::Instructions, features.instructions_per_s)
        .or_else(|| measure(Unit::Cpu, Some(features.vcpu().0)));
    io.into_iter().chain(together).chain(cpu.filter(|_| computes)).collect()
}
