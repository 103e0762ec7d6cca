//! The background task of an allocation: fetches the image, starts the guests, and carries out the directive.

use super::allocations::Entry;
use super::feed::Feed;
use super::{Host, xml};
use crate::data;
use crate::error::{Context as _, Error, Result};
use crate::locked;
use crate::machine::{Held, Write};
use crate::order::{Allocation, BootConfig, Goal};
use crate::record::NodeState;
use futures_util::future::join_all;
use ipnet::Ipv4Net;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex, Notify};
use tokio::time::timeout;

/// How often to retry after an error, and to look at guests whose console is not connected.
const POLL: Duration = Duration::from_secs(1);
/// The boot files that are secret.
const KEY: &str = "key";
const MUNGE_KEY: &str = "munge.key";

impl Host {
    /// Looks after an allocation until its teardown begins. Teardown waits for this task, so that no domain can appear afterwards.
    pub(super) async fn run_allocation(self: Arc<Self>, cluster: String, wake: Arc<Notify>) {
        let (mut image, mut feed) =
            (None, Feed::new(&self.config, &self.machine, &self.libvirt, self.book.lock().limit.memory_mib));
        let mut summed = Vec::new();
        while let Ok(entry) = self.book.entry(&cluster) {
            let resting = self.resting_memory(&entry);
            if resting != summed {
                self.machine.spawn(self.clone().note_checksums(resting.clone()));
                summed = resting;
            }
            let is_wanted = entry.status.fault.is_none() && entry.present() > 0;
            if image.is_none() && is_wanted {
                let ending = async {
                    while self.book.entry(&cluster).is_ok() {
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
                    Err(why) => self.book.lock().update(&cluster, |entry| {
                        // Running guests already have the image open.
                        let is_fatal = entry.count(&[NodeState::Pending, NodeState::Expected]) > 0
                            || !entry.checkpoints.is_empty();
                        *if is_fatal { &mut entry.status.fault } else { &mut entry.status.error } =
                            Some(why.to_string());
                    }),
                }
            }
            let fed = feed.tend(&self.book.entry(&cluster).unwrap_or(entry)).await;
            if let Err(why) = &fed {
                feed.complain(&cluster, Some(why.to_string()));
            }
            self.book.lock().update(&cluster, |now| {
                now.status.is_starved = !matches!(fed, Ok(true));
                if let Err(why) = &fed
                    && now.count(&[NodeState::Pending, NodeState::Expected]) > 0
                {
                    now.status.fault = Some(why.to_string());
                }
            });
            let is_progress =
                self.step(&cluster, image.is_some() && fed.unwrap_or(false)).await.unwrap_or_else(|why| {
                    self.book.lock().update(&cluster, |entry| entry.status.error = Some(why.to_string()));
                    false
                });
            if !is_progress {
                drop(timeout(POLL, wake.notified()).await);
            }
        }
    }

    /// Takes each node one step towards what it should be. Returns whether any has changed its state.
    async fn step(self: &Arc<Self>, cluster: &str, has_disks: bool) -> Result<bool> {
        let entry = self.book.entry(cluster)?;
        let can_start = has_disks && !entry.status.needs_boot;
        let indices = 0..entry.uuids.len();
        // Only one node of each cluster is in the queue of starts, so that a small cluster does not wait for all of a large one.
        if let Some(index) = indices.clone().find(|index| entry.state(*index) == Some(NodeState::Pending)) {
            if can_start {
                let down = self.boot(&entry, index).await.err().map(|why| (NodeState::Down, why.to_string()));
                self.book
                    .lock()
                    .update(cluster, |entry| down.into_iter().for_each(|it| entry.status.nodes[index] = it));
            }
            return Ok(can_start);
        }
        let unsettled: Vec<usize> = indices.filter(|index| !self.is_settled(&entry, *index)).collect();
        if unsettled.is_empty() {
            self.book.lock().update(cluster, |entry| entry.status.error = None);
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
                    return self.confine(&entry, index).await.map(|()| false);
                }
                _ => {
                    let state = self.step_parking(&entry, index, exists, can_start, &turn).await?;
                    self.book.lock().update(cluster, |now| {
                        now.confirmed.extend((now.goal() == entry.goal()).then_some(index));
                    });
                    state
                }
            };
            self.book.change_state(&entry, index, state).await
        };
        let stepped = join_all(unsettled.into_iter().map(step)).await;
        stepped.into_iter().try_fold(false, |any, changed| Ok(any | changed?))
    }

    /// Whether there is nothing to do for a node, and its console would tell if that changed.
    fn is_settled(&self, entry: &Entry, index: usize) -> bool {
        let is_connected = || self.consoles.is_connected(&entry.allocation.cluster, index);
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
            for filter in xml::FILTERS {
                self.libvirt.define_filter(filter).await.map_err(failed)?;
            }
        }
        self.supply.fetch_image(allocation).await
    }

    /// What the nodes of a cluster may reach. Slurm's nodes are the site's own, and no user is root there, so they reach all that will
    /// talk to them.
    fn reach(&self, allocation: &Allocation, boot_config: &BootConfig) -> Vec<Ipv4Net> {
        if allocation.slurm_s.is_some() {
            return vec![Ipv4Net::default()];
        }
        let mut hosts = boot_config.logins.clone();
        hosts.extend(self.contact().address);
        let mut nodes = boot_config.hosts.addresses();
        if boot_config.is_tagged {
            // The tag stands for the nodes, but libvirt needs at least one subnet.
            nodes.truncate(usize::from(hosts.is_empty()));
        }
        self.network.reach(&nodes, &hosts)
    }

    fn shared(&self, entry: &Entry) -> &[PathBuf] {
        if entry.allocation.shared { &self.config.shared } else { &[] }
    }

    /// Writes the boot files, readable only by their owner. libvirt hands them over to qemu's user.
    pub(super) fn write_boot_files(self: &Arc<Self>, cluster: &str, boot_config: &BootConfig) {
        if self.book.lock().get(cluster).is_ok_and(|entry| entry.status.servers != boot_config.servers) {
            // If this is not saved, the next run of the service is told again.
            drop(self.book.note(cluster, |entry| entry.status.servers = boot_config.servers.clone()));
            self.wake(cluster);
        }
        let Some(entry) = self.book.entry(cluster).ok().filter(|entry| entry.status.needs_boot) else {
            return;
        };
        let (dir, sets) = (self.machine.dirs.run.join(cluster), &entry.allocation.data);
        let files = boot_files(boot_config, self.shared(&entry))
            .into_iter()
            .map(|(name, bytes)| (name.to_owned(), bytes));
        let files: Vec<_> = files.chain(data::boot_files(sets)).collect();
        let psk =
            (!sets.is_empty()).then(|| (data::PSK.to_owned(), data::psk(&boot_config.key).into_bytes()));
        let write = |(name, bytes): &(String, Vec<u8>)| {
            let path = dir.join(name);
            self.machine.files.delete(&path);
            self.machine.files.write(&path, bytes, Write::Secret).context(path.display())
        };
        let written =
            self.machine.files.create_dir(&dir).and_then(|()| files.iter().chain(&psk).try_for_each(write));
        self.book.lock().update(cluster, |entry| match written {
            Ok(()) => entry.status.needs_boot = false,
            Err(why) if entry.count(&[NodeState::Pending]) > 0 => entry.status.fault = Some(why.to_string()),
            Err(why) => entry.status.error = Some(why.to_string()),
        });
        if let Some(task) = locked(&self.tasks).get_mut(cluster) {
            task.files = files.into_iter().map(|(name, _)| name).collect();
            task.reach = self.reach(&entry.allocation, boot_config);
            (task.nodes, task.is_tagged) = (boot_config.hosts.addresses(), boot_config.is_tagged);
        }
        self.wake(cluster);
    }

    /// Deletes the keys of clusters that may have ended, of which this host only keeps addresses for the long lease.
    /// A coordinator sends them again before a node comes here.
    pub(super) fn delete_unused_keys(&self) {
        let mut allocations = self.book.lock();
        for cluster in allocations.deserted(self.book.now_ms()) {
            allocations.update(&cluster, |entry| entry.status.needs_boot = true);
            for name in [KEY, MUNGE_KEY, data::PSK] {
                self.machine.files.delete(&self.machine.dirs.run.join(&cluster).join(name));
            }
        }
    }

    /// Starts one guest, when it is its turn.
    async fn boot(self: &Arc<Self>, entry: &Entry, index: usize) -> Result<()> {
        let (Allocation { cluster, shape, image, nodes, .. }, uuid) =
            (&entry.allocation, &entry.uuids[index]);
        let (cards, scratch) =
            (entry.cards.get(index).map_or(&[][..], Vec::as_slice), self.scratch.make(entry, index).await?);
        self.cards.note_loans(cards).await?;
        let numa = locked(&self.cores).assign_new(uuid, *shape, cards.iter().find_map(|card| card.numa));
        self.book.lock().update(cluster, |entry| {
            entry.numa.retain(|(other, _)| other != uuid);
            entry.numa.extend(numa.iter().map(|numa| (uuid.clone(), numa.id)));
        });
        let task = locked(&self.tasks)
            .get(cluster)
            .map(|task| (task.files.clone(), task.reach.clone(), task.nodes.clone(), task.is_tagged));
        let (files, reach, all, is_tagged) = task.unwrap_or_default();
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
            tagged: all.iter().position(|it| is_tagged && *it == entry.addresses[index]),
            bandwidth_mbit: entry.allocation.bandwidth_mbit,
            data_sets: entry.allocation.data.len(),
            is_open_vswitch: &|bridge| self.bridges.is_open_vswitch(bridge),
            numa,
            cards,
            vlan: self.vlan(&entry.allocation, all.first().copied()),
            scratch: scratch.as_deref(),
            mtu: &|bridge| {
                Some(
                    self.bridges
                        .mtu(bridge)?
                        .min(*entry.allocation.mtus.get(bridge).unwrap_or(&xml::USUAL_MTU)),
                )
            },
            config: &self.config,
            files: &files,
            shared: self.shared(entry),
            dir: &self.machine.dirs.run.join(cluster),
        };
        let prepare = || {
            self.book.lock().update(cluster, |entry| entry.status.nodes[index].0 = NodeState::Booting);
            self.consoles.listen(entry, index).map(|()| xml::domain(&node, image, &*self.machine.images))
        };
        self.libvirt.create(Duration::from_secs(self.config.boot_s), prepare).await
    }

    /// The VLAN of a cluster's network cards. No other cluster has the address of its first node. Slurm's nodes share the first one.
    fn vlan(&self, allocation: &Allocation, first: Option<Ipv4Addr>) -> Option<u32> {
        let (.., place) = self.network.card(first?)?;
        let offset = if allocation.slurm_s.is_some() { 0 } else { place.saturating_add(1) };
        Some(self.config.devices.first_vlan).filter(|it| *it > 0).map(|it| it.saturating_add(offset))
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
