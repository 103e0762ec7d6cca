//! Stops, saves and restores this host's nodes. Saved memory is in PARK_DIR/HOST/CLUSTER/NODE.save, which only root can read.
//! NODE.cpu describes the CPU that it ran on.
//!
//! Every step follows from a node's recorded state and from what libvirt has, so it can be repeated after any crash.

use super::Host;
use super::allocations::Entry;
use crate::error::{Context as _, Error, Result};
use crate::locked;
use crate::machine::{Machine, Write};
use crate::order::{Directive, Goal, HostState};
use crate::record::NodeState;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex, OwnedMutexGuard};
use tokio::time::{Instant, sleep, timeout};
use trimtab_client::host::Cpu;

/// What a saved node takes besides its memory: libvirt's header and the state of devices.
pub(crate) const OVERHEAD_MIB: u64 = 8;
/// A checkpoint counts as one that cannot be restored after so many failures in a row.
const MAX_FAILURES: u32 = 5;
/// How long a host that is shutting down waits for a coordinator to begin parking.
const COORDINATOR_TIMEOUT: Duration = Duration::from_secs(5);
/// How long an order waits for the file system of `park.dir`, which may be a server's.
const PARK_DIR_TIMEOUT: Duration = Duration::from_secs(3);

/// The description of the CPU, beside a node's saved memory.
pub(super) fn cpu_file(memory: &Path) -> PathBuf {
    memory.with_extension("cpu")
}

/// Checks that a node which another host has saved finds here all of the CPU that it had there.
pub(super) fn check_cpu(saved: Option<&Cpu>, own: &Cpu, is_kvm: bool) -> std::result::Result<(), String> {
    match saved {
        Some(saved) => saved.fits(own),
        None if is_kvm => {
            Err("the CPU that it ran on is not recorded, so only its own host can restore it".to_owned())
        }
        None => Ok(()),
    }
}

impl Host {
    /// The directory for the nodes that `host` has saved.
    pub(super) fn park_dir(&self, host: &str) -> Result<PathBuf> {
        if self.config.park.dir.as_os_str().is_empty() {
            return Err(Error::key("park.dir", "not set in vcluster.toml, so nothing can be parked"));
        }
        Ok(self.config.park.dir.join(host))
    }

    /// The file in which `host` saves a node.
    pub(super) fn memory_file(&self, host: &str, cluster: &str, node: &str) -> Result<PathBuf> {
        Ok(self.park_dir(host)?.join(cluster).join(format!("{node}.save")))
    }

    /// Makes a cluster's directory for saved memory, and returns the free MiB there. No orphan is removed while the guard lives.
    ///
    /// # Errors
    /// Also if the file system does not answer in time for an order.
    pub(super) async fn open_park_dir(&self, cluster: &str) -> Result<(u64, OwnedMutexGuard<()>)> {
        let dir = self.park_dir(&self.name)?.join(cluster);
        let free = move |Machine { files, .. }: &Machine| {
            files.create_dir(&dir)?;
            files.free_mib(&dir).context(dir.display())
        };
        self.on_park_disk(free).await
    }

