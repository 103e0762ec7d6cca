//! Translates the tuner's samples and rates for the cluster's controller.

use crate::control_loop::guests::TrackedGuest;
use trimtab_base::units::GuestId;
use trimtab_cluster::controller::{GuestFacts, GuestLoad, Interval};
use trimtab_tuner::control::network::copy_limit_bps;
use trimtab_tuner::host::Host;
use trimtab_tuner::rates::{GuestRates, Rates, RoleRates};

pub(super) fn guest(id: GuestId, guest: &TrackedGuest) -> GuestFacts<'_> {
    let (sample, meta) = (&guest.next, &guest.next.meta);
    GuestFacts {
        id,
        name: guest.listed_name(),
        rules: &meta.rules,
        is_excluded: meta.excluded,
        stays_because: meta.stays_because.as_deref(),
        is_move_pending: meta.is_move_pending,
        is_stopped: sample.state.is_stopped(),
        memory_kib: sample.balloon_kib,
        resident_kib: guest.resident_kib,
        vcpus: sample.vcpus,
        is_emulated: sample.definition.as_ref().is_some_and(|it| !it.is_kvm),
        has_named_cpu: sample.definition.as_ref().is_some_and(|it| it.has_named_cpu),
        disks: &sample.disks,
    }
}

pub(super) fn interval(rates: &Rates, host: &Host) -> Interval {
    let load = |(id, guest): (&GuestId, &GuestRates)| GuestLoad {
        id: *id,
        run_cores: guest.run,
        // Absent where a thread's counters are missing.
        missed_cores: guest.wait.map(|_| guest.roles.iter().map(RoleRates::missed).sum()),
        memory_pressure: guest.pressure.memory,
    };
    Interval {
        seconds: rates.dt_s,
        busy_cores: rates.host.cpus.values().sum(),
        memory_pressure: rates.host.pressure.memory,
        memory_kib: rates.host.memory_kib,
        has_huge_pages: rates.host.huge_kib > 0,
        cpu_groups: host.cpu_groups,
        copy_mib_per_s: copy_limit_bps(host).map(|bps| (bps / f64::from(1 << 20)) as u16),
        link_mbit_per_s: host
            .links
            .values()
            .filter_map(|link| Some(link.rate_bps? / 125_000.0))
            .reduce(f64::min),
        guests: rates.guests.iter().map(load).collect(),
    }
}
