//! How well a guest is doing. Decisions, probation, the gains and the reports all ask this module.
//!
//! This file says who is judged, and by which [`Measure`]s. [`GuestPair`] says which of them is a guest's work in a pair of blocks, and
//! [`harm`] how much it may lose.

mod harm;
mod measure;
mod pair;

pub(super) use harm::{Harm, harm};
pub(super) use measure::{Measure, Unit};
pub(super) use pair::{Compared, CpuTime, GuestPair, revise};

use crate::control::{Families, Kind, Proof, Resource};
use crate::decision::Decision;
use crate::figure::{Figure, FigureKind};
use crate::host::{Guest, Host};
use crate::identify::GuestRole;
use crate::identify::network::PROGRESS_PER_S;
use crate::reach;
use crate::spin::Coupling;
use crate::supervise::propose::{self, MIN_SPEEDUP};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use trimtab_base::units::GuestId;

/// The most vCPUs of guests that only may be spinning whose overlap one trial measures, which may cost 250 reads a second for each.
const WATCHED_VCPUS: u32 = 32;
/// The same with perf events, which need no reads between ticks.
const SAMPLED_VCPUS: u32 = 256;
/// A disk with fewer requests in flight does not set the pace of a guest whose vCPU never sleeps. Its bytes then say little: those of
/// PostgreSQL varied fiftyfold at a steady rate of transactions, as the guest read ahead and wrote back.
const INCIDENTAL_IN_FLIGHT: f64 = 0.2;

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
    /// How its vCPUs depend on each other, as far as was known at the start.
    pub(super) coupling: Coupling,
    /// In the order in which they tell its work. It must not suffer by any of them.
    pub(super) measures: Vec<Measure>,
    /// Its speed with the other kept changes that help it, over that without them.
    pub(super) granted: f64,
    /// The same by the tail of its waits.
    pub(super) granted_tail: f64,
    /// The program that it ran at the start.
    pub(super) program: u32,
    /// Its CPU time at the start, or its floor if that was less.
    pub(super) least: f64,
    /// Whether it works although it may seem idle: it serves few requests, or waits for a full link.
    pub(super) seems_idle: bool,
}

/// The guests that a change is judged on.
pub(super) type Subjects = BTreeMap<GuestId, Subject>;

/// The guests that a decision is for.
pub(super) fn gainers(host: &Host, families: Families, decision: &Decision) -> BTreeSet<GuestId> {
    let speeds = decision.guests.iter().map(|guest| (guest.guest, guest.before, guest.expected));
    let of = |kind| propose::gainers(host, decision.guest, kind, &decision.changes, speeds);
    families.kind_of(decision).map_or_else(|| [decision.guest].into(), of)
}

/// The subjects of these decisions among the `affected` guests. `kind` is that of the last one.
pub(super) fn subjects(
    host: &Host,
    families: Families,
    kind: Kind,
    decisions: &[&Decision],
    affected: &BTreeSet<GuestId>,
) -> Subjects {
    let guests = || affected.iter().filter_map(|id| host.guests.get(id));
    let (resource, moves_threads) =
        (kind.family.resource, reach::moves_threads(decisions.iter().flat_map(|decision| &decision.changes)));
    if decisions
        .iter()
        .filter_map(|decision| families.kind_of(decision))
        .any(|kind| matches!(kind.spec.proof, Proof::Energy))
    {
        let prompt = Measure { unit: Unit::Promptness, scale: 1.0 };
        let measures = |guest| [prompt].into_iter().chain(tail(guest)).collect();
        return guests()
            .map(|guest| (guest.id, Subject::new(guest, Side::Beside, measures(guest), 0.0)))
            .collect();
    }
    let gain: BTreeSet<GuestId> =
        decisions.iter().flat_map(|decision| gainers(host, families, decision)).collect();
    let lose = decisions
        .iter()
        .flat_map(|decision| &decision.guests)
        .filter(|guest| guest.expected <= guest.before - MIN_SPEEDUP);
    let changed = decisions.iter().flat_map(|decision| &decision.changes).map(|step| step.guest);
    let pay: BTreeSet<GuestId> = lose.map(|guest| guest.guest).chain(changed).collect();
    let side = |guest: &Guest| match (gain.contains(&guest.id), pay.contains(&guest.id)) {
        (true, _) => Side::Gains,
        // A service's latency is a limit for the change, and is not weighed against the others' work.
        (false, true) if !guest.serves() || resource != Resource::Cpu => Side::Pays,
        (false, _) => Side::Beside,
    };
    // A guest that was given a vCPU at its own wish can use it.
    let spins = |guest: &Guest| resource != Resource::Vcpus && guest.is_coupled();
    let mut spinners: Vec<&Guest> = guests().filter(|guest| spins(guest)).collect();
    spinners.sort_by_key(|guest| (Reverse(guest.is_mpi()), side(guest) as u8, guest.vcpus));
    let (mut vcpus, most) = (0, if host.can_sample() { SAMPLED_VCPUS } else { WATCHED_VCPUS });
    spinners.retain(|guest| {
        vcpus += guest.known_vcpus();
        guest.coupling() != Coupling::Unknown
            || (kind.coschedules() && side(guest) == Side::Gains)
            || vcpus <= most
    });
    let subject = |guest: &Guest| {
        let term = host.score.term(guest.id)?;
        let is_watched = spinners.iter().any(|spinner| spinner.id == guest.id);
        let together = spins(guest).then(|| together(guest, is_watched, moves_threads));
        let mut measures = measures(host, guest, resource, together);
        if let Some(work) = by_traffic(guest, resource, side(guest)) {
            // Spinning ranks may well get further with less CPU time.
            measures.retain(|measure| {
                measure.unit != work.unit && (measure.unit.is_io() || side(guest) != Side::Gains)
            });
            measures.insert(0, work);
        } else if kind.coschedules() && side(guest) == Side::Gains {
            guard_traffic(guest, &mut measures);
        }
        // Limits on a disk or a link are judged by what they share out.
        let is_shared = resource.is_device() && side(guest) != Side::Beside;
        if !is_shared {
            add_latency_and_figure(guest, &mut measures);
        }
        measures.extend(tail(guest).filter(|_| !measures.is_empty()));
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
            coupling: guest.coupling(),
            measures,
            least,
            seems_idle: guest.traffic.is_queued || guest.serves(),
            granted: 1.0 + guest.granted,
            granted_tail: 1.0 + guest.granted_tail,
            program: guest.spin.program,
        }
    }

    /// Whether the overlap of its vCPUs has to be measured.
    pub(super) fn is_watched(&self) -> bool {
        self.measures.iter().any(|measure| matches!(measure.unit, Unit::Together { is_watched: true, .. }))
    }
}

