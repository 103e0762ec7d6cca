//! Keeps the caches of one allocation's data sets running, and resumes the nodes that have had to wait for them.

use super::allocations::Entry;
use super::hypervisor::Queued;
use crate::config::Config;
use crate::data::{self, Servers, nbdkit};
use crate::error::{Context as _, Result};
use crate::lifecycle::time::{MAX_SILENCE, Timer};
use crate::machine::Machine;
use crate::order::Goal;
use crate::record::NodeState;
use futures_util::future::try_join_all;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::process::Child;
use tokio::time::timeout;
use trimtab_client::auth::uid_of;

/// How often the servers are tried while no node is known to wait. A read from a host that has vanished hangs, and does not fail.
const PROBE: Duration = Duration::from_secs(30);
/// qemu's user on Debian and Ubuntu, and on RHEL.
const QEMU_USERS: [&str; 2] = ["libvirt-qemu", "qemu"];
const MIN_CACHE_MIB: u64 = 16;

pub(super) struct Feed<'a> {
    config: &'a Config,
    machine: &'a Arc<Machine>,
    libvirt: &'a Queued,
    /// The host's memory for nodes.
    total_mib: u64,
    /// Those that the caches read from.
    servers: Servers,
    caches: Vec<Child>,
    is_reached: bool,
    probe: Timer,
    complaint: Option<String>,
}

impl<'a> Feed<'a> {
    pub(super) fn new(
        config: &'a Config,
        machine: &'a Arc<Machine>,
        libvirt: &'a Queued,
        total_mib: u64,
    ) -> Self {
        let (servers, caches, is_reached, probe) = Default::default();
        Self { config, machine, libvirt, total_mib, servers, caches, is_reached, probe, complaint: None }
    }

    /// Returns whether nodes get their data. Otherwise none may be started: a restore would fail, and its checkpoint be blamed.
    pub(super) async fn tend(&mut self, entry: &Entry) -> Result<bool> {
        let (sets, servers) = (&entry.allocation.data, &entry.status.servers);
        let is_told = !entry.status.needs_boot && servers.addresses.len() == sets.len();
        if sets.is_empty() || !is_told || entry.present() == 0 || entry.goal() == Goal::Parked {
            self.end().await;
            return Ok(sets.is_empty());
        }
        let dir = self.machine.dirs.run.join(&entry.allocation.cluster);
        self.caches.retain_mut(|cache| matches!(cache.try_wait(), Ok(None)));
        // A cache of an earlier run removes its socket when it ends.
        let has_sockets = (0..sets.len()).all(|index| self.machine.files.exists(&data::socket(&dir, index)));
        // qemu does not stop a node whose read hangs. The read fails when its cache ends.
        let is_stuck = entry.goal() == Goal::Paused
            && entry.status.error.is_some()
            && entry.count(&[NodeState::Saved]) == 0
            && entry.confirmed.len() < entry.present();
        if self.servers != *servers || self.caches.len() < sets.len() || !has_sockets || is_stuck {
            self.start(entry, &dir).await?;
        }
        let mut stopped = Vec::new();
        for (uuid, (state, _)) in entry.uuids.iter().zip(&entry.status.nodes) {
            let should_run =
                matches!(state, NodeState::Up | NodeState::Booting) && entry.goal() == Goal::Running;
            if should_run && self.libvirt.has_failed_read(uuid).await.unwrap_or(false) {
                stopped.push(uuid);
            }
        }
        let starts = entry.count(&[NodeState::Pending, NodeState::Saved]) > 0;
        let is_due = !self.is_reached || !stopped.is_empty() || self.probe.is_due(self.machine.now(), PROBE);
        // A probe may take long, and must not hold up nodes that are to stop.
        if starts || is_due && entry.goal() == Goal::Running {
            self.probe(entry, &dir).await?;
        }
        for uuid in stopped.iter().filter(|_| self.is_reached) {
            // The next call tries again.
            drop(self.libvirt.resume(uuid).await);
        }
        Ok(self.is_reached && stopped.is_empty())
    }

    async fn probe(&mut self, entry: &Entry, dir: &Path) -> Result<()> {
        let sizes =
            try_join_all(entry.status.servers.addresses.iter().map(|server| nbdkit::probe(*server, dir)));
        let complaint = if let Ok(sizes) = timeout(MAX_SILENCE, sizes).await {
            let wrong =
                sizes?.into_iter().zip(&entry.allocation.data).find(|(size, set)| *size != Ok(set.bytes));
            wrong.map(|(size, _)| size.err().unwrap_or_else(|| "a size has changed".to_owned()))
        } else {
            self.end().await;
            Some("their server does not answer".to_owned())
        };
        self.is_reached = complaint.is_none();
        self.complain(&entry.allocation.cluster, complaint);
        Ok(())
    }

    /// Logs why the data sets cannot be read, when that is news.
    pub(super) fn complain(&mut self, cluster: &str, why: Option<String>) {
        if why.is_some() && why != self.complaint {
            tracing::warn!(cluster, why, "its data sets cannot be read");
        }
        self.complaint = why;
    }

    async fn end(&mut self) {
        self.is_reached = false;
        for mut cache in std::mem::take(&mut self.caches) {
            drop(cache.kill().await);
        }
    }

    /// A cluster gets the share of the room for caches that its nodes have of the host's memory.
    async fn start(&mut self, entry: &Entry, dir: &Path) -> Result<()> {
        self.end().await;
        let user = self.config.data.qemu_user.clone();
        let look = move |machine: &Machine| {
            let names = if user.is_empty() { &QEMU_USERS[..] } else { &[user.as_str()] };
            let uids: Vec<u32> = names.iter().copied().filter_map(uid_of).chain([0]).collect();
            Ok((uids, machine.files.free_mib(nbdkit::CACHE_DIR.as_ref()).context(nbdkit::CACHE_DIR)?))
        };
        let (uids, free_mib) = self.machine.blocking(look).await?;
        let share = (entry.present() as u64 * entry.allocation.shape.memory_mib) as f64
            / self.total_mib.max(1) as f64;
        let room_mib = self.config.data.cache_gib.saturating_mul(1024).min(free_mib / 2);
        let mib = (room_mib as f64 * share.min(1.0)) as u64 / entry.allocation.data.len() as u64;
        self.servers = entry.status.servers.clone();
        for (index, server) in self.servers.addresses.iter().enumerate() {
            self.caches.push(nbdkit::cache(*server, (dir, index), &uids, mib.max(MIN_CACHE_MIB)).await?);
        }
        Ok(())
    }
}
