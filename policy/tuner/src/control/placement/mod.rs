//! Placement: the CPU affinity of vCPUs, emulator and IOThreads (docs/internals/TUNER.md).
//!
//! K is a set of whole cores for the guests that wait on I/O, and R is the rest. Burners are CPU-bound guests.
//!
//! | recipe | I/O guests | burners |
//! |---|---|---|
//! | `isolate-io` | all threads on K | all threads on R |
//! | `keep-clear` | free | all threads on R |
//! | `service-clear` | service threads on K, vCPUs free | all threads on R |
//! | `thin-out` | all threads on K | half of each one's vCPUs on R |
//! | `pin-one` | all threads on K | as they are |
//! | `pin-all` | every vCPU of the busy guests on a core of its own, a guest's cores in one LLC, else one node, where it fits | same |
//! | `home-node` | on the NUMA node of their card or memory, where they fit (`home_node.rs`) | same |
//! | `service-cores` | service threads on a few cores, vCPUs on the others (`service_cores.rs`) | vCPUs on the others |
//! | `layout` | where all busy guests fit, on cores, caches and nodes of their own (`layout/`) | same |
//! | `unpin` | back to where they were before Trimtab | same |
//!
//! All burners are treated alike, because the kernel's group shares do not compensate for uneven pins: confining only
//! some of equal weight left one with 0.02 CPU and another with 1.27. Plans always stay within a thread's original
//! affinity.
//!
//! No recipe pins a writer's vCPU to one contended CPU and its service threads to another: that cost it three quarters of its throughput.

pub mod home_node;
pub mod layout;
mod packing;
pub(crate) mod seats;
pub mod service_cores;
pub mod soft_scaling;

pub use crate::reach::{EMULATOR, iothread, role, vcpu};

use super::{
    Controller, Family, Plan, Proof, Resource, Scope, Situation, Spec, Undo, names, neediest, restore_steps,
    step,
};
use crate::decision::Step;
use crate::host::{Guest, Host};
use crate::identify::{Bottleneck, GuestRole};
use crate::knob::{Knob, KnobValue};
use crate::layout::union;
use crate::objective::Term;
use crate::sample::ThreadRole;
use crate::tuners::Tuner;
use seats::{Seats, dedicated};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use trimtab_base::topology::{Cpu, CpuSet};
use trimtab_base::units::{GuestId, MonoNs};

/// The placement family.
pub static FAMILY: Family = Family {
    controllers: &[
        Spec { scope: Scope::Caches, ..Spec::new::<Placement>(Proof::Work) },
        home_node::SPEC,
        service_cores::SPEC,
        soft_scaling::SPEC,
        layout::SPEC,
    ],
    owns: |knob| role(knob).is_some(),
    addresses: |guest| guest.finding.waits_for_cpus || guest.finding.bottleneck == Bottleneck::Cache,
    conflict: Tuner::places_threads,
    is_reached,
    ..Family::new("placement", Resource::Cpu, Undo::AtFinalStop)
};

/// Two refits of a placement are this far apart, unless two windows are longer: a whole one must show what the last refit did.
const REFIT_MS: u64 = 10_000;
/// The loss of CPU speed or memory locality that is still ignored.
const PLACEMENT_TOLERANCE: f64 = 0.02;
/// The parts of the I/O guests' headroom that K may get. With all of it the others end up below their entitlement, because the demand
/// falls once the I/O has idle SMT siblings.
const HEADROOM_PARTS: [f64; 3] = [0.0, 0.25, 0.5];
/// A NUMA node with at least this fraction of a guest's memory counts as a home node.
const HOME_NODE_SHARE: f64 = 0.25;

/// Each affinity of the guest: the knob, its threads and its CPUs.
fn affinities(guest: &Guest) -> impl Iterator<Item = (Knob, ThreadRole, &CpuSet)> {
    guest.knobs.values.iter().filter_map(|(knob, value)| Some((*knob, role(*knob)?, value.cpus()?)))
}

