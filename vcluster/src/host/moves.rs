//! This host's part in moving a node. trimtabd does the migration, once the node's metadata allows it.

use super::allocations::Entry;

use super::{Host, xml};
use crate::error::{Error, Result};
use crate::lifecycle::moves::GUEST_IS_HERE;
use crate::locked;

use crate::order::{Allocation, Arrival};
use crate::record::NodeState;

use std::sync::Arc;

/// The first libvirt that we know to migrate virtiofs (`qemuMigrationSrcIsAllowed`); 9.0 refuses.
const MIGRATES_VIRTIOFS: u64 = 11;

impl Entry {
    /// The migration rule that a node's metadata should have, if it has another one.
    pub(super) fn outdated_rule(&self, index: usize) -> Option<String> {
        let wanted = xml::migration_rule(&self.status.directive.leave, index, &self.allocation.nodes);
        (self.rules.get(&index).map_or(xml::STAY, String::as_str) != wanted).then_some(wanted)
    }
}

impl Host {
    /// Updates what a node's metadata says about migrating it.
    pub(super) async fn write_migration_rule(&self, entry: &Entry, index: usize) -> Result<()> {
        let Some(rule) = entry.outdated_rule(index) else { return Ok(()) };
        let cluster = &entry.allocation.cluster;
        // Unknown until libvirt has confirmed it.
        self.book.change(cluster, |entry| drop(entry.rules.insert(index, String::new()))).await?;
        self.libvirt
            .set_settings(
                &entry.uuids[index],
                &xml::settings(
                    cluster,
                    entry.allocation.is_gang,
                    &(xml::allow_data(entry.allocation.data.len()) + &rule),
                ),
            )
            .await?;
        self.book.change(cluster, |entry| drop(entry.rules.insert(index, rule))).await
    }

    /// Books a node that has come from elsewhere on this host's NUMA nodes, and moves its threads there. Its XML names the CPUs of
    /// the host that started it.
    pub(super) async fn confine(&self, entry: &Entry, index: usize) -> Result<()> {
        if !entry.unbooked.contains(&index) {
            return Ok(());
        }
        let (Allocation { cluster, shape, .. }, uuid) = (&entry.allocation, &entry.uuids[index]);
        let memory_on = super::placement::memory_nodes(&self.libvirt.xml(uuid).await?);
        let numa = locked(&self.cores).assign(uuid, *shape, &memory_on);
        let mut cells = Vec::from_iter(numa.iter().map(|numa| numa.cpus.clone()));
        if cells.is_empty() && memory_on.iter().any(Option::is_some) {
            cells.push(locked(&self.cores).cpus());
        }
        if cells.iter().any(|cpus| !cpus.is_empty())
            && let Err(why) = self.libvirt.pin_cells(uuid, shape.vcpus, &cells).await
        {
            tracing::warn!(uuid, %why, "a node stays on the CPUs that it had on its last host");
        }
        self.book
            .change(cluster, |entry| {
                entry.unbooked.remove(&index);
                entry.numa.retain(|(other, _)| other != uuid);
                entry.numa.extend(numa.iter().map(|numa| (uuid.clone(), numa.id)));
            })
            .await
    }

    /// Makes room for a node of another host.
    pub(super) async fn receive(self: &Arc<Self>, allocation: &Allocation, arrival: &Arrival) -> Result<()> {
        self.check(allocation)?;
        // Its connections would hang at the first large frame.
        if let Some((bridge, mtu)) =
            allocation.mtus.iter().find(|(bridge, mtu)| self.bridges.mtu(bridge) < Some(**mtu))
        {
            return Err(Error::Remote(format!("the MTU of {bridge} is below the nodes' {mtu}")));
        }
        if let Some(id) = arrival.checkpoint {
            return self.receive_copy(allocation, arrival, id).await;
        }
        if allocation.shared && self.libvirt.version().await? < MIGRATES_VIRTIOFS {
            return Err(Error::BadRequest(
                "nodes with shared directories can move only with libvirt 11 or later",
            ));
        }
        let cluster = &allocation.cluster;
        match &arrival.saved_by {
            Some(host) => self.receive_saved(allocation, arrival, host).await?,
            None => self.book.lock().receive(self.book.now_ms(), allocation, arrival)?,
        }
        self.wake(cluster);
        // The node may be on its way from now on, so these failures are no refusals.
        let ready = self.book.entry(cluster).and_then(|entry| self.consoles.listen(&entry, arrival.index));
        if let Err(why) = ready.and(self.book.change(cluster, |_| {}).await) {
            self.book.lock().update(cluster, |entry| entry.status.error = Some(why.to_string()));
        }
        Ok(())
    }

