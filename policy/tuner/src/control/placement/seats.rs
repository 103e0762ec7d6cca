//! Where a guest belongs: the cores that its admin has dedicated to it, and the NUMA node of its card or memory.

use super::affinities;
use crate::host::{Guest, Host};
use crate::layout::HOME;
use std::collections::{BTreeMap, BTreeSet};
use trimtab_base::topology::CpuSet;
use trimtab_base::units::GuestId;

/// How far a node's load may exceed its part when a guest moves in, and while a guest stays.
const ROOM_TO_ENTER: f64 = 1.05;
const ROOM_TO_STAY: f64 = 1.15;

/// The CPUs to which the admin has pinned a single guest. A pin is dedicated if it has no more CPUs (with several NUMA
/// nodes: cores) than the guest has vCPUs, and overlaps no other guest's.
pub(super) fn dedicated(host: &Host) -> Vec<(&Guest, CpuSet)> {
    let usable = host.cpus();
    let (mut pins, mut taken, mut shared) = (Vec::new(), CpuSet::new(), CpuSet::new());
    for guest in host.present() {
        let cpus = vcpu_bounds(guest).fold(CpuSet::new(), |all, cpus| all.or(cpus)).and(&usable);
        if !cpus.is_empty() && cpus != usable {
            shared = shared.or(&taken.and(&cpus));
            taken = taken.or(&cpus);
            pins.push((guest, cpus));
        }
    }
    let has_nodes = host.topology.cpus.windows(2).any(|pair| pair[0].node != pair[1].node);
    pins.retain(|(guest, cpus)| {
        let width = if has_nodes { host.topology.cores_in(cpus) } else { cpus.len() };
        guest.vcpus.is_some_and(|vcpus| width <= vcpus as usize) && cpus.and(&shared).is_empty()
    });
    pins
}

/// The affinity that each vCPU had before Trimtab.
pub(super) fn vcpu_bounds(guest: &Guest) -> impl Iterator<Item = &CpuSet> {
    let vcpus = affinities(guest).filter(|(_, role, _)| !role.is_service());
    vcpus.filter_map(|(knob, ..)| guest.knobs.original(knob)?.cpus())
}

/// The node on which a guest runs best: the one with most of its memory, or that of its cards if the memory has not been
/// located. There is none if the two disagree, or if the guest has several nodes of its own.
pub(super) fn home_node(guest: &Guest) -> Option<u32> {
    if guest.definition.as_ref().is_some_and(|definition| definition.has_several_cells) {
        return None;
    }
    let most = || guest.memory.iter().find(|(_, part)| **part > 0.5).map(|(node, _)| *node);
    guest.card_node().or_else(most).filter(|node| guest.is_mostly_on(*node))
}

/// The CPUs that each guest may be sent to.
pub(crate) struct Seats {
    /// The CPUs of the cores that are dedicated to nobody.
    pub(super) open: CpuSet,
    /// The dedicated cores, by owner.
    own: BTreeMap<GuestId, CpuSet>,
}

impl Seats {
    pub(crate) fn of(host: &Host) -> Self {
        let whole = |(guest, cpus): (&Guest, CpuSet)| (guest.id, host.topology.whole_cores(&cpus));
        let own: BTreeMap<GuestId, CpuSet> = dedicated(host).into_iter().map(whole).collect();
        Self { open: own.values().fold(host.cpus(), |open, cpus| open.minus(cpus)), own }
    }

    /// All CPUs except the cores that are dedicated to others.
    pub(crate) fn open_to(&self, guest: GuestId) -> CpuSet {
        self.own.get(&guest).map_or_else(|| self.open.clone(), |own| self.open.or(own))
    }

