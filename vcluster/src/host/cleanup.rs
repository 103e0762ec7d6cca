//! Removes what no cluster owns any more: guests and files of earlier runs of the service, keys, and cached images.

use super::{Host, xml};

use crate::machine::Machine;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(30);

impl Host {
    /// Runs forever.
    pub(super) async fn keep_clean(self: &Arc<Self>) {
        let cache_bytes = self.config.cache_gib << 30;
        loop {
            self.delete_unused_keys();
            if let Err(why) = self.book.check_readable() {
                tracing::error!("{why}");
                tokio::time::sleep(INTERVAL).await;
                continue;
            }
            self.remove_orphaned_guests().await;
            self.cards.take_back().await;
            self.remove_orphaned_dirs(&self.machine.dirs.run);
            if let Some(dir) = self.scratch.dir() {
                let host = self.clone();
                let sweep = move |machine: &Machine| {
                    host.remove_orphaned_dirs(&dir);
                    machine.files.create_dir(&dir)
                };
                if let Err(error) = self.machine.blocking(sweep).await {
                    tracing::warn!(%error, "scratch_dir cannot be used");
                }
            }
            if let Err(error) = self.machine.blocking(move |it| it.images.evict(cache_bytes)).await {
                tracing::warn!(%error, "the cache of images could not be cleaned");
            }
            if let Ok(dir) = self.park_dir.of(&self.name) {
                let (host, guard) = (self.clone(), self.park_dir.turn.clone().lock_owned().await);
                let sweep = move |_: &Machine| {
                    host.remove_orphaned_dirs(&dir);
                    Ok(guard)
                };
                drop(self.machine.blocking(sweep).await);
            }
            tokio::time::sleep(INTERVAL).await;
        }
    }

    async fn remove_orphaned_guests(&self) {
        let known = || self.book.lock().entries().flat_map(|it| it.uuids.clone()).collect::<Vec<_>>();
        match self.libvirt.find_by_xml(xml::NAMESPACE, &known()).await {
            Ok(mut orphans) => {
                // Nodes may have been started while libvirt was answering.
                orphans.retain(|uuid| !known().contains(uuid));
                for uuid in orphans {
                    tracing::warn!(uuid, "removing an orphaned node");
                    self.libvirt.destroy(&uuid).await;
                }
            }
            Err(error) => tracing::warn!(%error, "cannot look for orphaned nodes"),
        }
    }

    /// `dir` has a subdirectory for each allocation.
    fn remove_orphaned_dirs(&self, dir: &Path) {
        let files = &self.machine.files;
        for path in files.list(dir) {
            let name = path.file_name().and_then(|name| name.to_str());
            let is_known = name.is_some_and(|name| self.book.lock().contains(name));
            // Plain files belong to `service::persist`.
            if !is_known && files.metadata(&path).is_some_and(|it| it.is_dir) {
                files.delete_dir(&path);
            }
        }
    }
}
