//! Begins to mirror clusters with checkpoints: when a coordinator asks for a deputy, and after a reboot.

use super::coordinator::Coordinator;
use super::registry::Handle;
use super::succession::look;
use super::task;
use crate::checkpoint::CheckpointDir;
use crate::error::{Error, Result};
use crate::lifecycle::cluster::Cluster;
use crate::lifecycle::succession::{self, Look};
use crate::lifecycle::time::STORAGE_PATIENCE;
use crate::record::Stage;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// How often a host looks for clusters that it knew before a reboot.
const SCAN: Duration = Duration::from_secs(30);

fn find(own: &Coordinator, id: &str) -> Option<Handle> {
    own.clusters.filter(|cluster| cluster.id == id && !cluster.is(Stage::Gone)).pop()
}

/// Begins to mirror a cluster from its directory, if it `is_wanted`.
async fn join(own: &Arc<Coordinator>, id: &str, is_wanted: impl Fn(&Cluster) -> bool) -> Result<()> {
    let (dir, turn) = (CheckpointDir::new(&own.config.park, id)?, own.joining.clone().lock_owned().await);
    // Repeated orders may have waited for their turn.
    if find(own, id).is_some() {
        return Ok(());
    }
    let Look { token, stored, .. } = own.machine.blocking(move |it| Ok((look(&dir, it), turn).0)).await?;
    let stored = stored.filter(|it| it.id == id).ok_or_else(|| Error::key("park.dir", "is not shared"))?;
    let name = stored.record().name.clone();
    if find(own, id).is_some() || !is_wanted(&stored) {
        return Ok(());
    }
    if own.clusters.get(&name).is_ok_and(|other| other.read(|it| !it.is(Stage::Gone))) {
        return Err(Error::NameTaken("cluster", name));
    }
    task::spawn(own, succession::as_mirror(stored, token, own.name()));
    Ok(())
}

/// Makes this host a deputy, or renews its promise.
pub(super) async fn deputize(own: &Arc<Coordinator>, id: &str, coordinator: (&str, u32)) -> Result<()> {
    if find(own, id).is_none() {
        timeout(STORAGE_PATIENCE, join(own, id, |_| true))
            .await
            .map_err(|_| Error::key("park.dir", "does not answer"))??;
    }
    let handle = find(own, id).ok_or_else(|| Error::NoCluster(id.to_owned()))?;
    handle.change(|mirror| succession::promise(mirror, own.name(), coordinator, own.now()))
}

/// Runs forever, mirroring the clusters whose directories name this host.
pub(super) async fn scan(own: Arc<Coordinator>) {
    while !own.config.park.dir.as_os_str().is_empty() {
        let dir = own.config.park.dir.clone();
        for id in
            own.machine.blocking(move |it| Ok(CheckpointDir::all(&*it.files, &dir))).await.unwrap_or_default()
        {
            if find(&own, &id).is_none()
                && let Err(why) = join(&own, &id, |stored| succession::concerns(stored, own.name())).await
            {
                tracing::debug!(cluster = id, %why, "is not mirrored");
            }
        }
        sleep(SCAN).await;
    }
}
