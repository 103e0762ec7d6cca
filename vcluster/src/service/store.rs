//! A cluster's directory of checkpoints, as its coordinator writes to it. A file server that hangs holds up only a few threads.

use super::coordinator::Coordinator;
use super::registry::Handle;
use crate::checkpoint::CheckpointDir;
use crate::error::{Error, Result};
use crate::lifecycle::time::STORAGE_PATIENCE;
use crate::lifecycle::{checkpoint, succession};
use crate::machine::{Files, Machine};
use crate::record::NodeRecord;
use futures_util::future::try_join_all;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex, Semaphore};
use tokio::time::{sleep, timeout};

/// How many nodes' files are looked at side by side.
const NODES_AT_ONCE: usize = 16;
/// The least time between two writes of the state.
const WRITE_PAUSE: Duration = Duration::from_secs(1);

pub(super) struct Store<'a> {
    own: &'a Coordinator,
    handle: &'a Handle,
    turn: Arc<Mutex<()>>,
    readers: Arc<Semaphore>,
}

impl<'a> Store<'a> {
    pub(super) fn new(own: &'a Coordinator, handle: &'a Handle) -> Self {
        Self { own, handle, turn: Arc::default(), readers: Arc::new(Semaphore::new(NODES_AT_ONCE)) }
    }

    pub(super) fn dir(&self) -> Result<CheckpointDir> {
        CheckpointDir::new(&self.own.config.park, &self.handle.id())
    }

    pub(super) fn term(&self) -> u32 {
        self.handle.read(|cluster| cluster.epoch().map_or(1, |it| it.term))
    }

    /// Does work in the directory when all earlier work there has ended. `prepare` makes it then.
    pub(super) async fn in_turn<T: Send + 'static, W>(&self, prepare: impl FnOnce() -> W) -> Result<T>
    where
        W: FnOnce(&CheckpointDir, &Machine) -> Result<T> + Send + 'static,
    {
        let (dir, turn) = (self.dir()?, self.turn.clone().lock_owned().await);
        let work = prepare();
        self.own.machine.blocking(move |machine| (work(&dir, machine), turn).0).await
    }

    /// Writes the cluster's state, and removes the checkpoints that it no longer lists.
    pub(super) async fn save(&self) -> Result<()> {
        let prepare = || {
            let (json, deputies, keep) = self.handle.read(|cluster| {
                // The next run of this service must know every host that can take over.
                self.own.saved.save(cluster);
                let protection = cluster.intent().protection.clone().unwrap_or_default();
                let listed = cluster.record().checkpoints.whole.iter().chain(&protection.checkpoint);
                let keep: Vec<u32> = listed.map(|it| it.id).collect();
                // The directory for the next one is made before it is listed.
                let keep = (!cluster.record().checkpoints.is_wanted).then_some(keep);
                (serde_json::to_vec(cluster), protection.deputies, keep)
            });
            let term = self.term();
            move |dir: &CheckpointDir, Machine { files, .. }: &Machine| {
                dir.save(&**files, term, &json.map_err(Error::Protocol)?)?;
                keep.inspect(|keep| dir.sweep(&**files, keep));
                Ok(deputies)
            }
        };
        let deputies = self.in_turn(prepare).await?;
        self.handle.change(|cluster| succession::stored(cluster, &deputies));
        Ok(())
    }

    /// Runs forever, writing the state whenever it has changed.
    pub(super) async fn keep_saved<T>(&self) -> T {
        let (mut saved, mut has_failed) = (None, false);
        loop {
            let is_new = |it: &_| saved.as_ref() != Some(it);
            let state = self
                .handle
                .until(|it| Some((it.intent().clone(), it.record().revision)).filter(is_new))
                .await;
            match self.save().await {
                Ok(()) => (saved, has_failed) = (Some(state), false),
                Err(_) if std::mem::replace(&mut has_failed, true) => {}
                Err(why) => {
                    tracing::warn!(cluster = self.handle.id(), %why, "a deputy would find an older state");
                }
            }
            sleep(WRITE_PAUSE).await;
        }
    }

    /// Reads a little from the directory.
    async fn read<T: Send + 'static>(
        &self,
        read: impl FnOnce(&CheckpointDir, &(dyn Files + 'static)) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let read = async {
            let (dir, turn) = (self.dir()?, self.readers.clone().acquire_owned().await);
            self.own.machine.blocking(move |it| (read(&dir, &*it.files), turn).0).await
        };
        timeout(STORAGE_PATIENCE, read).await.map_err(|_| Error::key("park.dir", "does not answer"))?
    }

    /// Gives up the checkpoints that are not as they were written.
    ///
    /// # Errors
    /// The directory is out of reach, which says nothing about them.
    pub(super) async fn verify(&self) -> Result<()> {
        let (record, term) = (self.handle.record(), self.term());
        self.read(move |dir, files| dir.check(files, term)).await?;
        let mut damaged = Vec::new();
        for id in record.checkpoints.whole.iter().map(|it| it.id) {
            for nodes in record.nodes.chunks(NODES_AT_ONCE) {
                let look = |node: &NodeRecord| {
                    let name = node.name.clone();
                    self.read(move |dir, files| {
                        let is_damaged = || CheckpointDir::is_damaged(files, &dir.memory(id, &name));
                        // The file server may have been away for a moment.
                        Ok(is_damaged() && dir.check(files, term).map(|()| is_damaged())?)
                    })
                };
                if try_join_all(nodes.iter().map(look)).await?.contains(&true) {
                    damaged.push(id);
                    break;
                }
            }
        }
        if !damaged.is_empty() {
            tracing::warn!(
                cluster = self.handle.id(),
                count = damaged.len(),
                "damaged checkpoints are given up"
            );
            self.handle.change(|cluster| checkpoint::drop_damaged(cluster, &damaged));
        }
        Ok(())
    }

    /// [`Self::verify`], and reads the checkpoints until one matches its checksums. Healthy nodes must not end for one that does not.
    pub(super) async fn verify_contents(&self) -> Result<()> {
        self.verify().await?;
        let (record, dir) = (self.handle.record(), self.dir()?);
        for id in record.checkpoints.whole.iter().rev().map(|it| it.id) {
            let all: Vec<_> = record.nodes.iter().map(|node| dir.memory(id, &node.name)).collect();
            let read = move |it: &Machine| {
                all.iter()
                    .try_fold(false, |any, file| Ok(any || CheckpointDir::has_changed(&*it.files, file)?))
            };
            if !self.own.machine.blocking(read).await? {
                break;
            }
            self.handle.change(|cluster| checkpoint::drop_damaged(cluster, &[id]));
        }
        Ok(())
    }
}

/// Removes the directory of a cluster that has ended, however long it is out of reach.
pub(super) async fn remove(machine: Arc<Machine>, dir: CheckpointDir) {
    loop {
        let dir = dir.clone();
        if machine.blocking(move |it| Ok(dir.remove(&*it.files))).await.unwrap_or(false) {
            return;
        }
        sleep(10 * WRITE_PAUSE).await;
    }
}
