//! Describes the host's cores, and the guests on them, to clients.

use crate::records::{CoreRecord, LayoutRecord};
use std::collections::BTreeMap;
use trimtab_base::topology::CpuSet;
use trimtab_tuner::control::layout::is_vcpu;
use trimtab_tuner::engine::Engine;
use trimtab_tuner::host::Guest;
use trimtab_tuner::locality::vcpu_cpus;

pub(crate) fn record(engine: &Engine) -> LayoutRecord {
    let (host, layout) = (engine.host(), engine.layout());
    let planned = |guest: &Guest, is_service: bool| -> CpuSet {
        let pins = layout.ok().and_then(|it| it.get(&guest.id)).into_iter().flatten();
        let pins = pins.filter(|(knob, _)| is_vcpu(knob) != is_service);
        pins.fold(CpuSet::new(), |all, (_, cpus)| all.or(cpus))
    };
    let each = |cpus: &dyn Fn(&Guest) -> CpuSet| -> BTreeMap<&str, CpuSet> {
        let busy = host.present().filter(|guest| guest.finding.role.is_active());
        busy.map(|guest| (guest.name.as_str(), cpus(guest))).collect()
    };
    let all =
        [each(&|it| vcpu_cpus(it).collect()), each(&|it| planned(it, false)), each(&|it| planned(it, true))];
    let mut cores: BTreeMap<_, CpuSet> = BTreeMap::new();
    for cpu in &host.topology.cpus {
        cores.entry((cpu.package, cpu.node, cpu.llc, cpu.core)).or_default().extend([cpu.cpu]);
    }
    let core = |((socket, node, cache, _), cpus): (_, CpuSet)| {
        let [now, planned, serving] = all.each_ref().map(|guests| -> Vec<String> {
            let here = guests.iter().filter(|(_, own)| cpus.iter().any(|cpu| own.contains(cpu)));
            here.map(|(name, _)| (*name).to_owned()).collect()
        });
        let sidecore = planned.is_empty() && !serving.is_empty();
        CoreRecord { socket, node, cache, cpus: cpus.iter().collect(), now, planned, sidecore }
    };
    let why_none = layout.map_or_else(Some, |it| it.is_empty().then_some("no busy guest needs a place"));
    LayoutRecord {
        decision: engine.layout_in_force().map(|it| it.id),
        why_none: why_none.map(str::to_owned),
        cores: cores.into_iter().map(core).collect(),
    }
}
