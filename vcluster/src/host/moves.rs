//! This host's part in moving a node. trimtabd does the migration, once the node's metadata allows it.

use super::allocations::Entry;
use super::park::{check_cpu, cpu_file};
use super::{Host, xml};
use crate::error::{Context as _, Error, Result};
use crate::locked;
use crate::machine::{Machine, Write};
use crate::order::{Allocation, Arrival, HostState};
use crate::record::NodeState;
use std::collections::BTreeMap;
use std::path::Path;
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
    /// Asks trimtabd whether this host takes guests. The last answer holds while it restarts.
    pub(crate) async fn update_state(&self) {
        let Some(now) = self.peers.host_state().await else { return };
        let mut state = locked(&self.state);
        if *state != HostState::Stopping {
            *state = now;
        }
    }

    /// Updates what a node's metadata says about migrating it.
    pub(super) async fn write_migration_rule(&self, entry: &Entry, index: usize) -> Result<()> {
        let Some(rule) = entry.outdated_rule(index) else { return Ok(()) };
        let cluster = &entry.allocation.cluster;
        // Unknown until libvirt has confirmed it.
        self.change(cluster, |entry| drop(entry.rules.insert(index, String::new())))?;
        self.libvirt
            .set_settings(&entry.uuids[index], &xml::settings(cluster, entry.allocation.is_gang, &rule))
            .await?;
        self.change(cluster, |entry| drop(entry.rules.insert(index, rule)))
    }

    /// Books a node that has come from elsewhere on one of this host's NUMA nodes, and moves its threads there. Its XML names the CPUs of
    /// the host that started it.
    pub(super) async fn book(&self, entry: &Entry, index: usize) -> Result<()> {
        if !entry.unbooked.contains(&index) {
            return Ok(());
        }
        let (Allocation { cluster, shape, .. }, uuid) = (&entry.allocation, &entry.uuids[index]);
        let memory_on = xml::numa_node(&self.libvirt.xml(uuid).await?);
        let numa = locked(&self.cores).assign(uuid, *shape, memory_on);
        let cpus = numa.as_ref().map_or_else(|| locked(&self.cores).cpus(), |numa| numa.cpus.clone());
        if (numa.is_some() || memory_on.is_some())
            && !cpus.is_empty()
            && let Err(why) = self.libvirt.pin(uuid, shape.vcpus, &cpus).await
        {
            tracing::warn!(uuid, %why, "a node stays on the CPUs that it had on its last host");
        }
        self.change(cluster, |entry| {
            entry.unbooked.remove(&index);
            entry.numa.retain(|(other, _)| other != uuid);
            entry.numa.extend(numa.map(|numa| (uuid.clone(), numa.id)));
        })
    }

    pub(super) fn mtu(&self, bridge: &str) -> Option<u32> {
        let text = self.machine.files.read(&Path::new("/sys/class/net").join(bridge).join("mtu")).ok()?;
        str::from_utf8(&text).ok()?.trim().parse().ok()
    }

    /// See [`Allocation::mtus`].
    pub(crate) fn mtus(&self) -> BTreeMap<String, u32> {
        let bridges = [&self.config.bridge, &self.config.mpi.bridge].into_iter().filter(|it| !it.is_empty());
        let all = bridges.filter_map(|bridge| Some((bridge.clone(), self.mtu(bridge)?)));
        all.filter(|(_, mtu)| *mtu > xml::USUAL_MTU).collect()
    }

    /// Makes room for a node of another host.
    pub(super) async fn receive(self: &Arc<Self>, allocation: &Allocation, arrival: &Arrival) -> Result<()> {
        self.check(allocation)?;
        // Its connections would hang at the first large frame.
        if let Some((bridge, mtu)) =
            allocation.mtus.iter().find(|(bridge, mtu)| self.mtu(bridge) < Some(**mtu))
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
        let (cluster, Machine { files, system, .. }) = (&allocation.cluster, &*self.machine);
        // Its files are taken under the lock of all allocations, so their file system must just have answered.
        let _guard = match arrival.saved_by {
            Some(_) => Some(self.open_park_dir(cluster).await?),
            None => None,
        };
        let take = |node: &str| {
            let host =
                arrival.saved_by.as_deref().filter(|host| !host.contains('/') && !host.starts_with('.'));
            let host = host.ok_or(Error::BadRequest("not a host name"))?;
            let (from, to) =
                (self.memory_file(host, cluster, node)?, self.memory_file(&self.name, cluster, node)?);
            if !files.exists(&from) && !files.exists(&to) {
                return Err(Error::key(
                    "park.dir",
                    format!("not shared with {host}, which has saved {node}"),
                ));
            }
            if files.exists(&to) {
                return Ok(());
            }
            check_cpu(files.load(&cpu_file(&from)).as_ref(), &system.cpu(), self.config.accel.is_kvm())
                .map_err(|why| Error::OtherCpu { node: node.to_owned(), why })?;
            // The node has not run here, so a third host has to compare itself with the first.
            if files.exists(&cpu_file(&from)) {
                let note = files.read(&cpu_file(&from));
                note.and_then(|note| files.write(&cpu_file(&to), &note, Write::Plain))
                    .context(to.display())?;
            }
            files.rename(&from, &to).context(from.display())?;
            files.delete(&cpu_file(&from));
            Ok(())
        };
        locked(&self.allocations).receive(self.now_ms(), allocation, arrival, take)?;
        self.wake(cluster);
        // The node may be on its way from now on, so these failures are no refusals.
        let ready = self.entry(cluster).and_then(|entry| self.listen(&entry, arrival.index));
        if let Err(why) = ready.and(self.change(cluster, |_| {})) {
            locked(&self.allocations).update(cluster, |entry| entry.status.error = Some(why.to_string()));
        }
        Ok(())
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
            if self.entry(&entry.allocation.cluster)?.state(index) != Some(NodeState::Away) {
                self.listen(entry, index)?;
            }
            return Ok(NodeState::Expected);
        }
        // trimtabd resumes it only when the source's copy is gone.
        let is_running = self.libvirt.is_running(&entry.uuids[index]).await?;
        Ok(if is_running { NodeState::Up } else { NodeState::Arriving })
    }

    /// Gives up the room of a node that has left, or will not come.
    pub(super) async fn vacate(&self, cluster: &str, index: usize) -> Result<()> {
        let entry = self.entry(cluster)?;
        let (uuid, state) =
            entry.uuids.get(index).zip(entry.state(index)).ok_or(Error::BadRequest("no such node"))?;
        let set = |state| self.change(cluster, |entry| entry.status.nodes[index] = (state, String::new()));
        let is_here = || Error::BadRequest("its guest is here");
        if matches!(state, NodeState::Up | NodeState::Arriving | NodeState::Paused) {
            return Err(is_here());
        }
        // Without its console no qemu can start, so a guest that is not listed after this will not come.
        if let Some(task) = locked(&self.tasks).get_mut(cluster) {
            task.consoles.remove(&index);
        }
        set(NodeState::Away)?;
        let gone = self
            .libvirt
            .active()
            .await
            .and_then(|guests| if guests.contains(uuid) { Err(is_here()) } else { Ok(()) });
        if gone.is_err() {
            return set(state).and(gone);
        }
        locked(&self.cores).assigned.remove(uuid);
        self.change(cluster, |entry| entry.numa.retain(|(other, _)| other != uuid))
    }
}
