//! What the scripted loop has measured.

use super::{WRITER, id};
use std::collections::BTreeMap;
use trimtab_tuner::rates::{GuestRates, HostRates, Pressure, Rates, RoleRates};
use trimtab_tuner::sample::{PerfEvents, ThreadRole};

/// What was sensed of the host and of the writer; of the burner nothing.
pub(super) fn rates() -> Rates {
    let role = |role, run, wait, last_cpu| RoleRates {
        role,
        run,
        in_guest: (!ThreadRole::is_service(role)).then_some(0.9 * run),
        wait,
        slices_per_s: Some(250.0),
        last_cpu,
    };
    let writer = GuestRates {
        roles: vec![
            role(ThreadRole::Vcpu(0), 0.21, 0.1, Some(1)),
            role(ThreadRole::Emulator, 0.1, 0.125, Some(0)),
            role(ThreadRole::Iothread(1), 0.0, 0.0, None),
        ],
        perf: PerfEvents {
            instructions: Some(1.25e9),
            context_switches: Some(812.5),
            ..PerfEvents::default()
        },
        storage_bps: Some((0.0, 123_456_789.0)),
        balloon_kib: Some(524_288),
        pressure: Pressure { cpu: Some(0.25), ..Pressure::default() },
        ..GuestRates::default()
    };
    Rates {
        host: HostRates {
            cpus: BTreeMap::from([(0, 1.0), (1, 0.75)]),
            pressure: Pressure { io: Some(0.031), ..Pressure::default() },
            memory_kib: Some((16 << 20, 10 << 20)),
            ..HostRates::default()
        },
        guests: BTreeMap::from([(id(WRITER), writer)]),
        ..Rates::default()
    }
}
