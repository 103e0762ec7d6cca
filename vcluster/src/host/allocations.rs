//! Bookkeeping of each cluster's allocation on this host: addresses, node states and lease. Pure: the caller passes in the time.

use super::devices::Card;
use crate::address::Range;
use crate::error::{Error, Result};
use crate::lifecycle::time::NODE_LEASE;
use crate::order::{Allocation, Arrival, Directive, Epoch, Goal, Leave, Status};
use crate::place::Capacity;
use crate::record::{NodeState, Shape};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::path::PathBuf;

/// Console lines are truncated to this length in status reports.
const MAX_LINE_BYTES: usize = 120;
/// What is left of [`NODE_LEASE`] after a restart of the service, which does not know when it was last polled.
const ADOPTED_LEASE_S: u64 = 12;

/// All allocations on this host, by cluster id.
#[derive(Debug)]
pub(super) struct Allocations {
    range: Range,
    /// Total capacity for nodes.
    pub(super) limit: Capacity,
    /// The lease of allocations without running nodes, which must outlast a reboot of their coordinator.
    long_lease_s: u64,
    all: BTreeMap<String, Entry>,
    /// The clusters whose allocations are in files that could not be read, each with such a file.
    pub(super) unreadable: Vec<(String, PathBuf)>,
}

/// One allocation, as it is saved. Its lists are in the order of [`Allocation::nodes`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Entry {
    #[serde(rename = "part")]
    pub allocation: Allocation,
    pub addresses: Vec<Ipv4Addr>,
    /// Those of them that belong to parked clusters, which cannot go on before this allocation is gone.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    borrowed: Vec<Ipv4Addr>,
    pub uuids: Vec<String>,
    /// The NUMA node of each confined guest, by UUID.
    #[serde(default)]
    pub numa: Vec<(String, u32)>,
    /// Absent in files of version 0.1.0, where all nodes are up.
    #[serde(default)]
    pub status: Status,
    /// The migration rule in each node's metadata, if it has changed since the node booted.
    #[serde(default)]
    pub rules: BTreeMap<usize, String>,
    /// The cards of each node; empty if they have none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub cards: Vec<Vec<Card>>,
    /// The checkpoint of each node that comes from one, until it runs.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub checkpoints: BTreeMap<usize, u32>,
    /// The nodes that may have parked memory. The others go on after a checkpoint without waiting for `park.dir`.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub was_saved: BTreeSet<usize>,
    /// The nodes that have come from elsewhere, and are not booked on a NUMA node yet.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub unbooked: BTreeSet<usize>,
    /// How often restoring from a checkpoint has failed in a row.
    #[serde(skip)]
    pub failures: u32,
    /// The nodes whose recorded state libvirt has confirmed since the goal last changed. A call may still be changing the others.
    #[serde(skip)]
    pub confirmed: BTreeSet<usize>,
    #[serde(skip)]
    polled_ms: u64,
    #[serde(skip)]
    is_adopted: bool,
    #[serde(skip)]
    ending: bool,
    /// Its nodes are being ended, but it stays.
    #[serde(skip)]
    discarding: bool,
}

impl Entry {
    fn new(allocation: Allocation) -> Self {
        Self {
            allocation: Allocation { nodes: Vec::new(), ..allocation },
            addresses: Vec::new(),
            borrowed: Vec::new(),
            uuids: Vec::new(),
            numa: Vec::new(),
            status: Status { needs_boot: true, ..Status::default() },
            rules: BTreeMap::new(),
            confirmed: BTreeSet::new(),
            polled_ms: 0,
            cards: Vec::new(),
            checkpoints: BTreeMap::new(),
            was_saved: BTreeSet::new(),
            unbooked: BTreeSet::new(),
            failures: 0,
            is_adopted: false,
            ending: false,
            discarding: false,
        }
    }

    /// A saved allocation as it is after a restart, when its boot files may be gone.
    pub(super) fn restarted(mut self) -> Self {
        self.status.nodes.resize(self.uuids.len(), (NodeState::Up, String::new()));
        (self.status.needs_boot, self.is_adopted) = (true, true);
        self
    }

