//! Which guests share cores, a last-level cache, a disk or a link, and so feel each other's changes.

use crate::decision::Step;
use crate::host::{Guest, Host};
use crate::knob::{Knob, Name};
use crate::sample::ThreadRole;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use trimtab_base::topology::{CpuSet, Topology};
use trimtab_base::units::GuestId;

/// Affinity of the emulator threads.
pub const EMULATOR: Knob = Name::new("emulator.affinity");

/// Affinity of vCPU `n`.
pub fn vcpu(n: u32) -> Knob {
    Name::numbered("vcpu", n, ".affinity")
}

/// Affinity of IOThread `n`.
pub fn iothread(n: u32) -> Knob {
    Name::numbered("iothread", n, ".affinity")
}

/// The thread role whose affinity the knob sets.
pub fn role(knob: Knob) -> Option<ThreadRole> {
    let vcpu = || knob.number("vcpu", ".affinity").map(ThreadRole::Vcpu);
    let iothread = || knob.number("iothread", ".affinity").map(ThreadRole::Iothread);
    (knob == EMULATOR).then_some(ThreadRole::Emulator).or_else(vcpu).or_else(iothread)
}

/// The CPUs on which any thread of the guest may run.
fn cpus_of(guest: &Guest, all: &CpuSet) -> CpuSet {
    cpus_of_roles(guest, all, |_| true)
}

/// The same for the threads whose role `counts`.
pub(crate) fn cpus_of_roles(guest: &Guest, all: &CpuSet, counts: impl Fn(ThreadRole) -> bool) -> CpuSet {
    let pins = guest.knobs.values.iter().filter(|(knob, _)| role(**knob).is_some_and(&counts));
    let cpus =
        pins.filter_map(|(_, value)| value.cpus()).fold(CpuSet::new(), |cpus, pin| cpus.or(pin)).and(all);
    if cpus.is_empty() { all.clone() } else { cpus }
}

/// These CPUs with all that share a last-level cache with them.
pub(crate) fn whole_caches(topology: &Topology, cpus: &CpuSet) -> CpuSet {
    let caches: BTreeSet<u32> =
        topology.cpus.iter().filter(|it| cpus.contains(it.cpu)).map(|it| it.llc).collect();
    topology.cpus.iter().filter(|it| caches.contains(&it.llc)).map(|it| it.cpu).collect()
}

/// Whether the steps move threads to other cores, caches or memory nodes, which changes what a CPU second is worth.
pub(crate) fn moves_threads<'s>(steps: impl IntoIterator<Item = &'s Step>) -> bool {
    steps.into_iter().any(|step| step.to.cpus().is_some())
}

/// These guests, and all others that do I/O on their devices.
pub(crate) fn on_the_disks_of(host: &Host, mut guests: BTreeSet<GuestId>) -> BTreeSet<GuestId> {
    let disks = guests.iter().filter_map(|id| host.guests.get(id)?.disks.main());
    let devices: BTreeSet<&str> = disks.map(|disk| disk.device.as_str()).collect();
    let is_on =
        |guest: &&Guest| guest.disks.main().is_some_and(|disk| devices.contains(disk.device.as_str()));
    guests.extend(
        host.present().filter(|guest| guest.finding.role.does_io()).filter(is_on).map(|guest| guest.id),
    );
    guests
}

/// The guests that exchange messages over a link.
pub(crate) fn on_link<'h>(host: &'h Host, link: &'h str) -> impl Iterator<Item = &'h Guest> {
    host.present().filter(move |guest| guest.traffic.talks() && guest.traffic.link.as_deref() == Some(link))
}

/// These guests, and all others on their links.
pub(crate) fn on_the_links_of(host: &Host, mut guests: BTreeSet<GuestId>) -> BTreeSet<GuestId> {
    let links: BTreeSet<&String> =
        guests.iter().filter_map(|id| host.guests.get(id)?.traffic.link.as_ref()).collect();
    guests.extend(links.into_iter().flat_map(|link| on_link(host, link)).map(|guest| guest.id));
    guests
}

