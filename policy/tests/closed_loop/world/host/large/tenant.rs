//! A guest under one setting of its knobs, which need not be the present one.

use crate::world::host::{DISK, Guest, Host};
use trimtab_policy::knob::KnobValue;
use trimtab_policy::sample::ThreadRole;
use trimtab_policy::topology::CpuSet;

/// What the kernel and qemu make of a guest's knobs.
#[derive(Clone, PartialEq)]
pub(super) struct Setting {
    /// 1 for default shares.
    pub(super) weight: f64,
    /// In CPUs.
    pub(super) quota: Option<f64>,
    pub(super) disk_bytes_per_s: Option<f64>,
    /// Each thread's affinity, in the order of the guest's threads.
    pub(super) threads: Vec<(ThreadRole, CpuSet)>,
}

impl Setting {
    pub(super) fn of(guest: &Guest) -> Self {
        let limit = guest.knobs.get(&DISK).and_then(KnobValue::number).filter(|bytes| *bytes > 0);
        Self {
            weight: guest.weight,
            quota: guest.limit,
            disk_bytes_per_s: limit.map(|bytes| bytes as f64),
            threads: guest.threads.iter().map(|thread| (thread.role, thread.allowed.clone())).collect(),
        }
    }

    pub(super) fn vcpus(&self) -> impl Iterator<Item = &CpuSet> {
        self.threads.iter().filter(|(role, _)| !role.is_service()).map(|(_, cpus)| cpus)
    }
}

#[derive(Clone, Copy)]
pub(super) struct Tenant<'a> {
    pub(super) guest: &'a Guest,
    pub(super) setting: &'a Setting,
}

impl<'a> Tenant<'a> {
    /// The host's guests, each with its setting.
    pub(super) fn all(host: &'a Host, settings: impl IntoIterator<Item = &'a Setting>) -> Vec<Self> {
        host.guests.values().zip(settings).map(|(guest, setting)| Self { guest, setting }).collect()
    }

    /// The part of the time in which it would work if it never had to wait.
    pub(super) fn duty(&self) -> f64 {
        1.0 - self.guest.program.pauses
    }

    /// How much longer its work takes on this node, given what remote memory and a remote card cost.
    pub(super) fn remoteness(&self, node: u32, memory: f64, card: f64) -> f64 {
        let all = self.guest.memory.values().sum::<u64>() as f64;
        let here = self.guest.memory.get(&node).map_or(0.0, |it| *it as f64);
        let remote = if all > 0.0 { 1.0 - here / all } else { 0.0 };
        memory * remote + if self.guest.card.is_some_and(|card| card != node) { card } else { 0.0 }
    }
}

/// Moves threads that are outside their affinity, so that sensors find them inside.
pub(super) fn obey_affinities(guest: &mut Guest) {
    for thread in guest.threads.iter_mut().filter(|thread| !thread.allowed.contains(thread.cpu)) {
        thread.cpu = thread.allowed.iter().nth(thread.tid as usize % thread.allowed.len()).unwrap();
    }
}