    /// Appends those of `names` that lie beyond the known nodes.
    fn extend(&mut self, names: &[String], addresses: &[Ipv4Addr], state: NodeState) {
        for (name, address) in names.iter().zip(addresses).skip(self.uuids.len()) {
            self.allocation.nodes.push(name.clone());
            self.addresses.push(*address);
            self.uuids.push(uuid(&self.allocation.cluster, name));
            self.status.nodes.push((state, String::new()));
        }
    }

    pub(super) fn goal(&self) -> Goal {
        self.status.directive.goal
    }

    pub(super) fn state(&self, index: usize) -> Option<NodeState> {
        self.status.nodes.get(index).map(|(state, _)| *state)
    }

    /// Its status for the coordinator, who takes the next step when all nodes have reached the goal. So none has before it is confirmed.
    fn report(&self) -> Status {
        let mut status = self.status.clone();
        for (index, (state, _)) in status.nodes.iter_mut().enumerate() {
            *state = match (*state, self.goal()) {
                _ if self.confirmed.contains(&index) => continue,
                (NodeState::Paused, Goal::Paused | Goal::Copied(_)) => NodeState::Up,
                (NodeState::Saved, Goal::Saved) => NodeState::Paused,
                _ => continue,
            };
        }
        status
    }

    /// The number of nodes in one of these states.
    pub(super) fn count(&self, states: &[NodeState]) -> usize {
        self.status.nodes.iter().filter(|(state, _)| states.contains(state)).count()
    }

    /// The number of nodes that are on this host, or on their way here.
    pub(super) fn present(&self) -> usize {
        self.uuids.len() - self.count(&[NodeState::Away])
    }

    /// The number of nodes that have room here, but no guest that trimtabd could see.
    pub(super) fn unstarted(&self) -> usize {
        if self.goal() == Goal::Parked { 0 } else { self.count(&[NodeState::Pending, NodeState::Saved]) }
    }

    /// Whether it only holds saved nodes, or addresses that are in use elsewhere.
    pub(super) fn is_dormant(&self) -> bool {
        self.goal() != Goal::Running || self.is_empty() && self.is_durable()
    }

    /// Whether all its nodes have left or ended.
    fn is_empty(&self) -> bool {
        self.count(&[NodeState::Away, NodeState::Down]) == self.uuids.len()
    }

    fn is_unpolled_for(&self, seconds: u64, now_ms: u64) -> bool {
        self.polled_ms.saturating_add(seconds.saturating_mul(1000)) <= now_ms
    }

    /// Whether it must be remembered over a reboot: for saved nodes, or for addresses that may be in use elsewhere.
    /// A restored node has its saved memory until it is resumed.
    pub(super) fn is_durable(&self) -> bool {
        let may_leave = matches!(self.status.directive.leave, Leave::To(..));
        let kept = self.count(&[NodeState::Away, NodeState::Saved, NodeState::Paused]);
        self.goal() != Goal::Running || may_leave || kept > 0 || self.allocation.epoch.is_some()
    }

    /// Whether a node is in the queue of copies, or waits to be. One whose copies keep failing holds nobody up.
    fn is_copying(&self) -> bool {
        let waits = |index| match (self.state(index), self.goal()) {
            (Some(NodeState::Paused), Goal::Copied(_)) => !self.confirmed.contains(&index),
            (Some(NodeState::Paused), Goal::Saved) => true,
            (Some(NodeState::Saved), Goal::Paused) => !self.status.needs_boot,
            _ => false,
        };
        self.status.error.is_none() && self.status.fault.is_none() && (0..self.uuids.len()).any(waits)
    }

    fn is_open(&self) -> bool {
        !self.ending && !self.discarding
    }

    /// Whether its nodes have to end, because a coordinator that does not reach this host may restart them elsewhere. Those of a parked
    /// cluster cannot run without an order.
    fn has_lapsed(&self, now_ms: u64) -> bool {
        let is_parked = matches!(self.goal(), Goal::Paused | Goal::Saved | Goal::Parked)
            && self.checkpoints.is_empty()
            && !self.status.directive.is_checkpoint;
        let lease_s = if self.is_adopted { ADOPTED_LEASE_S } else { NODE_LEASE.as_secs() };
        self.allocation.epoch.is_some()
            && self.present() > 0
            && !is_parked
            && self.is_unpolled_for(lease_s, now_ms)
    }
}

