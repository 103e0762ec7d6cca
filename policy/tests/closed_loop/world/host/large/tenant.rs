//! A guest under one setting of its knobs, which need not be the present one.

use crate::world::host::{DISK, Guest, Host};
use std::collections::{BTreeMap, BTreeSet};
use trimtab_base::topology::CpuSet;
use trimtab_tuner::knob::KnobValue;
use trimtab_tuner::sample::ThreadRole;

/// What the kernel and qemu make of a guest's knobs.
#[derive(Clone, PartialEq)]
pub(super) struct Setting {
    /// 1 for default shares.
    pub(super) weight: f64,
    /// In CPUs.
    pub(super) quota: Option<f64>,
    /// Whether that weight and that quota stand for a reservation.
    pub(super) is_reserved: bool,
    pub(super) disk_bytes_per_s: Option<f64>,
    /// Each thread's affinity, in the order of the guest's threads.
    pub(super) threads: Vec<(ThreadRole, CpuSet)>,
    /// Whether a pin keeps its first vCPU from some CPU.
    pub(super) is_confined: bool,
    /// Where the memory of each of its NUMA cells is, and the nodes on which the cell may run. `numa::settle` finds both.
    pub(super) cells: Vec<(BTreeMap<u32, u64>, BTreeSet<u32>)>,
}

impl Setting {
    pub(super) fn of(guest: &Guest, cpus: usize) -> Self {
        let limit = guest.knobs.get(&DISK).and_then(KnobValue::number).filter(|bytes| *bytes > 0);
        Self {
            is_confined: guest
                .threads
                .iter()
                .any(|it| it.role == ThreadRole::Vcpu(0) && it.allowed.len() < cpus),
            cells: Vec::new(),
            weight: guest.weight,
            quota: guest.limit,
            is_reserved: guest.reserved().is_some(),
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
}

/// Moves threads into the CPUs on which they run in this setting, so that sensors find them there.
pub(super) fn obey_affinities(guest: &mut Guest, setting: &Setting) {
    for (thread, (_, cpus)) in guest.threads.iter_mut().zip(&setting.threads) {
        if !cpus.contains(thread.cpu) {
            thread.cpu = cpus.iter().nth(thread.tid as usize % cpus.len()).unwrap();
        }
    }
}