/// Compares usable CPUs only: libvirt lists CPUs that do not exist, and the kernel drops offline ones. If no wanted CPU is usable, any
/// affinity is accepted.
fn is_reached(_: Knob, wanted: &KnobValue, found: &KnobValue, usable: &CpuSet) -> bool {
    let (Some(wanted), Some(found)) = (wanted.cpus(), found.cpus()) else { return false };
    let left = wanted.and(usable);
    left.is_empty() || left == found.and(usable)
}

/// Whether service cores or a layout place every thread, so that nothing else may be tried.
fn is_placed_as_a_whole(host: &Host) -> bool {
    !host.service_cpus.is_empty() || host.has_layout
}

/// Whether it is time for a refit, which must not disturb a trial or a check. If so, the pause until the `next` begins.
fn is_refit_due(host: &Host, situation: &Situation<'_>, next: &mut MonoNs) -> bool {
    let is_due = host.now >= *next && situation.is_quiet;
    if is_due {
        *next = host.now.after_ms(REFIT_MS.max(2 * host.config.identify.window_ms));
    }
    is_due
}

#[derive(Default)]
struct Placement;

impl Controller for Placement {
    fn propose(&self, host: &Host) -> Vec<Plan> {
        let mut plans = Vec::new();
        if is_placed_as_a_whole(host) {
            return plans;
        }
        let seats = Seats::of(host);
        let limit = host.max_changes();
        let service = service_cores::plan(host, &seats);
        // An admin who has asked for service cores gets those, which follow the load.
        if let Some(partition) =
            Partition::of(host).filter(|_| service.as_ref().is_none_or(|plan| plan.steps.len() > limit))
        {
            for keep in partition.sizes() {
                plans.extend(partition.shapes(&keep));
            }
            plans.iter_mut().for_each(|plan| keep_near(host, &mut plan.steps));
        }
        plans.extend(pin_all(host, &seats));
        // On two CPUs, sparing a busy guest's core would leave nothing to choose from.
        if host.topology.cpus.len() > 2 && seats.open != host.cpus() {
            plans.iter_mut().for_each(|plan| spare_dedicated(host, &seats, &mut plan.steps));
        }
        plans.extend(unpin(host));
        plans.retain(|p| !p.steps.is_empty() && p.steps.len() <= limit);
        plans.retain(|p| p.undoes || strays(host, &p.steps).next().is_none());
        plans
    }
}

/// Takes the cores that are dedicated to other guests out of the steps, except out of those that restore an original.
fn spare_dedicated(host: &Host, seats: &Seats, steps: &mut Vec<Step>) {
    steps.retain_mut(|step| {
        let restores = host.held(step).is_some_and(|held| held.original == step.to);
        let Some(cpus) = step.to.cpus().filter(|_| !restores) else { return true };
        step.to = KnobValue::Cpus(cpus.and(&seats.open_to(step.guest)));
        step.to != step.from && step.to.cpus().is_some_and(|cpus| !cpus.is_empty())
    });
}

/// Narrows the steps of each guest that they would take to a worse place to the CPUs near its memory, if it fits there.
/// Otherwise one such guest would rule out the whole plan. The other guests of its node go along, or it would push them away.
fn keep_near(host: &Host, steps: &mut Vec<Step>) {
    let strays: BTreeSet<_> = strays(host, steps).collect();
    let nodes: BTreeSet<_> = strays.iter().filter_map(|id| seats::home_node(host.guests.get(id)?)).collect();
    let is_displaced = |guest: &Guest| seats::home_node(guest).is_some_and(|node| nodes.contains(&node));
    for guest in host.present().filter(|guest| strays.contains(&guest.id) || is_displaced(guest)) {
        let near = near_memory(host, guest);
        if guest.vcpus.is_none_or(|vcpus| vcpus as usize > host.topology.cores_in(&near)) {
            continue;
        }
        for step in steps.iter_mut().filter(|step| step.guest == guest.id) {
            if let Some(cpus) = step.to.cpus().map(|to| to.and(&near)).filter(|cpus| !cpus.is_empty()) {
                step.to = KnobValue::Cpus(cpus);
            }
        }
    }
    steps.retain(|step| step.to != step.from);
}

