//! The background task of an allocation: fetches the image, starts the guests, follows their consoles, and carries out the directive.

use super::allocations::Entry;
use super::console::Console;
use super::{Host, xml};
use crate::checkpoint::CheckpointDir;
use crate::error::{Context as _, Error, Result};
use crate::image::Blob;
use crate::locked;
use crate::machine::{ConsoleOutput, Held, Write};
use crate::order::{Allocation, BootConfig, Goal};
use crate::record::NodeState;
use futures_util::StreamExt as _;
use futures_util::future::{join, join_all};
use ipnet::Ipv4Net;
use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::AsyncReadExt as _;
use tokio::sync::{Mutex, Notify};
use tokio::task::JoinHandle;
use tokio::time::timeout;

/// How often to retry after an error, and to look at guests whose console is not connected.
const POLL: Duration = Duration::from_secs(1);
/// The boot files that are secret.
const KEY: &str = "key";
const MUNGE_KEY: &str = "munge.key";

/// The task that accepts a node's console. Dropping it closes the socket, so that no guest of that node can start here.
pub(super) struct Listener {
    task: JoinHandle<()>,
    is_connected: bool,
}

impl Drop for Listener {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Host {
    /// Looks after an allocation until its teardown begins. Teardown waits for this task, so that no domain can appear afterwards.
    pub(super) async fn run_allocation(self: Arc<Self>, cluster: String, wake: Arc<Notify>) {
        let mut image = None;
        while let Ok(entry) = self.entry(&cluster) {
            let is_wanted = entry.status.fault.is_none() && entry.present() > 0;
            if image.is_none() && is_wanted {
                let ending = async {
                    while self.entry(&cluster).is_ok() {
                        wake.notified().await;
                    }
                };
                let fetched = tokio::select! {
                    biased;
                    () = ending => return,
                    fetched = self.provide(&entry.allocation) => fetched,
                };
                match fetched {
                    Ok(held) => image = Some(held),
                    Err(why) => locked(&self.allocations).update(&cluster, |entry| {
                        // Running guests already have the image open.
                        let is_fatal = entry.count(&[NodeState::Pending, NodeState::Expected]) > 0
                            || !entry.checkpoints.is_empty();
                        *if is_fatal { &mut entry.status.fault } else { &mut entry.status.error } =
                            Some(why.to_string());
                    }),
                }
            }
            let is_progress = self.step(&cluster, image.is_some()).await.unwrap_or_else(|why| {
                locked(&self.allocations)
                    .update(&cluster, |entry| entry.status.error = Some(why.to_string()));
                false
            });
            if !is_progress {
                drop(timeout(POLL, wake.notified()).await);
            }
        }
    }

    /// Takes each node one step towards what it should be. Returns whether any has changed its state.
    async fn step(self: &Arc<Self>, cluster: &str, has_image: bool) -> Result<bool> {
        let entry = self.entry(cluster)?;
        let can_start = has_image && !entry.status.needs_boot;
        let indices = 0..entry.uuids.len();
        // Only one node of each cluster is in the queue of starts, so that a small cluster does not wait for all of a large one.
        if let Some(index) = indices.clone().find(|index| entry.state(*index) == Some(NodeState::Pending)) {
            if can_start {
                let down = self.boot(&entry, index).await.err().map(|why| (NodeState::Down, why.to_string()));
                locked(&self.allocations)
                    .update(cluster, |entry| down.into_iter().for_each(|it| entry.status.nodes[index] = it));
            }
            return Ok(can_start);
        }
        let unsettled: Vec<usize> = indices.filter(|index| !self.is_settled(&entry, *index)).collect();
        if unsettled.is_empty() {
            locked(&self.allocations).update(cluster, |entry| entry.status.error = None);
            return Ok(false);
        }
        let (guests, turn) = (self.libvirt.active().await?, Mutex::new(()));
        let step = async |index: usize| {
            let exists = guests.contains(&entry.uuids[index]);
            let state = match entry.status.nodes[index].0 {
                NodeState::Up if !exists => NodeState::Down,
                NodeState::Expected | NodeState::Arriving => self.expect(&entry, index, exists).await?,
                NodeState::Up if entry.goal() == Goal::Running => {
                    self.write_migration_rule(&entry, index).await?;
                    return self.book(&entry, index).await.map(|()| false);
                }
                _ => {
                    let state = self.step_parking(&entry, index, exists, can_start, &turn).await?;
                    locked(&self.allocations).update(cluster, |now| {
                        now.confirmed.extend((now.goal() == entry.goal()).then_some(index));
                    });
                    state
                }
            };
            self.change_state(&entry, index, state)
        };
        let stepped = join_all(unsettled.into_iter().map(step)).await;
        stepped.into_iter().try_fold(false, |any, changed| Ok(any | changed?))
    }

