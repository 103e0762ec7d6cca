//! Keeps the D-Bus objects in sync with the control loop's view, and emits signals for what has changed.
//!
//! Each view causes at most one PropertiesChanged per object. A slow bus only delays this task, which then skips views.

use super::Shared;
use super::cluster::Cluster;
use super::doc::{Documented, ExportedInterface, Values};
use super::guest::Guest;
use super::manager::Manager;
use super::peer::Peer;
use super::record::{differ, guest_path, peer_path};
use crate::handle::{ClusterView, View};
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use trimtab_client::proxy::{CLUSTER_PATH, PATH};
use trimtab_client::records::DecisionRecord;
use trimtab_tuner::decision::{Decision, DecisionId};
use zbus::object_server::{Interface, SignalEmitter};
use zbus::{Connection, Variant};

/// Exports the guests and peers of the current view, and returns that view.
pub(super) async fn export(connection: &Connection, shared: &Shared) -> zbus::Result<Arc<View>> {
    let view = shared.handle.view.borrow().clone();
    for &id in view.guests.keys() {
        let guest = Documented(Guest::new(shared.clone(), id));
        connection.object_server().at(guest_path(id), guest).await?;
    }
    for &id in view.cluster.peers.keys() {
        let peer = Documented(Peer::new(shared.handle.clone(), id));
        connection.object_server().at(peer_path(id), peer).await?;
    }
    Ok(view)
}

/// Publishes each view after `exported`. Returns only when the connection fails.
pub(super) async fn follow(connection: &Connection, shared: &Shared, exported: Arc<View>) -> zbus::Error {
    let mut views = shared.handle.view.clone();
    let mut publisher = Publisher { connection, shared, announced: BTreeMap::new(), last: exported };
    if let Err(error) = publisher.start().await {
        return error;
    }
    loop {
        let view = views.borrow_and_update().clone();
        if let Err(error) = publisher.publish(view).await {
            return error;
        }
        if views.changed().await.is_err() {
            return std::future::pending().await;
        }
    }
}

struct Publisher<'a> {
    connection: &'a Connection,
    shared: &'a Shared,
    /// The property values last sent to clients, by object path.
    announced: BTreeMap<String, Values>,
    /// The view that clients have seen.
    last: Arc<View>,
}

impl Publisher<'_> {
    /// Records the current property values as the baseline for change signals.
    async fn start(&mut self) -> zbus::Result<()> {
        let view = self.last.clone();
        self.track::<Manager>(PATH.to_owned()).await?;
        for &id in view.guests.keys() {
            self.track::<Guest>(guest_path(id)).await?;
        }
        for &id in view.cluster.peers.keys() {
            self.track::<Peer>(peer_path(id)).await?;
        }
        self.track::<Cluster>(CLUSTER_PATH.to_owned()).await
    }

    async fn publish(&mut self, view: Arc<View>) -> zbus::Result<()> {
        let last = std::mem::replace(&mut self.last, view.clone());
        for (&id, guest) in &view.guests {
            match last.guests.get(&id) {
                None => self.add(guest_path(id), Guest::new(self.shared.clone(), id)).await?,
                // Encoding the properties of 200 idle guests would cost more than the rest of the tick.
                Some(before) if differ(before, guest) => {
                    self.announce::<Guest>(guest_path(id)).await?;
                }
                Some(_) => {}
            }
        }
        for &id in last.guests.keys().filter(|id| !view.guests.contains_key(id)) {
            let path = guest_path(id);
            self.announced.remove(&path);
            self.connection.object_server().remove::<Documented<Guest>, _>(path).await?;
        }
        if last.cluster != view.cluster {
            self.publish_cluster(&last.cluster, &view.cluster).await?;
        }
        self.announce::<Manager>(PATH.to_owned()).await?;
        for decision in changed_decisions(&last.decisions, &view.decisions) {
            let emitter = SignalEmitter::new(self.connection, PATH)?;
            Manager::decision_changed(&emitter, decision.id, DecisionRecord::from(decision)).await?;
        }
        Ok(())
    }

    async fn publish_cluster(&mut self, last: &ClusterView, now: &ClusterView) -> zbus::Result<()> {
        for (&id, peer) in &now.peers {
            match last.peers.get(&id) {
                None => self.add(peer_path(id), Peer::new(self.shared.handle.clone(), id)).await?,
                Some(before) if before != peer => self.announce::<Peer>(peer_path(id)).await?,
                Some(_) => {}
            }
        }
        for &id in last.peers.keys().filter(|id| !now.peers.contains_key(id)) {
            let path = peer_path(id);
            self.announced.remove(&path);
            self.connection.object_server().remove::<Documented<Peer>, _>(path).await?;
        }
        if last.moves != now.moves {
            Cluster::moves_changed(&SignalEmitter::new(self.connection, CLUSTER_PATH)?).await?;
        }
        self.announce::<Cluster>(CLUSTER_PATH.to_owned()).await
    }

    async fn add<I: ExportedInterface>(&mut self, path: String, object: I) -> zbus::Result<()> {
        self.connection.object_server().at(path.as_str(), Documented(object)).await?;
        self.track::<I>(path).await
    }

    /// Remembers an object's current property values, to detect changes.
    async fn track<I: ExportedInterface>(&mut self, path: String) -> zbus::Result<()> {
        let properties = self.properties::<I>(&path).await?;
        self.announced.insert(path, properties);
        Ok(())
    }

    /// Emits PropertiesChanged with what differs from the last announcement, if anything does.
    async fn announce<I: ExportedInterface>(&mut self, path: String) -> zbus::Result<()> {
        let now = self.properties::<I>(&path).await?;
        let before = self.announced.entry(path.clone()).or_default();
        let changed: HashMap<&str, Variant<'_>> = now
            .iter()
            .filter(|(name, value)| before.get(*name) != Some(value))
            .map(|(name, value)| Ok((name.as_str(), Variant::try_from(value)?)))
            .collect::<zbus::Result<_>>()?;
        let gone: Vec<&str> =
            before.keys().filter(|name| !now.contains_key(*name)).map(String::as_str).collect();
        if !changed.is_empty() || !gone.is_empty() {
            let emitter = SignalEmitter::new(self.connection, path.as_str())?;
            let properties = "org.freedesktop.DBus.Properties";
            emitter.emit(properties, "PropertiesChanged", &(I::name(), changed, gone)).await?;
        }
        self.announced.insert(path, now);
        Ok(())
    }

    async fn properties<I: ExportedInterface>(&self, path: &str) -> zbus::Result<Values> {
        let server = self.connection.object_server();
        let interface = server.interface::<_, Documented<I>>(path).await?;
        let emitter = interface.signal_emitter();
        let mut properties = interface.get().await.get_all(server, self.connection, None, emitter).await?;
        for silent in I::PROPERTIES.iter().filter(|property| !property.emits.is_empty()) {
            properties.remove(&silent.name());
        }
        Ok(properties)
    }
}

/// Decisions that are new or differ, oldest first.
fn changed_decisions<'a>(before: &[Arc<Decision>], now: &'a [Arc<Decision>]) -> Vec<&'a Decision> {
    let before: BTreeMap<DecisionId, &Arc<Decision>> = before.iter().map(|d| (d.id, d)).collect();
    // Unchanged decisions share their allocation, so try the cheap pointer comparison first.
    let same = |d: &Arc<Decision>| before.get(&d.id).is_some_and(|b| Arc::ptr_eq(b, d) || *b == d);
    let mut changed: Vec<&Decision> = now.iter().filter(|d| !same(d)).map(|d| &**d).collect();
    changed.sort_by_key(|d| d.id);
    changed
}