    /// The CPUs of its home node, for each guest that fits there, except idle ones that Trimtab has not touched.
    ///
    /// A guest fits if the node has a core for each of its vCPUs, and is then no fuller than its cores or the rest of
    /// the host: sharing a core costs more than remote memory does. Guests with a card come first, then those that are
    /// on their node already. The CPUs in `aside` belong to their node, but offer no room to vCPUs.
    ///
    /// A node without room for all its guests takes only those with a card. Whoever was left over would be pushed to the other nodes.
    pub(super) fn homes(&self, host: &Host, aside: &CpuSet) -> BTreeMap<GuestId, CpuSet> {
        let mut nodes: BTreeMap<u32, CpuSet> = BTreeMap::new();
        for cpu in host.topology.cpus.iter().filter(|cpu| self.open.contains(cpu.cpu)) {
            nodes.entry(cpu.node).or_default().extend([cpu.cpu]);
        }
        if nodes.len() < 2 {
            return BTreeMap::new();
        }
        // On a full host a large guest gets no more than a small one of its weight, however much it wants.
        let level = host.score.full_level();
        let due = |guest: &Guest| host.score.term(guest.id).map_or(0.0, |term| term.due(level));
        // Guests on dedicated or isolated CPUs take nothing from the others.
        let shares = |guest: &&Guest| {
            vcpu_bounds(guest).next().is_none()
                || vcpu_bounds(guest).any(|bound| !bound.and(&self.open).is_empty())
        };
        let sharing: Vec<&Guest> = host.present().filter(shares).collect();
        let load = sharing.iter().copied().map(due).sum::<f64>() / self.open.minus(aside).len() as f64;
        // A guest that its admin has confined to a node fills it, whether or not that is its home.
        let is_bound = |guest: &Guest, cpus: &CpuSet| {
            vcpu_bounds(guest).next().is_some()
                && vcpu_bounds(guest).all(|bound| bound.and(&self.open).is_subset(cpus))
        };
        let bound_to = |cpus| sharing.iter().copied().filter(|guest| is_bound(guest, cpus)).map(due).sum();
        let mut filled: BTreeMap<u32, f64> =
            nodes.iter().map(|(node, cpus)| (*node, bound_to(cpus))).collect();
        let mut guests: Vec<(&Guest, u32, bool)> = sharing
            .iter()
            .filter(|guest| guest.is_counted() || guest.knobs.holds_any())
            .filter_map(|&guest| home_node(guest).map(|node| (guest, node, is_on(host, guest, node))))
            .filter(|(guest, node, is_there)| {
                *is_there || guest.memory.get(node).is_none_or(|part| *part >= HOME)
            })
            .collect();
        guests.sort_by_key(|(guest, _, is_there)| (guest.card_node().is_none(), !is_there));
        let (mut homes, mut overfull) = (Vec::new(), BTreeSet::new());
        for (guest, node, is_there) in guests {
            let Some(cpus) = nodes.get(&node) else { continue };
            let left = cpus.minus(aside);
            let room = (host.topology.cores_in(&left) as f64).max(load * left.len() as f64);
            let room = room * if is_there { ROOM_TO_STAY } else { ROOM_TO_ENTER };
            let filled = filled.entry(node).or_default();
            let adds = if is_bound(guest, cpus) { 0.0 } else { due(guest) };
            if !has_cores(host, guest, &left) {
                continue;
            }
            if !guest.is_counted() || *filled + adds <= room {
                *filled += adds;
                homes.push((guest, node, cpus));
            } else {
                overfull.insert(node);
            }
        }
        homes.retain(|(guest, node, _)| !overfull.contains(node) || guest.card_node().is_some());
        homes.into_iter().map(|(guest, _, cpus)| (guest.id, cpus.clone())).collect()
    }
}

/// Whether the admin's pins leave the guest a core of `cpus` for each vCPU.
fn has_cores(host: &Host, guest: &Guest, cpus: &CpuSet) -> bool {
    let allowed = vcpu_bounds(guest).fold(CpuSet::new(), |all, bound| all.or(bound)).and(cpus);
    vcpu_bounds(guest).all(|bound| !bound.and(cpus).is_empty())
        && guest.vcpus.is_some_and(|vcpus| vcpus as usize <= host.topology.cores_in(&allowed))
}

/// Whether all its vCPUs are confined to this node.
fn is_on(host: &Host, guest: &Guest, node: u32) -> bool {
    let far: CpuSet = host.topology.cpus.iter().filter(|cpu| cpu.node != node).map(|cpu| cpu.cpu).collect();
    affinities(guest).all(|(_, role, cpus)| role.is_service() || cpus.and(&far).is_empty())
}
