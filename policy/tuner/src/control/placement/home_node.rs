//! The controller that keeps guests on the NUMA node of their PCI device or memory.
//!
//! It moves threads, not memory. A vCPU that neither sleeps nor waits stays on its node when a trial lifts its pin, so it needs a layout.

use super::seats::{Seats, home_node};
use super::{FAMILY, affinities, is_placed_as_a_whole, is_refit_due, layout, role, strays};
use crate::control::{Controller, Gain, Plan, Proof, Scope, Situation, Spec, Want, names, step};
use crate::decision::Step;
use crate::host::{Guest, Host};
use crate::knob::KnobValue;
use crate::locality::REMOTE_COST;
use crate::trial::mean;
use std::collections::{BTreeMap, BTreeSet};
use trimtab_base::topology::CpuSet;
use trimtab_base::units::{GuestId, MonoNs};

/// The recipe's name.
pub const RECIPE: &str = "home-node";

pub(super) const SPEC: Spec = Spec {
    recipe: Some(RECIPE),
    scope: Scope::Host,
    is_for: |_| true,
    ..Spec::new::<HomeNode>(Proof::Locality)
};

#[derive(Default)]
struct HomeNode {
    next_refit: MonoNs,
}

impl Controller for HomeNode {
    fn propose(&self, host: &Host) -> Vec<Plan> {
        let plan = (!is_placed_as_a_whole(host)).then(|| plan(host, &Seats::of(host))).flatten();
        plan.filter(|plan| strays(host, &plan.steps).next().is_none()).into_iter().collect()
    }

    /// Frees the guests that no longer fit on the node to which they were confined.
    fn want(&mut self, host: &mut Host, situation: &Situation<'_>) -> Vec<Want> {
        if !host.service_cpus.is_empty() || !is_refit_due(host, situation, &mut self.next_refit) {
            return Vec::new();
        }
        let mut in_force = Vec::new();
        for decision in &situation.kept {
            in_force.extend(decision.changes.iter().filter(|step| {
                let guest = host.guests.get(&step.guest).filter(|guest| host.is_present(guest));
                guest.and_then(|guest| guest.knobs.owner(step.knob)?.decision) == Some(decision.id)
            }));
        }
        let mut wants = Vec::new();
        for of_guest in outgrown(host, &in_force).chunk_by(|a, b| a.guest == b.guest) {
            let text =
                format!("{} no longer fits on its NUMA node, and may leave it", of_guest[0].guest_name);
            wants.push(Want::Note(Some(of_guest[0].guest), text));
            let why = "its guests no longer fit on their NUMA nodes";
            wants.extend(of_guest.iter().map(|step| Want::release(step.guest, step.knob, why)));
        }
        wants
    }
}

/// The plan for as many guests as one decision may change, those that gain most first.
fn plan(host: &Host, seats: &Seats) -> Option<Plan> {
    if layout::replaces_trials(host) {
        return None;
    }
    let mut strays: Vec<(&Guest, Vec<Step>, f64)> = Vec::new();
    for (id, cpus) in seats.homes(host, &CpuSet::new()) {
        let guest =
            host.guests.get(&id).filter(|guest| guest.is_counted() && host.may_tune(guest, FAMILY.name));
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
    let steps: Vec<Step> = strays.into_iter().flat_map(|(_, steps, _)| steps).collect();
    let gain = Gain::Modelled(gain(host, &steps));
    Some(Plan::new(FAMILY.name, RECIPE, beneficiary, steps, what).gaining(gain))
}

/// Steps for the guest's threads that may run outside `home`.
fn confine(guest: &Guest, home: &CpuSet, usable: &CpuSet) -> Vec<Step> {
    let outside = affinities(guest).filter(|(.., cpus)| !cpus.and(usable).is_subset(home));
    let inside = |knob| Some(guest.knobs.original(knob)?.cpus()?.and(home)).filter(|cpus| !cpus.is_empty());
    outside.filter_map(|(knob, ..)| step(guest, knob, KnobValue::Cpus(inside(knob)?))).collect()
}

/// What the objective gains from running nearer to cards and memory, as far as a trial could see it. CPU time
/// stays the same, so it only shows in throughput or instructions.
pub(super) fn gain(host: &Host, steps: &[Step]) -> f64 {
    let mut nearer: BTreeMap<GuestId, f64> = BTreeMap::new();
    let vcpus: Vec<&Step> =
        steps.iter().filter(|step| role(step.knob).is_some_and(|r| !r.is_service())).collect();
    for alike in vcpus.chunk_by(|a, b| (a.guest, &a.from, &a.to) == (b.guest, &b.from, &b.to)) {
        let step = alike[0];
        let Some(guest) = host.guests.get(&step.guest).filter(|guest| home_node(guest).is_some()) else {
            continue;
        };
        if guest.finding.role.does_io() || guest.finding.features.counts_instructions {
            let near = |value: &KnobValue| value.cpus().map_or(0.0, |cpus| nearness(host, guest, cpus));
            let vcpus = f64::from(guest.vcpus.unwrap_or(1).max(1));
            *nearer.entry(guest.id).or_default() +=
                (near(&step.to) - near(&step.from)) * alike.len() as f64 / vcpus;
        }
    }
    REMOTE_COST * nearer.into_iter().map(|(id, part)| part * host.worth(id)).sum::<f64>()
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
fn outgrown<'s>(host: &Host, steps: &[&'s Step]) -> Vec<&'s Step> {
    if steps.is_empty() {
        return Vec::new();
    }
    let homes = Seats::of(host).homes(host, &CpuSet::new());
    let fits =
        |step: &Step| homes.get(&step.guest).zip(step.to.cpus()).is_some_and(|(h, to)| to.is_subset(h));
    // After a restart, it takes a while until a guest's memory has been located.
    let is_located = |id: &GuestId| {
        host.guests.get(id).is_some_and(|guest| !guest.memory.is_empty() || guest.card_node().is_some())
    };
    let guests: BTreeSet<GuestId> =
        steps.iter().filter(|step| !fits(step)).map(|step| step.guest).filter(is_located).collect();
    steps.iter().copied().filter(|step| guests.contains(&step.guest)).collect()
}