    /// Does work in `park.dir` for an order, and returns its result with the guard of that directory.
    ///
    /// # Errors
    /// Also if the file system does not answer in time.
    pub(super) async fn on_park_disk<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Machine) -> Result<T> + Send + 'static,
    ) -> Result<(T, OwnedMutexGuard<()>)> {
        let open = async {
            let guard = self.park_disk.clone().lock_owned().await;
            self.machine.blocking(move |machine| Ok((work(machine)?, guard))).await
        };
        timeout(PARK_DIR_TIMEOUT, open).await.map_err(|_| Error::key("park.dir", "does not answer"))?
    }

    /// Checks that the disk has room for a cluster's nodes, and for those that are being saved already.
    pub(super) async fn check_park(&self, cluster: &str) -> Result<()> {
        let (entry, (free_mib, _)) = (self.entry(cluster)?, self.open_park_dir(cluster).await?);
        let size = |entry: &Entry| {
            let unsaved = entry.count(&[NodeState::Up, NodeState::Paused]) as u64;
            unsaved * (entry.allocation.shape.memory_mib + OVERHEAD_MIB)
        };
        let allocations = locked(&self.allocations);
        let others = allocations.entries().filter(|other| other.goal() != Goal::Running);
        let needed_mib = others.chain([&entry]).map(size).sum();
        if free_mib < needed_mib {
            return Err(Error::DiskTooSmall { dir: self.config.park.dir.clone(), needed_mib, free_mib });
        }
        Ok(())
    }

    /// Takes over a directive, once it is on the disk.
    pub(super) async fn direct(self: &Arc<Self>, cluster: &str, directive: Directive) -> Result<()> {
        let before = self.entry(cluster)?;
        let (was_parked, is_parked) = (before.goal() == Goal::Parked, directive.goal == Goal::Parked);
        if was_parked && !is_parked && before.present() > 0 {
            self.check_not_stopping()?;
            self.reserve(&before.allocation, before.present()).await?;
            self.machine.spawn(self.clone().renew_reservation(cluster.to_owned()));
        }
        let begins_parking = before.goal() == Goal::Running && directive.goal != Goal::Running;
        locked(&self.allocations).direct(cluster, directive)?;
        // Once the disk has a record of parking, a full disk must not keep the nodes stopped.
        let saved =
            self.change(cluster, |_| {}).or_else(|why| if begins_parking { Err(why) } else { Ok(()) });
        if saved.is_err() {
            locked(&self.allocations)
                .update(cluster, |entry| entry.status.directive = before.status.directive);
        }
        self.wake(cluster);
        if is_parked && !was_parked {
            self.peers.release(cluster).await;
        }
        saved
    }

    /// Takes a node one step towards its allocation's goal, and returns its new state. Only the node that has its cluster's `turn` is in
    /// the queue of copies, so that a small cluster does not wait for all of a large one.
    pub(super) async fn step_parking(
        self: &Arc<Self>,
        entry: &Entry,
        index: usize,
        exists: bool,
        can_start: bool,
        turn: &Mutex<()>,
    ) -> Result<NodeState> {
        let (uuid, state) = (&entry.uuids[index], entry.status.nodes[index].0);
        let turn = async {
            let turn = turn.lock().await;
            Ok::<_, Error>((self.entry(&entry.allocation.cluster)?.goal() == entry.goal()).then_some(turn))
        };
        let file = self.memory_file(&self.name, &entry.allocation.cluster, &entry.allocation.nodes[index]);
        let copy =
            entry.checkpoints.get(&index).map(|id| self.checkpoint_file(entry, index, *id)).transpose()?;
        match (state, exists, entry.goal()) {
            (NodeState::Up, true, Goal::Copied(_)) => Err(Error::BadRequest("a node has not stood still")),
            (NodeState::Paused, true, Goal::Copied(id)) if !entry.confirmed.contains(&index) => {
                let Some(_turn) = turn.await? else { return Ok(state) };
                self.copy(entry, index, id).await.map(|()| state)
            }
            (NodeState::Up, true, _) => {
                // Recorded first, so that the guest is resumed even if libvirt's answer is lost.
                self.change_state(entry, index, NodeState::Paused)?;
                self.libvirt.suspend(uuid).await.map(|()| NodeState::Paused)
            }
            // It may still run, or a save may still be under way: then this call waits for that.
            (NodeState::Paused, true, Goal::Paused) if !entry.confirmed.contains(&index) => {
                self.libvirt.suspend(uuid).await.map(|()| NodeState::Paused)
            }
            (NodeState::Paused, true, Goal::Running) => {
                // First, so that no reboot can set back a node that has run.
                if let Some(file) =
                    file.ok().filter(|_| entry.was_saved.contains(&index) || entry.allocation.epoch.is_none())
                {
                    self.delete_memory(file).await?;
                }
                self.libvirt.resume(uuid).await?;
                locked(&self.allocations).update(&entry.allocation.cluster, |entry| {
                    entry.checkpoints.remove(&index);
                    entry.was_saved.remove(&index);
                });
                Ok(NodeState::Up)
            }
            (NodeState::Paused, true, Goal::Saved | Goal::Parked) => {
                let (file, Some(_turn)) = (file?, turn.await?) else { return Ok(state) };
                self.change(&entry.allocation.cluster, |entry| _ = entry.was_saved.insert(index))?;
                let dir = self.park_dir(&self.name)?.join(&entry.allocation.cluster);
                self.machine.blocking(move |it| it.files.create_dir(&dir)).await?;
                self.note_cpu(cpu_file(&file)).await?;
                self.libvirt.save(uuid, &file).await.map(|()| NodeState::Saved)
            }
            // A save has finished without us, or a reboot has cut it short. In doubt the node counts as saved.
            (NodeState::Paused, false, _) => {
                let Some(file) = self.existing(file.ok()).await? else { return Ok(NodeState::Down) };
                // The file stays until its cluster ends: after a power cut, libvirt's mark may be all that it lacks.
                let is_lost = self.libvirt.is_incomplete(&file).await.unwrap_or(false);
                Ok(if is_lost { NodeState::Down } else { NodeState::Saved })
            }
            (NodeState::Saved, true, _) => self.take_over_restore(uuid, copy.or(file.ok())).await,
            (NodeState::Saved, false, Goal::Paused | Goal::Running) if can_start => {
                let Some(_turn) = turn.await? else { return Ok(state) };
                self.listen(entry, index)?;
                let Some(copy) = copy else {
                    return self.libvirt.restore(&file?).await.map(|()| NodeState::Paused);
                };
                let restored = self.libvirt.restore(&copy).await;
                locked(&self.allocations).update(&entry.allocation.cluster, |entry| {
                    entry.failures = if restored.is_ok() { 0 } else { entry.failures + 1 };
                    if entry.failures >= MAX_FAILURES {
                        entry.status.fault = restored.as_ref().err().map(ToString::to_string);
                    }
                });
                restored.map(|()| NodeState::Paused)
            }
            _ => Ok(state),
        }
    }

    /// Waits for a restore that has gone on without us. If libvirtd has died during it, the next one may wait for that qemu for ever.
    /// Such a guest has not run, and its memory is still in `file`, so it is destroyed and the next step restores it again.
    async fn take_over_restore(&self, uuid: &str, file: Option<PathBuf>) -> Result<NodeState> {
        let Err(why) = self.libvirt.suspend(uuid).await else { return Ok(NodeState::Paused) };
        if self.existing(file).await?.is_some() && !self.libvirt.is_running(uuid).await? {
            tracing::warn!(uuid, %why, "a node's restore has not finished, and begins again");
            // Until it is gone: a guest that is still dying must not count as restored.
            self.destroy(uuid).await;
        }
        Err(why)
    }

    async fn existing(&self, file: Option<PathBuf>) -> Result<Option<PathBuf>> {
        self.machine.blocking(|machine| Ok(file.filter(|file| machine.files.exists(file)))).await
    }

    pub(super) async fn note_cpu(&self, note: PathBuf) -> Result<()> {
        let write = move |Machine { files, system, .. }: &Machine| {
            let cpu = serde_json::json!(system.cpu()).to_string();
            files.write(&note, cpu.as_bytes(), Write::Plain).context(note.display())
        };
        self.machine.blocking(write).await
    }

    async fn delete_memory(&self, file: PathBuf) -> Result<()> {
        let delete = move |Machine { files, .. }: &Machine| {
            files.delete(&file);
            files.delete(&cpu_file(&file));
            Ok(())
        };
        self.machine.blocking(delete).await
    }

    /// Asks the coordinators to park this host's nodes, and waits until they have done so or given up.
    pub async fn wait_until_parked(&self) {
        *locked(&self.state) = HostState::Stopping;
        let begin = Instant::now();
        let is_awaited = |entry: &Entry| match entry.goal() {
            Goal::Running => entry.present() > 0 && begin.elapsed() < COORDINATOR_TIMEOUT,
            Goal::Paused | Goal::Saved | Goal::Copied(_) => {
                entry.checkpoints.is_empty() && entry.present() > 0
            }
            Goal::Parked => false,
        };
        while locked(&self.allocations).entries().any(is_awaited) {
            sleep(Duration::from_millis(100)).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_saved_node_needs_all_of_the_cpu_that_it_had() {
        let [old, new] =
            ["sse", "sse avx512_vnni"].map(|flags| Cpu::parse(&format!("model : 85\nflags : {flags}")));
        assert!(check_cpu(None, &new, true).is_err() && check_cpu(None, &new, false).is_ok());
        assert_eq!(check_cpu(Some(&new), &new, true), Ok(()));
        assert!(check_cpu(Some(&new), &old, true).unwrap_err().contains("lacks avx512_vnni"));
    }
}
