//! Chooses the cores within each cache, and puts the threads on them. A vCPU stays where it is if it can.

use super::division::Division;
use super::machine::Machine;
use super::{Cell, Counts, Pins, union};
use std::collections::BTreeSet;
use trimtab_base::topology::CpuSet;

/// Spare cores take the service threads only if those load them no more than this.
const SERVICE_LOAD: f64 = 0.5;

/// A core, and the position of its cache.
type Core<'a> = (&'a CpuSet, usize);

/// The pins of each cell. A vCPU in a pooled cache may use all such caches of its node.
pub(super) fn of(machine: &Machine, cells: &[Cell], Division { counts, pooled }: &Division) -> Vec<Pins> {
    let cores = cores(machine, cells, counts);
    let taken = union(cores.iter().flatten().map(|(core, _)| *core));
    let computing = cells.iter().zip(&cores).filter(|(cell, _)| !cell.does_io()).flat_map(|(_, cores)| cores);
    let computing = union(computing.map(|(core, _)| *core));
    let pools = Vec::from_iter(
        machine
            .nodes
            .iter()
            .map(|node| union(pooled.range(node.caches.clone()).map(|it| &machine.caches[*it].cpus))),
    );
    let pins = |(at, cell): (usize, &Cell)| {
        let widened = |cpus: CpuSet| union(pools.iter().filter(|pool| !pool.and(&cpus).is_empty())).or(&cpus);
        if cell.does_io() {
            let pool =
                widened(union(cores[at].iter().map(|it| &machine.caches[it.1].cpus)).minus(&computing));
            let is_wide = cell.load + cell.service <= SERVICE_LOAD * (pool.len() / machine.threads) as f64;
            return Pins { vcpus: vec![pool.clone(); cell.vcpus.len()], service: is_wide.then_some(pool) };
        }
        Pins {
            vcpus: vcpus(machine, cell, &cores[at], pooled).into_iter().map(widened).collect(),
            service: service(machine, cells, &cores, at, &taken).map(widened),
        }
    };
    cells.iter().enumerate().map(pins).collect()
}

/// The cores of each cell, in the order of the caches.
fn cores<'m>(machine: &'m Machine, cells: &[Cell], counts: &Counts) -> Vec<Vec<Core<'m>>> {
    let now: Vec<CpuSet> = cells.iter().map(Cell::cpus).collect();
    let mut order: Vec<usize> = (0..cells.len()).collect();
    order.sort_by_key(|at| !cells[*at].is_placed);
    let mut all = vec![Vec::new(); cells.len()];
    for (n, cache) in machine.caches.iter().enumerate() {
        // From the last core on, since the host's interrupts and timers favour the first.
        let mut free: Vec<&CpuSet> = cache.cores.iter().rev().collect();
        let mut left: Vec<usize> = counts.iter().map(|it| it[n]).collect();
        for (takes_any, &at) in
            [false, true].into_iter().flat_map(|any| order.iter().map(move |at| (any, at)))
        {
            let suits = |core: &mut &CpuSet| takes_any || !core.and(&now[at]).is_empty();
            for core in free.extract_if(.., suits).take(left[at]) {
                all[at].push((core, n));
                left[at] -= 1;
            }
        }
    }
    all.iter_mut().for_each(|cores| cores.sort_by_key(|(core, cache)| (*cache, *core)));
    all
}

/// A core for each vCPU, or a thread for each where virtual cores match real ones. Otherwise the guest does not know which vCPUs
/// share a core, and the kernel has to keep the busy ones apart.
fn vcpus(machine: &Machine, cell: &Cell, cores: &[Core], pooled: &BTreeSet<usize>) -> Vec<CpuSet> {
    let (vcpus, threads) = (cell.vcpus.len(), cell.threads_per_core);
    if cores.len() == vcpus {
        return matched(machine, &cell.vcpus, cores).cloned().collect();
    }
    if cores.len() * threads == vcpus && threads <= machine.threads {
        let now: Vec<CpuSet> = cell.vcpus.chunks(threads).map(union).collect();
        return matched(machine, &now, cores)
            .flat_map(|core| core.iter().take(threads))
            .map(CpuSet::one)
            .collect();
    }
    if cell.busy == vcpus && cores.iter().any(|it| pooled.contains(&it.1)) {
        // Each pool gets its part of the vCPUs, or else the kernel would choose how many meet the neighbours there.
        let own = union(cores.iter().filter(|it| !pooled.contains(&it.1)).map(|it| it.0));
        let places = (0..vcpus).map(|n| cores[n * cores.len() / vcpus]);
        return places
            .map(|(core, cache)| if pooled.contains(&cache) { core } else { &own }.clone())
            .collect();
    }
    vec![union(cores.iter().map(|(core, _)| *core)); vcpus]
}

/// For each of the places in `now`, one of as many cores: the same, or else one on the same node, which has the vCPU's own pages.
fn matched<'m>(
    machine: &Machine,
    now: &[CpuSet],
    cores: &[Core<'m>],
) -> impl Iterator<Item = &'m CpuSet> + use<'m> {
    let same_core = |now: &CpuSet, core: &Core| !now.is_empty() && now.is_subset(core.0);
    let same_node =
        |now: &CpuSet, core: &Core| now.is_subset(&machine.nodes[machine.caches[core.1].node].cpus);
    let (mut free, mut seats) = (cores.to_vec(), vec![None; now.len()]);
    for suits in [&same_core as &dyn Fn(&CpuSet, &Core) -> bool, &same_node, &|_, _| true] {
        for (seat, now) in seats.iter_mut().zip(now).filter(|(seat, _)| seat.is_none()) {
            *seat = free.iter().position(|core| suits(now, core)).map(|at| free.remove(at).0);
        }
    }
    seats.into_iter().flatten()
}

/// The spare cores in the cell's caches, or else on its nodes.
fn service(
    machine: &Machine,
    cells: &[Cell],
    cores: &[Vec<Core>],
    at: usize,
    taken: &CpuSet,
) -> Option<CpuSet> {
    let caches: BTreeSet<usize> = cores[at].iter().map(|(_, cache)| *cache).collect();
    let caches = || caches.iter().map(|cache| &machine.caches[*cache]);
    let within = |near: CpuSet| {
        let is_near = |other: &usize| cores[*other].iter().any(|(core, _)| core.is_subset(&near));
        let wanted: f64 = (0..cells.len()).filter(is_near).map(|other| cells[other].service).sum();
        let spare = near.minus(taken);
        let is_spare = !spare.is_empty() && wanted <= SERVICE_LOAD * (spare.len() / machine.threads) as f64;
        is_spare.then_some(spare)
    };
    within(union(caches().map(|it| &it.cpus)))
        .or_else(|| within(union(caches().map(|it| &machine.nodes[it.node].cpus))))
}
