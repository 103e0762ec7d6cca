//! Saves allocations so that their nodes survive a restart of the service, and parked ones a reboot.
//!
//! Only fully booted allocations are saved: a restart loses the consoles, so there would be no way to see a boot finish.

use super::Host;
use super::allocations::Entry;
use crate::error::{Error, Result};
use crate::locked;
use crate::machine::Machine;
use crate::order::Answer;
use crate::record::NodeState;
use std::path::PathBuf;
use std::sync::Arc;

/// Name of the state file in the cluster's runtime directory, and its extension in the state directory.
const FILE: &str = "part";

impl Host {
    pub(super) fn durable_file(&self, cluster: &str) -> PathBuf {
        self.machine.dirs.state.join(format!("{cluster}.{FILE}"))
    }

    /// Changes an allocation and saves it.
    pub(super) fn change(&self, cluster: &str, change: impl FnOnce(&mut Entry)) -> Result<()> {
        locked(&self.allocations).update(cluster, change);
        let entry = self.entry(cluster)?;
        if entry.count(&[NodeState::Pending, NodeState::Booting]) > 0 {
            return Ok(());
        }
        let (durable, volatile) =
            (self.durable_file(cluster), self.machine.dirs.run.join(cluster).join(FILE));
        // The durable file counts if a crash leaves both.
        let (file, other) = if entry.is_durable() { (durable, volatile) } else { (volatile, durable) };
        self.set_aside(cluster)?;
        self.machine.files.save(&file, &entry)?;
        self.machine.files.delete(&other);
        Ok(())
    }

    /// Checks that all allocations are known. Otherwise no guest, directory, card or address is sure to be nobody's.
    pub(super) fn check_readable(&self) -> Result<()> {
        locked(&self.allocations).unreadable.first().map_or(Ok(()), |it| Err(Error::Unreadable(it.1.clone())))
    }

    fn unreadable_file(&self, cluster: &str) -> Option<PathBuf> {
        locked(&self.allocations).unreadable.iter().find(|it| it.0 == cluster).map(|it| it.1.clone())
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
            locked(&self.allocations).unreadable.retain(|it| it.1 != file);
        }
        Ok(())
    }

    /// Resumes managing the nodes that were saved before a restart.
    pub fn adopt(self: &Arc<Self>) {
        let Machine { dirs, files, .. } = &*self.machine;
        let volatile = files.list(&dirs.run).into_iter().map(|dir| (dir.join(FILE), dir));
        let durable =
            files.find(&dirs.state, FILE).into_iter().map(|file| (file.clone(), file.with_extension("")));
        for (file, stem) in volatile.chain(durable) {
            let entry = match files.try_load::<Entry>(&file) {
                Ok(Some(entry)) => entry.restarted(),
                Ok(None) => continue,
                Err(why) => {
                    let cluster = stem.file_name().unwrap_or_default().to_string_lossy().into_owned();
                    tracing::error!(
                        cluster,
                        "{why}; its nodes and files stay, and this host takes no others"
                    );
                    locked(&self.allocations).unreadable.push((cluster, file));
                    continue;
                }
            };
            let (cluster, shape) = (entry.allocation.cluster.clone(), entry.allocation.shape);

            locked(&self.cores)
                .assigned
                .extend(entry.numa.iter().map(|(uuid, id)| (uuid.clone(), (*id, shape))));
            tracing::info!(cluster, "adopted after a restart");
            locked(&self.allocations).insert(self.now_ms(), entry);
            self.wake(&cluster);
        }
    }
}