/// A node's UUID, which every host can derive (RFC 9562, version 8).
fn uuid(cluster: &str, node: &str) -> String {
    let mut bytes = Sha256::digest(format!("{cluster}/{node}"));
    bytes[6] = bytes[6] & 0x0f | 0x80;
    bytes[8] = bytes[8] & 0x3f | 0x80;
    let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
    format!("{}-{}-{}-{}-{}", &hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..32])
}

impl Allocations {
    /// An empty host with these addresses and this total of vCPUs and memory.
    pub(super) fn new(range: Range, limit: Shape, long_lease_s: u64) -> Self {
        let limit = Capacity { vcpus: limit.vcpus, memory_mib: limit.memory_mib, addresses: range.count };
        Self { range, limit, long_lease_s, all: BTreeMap::new(), unreadable: Vec::new() }
    }

    /// Assigns addresses to an allocation, or returns those it already has. The flag is true if the allocation is new.
    ///
    /// # Errors
    /// The host is full, or a cluster or node name is taken.
    pub(super) fn prepare(&mut self, now_ms: u64, allocation: &Allocation) -> Result<(Vec<Ipv4Addr>, bool)> {
        if let Some(entry) = self.all.get_mut(&allocation.cluster) {
            if entry.ending || entry.allocation.nodes != allocation.nodes {
                return Err(Error::NameTaken("cluster", allocation.cluster.clone()));
            }
            entry.polled_ms = now_ms;
            return Ok((entry.addresses.clone(), false));
        }
        allocation.nodes.iter().try_for_each(|name| self.check_name(name))?;
        let (free, count) = (self.free(), allocation.nodes.len());
        let mut addresses =
            self.range.free(&self.taken(), count.min(free.addresses as usize)).unwrap_or_default();
        let mut borrowed = if allocation.is_urgent { self.lendable() } else { Vec::new() };
        borrowed.truncate(count - addresses.len());
        addresses.extend(&borrowed);
        if addresses.len() < count {
            return Err(Error::HostFull(free.to_string()));
        }
        self.check_room(allocation.shape, count)?;
        let mut entry = Entry { borrowed, ..Entry::new(allocation.clone()) };
        entry.extend(&allocation.nodes, &addresses, NodeState::Pending);
        self.insert(now_ms, entry);
        Ok((addresses, true))
    }

    fn check_name(&self, name: &str) -> Result<()> {
        let mut nodes = self.all.values().flat_map(|it| it.allocation.nodes.iter().zip(&it.status.nodes));
        if nodes.any(|(other, (state, _))| other == name && *state != NodeState::Away) {
            return Err(Error::NameTaken("node", name.to_owned()));
        }
        Ok(())
    }

    /// Checks that there are vCPUs and memory for nodes that already have an address.
    fn check_room(&self, shape: Shape, count: usize) -> Result<()> {
        let free = self.free();
        let fits = Capacity { addresses: u32::MAX, ..free }.fits(shape) as usize;
        if fits < count { Err(Error::HostFull(free.to_string())) } else { Ok(()) }
    }

    /// The allocation with a place for a node from another host; `None` if that node is here already.
    ///
    /// # Errors
    /// The node's name is taken, or the order contradicts earlier ones.
    pub(super) fn admit(&self, allocation: &Allocation, arrival: &Arrival) -> Result<Option<Entry>> {
        let known = self.all.get(&allocation.cluster).cloned();
        let mut entry = known.unwrap_or_else(|| Entry::new(allocation.clone()));
        // Nodes of two epochs never share an allocation.
        if entry.allocation.epoch > allocation.epoch
            || entry.allocation.epoch < allocation.epoch && entry.present() > 0
        {
            return Err(Error::BadRequest("it has nodes of the cluster from another epoch"));
        }
        entry.allocation.epoch = allocation.epoch;
        entry.extend(&allocation.nodes, &arrival.addresses, NodeState::Away);
        let name = allocation.nodes.get(arrival.index);
        let Some(name) = name.filter(|_| entry.is_open() && entry.allocation.nodes == allocation.nodes)
        else {
            return Err(Error::NameTaken("cluster", allocation.cluster.clone()));
        };
        if entry.state(arrival.index) != Some(NodeState::Away) {
            return Ok(None);
        }
        self.check_name(name).map(|()| Some(entry))
    }

