//! The controller that sets cores aside for the threads that do the guests' I/O (docs/internals/TUNER.md).
//!
//! A trial decides whether there are such cores. Their number then follows the I/O, and guests that come later join the decision.
//!
//! A thread that serves a request runs for microseconds, but on a full host it may first wait for the end of a vCPU's time slice.
//! libvirt has no call for a vhost thread, so `emulatorpin` moves that with the emulator, provided that the host has the cpuset controller.
//! This has not been tried with a real vhost. Interrupts, the kernel's workers and vhost-user back ends are not moved.

use super::home_node::gain;
use super::seats::{Seats, home_node};
use super::{FAMILY, affinities, is_placed_as_a_whole, is_refit_due, role};
use crate::control::{Controller, Gain, Plan, Proof, Scope, Situation, Spec, Want, names, neediest, step};
use crate::decision::{Decision, Step};
use crate::host::{Guest, Host};
use crate::knob::KnobValue;
use crate::model::Baseline;
use crate::sample::ThreadRole;
use std::collections::BTreeMap;
use trimtab_base::topology::{Cpu, CpuSet};
use trimtab_base::units::MonoNs;

/// The recipe's name.
pub const RECIPE: &str = "service-cores";
/// At most one in this many CPUs is set aside.
const ONE_IN: usize = 4;
/// The load for which service cores are sized, and the loads between which their number stays.
const LOAD: f64 = 0.7;
const LOAD_LOW: f64 = 0.55;
const LOAD_HIGH: f64 = 0.85;

pub(super) const SPEC: Spec = Spec {
    recipe: Some(RECIPE),
    scope: Scope::Host,
    is_for: |guest| guest.finding.role.does_io(),
    ends_with_daemon: true,
    ..Spec::new::<ServiceCores>(Proof::Work)
};

#[derive(Default)]
struct ServiceCores {
    next_refit: MonoNs,
}

impl Controller for ServiceCores {
    fn propose(&self, host: &Host) -> Vec<Plan> {
        let may = host.wants_service_cores() && !is_placed_as_a_whole(host);
        may.then(|| plan(host, &Seats::of(host)))
            .flatten()
            .map(|plan| plan.within_limit(host))
            .into_iter()
            .collect()
    }

    fn want(&mut self, host: &mut Host, situation: &Situation<'_>) -> Vec<Want> {
        let Some(decision) = situation.kept.first() else {
            host.service_cpus = CpuSet::new();
            return Vec::new();
        };
        self.follow(host, situation, decision).unwrap_or_else(|why| {
            host.service_cpus = CpuSet::new();
            vec![Want::end(decision, why)]
        })
    }
}

impl ServiceCores {
    /// Resizes or extends the service cores, or says why there should be none any more.
    fn follow(
        &mut self,
        host: &mut Host,
        situation: &Situation<'_>,
        decision: &Decision,
    ) -> Result<Vec<Want>, &'static str> {
        if !host.wants_service_cores() {
            return Err("service cores are off");
        }
        why_useless(host, &size(host, &Seats::of(host), LOAD)).map_or(Ok(()), Err)?;
        if host.service_cpus.is_empty() {
            host.service_cpus = cpus_of(host, &decision.changes);
        }
        if !is_refit_due(host, situation, &mut self.next_refit) || situation.is_paused {
            return Ok(Vec::new());
        }
        // The trial's verdict holds for the load that it saw.
        if host.profile != decision.profile && is_in_the_way(host, &decision.changes) {
            return Err("under the present load they cost more than they bring");
        }
        let (cpus, steps) = refit(host);
        if cpus.len() > host.service_cpus.len() && harms(host, &steps) {
            return Err("more of them would push a guest below its floor");
        }
        let text = format!(
            "service cores: CPUs {} -> {cpus}, fitted to the I/O that there is now",
            host.service_cpus
        );
        let note = (cpus != host.service_cpus).then_some(Want::Note(None, text));
        host.service_cpus = cpus;
        Ok(note.into_iter().chain(steps.into_iter().map(Want::Value)).collect())
    }
}

/// Whether the model expects the guests to do better with the knobs as they were before these steps.
fn is_in_the_way(host: &Host, steps: &[Step]) -> bool {
    let back: Vec<Step> = steps.iter().map(|step| Step { to: step.from.clone(), ..step.clone() }).collect();
    Baseline::of(host).predict(host, &back).is_some_and(|then| then.gain(&host.score) > 0.0)
}

/// Whether the steps would push a guest that computes below its floor.
fn harms(host: &Host, steps: &[Step]) -> bool {
    let computes = |id| host.guests.get(&id).is_some_and(|guest| !guest.finding.role.does_io());
    Baseline::of(host).predict(host, steps).is_some_and(|then| then.harmed(&host.score).any(computes))
}

/// The plan, if a guest that does I/O is held back.
pub(super) fn plan(host: &Host, seats: &Seats) -> Option<Plan> {
    if !host.wants_service_cores() {
        return None;
    }
    let beneficiary = neediest(served(host).filter(|guest| host.may_tune(guest, FAMILY.name)))?.id;
    let cpus = size(host, seats, LOAD);
    if why_useless(host, &cpus).is_some() {
        return None;
    }
    let what = format!(
        "CPUs {cpus} only for the service threads of {}, the others for all vCPUs",
        names(served(host))
    );
    let steps = arrange(host, seats, &cpus);
    let gain = Gain::Modelled(gain(host, &steps));
    Some(Plan::new(FAMILY.name, RECIPE, beneficiary, steps, what).gaining(gain))
}

