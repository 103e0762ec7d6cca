//! This host's allocations, saved so that their nodes survive a restart of the service, and parked ones a reboot.
//!
//! Only fully booted allocations are saved: a restart loses the consoles, so there would be no way to see a boot finish.

use super::allocations::{Allocations, Entry};
use crate::error::{Error, Result};
use crate::locked;
use crate::machine::Machine;
use crate::order::Answer;
use crate::record::NodeState;
use crate::state_files::{Paths, StateFiles};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard};

/// Name of the state file in the cluster's runtime directory, and its extension in the state directory.
const FILE: &str = "part";

pub(super) struct Book {
    machine: Arc<Machine>,
    allocations: Mutex<Allocations>,
    pub files: Arc<StateFiles>,
}

impl Book {
    pub(super) fn new(machine: Arc<Machine>, allocations: Allocations) -> Self {
        Self { files: StateFiles::new(machine.clone()), machine, allocations: Mutex::new(allocations) }
    }

    /// For what need not be saved.
    pub(super) fn lock(&self) -> MutexGuard<'_, Allocations> {
        locked(&self.allocations)
    }

    pub(super) fn now_ms(&self) -> u64 {
        self.machine.now().uptime.as_millis() as u64
    }

    /// A copy of an allocation that is not being torn down.
    pub(super) fn entry(&self, cluster: &str) -> Result<Entry> {
        self.lock().get(cluster).cloned()
    }

    fn paths(&self, cluster: &str) -> Paths {
        let dirs = &self.machine.dirs;
        Paths {
            volatile: dirs.run.join(cluster).join(FILE),
            durable: dirs.state.join(format!("{cluster}.{FILE}")),
        }
    }

    /// Changes an allocation, and saves it for the next run of the service.
    pub(super) fn note(&self, cluster: &str, change: impl FnOnce(&mut Entry)) -> Result<()> {
        self.lock().update(cluster, change);
        let entry = self.entry(cluster)?;
        if entry.count(&[NodeState::Pending, NodeState::Booting]) > 0 {
            return Ok(());
        }
        self.set_aside(cluster)?;
        self.files.save(self.paths(cluster), &entry, entry.is_durable())
    }

    /// [`Self::note`], and waits until a reboot would find no older state.
    pub(super) async fn change(&self, cluster: &str, change: impl FnOnce(&mut Entry)) -> Result<()> {
        self.note(cluster, change)?;
        self.files.flush(&self.paths(cluster).durable).await
    }

    /// Records a node's state, unless an order has changed it since `before`. Returns whether it is new.
    pub(super) async fn change_state(&self, before: &Entry, index: usize, state: NodeState) -> Result<bool> {
        let was = before.status.nodes[index].0;
        if was != state {
            self.change(&before.allocation.cluster, |entry| {
                let line = if state == NodeState::Down { "its guest has ended" } else { "" };
                if entry.state(index) == Some(was) {
                    entry.status.nodes[index] = (state, line.to_owned());
                }
            })
            .await?;
        }
        Ok(was != state)
    }

    /// Deletes the files of an allocation that is being torn down.
    pub(super) async fn delete(&self, cluster: &str) {
        self.files.delete(self.paths(cluster)).await;
        self.machine.files.delete_dir(&self.machine.dirs.run.join(cluster));
    }

    /// Checks that all allocations are known. Otherwise no guest, directory, card or address is sure to be nobody's.
    pub(super) fn check_readable(&self) -> Result<()> {
        self.lock().unreadable.first().map_or(Ok(()), |it| Err(Error::Unreadable(it.1.clone())))
    }

    fn unreadable_file(&self, cluster: &str) -> Option<PathBuf> {
        self.lock().unreadable.iter().find(|it| it.0 == cluster).map(|it| it.1.clone())
    }

    /// The answer about a cluster of which no allocation is known.
    pub(super) fn unknown(&self, cluster: &str) -> Answer {
        self.unreadable_file(cluster)
            .map_or(Answer::Ended, |it| Answer::Refused(Error::Unreadable(it).to_string()))
    }

    /// Sets aside the unreadable files of a cluster that ends, or is known from another file.
    pub(super) fn set_aside(&self, cluster: &str) -> Result<()> {
        while let Some(file) = self.unreadable_file(cluster) {
            // A cluster's runtime directory is removed with it.
            let dir = self.machine.dirs.run.join(cluster);
            self.machine.files.set_aside(&file, if file.starts_with(&dir) { &dir } else { &file })?;
            self.lock().unreadable.retain(|it| it.1 != file);
        }
        Ok(())
    }

    /// Reads the allocations that were saved before a restart.
    pub(super) fn load(&self) {
        let Machine { dirs, files, .. } = &*self.machine;
        let volatile = files.list(&dirs.run).into_iter().map(|dir| (dir.join(FILE), dir));
        let durable =
            files.find(&dirs.state, FILE).into_iter().map(|file| (file.clone(), file.with_extension("")));
        for (file, stem) in durable.chain(volatile) {
            let entry = match files.try_load::<Entry>(&file) {
                Ok(Some(entry)) => entry.restarted(),
                Ok(None) => continue,
                Err(why) => {
                    let cluster = stem.file_name().unwrap_or_default().to_string_lossy().into_owned();
                    tracing::error!(
                        cluster,
                        "{why}; its nodes and files stay, and this host takes no others"
                    );
                    self.lock().unreadable.push((cluster, file));
                    continue;
                }
            };
            let cluster = entry.allocation.cluster.clone();
            self.lock().insert(self.now_ms(), entry);
            if file == self.paths(&cluster).durable {
                self.files.adopt(file);
            } else if self.unreadable_file(&cluster).is_none() {
                // The disk may lag behind. After a failure, the next change tries again.
                drop(self.note(&cluster, |_| {}));
            }
        }
    }
}
