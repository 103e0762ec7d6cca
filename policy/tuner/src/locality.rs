//! How near a guest's threads are to its memory.

use crate::host::{Guest, Host};
use crate::reach::role;
use crate::sample::ThreadRole;
use std::collections::BTreeMap;
use trimtab_base::topology::CpuSet;

/// How much longer work takes on a node other than that of the memory or PCI device. Remote memory has about a fifth more latency
/// (xapi-project/xen-api#6763).
pub(crate) const REMOTE_COST: f64 = 0.2;

/// The part of the guest's memory that is on the same nodes as its vCPUs, in their proportions; `None` if either is unknown.
///
/// With vCPUs on several nodes this is an upper bound, since nobody sees which of them uses which page.
pub fn local_memory(host: &Host, guest: &Guest) -> Option<f64> {
    sum_on_nodes(host, guest, f64::min)
}

/// The part of the guest's memory that is on nodes with any of its vCPUs, or without CPUs. Only the rest is sure to be moved by NUMA balancing.
pub(crate) fn reached_memory(host: &Host, guest: &Guest) -> Option<f64> {
    let without_cpus =
        guest.memory.iter().filter(|(node, _)| host.topology.cpus.iter().all(|it| it.node != **node));
    Some(sum_on_nodes(host, guest, |memory, _| memory)? + without_cpus.map(|it| it.1).sum::<f64>())
}

/// Adds up a function of the parts of the guest's memory and of its vCPUs, on the nodes that have both.
fn sum_on_nodes(host: &Host, guest: &Guest, of: fn(f64, f64) -> f64) -> Option<f64> {
    let cpus = &host.topology.cpus;
    let node = |cpu: u32| Some(cpus[cpus.binary_search_by_key(&cpu, |it| it.cpu).ok()?].node);
    let mut vcpus: BTreeMap<u32, f64> = BTreeMap::new();
    vcpu_cpus(guest).filter_map(node).for_each(|node| *vcpus.entry(node).or_default() += 1.0);
    let all: f64 = vcpus.values().sum();
    let parts = guest.memory.iter().filter_map(|(node, part)| Some(of(*part, vcpus.get(node)? / all)));
    (all > 0.0 && !guest.memory.is_empty()).then(|| parts.fold(0.0, |sum, part| sum + part))
}

/// The CPU of each vCPU: where it was last seen, unless a pin has moved it since.
pub fn vcpu_cpus(guest: &Guest) -> impl Iterator<Item = u32> {
    let seen = |n: u32, pin: &CpuSet| {
        let cpu = *guest.last_cpus.get(&n)?;
        if pin.contains(cpu) { Some(cpu) } else { pin.iter().nth(n as usize % pin.len().max(1)) }
    };
    guest.knobs.values.iter().filter_map(move |(knob, value)| match role(*knob)? {
        ThreadRole::Vcpu(n) => seen(n, value.cpus()?),
        _ => None,
    })
}
