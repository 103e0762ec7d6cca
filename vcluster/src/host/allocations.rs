//! Bookkeeping of each cluster's allocation on this host: addresses, node states and lease. Pure: the caller passes in the time.

mod entry;

pub(super) use entry::Entry;

use crate::address::Range;
use crate::error::{Error, Result};

use crate::order::{Allocation, Arrival, Directive, Epoch, Goal, Status};
use crate::place::Capacity;
use crate::record::{NodeState, Shape};

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::path::PathBuf;

/// Console lines are truncated to this length in status reports.
const MAX_LINE_BYTES: usize = 120;
/// All allocations on this host, by cluster id.
#[derive(Debug)]
pub(super) struct Allocations {
    range: Range,
    /// Total capacity for nodes.
    pub(super) limit: Capacity,
    /// The bandwidth that can be booked.
    pub(super) link_mbit: u32,
    /// The lease of allocations without running nodes, which must outlast a reboot of their coordinator.
    long_lease_s: u64,
    all: BTreeMap<String, Entry>,
    /// The clusters whose allocations are in files that could not be read, each with such a file.
    pub(super) unreadable: Vec<(String, PathBuf)>,
}

impl Allocations {
    /// An empty host with these addresses and this total of vCPUs and memory.
    pub(super) fn new(range: Range, limit: Shape, long_lease_s: u64) -> Self {
        let limit = Capacity { vcpus: limit.vcpus, memory_mib: limit.memory_mib, addresses: range.count };
        Self { range, limit, link_mbit: 0, long_lease_s, all: BTreeMap::new(), unreadable: Vec::new() }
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
        self.check_room(allocation, count)?;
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

    /// Checks that there are vCPUs, memory and bandwidth for nodes that already have an address.
    fn check_room(&self, allocation: &Allocation, count: usize) -> Result<()> {
        if allocation.bandwidth_mbit.saturating_mul(count as u32) > self.free_mbit() {
            return Err(Error::HostFull(format!("{} Mbit/s", self.free_mbit())));
        }
        let (free, shape) = (self.free(), allocation.shape);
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
            self.check_room(allocation, 1)?;
            entry.checkpoints.insert(arrival.index, id);
            entry.status.directive.goal = Goal::Paused;
            entry.status.nodes[arrival.index].0 = NodeState::Saved;
        } else {
            self.check_room(allocation, 1)?;
            entry.status.nodes[arrival.index].0 = NodeState::Expected;
        }
        // It brings the rule that let it leave.
        entry.rules.insert(arrival.index, String::new());
        entry.unbooked.insert(arrival.index);
        entry.is_adopted = false;
        entry.allocation.sources.clone_from(&allocation.sources);
        entry.status.fault = None;
        // No node may come before the caches run.
        entry.status.is_starved = !allocation.data.is_empty();
        self.insert(now_ms, entry);
        Ok(())
    }

    /// Replaces an allocation's directive.
    ///
    /// # Errors
    /// The allocation is unknown or of a later epoch, or parked nodes no longer fit or have lent their addresses.
    pub(super) fn direct(&mut self, cluster: &str, mut directive: Directive) -> Result<()> {
        let entry = self.get(cluster)?;
        // It would let a restored node run before the others are there.
        if directive.epoch.take().is_some_and(|sent| Some(sent) < entry.allocation.epoch) {
            return Err(Error::BadRequest("the order is from before the cluster's restart"));
        }
        if entry.goal() == Goal::Parked && directive.goal != Goal::Parked {
            if self.is_lent(entry) {
                return Err(Error::AddressesLent);
            }
            self.check_room(&entry.allocation, entry.present())?;
        }
        self.update(cluster, |entry| {
            if entry.goal() != directive.goal {
                entry.status.error = None;
                entry.confirmed.clear();
            }
            if let Goal::Copied(id) = directive.goal {
                entry.copied = Some(id);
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

    /// The bandwidth that is not booked.
    pub(super) fn free_mbit(&self) -> u32 {
        let in_memory = self.entries().filter(|entry| entry.goal() != Goal::Parked);
        in_memory
            .map(|it| it.allocation.bandwidth_mbit.saturating_mul(it.present() as u32))
            .fold(self.link_mbit, u32::saturating_sub)
    }

    fn taken(&self) -> BTreeSet<Ipv4Addr> {
        self.entries().flat_map(|entry| entry.addresses.iter().copied()).collect()
    }

    /// The addresses that an urgent cluster may borrow: this host's own, of nodes that are parked here.
    pub(super) fn lendable(&self) -> Vec<Ipv4Addr> {
        let borrowed: BTreeSet<&Ipv4Addr> = self.entries().flat_map(|entry| &entry.borrowed).collect();
        // A restart does not wait for addresses to come back.
        let parked =
            self.entries().filter(|entry| entry.allocation.epoch.is_none() && entry.goal() == Goal::Parked);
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

    /// The clusters whose lease has expired, and which have no nodes here whose time limit lies ahead.
    pub(super) fn expired(&self, now_ms: u64, unix_s: u64) -> Vec<String> {
        let is_late = |entry: &Entry| {
            let is_kept = entry.is_dormant() || entry.may_restart();
            let lease_s = if is_kept { self.long_lease_s } else { entry.allocation.lease_s };
            let has_time = !is_kept && !entry.is_empty() && entry.ends_s.is_some_and(|end| unix_s < end);
            !entry.ending && !has_time && entry.is_unpolled_for(lease_s, now_ms)
        };
        self.all.iter().filter(|(_, entry)| is_late(entry)).map(|(cluster, _)| cluster.clone()).collect()
    }
}

#[cfg(test)]
mod tests;
