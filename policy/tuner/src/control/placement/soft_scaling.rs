//! The controller that gathers idle guests on few cores, so that the others can sleep deeply.
//!
//! It saves energy, not time, and ends as soon as one of those guests works.

use super::{FAMILY, affinities, near_memory};
use crate::control::{Controller, Plan, Proof, Scope, Situation, Spec, Want, names, step};
use crate::decision::Decision;
use crate::host::{Guest, Host};
use crate::knob::KnobValue;
use crate::rates::Rates;
use std::collections::BTreeSet;
use trimtab_base::topology::{Cpu, CpuSet};
use trimtab_base::units::MonoNs;

/// The recipe's name.
pub const RECIPE: &str = "gather-idle";
/// The load up to which the chosen cores are filled.
const MAX_LOAD: f64 = 0.1;
/// The pause between two attempts.
const RETRY_MS: u64 = 3_600_000;
/// A guest that wants this many CPUs in one tick has begun to work.
const WORKING: f64 = 0.25;

pub(super) const SPEC: Spec = Spec {
    recipe: Some(RECIPE),
    scope: Scope::Host,
    ends_with_daemon: true,
    ..Spec::new::<SoftScaling>(Proof::Energy)
};

#[derive(Default)]
struct SoftScaling {
    /// Whether a trial could begin as far as the last tick shows.
    is_free: bool,
    retry_at: MonoNs,
}

impl Controller for SoftScaling {
    fn propose(&self, host: &Host) -> Vec<Plan> {
        let is_new = |guest: &Guest| host.now.ms_since(guest.stable_since) < host.config.trial.before_ms;
        // A guest that needs help comes first.
        let may = self.is_free && !host.present().any(|guest| guest.is_held_back() || is_new(guest));
        may.then(|| plan(host)).flatten().into_iter().collect()
    }

    fn want(&mut self, host: &mut Host, situation: &Situation<'_>) -> Vec<Want> {
        let decision = situation.tried.first().or(situation.kept.first());
        if !situation.tried.is_empty() && host.now >= self.retry_at {
            self.retry_at = host.now.after_ms(RETRY_MS);
        }
        let is_on = host.config.soft_scaling && situation.rates.host.cpu_watts.is_some();
        // A trial whose pins are refused ends before the next tick.
        let has_failed = situation.knowledge.backoff_until(&host.profile, RECIPE, host.now).is_some();
        self.is_free = is_on && decision.is_none() && host.now >= self.retry_at && !has_failed;
        let end = decision
            .and_then(|decision| Some(Want::end(decision, why_end(host, decision, situation.rates)?)));
        end.into_iter().collect()
    }
}

fn why_end(host: &Host, decision: &Decision, rates: &Rates) -> Option<String> {
    if !host.config.soft_scaling || (rates.dt_s.is_some() && rates.host.cpu_watts.is_none()) {
        return Some("soft scaling is off".to_owned());
    }
    decision.changes.iter().find_map(|step| {
        let (guest, now) = (host.guests.get(&step.guest)?, rates.guests.get(&step.guest)?);
        let works = guest.finding.role.is_active() || now.run? + now.wait? > WORKING;
        works.then(|| format!("{} has begun to work", guest.name))
    })
}

/// The plan, if at least two guests are idle and unpinned.
fn plan(host: &Host) -> Option<Plan> {
    let all = host.cpus();
    let is_free = |guest: &Guest| affinities(guest).all(|(.., cpus)| all.is_subset(cpus));
    let mut changes = 0;
    let idle = host.present().filter(|guest| !guest.finding.role.is_active() && !guest.is_mpi());
    let idle = idle.filter(|guest| host.may_tune(guest, FAMILY.name) && is_free(guest)).take_while(|guest| {
        changes += affinities(guest).count();
        changes <= host.max_changes()
    });
    let mut idle: Vec<&Guest> = idle.collect();
    let pins = host.present().flat_map(affinities).filter(|(.., cpus)| !all.is_subset(cpus));
    let unpinned = pins.fold(all.clone(), |rest, (.., cpus)| rest.minus(cpus));
    let load: f64 = idle.iter().map(|guest| guest.finding.features.run).sum();
    let chosen = quietest_cores(host, &unpinned, (load / MAX_LOAD) as usize + 1);
    // A guest with none of these CPUs near its memory stays where it is.
    let cpus_of = |guest: &Guest| chosen.and(&near_memory(host, guest));
    idle.retain(|guest| !cpus_of(guest).is_empty());
    let beneficiary = idle.get(1)?.id;
    let mut steps = Vec::new();
    for guest in &idle {
        let cpus = cpus_of(guest);
        steps.extend(
            affinities(guest).filter_map(|(knob, ..)| step(guest, knob, KnobValue::Cpus(cpus.clone()))),
        );
    }
    let what = format!(
        "{} hardly work: they share CPUs {chosen}, so that the others can sleep",
        names(idle.into_iter())
    );
    (!steps.is_empty() && 2 * chosen.len() <= all.len())
        .then(|| Plan::new(FAMILY.name, RECIPE, beneficiary, steps, what))
}

/// The CPUs of the `count` least busy cores of each NUMA node.
fn quietest_cores(host: &Host, allowed: &CpuSet, count: usize) -> CpuSet {
    let mut cpus: Vec<&Cpu> = host.topology.cpus.iter().filter(|cpu| allowed.contains(cpu.cpu)).collect();
    let permille = |core: u32| {
        let siblings = host.topology.cpus.iter().filter(|cpu| cpu.core == core);
        (1000.0 * siblings.filter_map(|cpu| host.busy.get(&cpu.cpu)).sum::<f64>()) as u32
    };
    cpus.sort_by_cached_key(|cpu| permille(cpu.core));
    let mut cores = BTreeSet::new();
    for cpu in &cpus {
        if cores.range((cpu.node, 0)..=(cpu.node, u32::MAX)).count() < count {
            cores.insert((cpu.node, cpu.core));
        }
    }
    cpus.iter().filter(|cpu| cores.contains(&(cpu.node, cpu.core))).map(|cpu| cpu.cpu).collect()
}