/// The guests that these steps take to a worse place. A guest's vCPUs mostly make the same move, which is looked at once.
fn strays<'s>(host: &'s Host, steps: &'s [Step]) -> impl Iterator<Item = GuestId> + 's {
    let mut vcpus: Vec<&Step> =
        steps.iter().filter(|step| role(step.knob).is_some_and(|role| !role.is_service())).collect();
    vcpus.dedup_by(|a, b| (a.guest, &a.from, &a.to) == (b.guest, &b.from, &b.to));
    vcpus.into_iter().filter(|step| is_worse_place(host, step)).map(|step| step.guest)
}

/// Whether a step would move a vCPU to slower CPUs or away from its card or memory. CPU time would not show that.
fn is_worse_place(host: &Host, step: &Step) -> bool {
    let (Some(ThreadRole::Vcpu(_)), Some(guest)) = (role(step.knob), host.guests.get(&step.guest)) else {
        return false;
    };
    let worth = |value: &KnobValue| {
        let cpus: Vec<&Cpu> = host
            .topology
            .cpus
            .iter()
            .filter(|c| value.cpus().is_some_and(|set| set.contains(c.cpu)))
            .collect();
        let mean =
            |of: &dyn Fn(&Cpu) -> f64| cpus.iter().map(|c| of(c)).sum::<f64>() / cpus.len().max(1) as f64;
        (mean(&|c| host.topology.speed(c.cpu)), mean(&|c| guest.nearness(c.node)))
    };
    let (now, then) = (worth(&step.from), worth(&step.to));
    then.0 < now.0 - PLACEMENT_TOLERANCE || then.1 < now.1 - PLACEMENT_TOLERANCE
}

/// The CPUs that are dedicated to idle guests, or to busy ones other than those in `io`. On two CPUs only idle guests
/// count, because sparing a busy guest's CPU would leave nothing to choose from.
fn reserved(host: &Host, io: &[&Guest]) -> CpuSet {
    let is_spared = |owner: &Guest| {
        !owner.finding.role.is_active()
            || (host.topology.cpus.len() > 2 && io.iter().all(|guest| guest.id != owner.id))
    };
    let spared = dedicated(host).into_iter().filter(|(owner, _)| is_spared(owner));
    spared.fold(CpuSet::new(), |all, (_, cpus)| all.or(&cpus))
}

/// The CPUs of the node of the guest's card, or else of the nodes of its memory; all CPUs if neither is known.
fn near_memory(host: &Host, guest: &Guest) -> CpuSet {
    host.topology.cpus.iter().filter(|c| guest.nearness(c.node) >= HOME_NODE_SHARE).map(|c| c.cpu).collect()
}

/// The I/O guests, their CPU-bound rivals, and the cores to divide between them.
struct Partition<'a> {
    host: &'a Host,
    /// The held-back I/O guests, largest loss first.
    io: Vec<&'a Guest>,
    /// Guests that burn CPU and may be moved, the lightest weight first.
    rivals: Vec<&'a Guest>,
    /// Whole cores in order of preference for K. K and R are made of these.
    cores: Vec<CpuSet>,
}

impl<'a> Partition<'a> {
    fn of(host: &'a Host) -> Option<Self> {
        let mut io: Vec<&Guest> = host
            .present()
            .filter(|s| s.finding.role.does_io() && s.is_held_back() && s.finding.waits_for_cpus)
            .collect();
        io.sort_by(|a, b| b.loss().total_cmp(&a.loss()).then(a.id.cmp(&b.id)));
        let mut rivals: Vec<&Guest> = host
            .present()
            .filter(|s| s.finding.role == GuestRole::Cpu && !s.serves() && host.may_tune(s, FAMILY.name))
            .collect();
        rivals.sort_by_key(|s| (s.weight(), s.id));
        let cores = cores(host, &io);
        (!io.is_empty() && cores.len() >= 2).then_some(Self { host, io, rivals, cores })
    }