    /// Adds a node that [`Self::admit`] accepts, unless the host is full.
    pub(super) fn receive(&mut self, now_ms: u64, allocation: &Allocation, arrival: &Arrival) -> Result<()> {
        let Some(mut entry) = self.admit(allocation, arrival)? else { return Ok(()) };
        if arrival.saved_by.is_some() {
            entry.was_saved.insert(arrival.index);
            entry.status.directive.goal = Goal::Parked;
            entry.status.nodes[arrival.index].0 = NodeState::Saved;
        } else if let Some(id) = arrival.checkpoint {
            self.check_room(allocation.shape, 1)?;
            entry.checkpoints.insert(arrival.index, id);
            entry.status.directive.goal = Goal::Paused;
            entry.status.nodes[arrival.index].0 = NodeState::Saved;
        } else {
            self.check_room(allocation.shape, 1)?;
            entry.status.nodes[arrival.index].0 = NodeState::Expected;
        }
        // It brings the rule that let it leave.
        entry.rules.insert(arrival.index, String::new());
        entry.unbooked.insert(arrival.index);
        entry.is_adopted = false;
        entry.allocation.sources.clone_from(&allocation.sources);
        entry.status.fault = None;
        self.insert(now_ms, entry);
        Ok(())
    }

    /// Replaces an allocation's directive.
    ///
    /// # Errors
    /// The allocation is unknown, or parked nodes no longer fit or have lent their addresses.
    pub(super) fn direct(&mut self, cluster: &str, directive: Directive) -> Result<()> {
        let entry = self.get(cluster)?;
        if entry.goal() == Goal::Parked && directive.goal != Goal::Parked {
            if self.is_lent(entry) {
                return Err(Error::AddressesLent);
            }
            self.check_room(entry.allocation.shape, entry.present())?;
        }
        self.update(cluster, |entry| {
            if entry.goal() != directive.goal {
                entry.status.error = None;
                entry.confirmed.clear();
            }
            entry.status.directive = directive;
        });
        Ok(())
    }

    /// Records an allocation without checking for room.
    pub(super) fn insert(&mut self, now_ms: u64, entry: Entry) {
        self.all.insert(entry.allocation.cluster.clone(), Entry { polled_ms: now_ms, ..entry });
    }

    /// The capacity not yet allocated.
    pub(super) fn free(&self) -> Capacity {
        let in_memory = self.all.values().filter(|entry| entry.goal() != Goal::Parked);
        let shapes = in_memory.flat_map(|entry| std::iter::repeat_n(entry.allocation.shape, entry.present()));
        let taken = self.taken().into_iter().filter(|address| self.range.contains(*address)).count() as u32;
        Capacity {
            addresses: self.limit.addresses.saturating_sub(taken),
            ..shapes.fold(self.limit, Capacity::minus)
        }
    }

    fn taken(&self) -> BTreeSet<Ipv4Addr> {
        self.entries().flat_map(|entry| entry.addresses.iter().copied()).collect()
    }

    /// The addresses that an urgent cluster may borrow: this host's own, of nodes that are parked here.
    pub(super) fn lendable(&self) -> Vec<Ipv4Addr> {
        let borrowed: BTreeSet<&Ipv4Addr> = self.entries().flat_map(|entry| &entry.borrowed).collect();
        // A restart does not wait for addresses to come back.
        let may_lend = |it: &Allocation| it.may_lend && it.epoch.is_none();
        let parked =
            self.entries().filter(|entry| may_lend(&entry.allocation) && entry.goal() == Goal::Parked);
        let nodes = parked.flat_map(|entry| entry.addresses.iter().zip(&entry.status.nodes));
        let saved = nodes.filter(|(_, (state, _))| *state == NodeState::Saved).map(|(address, _)| *address);
        saved.filter(|address| self.range.contains(*address) && !borrowed.contains(address)).collect()
    }

    fn is_lent(&self, entry: &Entry) -> bool {
        let others = self.entries().filter(|other| other.allocation.cluster != entry.allocation.cluster);
        others.flat_map(|other| &other.borrowed).any(|address| entry.addresses.contains(address))
    }

    /// An allocation that is not being torn down.
    pub(super) fn get(&self, cluster: &str) -> Result<&Entry> {
        self.all
            .get(cluster)
            .filter(|entry| entry.is_open())
            .ok_or_else(|| Error::NoCluster(cluster.to_owned()))
    }

    /// All allocations, even those being torn down.
    pub(super) fn entries(&self) -> impl Iterator<Item = &Entry> {
        self.all.values()
    }

