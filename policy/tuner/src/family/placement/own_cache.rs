//! The plans of the placement family for a guest that loses speed to shared cores and caches (docs/internals/algorithms/placement.md).
//!
//! CPU time does not show that loss, so they are made only where instructions are counted.

use super::seats::Seats;
use super::{SPEC, affinities, near_memory, place};
use crate::decision::Step;
use crate::family::{Plan, names, step};
use crate::host::{Guest, Host};
use crate::knob::KnobValue;
use std::collections::BTreeMap;
use trimtab_base::topology::CpuSet;

/// The recipe that gives a guest last-level caches of its own.
const OWN_CACHE: &str = "own-cache";
/// The recipe that gives each of its vCPUs a core with all its threads.
const OWN_CORES: &str = "own-cores";
/// The guests that cause this part of the others' cache misses have to leave a cache.
const MISSES_MOVED: f64 = 0.9;

/// The plans for the guest that loses most.
pub(super) fn plans(host: &Host, seats: &Seats) -> Vec<Plan> {
    let suffers = |guest: &&Guest| {
        let is_seen = guest.finding.features.counts_instructions && host.may_tune(guest, SPEC.name);
        is_seen
            && guest.is_counted()
            && guest.finding.lost.cache * 100.0 >= host.config.identify.contention_pct
    };
    let loss = |guest: &Guest| f64::from(guest.weight()) * guest.finding.lost.cache;
    let Some(victim) = host.present().filter(suffers).max_by(|a, b| loss(a).total_cmp(&loss(b))) else {
        return Vec::new();
    };
    let mut others: Vec<&Guest> = host.present().filter(|it| it.id != victim.id && it.is_counted()).collect();
    let open = seats.open_to(victim.id).and(&near_memory(host, victim));
    let mut plans = Vec::new();
    let mut add = |recipe, cpus: Option<CpuSet>, others: &[&Guest], what: &str| {
        let Some(cpus) = cpus else { return };
        let away: Vec<Step> = others.iter().flat_map(|guest| leave(host, guest, &cpus)).collect();
        let moved = names(others.iter().copied().filter(|guest| away.iter().any(|it| it.guest == guest.id)));
        let what = format!("it gets {what}, CPUs {cpus}, which {moved} may no longer use");
        if !away.is_empty() {
            let steps = [away, place(victim, |role| (!role.is_service()).then_some(&cpus))].concat();
            plans.push(Plan::new(&SPEC, recipe, victim.id, steps, what));
        }
    };
    if victim.finding.features.shared_cores > 0.0 {
        add(OWN_CORES, choose(host, victim, &open, |cpu| cpu.core), &others, "whole cores");
    }
    if victim.finding.features.lost_to_misses() > 0.0 {
        let misses = |guest: &Guest| guest.finding.features.misses_per_s.unwrap_or_default();
        others.sort_by(|a, b| misses(b).total_cmp(&misses(a)));
        let mut left = MISSES_MOVED * others.iter().map(|guest| misses(guest)).sum::<f64>();
        others.retain(|guest| {
            let is_needed = left > 0.0;
            left -= misses(guest);
            is_needed
        });
        add(OWN_CACHE, choose(host, victim, &open, |cpu| cpu.llc), &others, "a cache of its own");
    }
    plans
}

/// The least busy cores or caches within `open` that have a core for each of the guest's vCPUs; `None` if nothing would be left.
fn choose(
    host: &Host,
    guest: &Guest,
    open: &CpuSet,
    domain: fn(&trimtab_base::topology::Cpu) -> u32,
) -> Option<CpuSet> {
    let bounds = affinities(guest).filter(|(_, role, _)| !role.is_service());
    let bound = bounds
        .filter_map(|(knob, ..)| guest.knobs.original(knob)?.cpus())
        .fold(CpuSet::new(), |all, it| all.or(it));
    let mut domains: BTreeMap<(u32, u32), CpuSet> = BTreeMap::new();
    for cpu in host.topology.cpus.iter().filter(|it| open.contains(it.cpu) && bound.contains(it.cpu)) {
        domains.entry((cpu.llc, domain(cpu))).or_default().extend([cpu.cpu]);
    }
    let busy = |llc: u32| {
        let cpus = host.topology.cpus.iter().filter(|it| it.llc == llc);
        (10.0 * cpus.filter_map(|it| host.busy.get(&it.cpu)).sum::<f64>()) as u32
    };
    let mut domains: Vec<((u32, u32), CpuSet)> = domains.into_iter().collect();
    domains.sort_by_cached_key(|((llc, _), _)| (busy(*llc), *llc));
    let mut taken = CpuSet::new();
    for (_, cpus) in domains {
        taken = taken.or(&cpus);
        if host.topology.cores_in(&taken) >= guest.known_vcpus() as usize {
            return (taken != host.cpus()).then_some(taken);
        }
    }
    None
}

/// The steps that keep a guest's vCPUs off these CPUs, where that leaves them any.
fn leave(host: &Host, guest: &Guest, cpus: &CpuSet) -> Vec<Step> {
    let vcpus =
        affinities(guest).filter(|(_, role, _)| !role.is_service() && host.may_tune(guest, SPEC.name));
    let rest = |now: &CpuSet| Some(now.and(&host.cpus()).minus(cpus)).filter(|rest| !rest.is_empty());
    let there = vcpus.filter(|(.., now)| !now.and(cpus).is_empty());
    there.filter_map(|(knob, _, now)| step(guest, knob, KnobValue::Cpus(rest(now)?))).collect()
}

/// The relative gain of the objective if the plan's guest gets back what it loses to sharing; 0 for other recipes.
pub(super) fn gain(host: &Host, plan: &Plan) -> f64 {
    let guest = host.guests.get(&plan.beneficiary).zip(host.score.term(plan.beneficiary));
    let Some((guest, term)) = guest else { return 0.0 };
    let features = &guest.finding.features;
    let back = match plan.recipe.as_str() {
        OWN_CACHE => features.lost_to_misses(),
        OWN_CORES => features.lost_to_siblings(),
        _ => return 0.0,
    };
    back / (1.0 - back) * term.worth() / host.score.worth().max(1e-9)
}