/// The guests that do I/O and whose threads Trimtab places.
fn served(host: &Host) -> impl Iterator<Item = &Guest> {
    let is_placed = |guest: &Guest| {
        host.may_tune(guest, FAMILY.name) || guest.knobs.all_held().any(|(knob, _)| role(*knob).is_some())
    };
    host.present().filter(move |guest| guest.is_counted() && guest.finding.role.does_io() && is_placed(guest))
}

/// The CPU time that the guest's service threads would use if they did not wait.
fn demand(guest: &Guest) -> f64 {
    let (run, wait) = guest.finding.features.service();
    (run / (1.0 - wait).max(0.25)).min(run + wait)
}

/// Why these service CPUs are of no use to the I/O that there is now.
fn why_useless(host: &Host, cpus: &CpuSet) -> Option<&'static str> {
    if served(host).next().is_none() {
        return Some("no guest does I/O any more");
    }
    let is_short = served(host).map(demand).sum::<f64>() >= cpus.len() as f64;
    is_short.then_some("the I/O needs more CPUs than can be set aside")
}

/// Whole cores that the I/O would load to at most `load`, on the nodes of its guests, within a quarter of the host.
fn size(host: &Host, seats: &Seats, load: f64) -> CpuSet {
    let mut free = free_cores(host, seats);
    let first = free.keys().next().copied().unwrap_or_default();
    // For each node: the demand, and the CPUs that it has got.
    let mut nodes: BTreeMap<u32, (f64, f64)> = BTreeMap::new();
    for guest in served(host) {
        let node = home_node(guest).filter(|node| free.contains_key(node)).unwrap_or(first);
        nodes.entry(node).or_default().0 += demand(guest);
    }
    let mut cpus = CpuSet::new();
    loop {
        let fill = |(demand, got): &(f64, f64)| demand / got.max(1e-9);
        let open = nodes.iter_mut().filter(|(node, usage)| {
            fill(usage) > load && free.get(node).is_some_and(|cores| cores.len() > 1)
        });
        let Some((node, (_, got))) = open.max_by(|a, b| fill(a.1).total_cmp(&fill(b.1))) else { return cpus };
        let core = free.get_mut(node).and_then(Vec::pop).unwrap_or_default();
        if cpus.len() + core.len() > host.topology.cpus.len() / ONE_IN {
            return cpus;
        }
        *got += core.len() as f64;
        cpus = cpus.or(&core);
    }
}

/// Each node's undedicated cores, to be taken from the end: slow ones first, then cache by cache.
fn free_cores(host: &Host, seats: &Seats) -> BTreeMap<u32, Vec<CpuSet>> {
    let mut cores: BTreeMap<_, CpuSet> = BTreeMap::new();
    for &Cpu { cpu, core, llc, node, .. } in host.topology.cpus.iter().filter(|c| seats.open.contains(c.cpu))
    {
        let speed = host.topology.slow.get(&cpu).copied().unwrap_or(u32::MAX);
        cores.entry((node, speed, llc, core)).or_default().extend([cpu]);
    }
    let mut nodes: BTreeMap<u32, Vec<CpuSet>> = BTreeMap::new();
    for ((node, ..), core) in cores.into_iter().rev() {
        nodes.entry(node).or_default().push(core);
    }
    nodes
}

/// The steps that put service threads on `cpus` and vCPUs elsewhere, both on their guest's node if it fits there. Threads
/// that have nothing to do are only moved if Trimtab has moved them before.
fn arrange(host: &Host, seats: &Seats, cpus: &CpuSet) -> Vec<Step> {
    let homes = seats.homes(host, cpus);
    let mut steps = Vec::new();
    for guest in host.present().filter(|guest| host.may_tune(guest, FAMILY.name)) {
        let open = seats.open_to(guest.id);
        let home = homes.get(&guest.id).unwrap_or(&open);
        let (serving, computing) = ([cpus.and(home), cpus.clone()], [home.minus(cpus), open.minus(cpus)]);
        for (knob, role, now) in affinities(guest) {
            let works = guest.is_counted() && (!role.is_service() || guest.finding.role.does_io());
            let bound = guest.knobs.original(knob).and_then(KnobValue::cpus);
            let Some(bound) = bound.filter(|_| works || guest.knobs.held(knob).is_some()) else { continue };
            let choices = if role.is_service() { &serving } else { &computing };
            let to = choices.iter().map(|cpus| cpus.and(bound)).find(|cpus| !cpus.is_empty());
            let to = to.unwrap_or_else(|| bound.clone());
            if to != *now {
                steps.extend(step(guest, knob, KnobValue::Cpus(to)));
            }
        }
    }
    steps
}

/// The service CPUs that these steps have set up, as far as they are still in force.
fn cpus_of(host: &Host, steps: &[Step]) -> CpuSet {
    let serving = steps.iter().filter(|step| role(step.knob).is_some_and(ThreadRole::is_service));
    serving.filter_map(|step| host.held(step)?.set.cpus()).fold(CpuSet::new(), |all, cpus| all.or(cpus))
}

/// The service CPUs for the I/O that there is now, and the steps that lead there.
fn refit(host: &Host) -> (CpuSet, Vec<Step>) {
    let (seats, now) = (Seats::of(host), &host.service_cpus);
    let is_lost = !now.is_subset(&seats.open) || now.len() > host.topology.cpus.len() / ONE_IN;
    let is_small = !size(host, &seats, LOAD_HIGH).is_subset(now);
    if is_lost || is_small || size(host, &seats, LOAD_LOW).len() < now.len() {
        let cpus = size(host, &seats, LOAD);
        let steps = arrange(host, &seats, &cpus);
        return (cpus, steps);
    }
    (now.clone(), arrange(host, &seats, now))
}