    /// Records a node's state, unless an order has changed it since `before`. Returns whether it is new.
    pub(super) fn change_state(&self, before: &Entry, index: usize, state: NodeState) -> Result<bool> {
        let was = before.status.nodes[index].0;
        if was != state {
            self.change(&before.allocation.cluster, |entry| {
                let line = if state == NodeState::Down { "its guest has ended" } else { "" };
                if entry.state(index) == Some(was) {
                    entry.status.nodes[index] = (state, line.to_owned());
                }
            })?;
        }
        Ok(was != state)
    }

    /// Whether there is nothing to do for a node, and its console would tell if that changed.
    fn is_settled(&self, entry: &Entry, index: usize) -> bool {
        let is_connected = || {
            let tasks = locked(&self.tasks);
            let console = tasks.get(&entry.allocation.cluster).and_then(|task| task.consoles.get(&index));
            console.is_some_and(|console| console.is_connected)
        };
        match (entry.status.nodes[index].0, entry.goal()) {
            (NodeState::Up, Goal::Running) => {
                is_connected() && entry.outdated_rule(index).is_none() && !entry.unbooked.contains(&index)
            }
            (NodeState::Saved, Goal::Parked)
            | (NodeState::Booting | NodeState::Down | NodeState::Away, _) => true,
            _ => false,
        }
    }

    /// Provides what nodes need before they can start, arrive or be restored here. libvirt runs none whose filter it cannot apply.
    async fn provide(&self, allocation: &Allocation) -> Result<Vec<Held>> {
        if self.config.isolate {
            let failed = |why| Error::key("isolate", format!("libvirt takes no network filter: {why}"));
            self.libvirt.define_filter(xml::FILTER).await.map_err(failed)?;
        }
        self.fetch_image(allocation).await
    }

    /// What the nodes of a cluster may reach. Slurm's nodes are the site's own, and no user is root there, so they reach all that will
    /// talk to them.
    fn reach(&self, allocation: &Allocation, boot_config: &BootConfig) -> Vec<Ipv4Net> {
        if allocation.slurm_s.is_some() {
            return vec![Ipv4Net::default()];
        }
        let nodes = boot_config.hosts.addresses();
        let mut hosts = boot_config.logins.clone();
        if hosts.is_empty() {
            // An older coordinator, which is among the sources.
            hosts.extend(allocation.sources.iter().filter_map(|source| match source.ip() {
                IpAddr::V4(address) => Some(address),
                IpAddr::V6(_) => None,
            }));
        }
        hosts.extend(self.contact().address);
        self.network.reach(&nodes, &hosts)
    }