    /// Takes a node that `host` has saved. After a refusal, its memory is still that host's.
    async fn receive_saved(&self, allocation: &Allocation, arrival: &Arrival, host: &str) -> Result<()> {
        if host.contains('/') || host.starts_with('.') {
            return Err(Error::BadRequest("not a host name"));
        }
        let cluster = &allocation.cluster;
        // No time limit: a repeated order must not be refused while the first is taking the memory.
        let _turn = self.park_dir.turn.lock().await;
        let Some(entry) = self.book.lock().admit(allocation, arrival)? else { return Ok(()) };
        // On record first, so that no crash makes an orphan of the memory.
        self.book.lock().insert(self.book.now_ms(), entry);
        self.book.change(cluster, |_| {}).await?;
        let node = &allocation.nodes[arrival.index];
        self.park_dir.hand_over(cluster, node, [host, &self.name]).await?;
        let received = self.book.lock().receive(self.book.now_ms(), allocation, arrival);
        if received.is_err() {
            self.park_dir.hand_over(cluster, node, [&self.name, host]).await?;
        }
        received
    }

    /// The state of a node that is expected here.
    pub(super) async fn expect(
        self: &Arc<Self>,
        entry: &Entry,
        index: usize,
        exists: bool,
    ) -> Result<NodeState> {
        if !exists {
            // Not if `vacate` has closed the socket since `entry` was copied.
            if self.book.entry(&entry.allocation.cluster)?.state(index) != Some(NodeState::Away) {
                self.consoles.listen(entry, index)?;
            }
            return Ok(NodeState::Expected);
        }
        // trimtabd resumes it only when the source's copy is gone.
        let uuid = &entry.uuids[index];
        let is_running = self.libvirt.is_running(uuid).await?
            || !entry.allocation.data.is_empty() && self.libvirt.has_failed_read(uuid).await?;
        Ok(if is_running { NodeState::Up } else { NodeState::Arriving })
    }

    /// Gives up the room of a node that has left, or will not come.
    pub(super) async fn vacate(&self, cluster: &str, index: usize) -> Result<()> {
        let entry = self.book.entry(cluster)?;
        let (uuid, state) =
            entry.uuids.get(index).zip(entry.state(index)).ok_or(Error::BadRequest("no such node"))?;
        let set = |state| self.book.note(cluster, |entry| entry.status.nodes[index] = (state, String::new()));
        let is_here = || Error::BadRequest(GUEST_IS_HERE);
        if matches!(state, NodeState::Up | NodeState::Arriving | NodeState::Paused) {
            return Err(is_here());
        }
        // Without its console no qemu can start, so a guest that is not listed after this will not come.
        self.consoles.close(cluster, Some(index));
        set(NodeState::Away)?;
        let gone = self
            .libvirt
            .active()
            .await
            .and_then(|guests| if guests.contains(uuid) { Err(is_here()) } else { Ok(()) });
        if gone.is_err() {
            // A repeated order must not undo what the first has put back.
            return if state == NodeState::Away { gone } else { set(state).and(gone) };
        }
        locked(&self.cores).assigned.remove(uuid);
        self.book.change(cluster, |entry| entry.numa.retain(|(other, _)| other != uuid)).await
    }
}
