//! Saves ready clusters, including their keys, so that they survive a restart of the service. Clusters still starting up do not.
//! Parked ones also survive a reboot.

use super::hosts::Hosts;
use crate::error::Result;
use crate::lifecycle::cluster::{Cluster, Placement};
use crate::machine::Machine;
use crate::order::{Answer, Order};
use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// Extension of the files that list the hosts which have yet to confirm a teardown.
const UNCONFIRMED: &str = "ending";
/// The file of [`Saved::logins`].
const LOGINS: &str = "logins";
/// How often hosts that have yet to confirm are reminded.
const REMIND_INTERVAL: Duration = Duration::from_secs(10);

/// The coordinator's files.
pub(super) struct Saved(pub Arc<Machine>);

impl Saved {
    /// The files for a cluster that is parked, and for one that is not.
    fn paths(&self, cluster: &Cluster) -> [PathBuf; 2] {
        let name = format!("{}.json", cluster.record().name);
        [self.0.dirs.state.join(&name), self.0.dirs.run.join(name)]
    }

    /// Writes a cluster's state file.
    pub(super) fn try_save(&self, cluster: &Cluster) -> Result<()> {
        let [durable, volatile] = self.paths(cluster);
        let is_durable = cluster.record().parked.is_some() && cluster.is_coordinated_by(&self.0.name);
        let (file, other) = if is_durable { (durable, volatile) } else { (volatile, durable) };
        self.0.files.save(&file, cluster)?;
        self.0.files.delete(&other);
        Ok(())
    }

    /// Like [`Self::try_save`], but only logs a failure. Returns whether the file was written.
    pub(super) fn save(&self, cluster: &Cluster) -> bool {
        let log = |error: &_| tracing::warn!(cluster = cluster.id, %error, "may end with this service");
        self.try_save(cluster).inspect_err(log).is_ok()
    }

    /// Deletes a cluster's state file.
    pub(super) fn delete(&self, cluster: &Cluster) {
        self.paths(cluster).iter().for_each(|file| self.0.files.delete(file));
    }

    /// The clusters that were saved before a restart. Parked ones come first: they count if a crash has left two files.
    pub(super) fn load(&self) -> Vec<Cluster> {
        let Machine { name, dirs, files, .. } = &*self.0;
        let mut all = Vec::new();
        for (dir, is_durable) in [(&dirs.state, true), (&dirs.run, false)] {
            for file in files.find(dir, "json") {
                let Some(mut cluster) = files.load::<Cluster>(&file) else {
                    tracing::warn!("{} is unreadable or from another version; removing it", file.display());
                    files.delete(&file);
                    continue;
                };
                cluster.adopt(name, is_durable);
                all.push(cluster);
            }
        }
        all
    }

    /// The address from which each host has last reached the nodes' network. Records those that are `found` now.
    pub(super) fn logins(
        &self,
        found: impl Iterator<Item = (String, Ipv4Addr)>,
    ) -> BTreeMap<String, Ipv4Addr> {
        let file = self.0.dirs.state.join(LOGINS);
        let before: BTreeMap<String, Ipv4Addr> = self.0.files.load(&file).unwrap_or_default();
        let all: BTreeMap<_, _> = before.clone().into_iter().chain(found).collect();
        if all != before
            && let Err(error) = self.0.files.save(&file, &all)
        {
            tracing::warn!(%error, "the hosts' addresses are not remembered");
        }
        all
    }

    /// Records the hosts that may still have saved memory or addresses of an ended cluster.
    pub(super) fn save_unconfirmed(&self, id: &str, places: &[Placement]) {
        let file = self.0.dirs.state.join(format!("{id}.{UNCONFIRMED}"));
        let hosts: Vec<&String> = places.iter().map(|place| &place.host).collect();
        if hosts.is_empty() {
            self.0.files.delete(&file);
        } else if let Err(error) = self.0.files.save(&file, &hosts) {
            tracing::warn!(cluster = id, %error, "silent hosts will keep its files until their leases expire");
        }
    }

    /// Runs forever, telling hosts that were silent which clusters have ended, each for at most `lease_s`.
    pub(super) async fn remind(&self, hosts: &Hosts, lease_s: u64) {
        let Machine { dirs, files, system, .. } = &*self.0;
        loop {
            for file in files.find(&dirs.state, UNCONFIRMED) {
                let id = file.file_stem().unwrap_or_default().to_string_lossy().into_owned();
                let mut is_confirmed = true;
                for host in files.load::<Vec<String>>(&file).unwrap_or_default() {
                    is_confirmed &=
                        matches!(hosts.send(&host, Order::End(id.clone())).await, Ok(Answer::Ended));
                }
                let age_s = files.metadata(&file).map(|it| system.unix_s().saturating_sub(it.modified_s));
                if is_confirmed || age_s.is_some_and(|age_s| age_s > lease_s) {
                    files.delete(&file);
                }
            }
            tokio::time::sleep(REMIND_INTERVAL).await;
        }
    }
}
