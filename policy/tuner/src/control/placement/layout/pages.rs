//! Estimates where the memory of each cell of a guest is. The kernel tells an unprivileged process only that of the whole guest.

use crate::host::{Guest, Host};
use crate::layout::{HOME, union};
use crate::reach::vcpu;
use crate::sample::VirtualCell;
use std::collections::{BTreeMap, BTreeSet};
use trimtab_base::units::MonoNs;

/// How fast NUMA balancing is taken to move the pages of a cell.
pub(super) const KIB_PER_MS: u64 = 512;
/// Once a guest has no pins, what they have done to its pages is forgotten within about this time.
const FORGET_MS: f64 = 600_000.0;
/// After this time, the first place of the pages no longer says where they would be without pins.
const OUTDATED_MS: u64 = 3_600_000;

/// The part of some memory on each node.
type Parts = BTreeMap<u32, f64>;

/// Where a guest's memory is.
#[derive(Clone)]
pub(super) struct Memory {
    pub(super) whole: Parts,
    /// In the order of its definition.
    pub(super) cells: Vec<Parts>,
}

/// What is remembered of a guest's memory from its first pins on. The vCPUs then no longer show where it is.
#[derive(Clone)]
pub(crate) struct Pages {
    /// Where it would be without pins, and since when that is assumed.
    pub(super) first: Memory,
    since: MonoNs,
    pub(super) now: Memory,
    /// Whether the kernel has failed to bring it to the vCPUs.
    pub(crate) are_stuck: bool,
}

fn cells(guest: &Guest) -> &[VirtualCell] {
    guest.definition.as_deref().map_or(&[], |definition| &definition.cells)
}

impl Memory {
    /// NUMA balancing has drawn most vCPUs to the node of their cell, unless the memory is on more nodes than there are cells.
    fn by_vcpus(host: &Host, guest: &Guest) -> Self {
        let mut parts = Vec::from_iter(guest.memory.values().copied());
        parts.sort_by(|a, b| b.total_cmp(a));
        let has_homes = parts.iter().take(cells(guest).len()).sum::<f64>() > HOME;
        let weights = |cell: &VirtualCell| {
            let cpus = cell.vcpus.iter().filter_map(|n| guest.last_cpus.get(&n)).filter(|_| has_homes);
            let seen = Vec::from_iter(
                cpus.filter_map(|cpu| host.topology.cpus.iter().find(|known| known.cpu == *cpu)),
            );
            let weight = |node| (seen.iter().filter(|cpu| cpu.node == node).count() as f64 + 0.1).powi(2);
            guest.memory.keys().map(|node| (*node, weight(*node))).collect()
        };
        Self::fitted(guest, &Vec::from_iter(cells(guest).iter().map(weights)))
    }

    /// Scales each cell's weights for the nodes until they add up to the whole (iterative proportional fitting).
    fn fitted(guest: &Guest, weights: &[Parts]) -> Self {
        let on_all = |parts: &Parts| {
            guest.memory.keys().map(|node| (*node, parts.get(node).unwrap_or(&0.0).max(1e-3))).collect()
        };
        let mut all: Vec<Parts> = weights.iter().map(on_all).collect();
        for _ in 0..8 {
            for (node, part) in &guest.memory {
                let sum: f64 = all
                    .iter()
                    .zip(cells(guest))
                    .map(|(parts, cell)| parts[node] * cell.vcpus.len() as f64)
                    .sum();
                all.iter_mut()
                    .filter_map(|parts| parts.get_mut(node))
                    .for_each(|share| *share *= part / sum.max(1e-12));
            }
            for parts in &mut all {
                let sum = parts.values().sum::<f64>().max(1e-12);
                parts.values_mut().for_each(|part| *part /= sum);
            }
        }
        Self { whole: guest.memory.clone(), cells: all }
    }
}

impl Pages {
    /// Those of a guest that has had no pins so far.
    pub(crate) fn of(host: &Host, guest: &Guest) -> Self {
        let now = Memory::by_vcpus(host, guest);
        Self { first: now.clone(), since: host.now, now, are_stuck: false }
    }

    /// Lets this time pass, in which pages leave the nodes on which their cell may not run.
    pub(crate) fn follow(&mut self, host: &Host, guest: &Guest, elapsed_ms: u64) {
        if self.now.whole.is_empty() || self.now.cells.len() != cells(guest).len() {
            self.now = Memory::by_vcpus(host, guest);
        }
        let seen = std::cell::LazyCell::new(|| Memory::by_vcpus(host, guest));
        let kib = guest.definition.as_ref().and_then(|definition| definition.memory_kib).unwrap_or(u64::MAX);
        let busy_ms = f64::from(guest.finding.role.is_active()) * elapsed_ms as f64;
        let most = busy_ms * KIB_PER_MS as f64 * self.now.cells.len() as f64 / kib.max(1) as f64;
        for (at, (cell, parts)) in cells(guest).iter().zip(&mut self.now.cells).enumerate() {
            let pins = union(cell.vcpus.iter().filter_map(|n| guest.knobs.held(vcpu(n))?.lasting().cpus()));
            let reach = BTreeSet::from_iter(
                host.topology.cpus.iter().filter(|cpu| pins.contains(cpu.cpu)).map(|cpu| cpu.node),
            );
            let away: f64 =
                parts.iter().filter(|(node, _)| !reach.contains(node)).map(|(_, part)| part).sum();
            for (node, part) in parts {
                *part += match reach.contains(node) {
                    _ if reach.is_empty() => {
                        (seen.cells[at].get(node).unwrap_or(&0.0) - *part) * (busy_ms / FORGET_MS).min(1.0)
                    }
                    true => away.min(most) / reach.len() as f64,
                    false => -*part * (most / away.max(1e-9)).min(1.0),
                };
            }
        }
        self.now = Memory::fitted(guest, &self.now.cells);
        if host.now.ms_since(self.since) > OUTDATED_MS {
            (self.first, self.since) = (self.now.clone(), host.now);
        }
    }
}