    /// Returns an allocation's status and renews its lease.
    pub(super) fn status(&mut self, now_ms: u64, cluster: &str) -> Option<Status> {
        let entry = self.all.get_mut(cluster).filter(|entry| entry.is_open())?;
        (entry.polled_ms, entry.is_adopted) = (now_ms, false);
        let entry = self.all.get(cluster)?;
        let copied = self.entries().filter(|it| it.is_copying()).map(|it| it.allocation.shape.memory_mib);
        Some(Status {
            is_lent: self.is_lent(entry),
            copying_mib: copied.max().unwrap_or(0),
            ..entry.report()
        })
    }

    /// Changes an allocation, if it still exists.
    pub(super) fn update(&mut self, cluster: &str, change: impl FnOnce(&mut Entry)) {
        if let Some(entry) = self.all.get_mut(cluster) {
            change(entry);
            for (_, last_line) in &mut entry.status.nodes {
                last_line.truncate(last_line.floor_char_boundary(MAX_LINE_BYTES));
            }
        }
    }

    /// Whether the cluster has an allocation here, even one being torn down.
    pub(super) fn contains(&self, cluster: &str) -> bool {
        self.all.contains_key(cluster)
    }

    /// Marks an allocation as being torn down, and returns its guests' UUIDs; `None` if it is unknown, already marked, or discarding its nodes.
    pub(super) fn begin_teardown(&mut self, cluster: &str) -> Option<Vec<String>> {
        let entry = self.all.get_mut(cluster).filter(|entry| !entry.discarding)?;
        (!std::mem::replace(&mut entry.ending, true)).then(|| entry.uuids.clone())
    }

    /// The epoch of an allocation, and whether its nodes are being ended.
    pub(super) fn epoch(&self, cluster: &str) -> Option<(Option<Epoch>, bool)> {
        self.all.get(cluster).map(|entry| (entry.allocation.epoch, !entry.is_open()))
    }

    /// Marks an allocation whose nodes are being ended, and returns it; `None` if they are being ended already.
    pub(super) fn begin_discarding(&mut self, cluster: &str) -> Option<Entry> {
        let entry = self.all.get_mut(cluster).filter(|entry| entry.is_open())?;
        entry.discarding = true;
        Some(entry.clone())
    }

    /// Leaves only the addresses of an allocation.
    pub(super) fn finish_discarding(&mut self, cluster: &str, epoch: Option<Epoch>) {
        self.update(cluster, |old| {
            let mut entry = Entry { polled_ms: old.polled_ms, ..Entry::new(old.allocation.clone()) };
            entry.extend(&old.allocation.nodes, &old.addresses, NodeState::Away);
            (entry.allocation.epoch, entry.borrowed) =
                (epoch.max(old.allocation.epoch), old.borrowed.clone());
            *old = entry;
        });
    }

    /// The clusters whose nodes have to end, although their addresses stay.
    pub(super) fn lapsed(&self, now_ms: u64) -> Vec<String> {
        let lapsed = self.entries().filter(|entry| entry.is_open() && entry.has_lapsed(now_ms));
        lapsed.map(|entry| entry.allocation.cluster.clone()).collect()
    }

    /// Forgets an allocation, freeing its addresses.
    pub(super) fn remove(&mut self, cluster: &str) {
        self.all.remove(cluster);
    }

    /// The clusters that have no node here, and whose coordinator has been silent for the short lease.
    pub(super) fn deserted(&self, now_ms: u64) -> Vec<String> {
        let is_deserted = |it: &&Entry| it.is_empty() && it.is_unpolled_for(it.allocation.lease_s, now_ms);
        self.entries().filter(is_deserted).map(|entry| entry.allocation.cluster.clone()).collect()
    }

    /// The clusters whose lease has expired.
    pub(super) fn expired(&self, now_ms: u64) -> Vec<String> {
        let is_late = |entry: &Entry| {
            let is_kept = entry.is_dormant() || entry.allocation.epoch.is_some();
            let lease_s = if is_kept { self.long_lease_s } else { entry.allocation.lease_s };
            !entry.ending && entry.is_unpolled_for(lease_s, now_ms)
        };
        self.all.iter().filter(|(_, entry)| is_late(entry)).map(|(cluster, _)| cluster.clone()).collect()
    }
}

#[cfg(test)]
mod tests;