/// A service's CPU time, I/O and count of requests only follow its clients. Any other guest that answers clients and still sleeps
/// must not get slower to answer. The application's own figure comes before all that the host can see.
fn add_latency_and_figure(guest: &Guest, measures: &mut Vec<Measure>) {
    let features = &guest.finding.features;
    if guest.serves() {
        measures.clear();
    }
    if features.answers && features.busy_vcpus() == 0 {
        measures.push(Measure { unit: Unit::Latency, scale: 1.0 });
    }
    let tells =
        |figure: &Figure| figure.value > 0.0 && (figure.kind == FigureKind::Latency || !guest.serves());
    if let Some((figure, speed)) = features.figure.filter(tells).zip(guest.finding.speed) {
        measures.insert(
            0,
            Measure {
                unit: Unit::Own(figure.kind),
                scale: speed / measure::as_speed(figure.kind, figure.value),
            },
        );
    }
}

/// The guard of a guest whose tail must not grow, whether its vCPUs are busy or not.
fn tail(guest: &Guest) -> Option<Measure> {
    let target_us = guest.latency_target_ms().map(|ms| (1e3 * ms) as u32);
    guest.finding.features.has_tail.then_some(Measure { unit: Unit::Tail { target_us }, scale: 1.0 })
}

/// A gang's traffic may be logs and files at any rate, so turns need not raise it. But it may also be the messages of a job whose other
/// nodes are not known, so they must not lower it.
fn guard_traffic(guest: &Guest, measures: &mut Vec<Measure>) {
    measures.retain(|measure| measure.unit != Unit::Network);
    let sent =
        guest.finding.features.sent_bps.filter(|bps| *bps > 0.0 && guest.traffic.packets >= PROGRESS_PER_S);
    measures.extend(sent.map(|bps| Measure { unit: Unit::Progress, scale: 1.0 / bps }));
}

fn together(guest: &Guest, is_watched: bool, is_placed: bool) -> Measure {
    let features = &guest.finding.features;
    let pace = features.instructions_per_s.filter(|_| is_placed).map(|per_s| per_s / features.vcpu().0);
    let pace = pace.filter(|pace| pace.is_normal());
    Measure {
        unit: Unit::Together { is_watched, by_instructions: pace.is_some() },
        scale: 1.0 / pace.unwrap_or(1.0),
    }
}

/// The guest's work if its traffic shows that: it is a node of a job, or gains or pays by limits on its link.
fn by_traffic(guest: &Guest, resource: Resource, side: Side) -> Option<Measure> {
    let features = &guest.finding.features;
    let (unit, rate) = if resource == Resource::Link && side != Side::Beside {
        (Unit::Network, features.net_bps)
    } else {
        (Unit::Progress, features.sent_bps.filter(|_| guest.shows_progress()))
    };
    Some(Measure { unit, scale: guest.finding.speed? / rate.filter(|rate| *rate > 0.0)? })
}

/// What the guest is there for comes first: its dominant I/O, else the time in which its vCPUs run `together`, else their work.
fn measures(host: &Host, guest: &Guest, resource: Resource, together: Option<Measure>) -> Vec<Measure> {
    let (features, config) = (&guest.finding.features, &host.config.identify);
    let measure = |unit: Unit, rate: Option<f64>| {
        let speed = if unit.is_cpu() && features.spinning > 0.0 {
            guest.finding.cpu_speed()
        } else {
            guest.finding.speed
        };
        Some(Measure { unit, scale: speed? / rate.filter(|rate| *rate > 0.0)? })
    };
    let bytes = |bps: Option<f64>| bps.unwrap_or_default() / (config.io_min_kib_per_s * 1024.0);
    let disk = bytes(features.disk_bps).max(features.ops_per_s.unwrap_or_default() / config.io_min_ops_per_s);
    let is_incidental = features.busy_vcpus() > 0
        && features.in_flight.is_some_and(|requests| requests < INCIDENTAL_IN_FLIGHT);
    let io = if bytes(features.net_bps) > disk {
        measure(Unit::Network, features.net_bps)
    } else if is_incidental && resource == Resource::Cpu {
        None
    } else {
        measure(Unit::Disk, features.disk_bps).or_else(|| measure(Unit::Requests, features.ops_per_s))
    };
    let io = io.filter(|_| guest.finding.role.does_io());
    let computes = guest.finding.role != GuestRole::Io || io.is_none();
    let cpu = measure(Unit::Instructions, features.instructions_per_s)
        .or_else(|| measure(Unit::Cpu, Some(features.vcpu().0)));
    io.into_iter().chain(together).chain(cpu.filter(|_| computes)).collect()
}
