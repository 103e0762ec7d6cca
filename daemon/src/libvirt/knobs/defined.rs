//! The values of knobs as far as a guest's live XML and /proc show them, for a reader who has no libvirt-dbus.

use super::super::definition::child;
use super::{disk, network, placement};
use crate::absent::cpu_quota;
use roxmltree::Node;
use std::path::Path;
use trimtab_tuner::control::gang::{NO_LIMIT, PERIOD_US, QUOTA};
use trimtab_tuner::control::placement::{EMULATOR, iothread, vcpu};
use trimtab_tuner::control::priority::{SHARES, usual};
use trimtab_tuner::knob::{Knob, KnobValue};
use trimtab_tuner::sample::{CpuGroups, ThreadRole, ThreadSample};

/// The affinities of the threads of the process `pid`.
pub(crate) fn affinities(pid: i32, threads: &[ThreadSample]) -> impl Iterator<Item = (Knob, KnobValue)> {
    threads.iter().filter_map(move |thread| {
        let knob = match thread.role {
            ThreadRole::Vcpu(n) => vcpu(n),
            ThreadRole::Iothread(id) => iothread(id),
            ThreadRole::Emulator if thread.tid == pid => EMULATOR,
            ThreadRole::Emulator | ThreadRole::Vhost => return None,
        };
        Some((
            knob,
            KnobValue::Cpus(placement::allowed(Path::new(&format!("/proc/{pid}/task/{}", thread.tid)))?),
        ))
    })
}

/// The affinities of the vCPUs of the process `pid`.
pub(crate) fn vcpu_affinities(pid: i32) -> impl Iterator<Item = (Knob, KnobValue)> {
    placement::affinities(Path::new("/proc"), pid).into_iter().filter_map(|(role, cpus)| match role {
        ThreadRole::Vcpu(n) => Some((vcpu(n), KnobValue::Cpus(cpus))),
        _ => None,
    })
}

/// The CPU shares, and the limits on CPU time, disks and NICs.
pub(crate) fn limits(domain: Node<'_, '_>, groups: CpuGroups) -> Vec<(Knob, KnobValue)> {
    let tune =
        |name| child(child(domain, "cputune")?, name)?.text()?.parse::<i64>().ok().filter(|it| *it > 0);
    let quota = tune("global_quota").and_then(cpu_quota);
    let quota = quota.map_or(NO_LIMIT, |us| us * PERIOD_US / tune("global_period").unwrap_or(PERIOD_US));
    let of_cpu = usual(groups)
        .into_iter()
        .flat_map(|usual| [(SHARES, tune("shares").unwrap_or(usual)), (QUOTA, quota)]);
    of_cpu
        .map(|(knob, it)| (knob, KnobValue::Number(it)))
        .chain(disk::limits(domain))
        .chain(network::values(domain))
        .collect()
}