    /// Downloads missing image files and verifies all of them. The returned handles protect them from removal.
    pub(crate) async fn fetch_image(&self, allocation: &Allocation) -> Result<Vec<Held>> {
        let mut held = Vec::new();
        let (total, mut received) = (allocation.image.size().max(1), 0);
        let progress = |received: u64| {
            let percent = (received * 100 / total).min(100) as u8;
            locked(&self.allocations)
                .update(&allocation.cluster, |entry| entry.status.image_percent = percent);
        };
        for blob in allocation.image.blobs() {
            let file = match self.machine.images.hold(blob).await {
                Ok(file) => file,
                Err(_) if self.import(allocation, blob).await => self.machine.images.hold(blob).await?,
                Err(why) => {
                    tracing::info!(cluster = allocation.cluster, %why, "fetches a file of its image");
                    // Report 100 % only after verification.
                    let almost = |have: u64| progress((received + have).min(total - 1));
                    let mut sources = self.peers.with_tickets(&allocation.sources).await;
                    if let Err(why) = self.machine.images.download(blob, &sources, &almost).await {
                        // A source may have been silent, or have restarted with a new ticket.
                        let now = self.peers.with_tickets(&allocation.sources).await;
                        if std::mem::replace(&mut sources, now) == sources {
                            return Err(why);
                        }
                        self.machine.images.download(blob, &sources, &almost).await?;
                    }
                    self.machine.images.hold(blob).await?
                }
            };
            held.push(file);
            received += blob.size;
            progress(received);
        }
        Ok(held)
    }

    /// Takes a file of an image from beside its cluster's checkpoints. Returns whether it was there, and whole.
    async fn import(&self, allocation: &Allocation, blob: Blob) -> bool {
        let dir = CheckpointDir::new(&self.config.park, &allocation.cluster)
            .ok()
            .filter(|_| allocation.epoch.is_some());
        let Some(file) = dir.map(|dir| dir.blob(&blob)) else { return false };
        self.machine.blocking(move |it| it.images.import(&file)).await.is_ok_and(|found| found == blob)
    }

    fn shared(&self, entry: &Entry) -> &[PathBuf] {
        if entry.allocation.shared { &self.config.shared } else { &[] }
    }

    /// Writes the boot files, readable only by their owner. libvirt hands them over to qemu's user.
    pub(super) fn write_boot_files(self: &Arc<Self>, cluster: &str, boot_config: &BootConfig) {
        let Some(entry) = self.entry(cluster).ok().filter(|entry| entry.status.needs_boot) else { return };
        let (dir, files) =
            (self.machine.dirs.run.join(cluster), boot_files(boot_config, self.shared(&entry)));
        let write = |(name, bytes): &(&str, Vec<u8>)| {
            let path = dir.join(name);
            self.machine.files.delete(&path);
            self.machine.files.write(&path, bytes, Write::Secret).context(path.display())
        };
        let written = self.machine.files.create_dir(&dir).and_then(|()| files.iter().try_for_each(write));
        locked(&self.allocations).update(cluster, |entry| match written {
            Ok(()) => entry.status.needs_boot = false,
            Err(why) if entry.count(&[NodeState::Pending]) > 0 => entry.status.fault = Some(why.to_string()),
            Err(why) => entry.status.error = Some(why.to_string()),
        });
        if let Some(task) = locked(&self.tasks).get_mut(cluster) {
            task.files = files.into_iter().map(|(name, _)| name).collect();
            task.reach = self.reach(&entry.allocation, boot_config);
            task.first = boot_config.hosts.addresses().first().copied();
        }
        self.wake(cluster);
    }

    /// Deletes the keys of clusters that may have ended, of which this host only keeps addresses for the long lease.
    /// A coordinator sends them again before a node comes here.
    pub(super) fn delete_unused_keys(&self) {
        let mut allocations = locked(&self.allocations);
        for cluster in allocations.deserted(self.now_ms()) {
            allocations.update(&cluster, |entry| entry.status.needs_boot = true);
            for name in [KEY, MUNGE_KEY] {
                self.machine.files.delete(&self.machine.dirs.run.join(&cluster).join(name));
            }
        }
    }