    /// The candidates for K: one core, enough for the demand of the I/O, and some of the headroom that its guests are entitled to.
    /// Guests that do I/O without waiting count too, because the kernel sends them to the idle CPUs of K.
    fn sizes(&self) -> Vec<CpuSet> {
        let does_io = |t: &&Term| t.is_serial || self.io.iter().any(|guest| guest.id == t.guest);
        let terms = || self.host.score.terms.iter().filter(does_io);
        let want: f64 = terms().map(|t| t.want).sum();
        let headroom = terms().map(|t| t.entitled.min(t.claim())).sum::<f64>() - want;
        let mut counts = vec![1];
        counts.extend(HEADROOM_PARTS.map(|part| self.cores_for(want + part * headroom)));
        counts.push(self.cores_for(want + headroom.min(0.0)));
        counts.sort_unstable();
        counts.dedup();
        counts.retain(|&n| n >= 1 && n < self.cores.len());
        counts.into_iter().map(|n| union(&self.cores[..n])).collect()
    }

    fn cores_for(&self, cpus: f64) -> usize {
        let (mut have, mut cores) = (0.0, 0);
        // A quarter of a CPU too few is better than a core left half idle.
        for core in &self.cores {
            if have >= cpus - 0.25 {
                break;
            }
            have += core.len() as f64;
            cores += 1;
        }
        cores
    }

    fn shapes(&self, keep: &CpuSet) -> Vec<Plan> {
        let rest = union(&self.cores).minus(keep);
        let io = || self.io.iter().filter(|s| self.host.may_tune(s, FAMILY.name));
        let near = |guest| {
            Some(near_memory(self.host, guest).and(keep))
                .filter(|cpus| !cpus.is_empty())
                .unwrap_or_else(|| keep.clone())
        };
        let io_on = || -> Vec<Step> {
            io().flat_map(|s| {
                let own = near(s);
                place(s, |_| Some(&own))
            })
            .collect()
        };
        let io_services_on = || -> Vec<Step> {
            io().flat_map(|s| place_or_restore(s, |role| role.is_service().then_some(keep))).collect()
        };
        let io_free = || -> Vec<Step> { io().flat_map(|s| restore_steps(s, &FAMILY)).collect() };
        let off = || -> Vec<Step> { self.rivals.iter().flat_map(|s| place(s, |_| Some(&rest))).collect() };
        let half_off = || -> Vec<Step> {
            let half = |s: &Guest, role: ThreadRole| match role {
                ThreadRole::Vcpu(n) => s.vcpus.is_some_and(|all| n >= all / 2).then_some(&rest),
                _ => None,
            };
            self.rivals.iter().flat_map(|s| place_or_restore(s, |role| half(s, role))).collect()
        };
        let names = names(self.io.iter().copied());
        let named = |set: &CpuSet| format!("{} {set}", if set.len() == 1 { "CPU" } else { "CPUs" });
        let (here, there) = (named(keep), named(&rest));
        let mut plans = Vec::new();
        let mut add = |recipe: &str, changes: Vec<Vec<Step>>, what: String| {
            plans.push(Plan::new(FAMILY.name, recipe, self.io[0].id, changes.concat(), what));
        };
        add(
            "isolate-io",
            vec![io_on(), off()],
            format!("{here} for all threads of {names}, {there} for the other busy guests"),
        );
        add(
            "keep-clear",
            vec![io_free(), off()],
            format!("{there} for the other busy guests, which keeps {here} clear for {names}"),
        );
        add(
            "service-clear",
            vec![io_services_on(), off()],
            format!("{here} for the service threads of {names}, {there} for the other busy guests"),
        );
        add(
            "thin-out",
            vec![io_on(), half_off()],
            format!(
                "{here} for all threads of {names}, half of the vCPUs of the other busy guests on {there}"
            ),
        );
        add("pin-one", vec![io_on()], format!("{here} for all threads of {names}, the others as they are"));
        plans
    }
}

