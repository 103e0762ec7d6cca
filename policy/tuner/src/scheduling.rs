//! What a guest's knobs mean to the kernel's scheduler.

use crate::host::{Guest, Host};
use crate::knob::cpu::{NICE, NICE_STEP, PERIOD_US, QUOTA, RESERVATION, RESERVATION_PERIOD_US, SHARES};
use crate::knob::{Knob, KnobValue};
use crate::reach::role;
use crate::sample::ThreadRole;
use trimtab_base::topology::{CpuGroups, CpuSet};

/// The measured fraction of a gang's CPU time in which its vCPUs overlap when it takes turns.
pub(crate) const OVERLAP_IN_TURNS: f64 = 0.8;

/// The weight that stands for a reservation, which goes before all shares.
const RESERVED_WEIGHT: f64 = 1e3;

/// The default and the limits of `cpu.shares`.
pub(crate) struct SharesRange {
    pub(crate) default: i64,
    pub(crate) min: i64,
    pub(crate) max: i64,
}

/// The default shares on cgroup v1. Multiples of it also appear on v2, in old definitions and from OpenStack Nova, which set 1024 per vCPU
/// until July 2022 (commit f77a9fee5b). They are not meant as ten times v2's default.
pub(crate) const V1_DEFAULT: i64 = 1024;

/// cgroup v2 allows a weight of 1, but libvirt 9.0 (Debian 12) applies v1's minimum of 2 there too.
pub(crate) fn shares_range(groups: CpuGroups) -> Option<SharesRange> {
    match groups {
        CpuGroups::V1 => Some(SharesRange { default: V1_DEFAULT, min: 2, max: 262_144 }),
        CpuGroups::V2 => Some(SharesRange { default: 100, min: 2, max: 10_000 }),
        CpuGroups::None => None,
    }
}

/// A guest's CPU scheduling parameters.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Scheduling {
    /// Weight of the whole guest relative to an untouched one.
    pub(crate) weight: f64,
    /// The affinity of each thread role. Roles that are not listed may use all CPUs.
    cpus: Vec<(ThreadRole, CpuSet)>,
    /// CPU time that the whole guest may use, in CPUs, if it is limited.
    pub(crate) limit: Option<f64>,
    /// The part of the time that is reserved for each vCPU.
    pub(crate) reserved: Option<f64>,
}

impl Scheduling {
    /// Those of the guest's knobs, with values from `changed` replacing the current ones.
    pub(crate) fn of<'v>(
        host: &Host,
        guest: &'v Guest,
        changed: impl Fn(Knob) -> Option<&'v KnobValue>,
    ) -> Self {
        let value = |knob| guest.knobs.values.get(&knob).map(|value| changed(knob).unwrap_or(value));
        let number = |knob| value(knob)?.number();
        // Without a cgroup of the guest's own, each thread is scheduled on its own, so the weight grows with the vCPU count.
        let has_no_group = host.cpu_groups == CpuGroups::None || number(NICE).is_some();
        let threads = if has_no_group { guest.known_vcpus() } else { 1 };
        let by_nice = || f64::from(threads) * NICE_STEP.powf(-number(NICE).unwrap_or(0) as f64);
        let shares = number(SHARES).zip(shares_range(host.cpu_groups));
        let mut cpus = Vec::new();
        for (&knob, now) in &guest.knobs.values {
            let Some((pin, role)) =
                changed(knob).unwrap_or(now).cpus().and_then(|pin| Some((pin, role(knob)?)))
            else {
                continue;
            };
            cpus.push((role, pin.clone()));
            // vhost workers live in the emulator's group.
            cpus.extend((role == ThreadRole::Emulator).then(|| (ThreadRole::Vhost, pin.clone())));
        }
        let part = |knob, period| number(knob).filter(|us| *us > 0).map(|us| us as f64 / period as f64);
        let reserved = part(RESERVATION, RESERVATION_PERIOD_US);
        let busy = || f64::from(guest.finding.features.busy_vcpus().max(1));
        let weight = shares.map_or_else(by_nice, |(shares, range)| shares as f64 / range.default as f64);
        Self {
            weight: reserved.map_or(weight, |_| RESERVED_WEIGHT),
            cpus,
            limit: reserved.map(|part| part * busy()).or(part(QUOTA, PERIOD_US)),
            reserved,
        }
    }

    /// The affinity of a thread role; `None` means all CPUs.
    pub(crate) fn cpus_of(&self, role: ThreadRole) -> Option<&CpuSet> {
        self.cpus.iter().find(|(of, _)| *of == role).map(|(_, cpus)| cpus)
    }
}