    /// Starts one guest, when it is its turn.
    async fn boot(self: &Arc<Self>, entry: &Entry, index: usize) -> Result<()> {
        let (Allocation { cluster, shape, image, nodes, .. }, uuid) =
            (&entry.allocation, &entry.uuids[index]);
        let (cards, scratch) =
            (entry.cards.get(index).map_or(&[][..], Vec::as_slice), self.make_scratch(entry, index).await?);
        self.note_loans(cards)?;
        let numa = locked(&self.cores).assign(uuid, *shape, cards.iter().find_map(|card| card.numa));
        locked(&self.allocations).update(cluster, |entry| {
            entry.numa.extend(numa.as_ref().map(|numa| (uuid.clone(), numa.id)));
        });
        let task =
            locked(&self.tasks).get(cluster).map(|task| (task.files.clone(), task.reach.clone(), task.first));
        let (files, reach, first) = task.unwrap_or_default();
        let node = xml::Node {
            cluster,
            name: &nodes[index],
            is_named_by_user: entry.allocation.slurm_s.is_none(),
            is_gang: entry.allocation.is_gang,
            uuid,
            shape: *shape,
            address: (entry.addresses[index], self.range.prefix),
            network: &self.network,
            reach: self.config.isolate.then_some(&reach),
            numa,
            cards,
            vlan: self.vlan(&entry.allocation, first),
            scratch: scratch.as_deref(),
            mtu: &|bridge| {
                Some(self.mtu(bridge)?.min(*entry.allocation.mtus.get(bridge).unwrap_or(&xml::USUAL_MTU)))
            },
            config: &self.config,
            files: &files,
            shared: self.shared(entry),
            dir: &self.machine.dirs.run.join(cluster),
        };
        let prepare = || {
            locked(&self.allocations)
                .update(cluster, |entry| entry.status.nodes[index].0 = NodeState::Booting);
            self.listen(entry, index).map(|()| xml::domain(&node, image, &*self.machine.images))
        };
        self.libvirt.create(Duration::from_secs(self.config.boot_s), prepare).await
    }

    /// The VLAN of a cluster's network cards. No other cluster has the address of its first node. Slurm's nodes share the first one.
    fn vlan(&self, allocation: &Allocation, first: Option<Ipv4Addr>) -> Option<u32> {
        let (.., place) = self.network.card(first?)?;
        let offset = if allocation.slurm_s.is_some() { 0 } else { place.saturating_add(1) };
        Some(self.config.devices.first_vlan).filter(|it| *it > 0).map(|it| it.saturating_add(offset))
    }

    /// Opens the socket that a node's qemu connects its console to, unless it is open.
    pub(super) fn listen(self: &Arc<Self>, entry: &Entry, index: usize) -> Result<()> {
        let cluster = &entry.allocation.cluster;
        let mut tasks = locked(&self.tasks);
        let task = tasks.get_mut(cluster).ok_or_else(|| Error::NoCluster(cluster.clone()))?;
        if task.consoles.contains_key(&index) {
            return Ok(());
        }
        let dir = self.machine.dirs.run.join(cluster);
        let path = dir.join(format!("{}.console", entry.allocation.nodes[index]));
        self.machine.files.create_dir(&dir)?;
        self.machine.files.delete(&path);
        let mut socket = self.machine.system.listen(&path).context(path.display())?;
        let (host, cluster) = (self.clone(), cluster.clone());
        let accept = async move {
            while let Some(stream) = socket.next().await {
                let mut following = pin!(host.follow_console(&cluster, index, stream));
                if timeout(Duration::from_secs(host.config.boot_s) / 2, &mut following).await.is_err() {
                    join(following, host.reset_if_hung(&cluster, index)).await;
                }
            }
        };
        task.consoles.insert(index, Listener { task: self.machine.spawn(accept), is_connected: false });
        Ok(())
    }