/// These guests, and the active ones that share a cache with them before or after the steps.
pub(crate) fn around(host: &Host, mut guests: BTreeSet<GuestId>, steps: &[Step]) -> BTreeSet<GuestId> {
    let all = host.cpus();
    let now = guests.iter().filter_map(|id| host.guests.get(id)).map(|guest| cpus_of(guest, &all));
    let pins = steps.iter().flat_map(|step| [&step.from, &step.to]).filter_map(|value| value.cpus().cloned());
    let reach = whole_caches(&host.topology, &now.chain(pins).fold(CpuSet::new(), |sum, cpus| sum.or(&cpus)));
    let is_near = |guest: &&Guest| guest.is_counted() && !cpus_of(guest, &all).and(&reach).is_empty();
    guests.extend(host.present().filter(is_near).map(|guest| guest.id));
    guests
}

/// The host as several smaller ones whose active guests share no cache; empty if it does not fall apart.
pub(crate) fn parts(host: &Host) -> Vec<Host> {
    let all = host.cpus();
    let mut parts: Vec<CpuSet> = Vec::new();
    for guest in host.present().filter(|guest| guest.is_counted()) {
        let cpus = cpus_of(guest, &all);
        if cpus == all {
            return Vec::new();
        }
        let caches = whole_caches(&host.topology, &cpus);
        let met: Vec<CpuSet> = parts.extract_if(.., |part| !part.and(&caches).is_empty()).collect();
        parts.push(met.iter().fold(caches, |sum, part| sum.or(part)));
    }
    let part = |cpus: &CpuSet| {
        let inside = host.present().filter(|guest| cpus_of(guest, &all).is_subset(cpus));
        let guests: BTreeMap<GuestId, Guest> = inside.map(|guest| (guest.id, guest.clone())).collect();
        let mut topology = Topology::clone(&host.topology);
        topology.cpus.retain(|it| cpus.contains(it.cpu));
        let mut score = host.score.clone();
        score.terms.retain(|term| guests.contains_key(&term.guest));
        Host {
            now: host.now,
            sampled_at: host.sampled_at,
            config: host.config.clone(),
            topology: Arc::new(topology),
            cpu_groups: host.cpu_groups,
            disabled: host.disabled.clone(),
            busy: host.busy.clone(),
            service_cpus: host.service_cpus.clone(),
            has_layout: host.has_layout,
            profile: format!("{} on {cpus}", host.profile),
            guests,
            score,
            ..Host::default()
        }
    };
    if parts.len() > 1 { parts.iter().map(part).collect() } else { Vec::new() }
}

/// Whether a step leaves its guest within this part.
pub(crate) fn stays_in(part: &Host, step: &Step) -> bool {
    part.guests.contains_key(&step.guest) && step.to.cpus().is_none_or(|cpus| cpus.is_subset(&part.cpus()))
}

/// A guest that may be spinning, and that the steps would leave fewer CPUs than it has vCPUs, and than it has now.
pub(crate) fn squeezed<'h>(host: &'h Host, steps: &[Step]) -> Option<&'h Guest> {
    let all = host.cpus();
    let lacking = |guest: &Guest, steps: &[&Step]| {
        let vcpus =
            guest.knobs.values.iter().filter(|(knob, _)| role(**knob).is_some_and(|it| !it.is_service()));
        let pins: Vec<CpuSet> = vcpus
            .filter_map(|(knob, value)| {
                steps.iter().find(|it| it.knob == *knob).map_or(value, |it| &it.to).cpus()
            })
            .map(|cpus| cpus.and(&all))
            .collect();
        let union = pins.iter().fold(CpuSet::new(), |sum, cpus| sum.or(cpus));
        let sets: BTreeSet<&CpuSet> = pins.iter().chain([&union]).collect();
        let excess =
            |set: &&CpuSet| pins.iter().filter(|it| it.is_subset(set)).count().saturating_sub(set.len());
        sets.iter().map(excess).max()
    };
    let mut by_guest: BTreeMap<GuestId, Vec<&Step>> = BTreeMap::new();
    steps
        .iter()
        .filter(|step| step.to.cpus().is_some())
        .for_each(|step| by_guest.entry(step.guest).or_default().push(step));
    by_guest.into_iter().find_map(|(id, steps)| {
        host.guests.get(&id).filter(|guest| guest.may_spin() && lacking(guest, &steps) > lacking(guest, &[]))
    })
}
