//! The plan of the placement family that keeps guests on the NUMA node of their PCI device or memory
//! (docs/internals/algorithms/large-hosts.md).

use super::seats::{Seats, home_node};
use super::{SPEC, affinities, layout, role};
use crate::decision::Step;
use crate::family::{Plan, names, step};
use crate::host::{Guest, Host};
use crate::knob::KnobValue;
use crate::objective::Term;
use crate::trial::mean;
use std::collections::{BTreeMap, BTreeSet};
use trimtab_base::topology::CpuSet;
use trimtab_base::units::GuestId;

/// The recipe's name.
pub const RECIPE: &str = "home-node";
/// How much longer work takes on a node other than that of the memory or PCI device (docs/internals/algorithms/simulator.md).
pub(crate) const REMOTE_COST: f64 = 0.2;

/// The plan for as many guests as one decision may change, those that gain most first.
pub(super) fn plan(host: &Host, seats: &Seats) -> Option<Plan> {
    if layout::replaces_trials(host) {
        return None;
    }
    let mut strays: Vec<(&Guest, Vec<Step>, f64)> = Vec::new();
    for (id, cpus) in seats.homes(host, &CpuSet::new()) {
        let guest = host.guests.get(&id).filter(|it| it.is_counted() && host.may_tune(it, SPEC.name));
        let Some(guest) = guest else { continue };
        let steps = confine(guest, &cpus, &host.cpus());
        let gain = gain(host, &steps);
        strays.extend((gain > 0.0).then_some((guest, steps, gain)));
    }
    strays.sort_by(|a, b| b.2.total_cmp(&a.2));
    let (limit, mut changes) = (host.max_changes(), 0);
    strays.retain(|(_, steps, _)| {
        let fits = changes + steps.len() <= limit;
        changes += if fits { steps.len() } else { 0 };
        fits
    });
    let beneficiary = strays.first()?.0.id;
    let names = names(strays.iter().map(|(guest, ..)| *guest));
    let what =
        format!("All threads of {names} go to the NUMA node that has their PCI device or their memory");
    Some(Plan::new(&SPEC, RECIPE, beneficiary, strays.into_iter().flat_map(|it| it.1).collect(), what))
}

/// Steps for the guest's threads that may run outside `home`.
fn confine(guest: &Guest, home: &CpuSet, usable: &CpuSet) -> Vec<Step> {
    let outside = affinities(guest).filter(|(.., cpus)| !cpus.and(usable).is_subset(home));
    let inside = |knob| Some(guest.knobs.original(knob)?.cpus()?.and(home)).filter(|cpus| !cpus.is_empty());
    outside.filter_map(|(knob, ..)| step(guest, knob, KnobValue::Cpus(inside(knob)?))).collect()
}

/// The relative gain of the objective from running nearer to cards and memory, as far as a trial could see it. CPU time
/// stays the same, so it only shows in throughput or instructions.
pub(super) fn gain(host: &Host, steps: &[Step]) -> f64 {
    let mut nearer: BTreeMap<GuestId, f64> = BTreeMap::new();
    let vcpus: Vec<&Step> =
        steps.iter().filter(|it| role(it.knob).is_some_and(|r| !r.is_service())).collect();
    for alike in vcpus.chunk_by(|a, b| (a.guest, &a.from, &a.to) == (b.guest, &b.from, &b.to)) {
        let step = alike[0];
        let Some(guest) = host.guests.get(&step.guest).filter(|it| home_node(it).is_some()) else { continue };
        if guest.finding.role.does_io() || guest.finding.features.counts_instructions {
            let near = |value: &KnobValue| value.cpus().map_or(0.0, |cpus| nearness(host, guest, cpus));
            let vcpus = f64::from(guest.vcpus.unwrap_or(1).max(1));
            *nearer.entry(guest.id).or_default() +=
                (near(&step.to) - near(&step.from)) * alike.len() as f64 / vcpus;
        }
    }
    let worth = |id: GuestId| host.score.term(id).map_or(0.0, Term::worth);
    let all = host.score.worth();
    REMOTE_COST * nearer.into_iter().map(|(id, part)| part * worth(id)).sum::<f64>() / all.max(1e-9)
}

/// The mean of [`Guest::nearness`] over these CPUs.
fn nearness(host: &Host, guest: &Guest, cpus: &CpuSet) -> f64 {
    let cpus = host.topology.cpus.iter().filter(|cpu| cpus.contains(cpu.cpu));
    mean(cpus.map(|cpu| guest.nearness(cpu.node))).unwrap_or_default()
}

/// Whether there is a plan. Guests that run far from their memory wait for nothing, so no bottleneck
/// reveals them.
pub(crate) fn is_worthwhile(host: &Host) -> bool {
    host.present().any(|guest| home_node(guest).is_some()) && plan(host, &Seats::of(host)).is_some()
}

/// Those of a kept decision's steps whose guest no longer fits on that node, or has its memory elsewhere now.
pub(crate) fn outgrown<'s>(host: &Host, steps: &[&'s Step]) -> Vec<&'s Step> {
    let homes = Seats::of(host).homes(host, &CpuSet::new());
    let fits =
        |step: &Step| homes.get(&step.guest).zip(step.to.cpus()).is_some_and(|(h, to)| to.is_subset(h));
    // After a restart, it takes a while until a guest's memory has been located.
    let is_located = |id: &GuestId| {
        host.guests.get(id).is_some_and(|it| !it.memory.is_empty() || it.card_node().is_some())
    };
    let guests: BTreeSet<GuestId> =
        steps.iter().filter(|step| !fits(step)).map(|step| step.guest).filter(is_located).collect();
    steps.iter().copied().filter(|step| guests.contains(&step.guest)).collect()
}