    /// Follows a console until its qemu exits.
    async fn follow_console(&self, cluster: &str, index: usize, mut stream: ConsoleOutput) {
        let set_connected = |is_connected| {
            let mut tasks = locked(&self.tasks);
            if let Some(console) = tasks.get_mut(cluster).and_then(|task| task.consoles.get_mut(&index)) {
                console.is_connected = is_connected;
            }
        };
        set_connected(true);
        let (mut parsed, mut bytes) = (Console::default(), vec![0; 4096]);
        while let Ok(length @ 1..) = stream.read(&mut bytes).await {
            parsed.feed(&bytes[..length]);
            locked(&self.allocations)
                .update(cluster, |entry| entry.status.nodes[index].1.clone_from(&parsed.last_line));
            if std::mem::take(&mut parsed.up)
                && let Err(why) = self.note_boot(cluster, index)
            {
                tracing::warn!(cluster, %why, "its nodes will end with this service");
            }
        }
        set_connected(false);
        locked(&self.allocations).update(cluster, |entry| {
            // Otherwise it was saved, or a migration to this host has failed.
            if let node @ (NodeState::Booting | NodeState::Up, _) = &mut entry.status.nodes[index] {
                *node = (
                    NodeState::Down,
                    format!("its guest has ended; last on its console: {}", parsed.last_line),
                );
            }
        });
    }

    /// Takes in that a node says it has booted. However often it does, little is written.
    fn note_boot(&self, cluster: &str, index: usize) -> Result<()> {
        let now =
            match locked(&self.allocations).get(cluster).map(|it| (it.state(index), it.allocation.epoch))? {
                (Some(NodeState::Booting), _) => NodeState::Up,
                // After a panic of its kernel, it has lost all that a checkpoint can bring back.
                (Some(NodeState::Up), Some(_)) => NodeState::Down,
                _ => return Ok(()),
            };
        self.change(cluster, |entry| {
            let (state, last_line) = &mut entry.status.nodes[index];
            *state = now;
            if now == NodeState::Down {
                "its guest has rebooted".clone_into(last_line);
            }
        })
    }

    /// Resets an emulated node that is still booting. Without KVM, qemu 10.0 sometimes hangs a booting kernel, with or without a
    /// word on the console. Under KVM a slow boot is left alone, since a large node needs its time.
    async fn reset_if_hung(&self, cluster: &str, index: usize) {
        let is_hung =
            |entry: &Entry| !self.config.accel.is_kvm() && entry.state(index) == Some(NodeState::Booting);
        let Some(entry) = self.entry(cluster).ok().filter(is_hung) else { return };
        let node = &entry.allocation.nodes[index];
        match self.libvirt.reset(&entry.uuids[index]).await {
            Ok(()) => tracing::warn!(node, "not booted after half of boot_s, so the node was reset"),
            Err(why) => tracing::warn!(node, %why, "not booted after half of boot_s, and the reset failed"),
        }
    }
}

/// The files passed to a node through fw_cfg, under the names that image/rc expects.
fn boot_files(boot_config: &BootConfig, shared: &[PathBuf]) -> Vec<(&'static str, Vec<u8>)> {
    let text = |text: &String| text.clone().into_bytes();
    let mut files = vec![
        ("hosts", boot_config.hosts.text().into_bytes()),
        (KEY, text(&boot_config.key)),
        ("authorized_keys", text(&boot_config.authorized_keys)),
    ];
    if let Some(slurm) = &boot_config.slurm {
        files.extend([("slurmctld", text(&slurm.slurmctld)), (MUNGE_KEY, slurm.munge_key.clone())]);
        files.extend(slurm.passwd.iter().map(|line| ("slurm.passwd", text(line))));
    }
    if let Some(user) = &boot_config.user {
        files.extend([("passwd", text(&user.passwd)), ("group", text(&user.group))]);
    }
    if !shared.is_empty() {
        let lines: String = shared.iter().map(|dir| format!("{}\n", dir.display())).collect();
        files.push(("shared", lines.into_bytes()));
    }
    files
}
