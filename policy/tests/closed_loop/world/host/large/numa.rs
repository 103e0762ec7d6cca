//! Where memory is, and what the kernel's automatic NUMA balancing does about it: threads go to their pages, and pages to their threads.

use super::constants::Constants;
use super::tenant::{Setting, Tenant};
use crate::world::host::{Guest, Host, Load};
use std::collections::{BTreeMap, BTreeSet};
use trimtab_base::topology::CpuSet;
use trimtab_tuner::sample::{Numa, ThreadRole};

/// The bytes on each node.
pub(crate) type Memory = BTreeMap<u32, u64>;

/// Pages move in steps of so many seconds, since each step needs a new steady state.
const STEP_S: u64 = 20;
/// The memory that a node has for each of its CPUs.
const BYTES_PER_CPU: u64 = 4 << 30;

/// The memory of each of the guest's cells, as it would be without pins.
pub(crate) fn untouched(guest: &Guest) -> &[Memory] {
    if guest.program.cells.is_empty() { std::slice::from_ref(&guest.memory) } else { &guest.program.cells }
}

/// The memory of each of the guest's cells.
pub(crate) fn memory(guest: &Guest) -> &[Memory] {
    guest.program.moved.as_deref().unwrap_or_else(|| untouched(guest))
}

/// The cell of a thread. Cells are of one size, and service threads count towards the first.
pub(crate) fn cell_of(guest: &Guest, role: ThreadRole) -> usize {
    let ThreadRole::Vcpu(n) = role else { return 0 };
    n as usize * untouched(guest).len() / guest.vcpus as usize
}

/// How well the kernel balances this guest. A passed-through card pins its pages.
fn balancing(guest: &Guest, constants: &Constants) -> f64 {
    if guest.card.is_some() { 0.0 } else { constants.numa_balancing }
}

fn node_cpus(host: &Host) -> BTreeMap<u32, CpuSet> {
    let mut nodes: BTreeMap<u32, CpuSet> = BTreeMap::new();
    host.topology.cpus.iter().for_each(|it| nodes.entry(it.node).or_default().extend([it.cpu]));
    nodes
}

/// The nodes on which these threads of a cell may run.
fn reach<'a>(nodes: &BTreeMap<u32, CpuSet>, threads: impl Iterator<Item = &'a CpuSet>) -> BTreeSet<u32> {
    let cpus = threads.fold(CpuSet::new(), |all, cpus| all.or(cpus));
    nodes.iter().filter(|(_, it)| !it.and(&cpus).is_empty()).map(|(node, _)| *node).collect()
}

/// Completes the settings with the guests' memory, and draws vCPUs to it while its node has idle cores.
pub(super) fn settle(host: &Host, constants: &Constants, settings: &mut [Setting], is_untouched: bool) {
    let nodes = node_cpus(host);
    let computes = |guest: &Guest| matches!(guest.load, Load::Burner | Load::Ranks);
    let mut idle: BTreeMap<u32, f64> =
        nodes.iter().map(|(n, it)| (*n, host.topology.cores_in(it) as f64)).collect();
    let busy: u32 = host.guests.values().filter(|it| computes(it)).map(|it| it.vcpus).sum();
    let crowding = (f64::from(busy) / idle.values().sum::<f64>()).max(1.0);
    let mut drawn: Vec<(usize, Vec<usize>, u32, f64)> = Vec::new();
    for (n, (guest, setting)) in host.guests.values().zip(&mut *settings).enumerate() {
        for (cell, memory) in if is_untouched { untouched(guest) } else { memory(guest) }.iter().enumerate() {
            let is_own = |role: ThreadRole| !role.is_service() && cell_of(guest, role) == cell;
            let mut own: Vec<usize> =
                (0..setting.threads.len()).filter(|at| is_own(setting.threads[*at].0)).collect();
            let cpus = |at: &usize| &setting.threads[*at].1;
            let reach = reach(&nodes, own.iter().map(cpus));
            for (node, all) in nodes.iter().filter(|_| computes(guest)) {
                *idle.get_mut(node).unwrap() -=
                    own.extract_if(.., |at| cpus(at).is_subset(all)).count() as f64 / crowding;
            }
            let home = memory.iter().find(|(_, bytes)| 4 * **bytes >= 3 * memory.values().sum::<u64>());
            if let Some((node, all)) =
                home.and_then(|(node, _)| nodes.get_key_value(node)).filter(|_| computes(guest))
            {
                own.retain(|at| all.is_subset(cpus(at)));
                let count = balancing(guest, constants) * own.len() as f64;
                drawn.push((n, own, *node, count));
            }
            setting.cells.push((memory.clone(), reach));
        }
    }
    // Where threads wait, the balancer of the load has the last word.
    for (n, threads, node, count) in drawn.iter().filter(|_| busy as usize <= host.topology.cpus.len()) {
        let wanted: f64 = drawn.iter().filter(|it| it.2 == *node).map(|it| it.3).sum();
        let count = count * (crowding * idle[node] / wanted.max(1e-9)).clamp(0.0, 1.0);
        threads[..count as usize].iter().for_each(|at| settings[*n].threads[*at].1 = nodes[node].clone());
    }
}

