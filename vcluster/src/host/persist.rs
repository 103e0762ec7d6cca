//! Saves allocations so that their nodes survive a restart of the service, and parked ones a reboot.
//!
//! Only fully booted allocations are saved: a restart loses the consoles, so there would be no way to see a boot finish.

use super::Host;
use super::allocations::Entry;
use crate::error::Result;
use crate::locked;
use crate::machine::Machine;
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
        self.machine.files.save(&file, &entry)?;
        self.machine.files.delete(&other);
        Ok(())
    }

    /// Resumes managing the nodes that were saved before a restart.
    pub fn adopt(self: &Arc<Self>) {
        let Machine { dirs, files, .. } = &*self.machine;
        let volatile = files.list(&dirs.run).into_iter().map(|dir| dir.join(FILE));
        for file in volatile.chain(files.find(&dirs.state, FILE)) {
            let Some(entry) = files.load(&file).map(Entry::restarted) else { continue };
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