/// The unreserved physical cores: first those that the I/O guests are already pinned to, then from the nodes of their memory in
/// proportion to what they want there, cache by cache.
fn cores(host: &Host, io: &[&Guest]) -> Vec<CpuSet> {
    let reserved = reserved(host, io);
    let of_node = |node: u32| {
        host.topology.cpus.iter().filter(|cpu| cpu.node == node).map(|cpu| cpu.cpu).collect::<CpuSet>()
    };
    let nodes: BTreeSet<u32> = host.topology.cpus.iter().map(|cpu| cpu.node).collect();
    let nodes: Vec<CpuSet> = nodes.into_iter().map(of_node).collect();
    let confined =
        |value: &KnobValue| value.cpus().filter(|set| !nodes.iter().any(|node| node.is_subset(set))).cloned();
    let held: CpuSet = io
        .iter()
        .flat_map(|guest| guest.knobs.values.values())
        .filter_map(confined)
        .fold(CpuSet::new(), |all, set| all.or(&set));
    let mut by_core: BTreeMap<_, CpuSet> = BTreeMap::new();
    let preferred = host.topology.whole_cores(&held);
    for &Cpu { cpu, core, llc, node, .. } in &host.topology.cpus {
        by_core.entry((node, !preferred.contains(cpu), llc, core)).or_default().extend([cpu]);
    }
    by_core.retain(|_, core| core.and(&reserved).is_empty());
    let want = |guest: &Guest| host.score.term(guest.id).map_or(0.0, |term| term.want);
    // Without a guest whose memory has been located, one node is filled after the other.
    let wanted = |node: u32| {
        io.iter().filter(|guest| seats::home_node(guest) == Some(node)).map(|guest| want(guest)).sum::<f64>()
    };
    let mut taken: BTreeMap<u32, (f64, f64)> = BTreeMap::new();
    let mut cores = Vec::new();
    for ((node, is_new, ..), core) in by_core {
        let (count, wanted) = taken.entry(node).or_insert_with(|| (0.0, wanted(node)));
        let nearness = io.first().map_or(0.0, |guest| guest.nearness(node));
        cores.push(((is_new, if *wanted > 0.0 { *count / *wanted } else { f64::MAX }, -nearness), core));
        *count += 1.0;
    }
    cores.sort_by(|(a, _), (b, _)| a.0.cmp(&b.0).then(a.1.total_cmp(&b.1)).then(a.2.total_cmp(&b.2)));
    cores.into_iter().map(|(_, core)| core).collect()
}

/// Steps that pin each thread role to the CPUs that `to` returns, within its original affinity. Other roles are
/// unchanged.
fn place<'c>(guest: &Guest, to: impl Fn(ThreadRole) -> Option<&'c CpuSet>) -> Vec<Step> {
    arrange(guest, to, false)
}

/// Like `place`, but restores the original affinity of the other roles.
fn place_or_restore<'c>(guest: &Guest, to: impl Fn(ThreadRole) -> Option<&'c CpuSet>) -> Vec<Step> {
    arrange(guest, to, true)
}

fn arrange<'c>(guest: &Guest, to: impl Fn(ThreadRole) -> Option<&'c CpuSet>, others_back: bool) -> Vec<Step> {
    let mut steps = Vec::new();
    for &knob in guest.knobs.values.keys() {
        let (Some(role), Some(bound)) = (role(knob), guest.knobs.original(knob).and_then(KnobValue::cpus))
        else {
            continue;
        };
        // vCPUs that are offline stay as they are.
        let online = !matches!(role, ThreadRole::Vcpu(_))
            || guest.finding.features.roles.iter().any(|r| r.role == role);
        let wanted = match to(role) {
            _ if !online => continue,
            Some(cpus) => bound.and(cpus),
            None if others_back => bound.clone(),
            None => continue,
        };
        if !wanted.is_empty() {
            steps.extend(step(guest, knob, KnobValue::Cpus(wanted)));
        }
    }
    steps
}

