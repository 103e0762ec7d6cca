//! The plan of the placement family that gathers idle guests on few cores, so that the others can sleep deeply.
//!
//! It saves energy, not time, so `engine/soft_scaling.rs` starts it.

use super::{SPEC, affinities, near_memory};
use crate::family::{Plan, names, step};
use crate::host::{Guest, Host};
use crate::knob::KnobValue;
use std::collections::BTreeSet;
use trimtab_base::topology::{Cpu, CpuSet};

/// The recipe's name.
pub const RECIPE: &str = "gather-idle";
/// The load up to which the chosen cores are filled.
const MAX_LOAD: f64 = 0.1;

/// The plan, if at least two guests are idle and unpinned.
pub(crate) fn plan(host: &Host) -> Option<Plan> {
    let all = host.cpus();
    let is_free = |guest: &Guest| affinities(guest).all(|(.., cpus)| all.is_subset(cpus));
    let mut changes = 0;
    let idle = host.present().filter(|it| !it.finding.role.is_active() && !it.is_mpi());
    let idle = idle.filter(|it| host.may_tune(it, SPEC.name) && is_free(it)).take_while(|it| {
        changes += affinities(it).count();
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
        .then(|| Plan::new(&SPEC, RECIPE, beneficiary, steps, what))
}

/// The CPUs of the `count` least busy cores of each NUMA node.
fn quietest_cores(host: &Host, allowed: &CpuSet, count: usize) -> CpuSet {
    let mut cpus: Vec<&Cpu> = host.topology.cpus.iter().filter(|it| allowed.contains(it.cpu)).collect();
    let permille = |core: u32| {
        let siblings = host.topology.cpus.iter().filter(|it| it.core == core);
        (1000.0 * siblings.filter_map(|it| host.busy.get(&it.cpu)).sum::<f64>()) as u32
    };
    cpus.sort_by_cached_key(|it| permille(it.core));
    let mut cores = BTreeSet::new();
    for cpu in &cpus {
        if cores.range((cpu.node, 0)..=(cpu.node, u32::MAX)).count() < count {
            cores.insert((cpu.node, cpu.core));
        }
    }
    cpus.iter().filter(|it| cores.contains(&(it.node, it.core))).map(|it| it.cpu).collect()
}
