//! The clusters that this host knows, each shared between its task and those who call about it.

use crate::error::{Error, Result};
use crate::lifecycle::cluster::Cluster;
use crate::locked;
use crate::record::Record;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::Notify;

/// One cluster. Its state is locked only inside a closure, so never across a wait.
#[derive(Clone)]
pub struct Handle(Arc<Shared>);

struct Shared {
    cluster: Mutex<Cluster>,
    /// Tells all who wait for a condition to look again.
    changed: Notify,
    /// Tells the cluster's task to begin its next round at once.
    wake: Notify,
}

impl Handle {
    /// The cluster's status now.
    pub fn record(&self) -> Record {
        self.read(|cluster| cluster.record().clone())
    }

    /// The private and public ssh key for root on its nodes.
    pub fn key(&self) -> (String, String) {
        self.read(|cluster| cluster.key.clone())
    }

    /// Waits until the record has another revision than `seen`.
    pub async fn changed(&self, seen: u64) {
        self.until(|cluster| (cluster.record().revision != seen).then_some(())).await;
    }

    pub(super) fn id(&self) -> String {
        self.read(|cluster| cluster.id.clone())
    }

    pub(super) fn name(&self) -> String {
        self.read(|cluster| cluster.record().name.clone())
    }

    pub(super) fn read<T>(&self, read: impl FnOnce(&Cluster) -> T) -> T {
        read(&locked(&self.0.cluster))
    }

    pub(super) fn change<T>(&self, change: impl FnOnce(&mut Cluster) -> T) -> T {
        let outcome = change(&mut locked(&self.0.cluster));
        self.0.changed.notify_waiters();
        outcome
    }

    /// Waits until `look` finds something.
    pub(super) async fn until<T>(&self, look: impl Fn(&Cluster) -> Option<T>) -> T {
        loop {
            let changed = self.0.changed.notified();
            if let Some(found) = self.read(&look) {
                return found;
            }
            changed.await;
        }
    }

    pub(super) fn wake(&self) {
        self.0.wake.notify_one();
    }

    /// Waits for `time`, or until [`Self::wake`] is called.
    pub(super) async fn rest(&self, time: Duration) {
        drop(tokio::time::timeout(time, self.0.wake.notified()).await);
    }
}

/// The clusters by name.
#[derive(Default)]
pub(super) struct Registry(Mutex<BTreeMap<String, Handle>>);

impl Registry {
    pub(super) fn get(&self, name: &str) -> Result<Handle> {
        locked(&self.0).get(name).cloned().ok_or_else(|| Error::NoCluster(name.to_owned()))
    }

    /// The clusters for which `is_wanted` holds.
    pub(super) fn filter(&self, is_wanted: impl Fn(&Cluster) -> bool) -> Vec<Handle> {
        locked(&self.0).values().filter(|handle| handle.read(&is_wanted)).cloned().collect()
    }

    /// Looks at all clusters at once.
    pub(super) fn read<T>(&self, read: impl FnOnce(&[&Cluster]) -> T) -> T {
        let handles = locked(&self.0);
        let guards: Vec<_> = handles.values().map(|handle| locked(&handle.0.cluster)).collect();
        read(&guards.iter().map(|guard| &**guard).collect::<Vec<_>>())
    }

    /// Registers a cluster, in the place of any other of its name.
    pub(super) fn insert(&self, cluster: Cluster) -> Handle {
        let name = cluster.record().name.clone();
        let shared = Shared { cluster: Mutex::new(cluster), changed: Notify::new(), wake: Notify::new() };
        let handle = Handle(Arc::new(shared));
        locked(&self.0).insert(name, handle.clone());
        handle
    }

    /// False once its name belongs to a new cluster, or to the state that another coordinator has handed back.
    pub(super) fn contains(&self, handle: &Handle) -> bool {
        self.get(&handle.name()).is_ok_and(|found| Arc::ptr_eq(&found.0, &handle.0))
    }

    pub(super) fn remove(&self, handle: &Handle) {
        if self.contains(handle) {
            let name = handle.name();
            locked(&self.0).remove(&name);
        }
    }
}
