//! The nodes' scratch disks: SCRATCH_DIR/trimtab-HOST/CLUSTER/NODE.raw. Their space is reserved, so no node can fill another's.

use super::allocations::Entry;
use super::book::Book;
use crate::config::Config;
use crate::error::{Context as _, Error, Result};

use crate::machine::Machine;
use crate::record::NodeState;
use std::path::PathBuf;
use std::sync::Arc;

pub(super) struct Scratch {
    pub config: Arc<Config>,
    pub machine: Arc<Machine>,
    pub book: Arc<Book>,
}

impl Scratch {
    /// The directory of this service alone, since whatever no cluster owns is removed from it.
    pub(super) fn dir(&self) -> Option<PathBuf> {
        let dir = Some(&self.config.scratch_dir).filter(|dir| !dir.as_os_str().is_empty())?;
        Some(dir.join(format!("trimtab-{}", self.machine.name)))
    }

    /// The space that is neither taken nor promised, leaving the host a tenth of the disk.
    pub(super) fn free_mib(&self) -> u64 {
        let files = &self.machine.files;
        let free = |dir: PathBuf| files.free_mib(&dir).ok()?.checked_sub(files.size_mib(&dir).ok()? / 10);
        let free_mib = self.dir().and_then(free).unwrap_or(0);
        let promised =
            |it: &Entry| it.allocation.scratch_mib.saturating_mul(it.count(&[NodeState::Pending]) as u64);
        self.book.lock().entries().map(promised).fold(free_mib, u64::saturating_sub)
    }

    /// Makes a node's disk, if it is to have one.
    pub(super) async fn make(&self, entry: &Entry, index: usize) -> Result<Option<PathBuf>> {
        let mib = entry.allocation.scratch_mib;
        if mib == 0 {
            return Ok(None);
        }
        let dir = self.dir().ok_or_else(|| Error::key("scratch_dir", "not set in vcluster.toml"))?;
        let dir = dir.join(&entry.allocation.cluster);
        let file = dir.join(format!("{}.raw", entry.allocation.nodes[index]));
        let make = move |Machine { files, .. }: &Machine| {
            files.create_dir(&dir)?;
            files.allocate(&file, mib).context(file.display()).map(|()| Some(file.clone()))
        };
        self.machine.blocking(make).await
    }

    pub(super) async fn remove(&self, cluster: &str) {
        let Some(dir) = self.dir().map(|dir| dir.join(cluster)) else { return };
        self.machine.aside(move |it| it.files.delete_dir(&dir)).await;
    }
}