/// How much longer a thread's work takes on this node. The balancer can sort only the pages on nodes where the cell runs.
pub(super) fn remoteness(tenant: &Tenant, role: ThreadRole, node: u32, constants: &Constants) -> f64 {
    let (memory, reach) = &tenant.setting.cells[cell_of(tenant.guest, role)];
    let left = |at: &u32| if reach.contains(at) { 1.0 - balancing(tenant.guest, constants) } else { 1.0 };
    let remote: f64 =
        memory.iter().filter(|(at, _)| **at != node).map(|(at, bytes)| left(at) * *bytes as f64).sum();
    let card = if tenant.guest.card.is_some_and(|card| card != node) { constants.remote_card } else { 0.0 };
    constants.remote_memory * remote / memory.values().sum::<u64>().max(1) as f64 + card
}

/// Now and then, moves pages away from the nodes on which their cell may not run, and tells the sensors what is free.
pub(super) fn move_pages(host: &mut Host, constants: &Constants) {
    if constants.numa_balancing == 0.0 || (host.now_ns / 1_000_000_000) % STEP_S != 1 {
        return;
    }
    let nodes = node_cpus(host);
    let mut free: Memory =
        nodes.iter().map(|(node, cpus)| (*node, BYTES_PER_CPU * cpus.len() as u64)).collect();
    for (node, bytes) in host.guests.values().flat_map(memory).flatten() {
        free.entry(*node).and_modify(|free| *free = free.saturating_sub(*bytes));
    }
    for guest in host.guests.values_mut().filter(|it| it.load != Load::Idle && it.card.is_none()) {
        let mut cells = memory(guest).to_vec();
        for (cell, memory) in cells.iter_mut().enumerate() {
            let own =
                guest.threads.iter().filter(|it| !it.role.is_service() && cell_of(guest, it.role) == cell);
            let reach = reach(&nodes, own.map(|it| &it.allowed));
            let away: Vec<u32> = memory.keys().copied().filter(|node| !reach.contains(node)).collect();
            for from in &away {
                let step = memory[from].min(constants.pages_bytes_per_s * STEP_S / away.len() as u64);
                for to in &reach {
                    let bytes = step.div_ceil(reach.len() as u64).min(free[to]).min(memory[from]);
                    *free.get_mut(to).unwrap() -= bytes;
                    *memory.get_mut(from).unwrap() -= bytes;
                    *memory.entry(*to).or_default() += bytes;
                }
            }
            memory.retain(|_, bytes| *bytes > 0);
        }
        if cells != memory(guest) {
            guest.program.moved = Some(cells);
        }
    }
    host.numa =
        Numa { balances: true, free_kib: free.into_iter().map(|(node, it)| (node, it >> 10)).collect() }
            .into();
}