/// The plan that restores every affinity.
fn unpin(host: &Host) -> Option<Plan> {
    let tunable = || host.present().filter(|guest| host.may_tune(guest, FAMILY.name));
    let steps: Vec<Step> = tunable().flat_map(|guest| restore_steps(guest, &FAMILY)).collect();
    let beneficiary = tunable().max_by(|a, b| a.loss().total_cmp(&b.loss()).then(b.id.cmp(&a.id)))?.id;
    let what = "every affinity back to what it was before Trimtab".to_owned();
    Some(Plan { undoes: true, ..Plan::new(FAMILY.name, "unpin", beneficiary, steps, what) })
}

/// The plan that gives each busy vCPU its own core. It helps if the kernel stacks vCPUs although there are enough
/// cores.
fn pin_all(host: &Host, seats: &Seats) -> Option<Plan> {
    let mut busy: Vec<&Guest> = host.present().filter(|guest| guest.is_counted()).collect();
    let beneficiary = neediest(busy.iter().copied())?.id;
    if busy.iter().any(|guest| !host.may_tune(guest, FAMILY.name)) {
        return None;
    }
    // Place the largest guests first, since they are hardest to fit; break ties by weight.
    busy.sort_by_key(|guest| (Reverse(guest.vcpus), Reverse(guest.weight()), guest.id));
    let is_large = host.topology.cpus.len() > 2;
    // Ranks wait for the slowest of them, so they are the last to share a core.
    let shares_cores = is_large && busy.iter().any(|guest| guest.is_mpi());
    busy.sort_by_key(|guest| shares_cores && !guest.is_mpi());
    let vcpus = |guest: &Guest| -> Vec<ThreadRole> {
        guest.finding.features.roles.iter().map(|r| r.role).filter(|r| !r.is_service()).collect()
    };
    let open = host.cpus().minus(&reserved(host, &[]));
    let bound = |guest: &Guest, role| {
        let open = if is_large { seats.open_to(guest.id) } else { open.clone() };
        let ThreadRole::Vcpu(n) = role else { return open };
        // The node of its memory or card may have no CPU to offer.
        let near = Some(near_memory(host, guest).and(&open)).filter(|near| !near.is_empty()).unwrap_or(open);
        let bound = guest.knobs.original(vcpu(n)).and_then(KnobValue::cpus).map(|bound| bound.and(&near));
        bound.filter(|bound| !bound.is_empty()).unwrap_or(near)
    };
    let guests: Vec<Vec<CpuSet>> =
        busy.iter().map(|guest| vcpus(guest).into_iter().map(|role| bound(guest, role)).collect()).collect();
    let packed = packing::pack(&host.topology, &guests, shares_cores)?;
    // Drop a plan in which vCPUs share a core while another core stays free, as when their NUMA node is full.
    let used = host.topology.whole_cores(&union(&packed.concat()));
    if host.topology.cores_in(&used) < packed.iter().map(Vec::len).sum() && !seats.open.is_subset(&used) {
        return None;
    }
    let mut steps = Vec::new();
    for (guest, cores) in busy.iter().zip(&packed) {
        for (vcpu, core) in vcpus(guest).into_iter().zip(cores) {
            steps.extend(place(guest, |role| (role == vcpu).then_some(core)));
        }
    }
    let what =
        "one core for every vCPU of the busy guests, those of a guest in one cache or node where they fit";
    Some(Plan::new(FAMILY.name, "pin-all", beneficiary, steps, what.to_owned()))
}
