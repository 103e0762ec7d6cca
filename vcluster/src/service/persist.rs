//! Saves ready clusters, including their keys, so that they survive a restart of the service. Clusters still starting up do not.
//! Parked ones also survive a reboot.

use super::hosts::Hosts;
use crate::error::{Error, Result};
use crate::lifecycle::cluster::{Cluster, Placement};
use crate::locked;
use crate::machine::Machine;
use crate::order::{Answer, Order};
use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// Extension of the files that list the hosts which have yet to confirm a teardown.
const UNCONFIRMED: &str = "ending";
/// The file of [`Saved::logins`].
const LOGINS: &str = "logins";
/// How often hosts that have yet to confirm are reminded.
const REMIND_INTERVAL: Duration = Duration::from_secs(10);

/// The coordinator's files.
pub(super) struct Saved {
    machine: Arc<Machine>,
    /// The clusters' files that could not be read. They stay in place for the next start, which may be of another version.
    unreadable: Mutex<Vec<PathBuf>>,
}

impl Saved {
    pub(super) fn new(machine: Arc<Machine>) -> Self {
        Self { machine, unreadable: Mutex::default() }
    }

    /// Checks that no cluster of this name may be in a file that could not be read.
    pub(super) fn check_readable(&self, name: &str) -> Result<()> {
        let all = locked(&self.unreadable);
        let file = all.iter().find(|file| file.file_stem().is_some_and(|it| it == name));
        file.map_or(Ok(()), |file| Err(Error::Unreadable(file.clone())))
    }

    /// Sets such files aside for a cluster that has come from its checkpoints, or from another host.
    fn make_way(&self, cluster: &Cluster) -> Result<()> {
        while let Err(Error::Unreadable(file)) = self.check_readable(&cluster.record().name) {
            self.machine.files.set_aside(&file, &file)?;
            locked(&self.unreadable).retain(|it| *it != file);
        }
        Ok(())
    }

    /// The files for a cluster that is parked, and for one that is not.
    fn paths(&self, cluster: &Cluster) -> [PathBuf; 2] {
        let name = format!("{}.json", cluster.record().name);
        [self.machine.dirs.state.join(&name), self.machine.dirs.run.join(name)]
    }

    /// Writes a cluster's state file.
    pub(super) fn try_save(&self, cluster: &Cluster) -> Result<()> {
        self.make_way(cluster)?;
        let [durable, volatile] = self.paths(cluster);
        let is_durable = cluster.record().parked.is_some() && cluster.is_coordinated_by(&self.machine.name);
        let (file, other) = if is_durable { (durable, volatile) } else { (volatile, durable) };
        self.machine.files.save(&file, cluster)?;
        self.machine.files.delete(&other);
        Ok(())
    }

    /// Like [`Self::try_save`], but only logs a failure. Returns whether the file was written.
    pub(super) fn save(&self, cluster: &Cluster) -> bool {
        let log = |error: &_| tracing::warn!(cluster = cluster.id, %error, "may end with this service");
        self.try_save(cluster).inspect_err(log).is_ok()
    }

    /// Deletes a cluster's state file.
    pub(super) fn delete(&self, cluster: &Cluster) {
        if self.make_way(cluster).is_ok() {
            self.paths(cluster).iter().for_each(|file| self.machine.files.delete(file));
        }
    }

    /// The clusters that were saved before a restart. Parked ones come first: they count if a crash has left two files.
    pub(super) fn load(&self) -> Vec<Cluster> {
        let Machine { name, dirs, files, .. } = &*self.machine;
        let mut all = Vec::new();
        for (dir, is_durable) in [(&dirs.state, true), (&dirs.run, false)] {
            for file in files.find(dir, "json") {
                let Some(mut cluster) = files.load::<Cluster>(&file) else {
                    locked(&self.unreadable).push(file);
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
        let file = self.machine.dirs.state.join(LOGINS);
        let Ok(before) = self.machine.files.load_or_set_aside(&file) else { return found.collect() };
        let before: BTreeMap<String, Ipv4Addr> = before.unwrap_or_default();
        let all: BTreeMap<_, _> = before.clone().into_iter().chain(found).collect();
        if all != before
            && let Err(error) = self.machine.files.save(&file, &all)
        {
            tracing::warn!(%error, "the hosts' addresses are not remembered");
        }
        all
    }

    /// Records the hosts that may still have saved memory or addresses of an ended cluster.
    pub(super) fn save_unconfirmed(&self, id: &str, places: &[Placement]) {
        let file = self.machine.dirs.state.join(format!("{id}.{UNCONFIRMED}"));
        let hosts: Vec<&String> = places.iter().map(|place| &place.host).collect();
        if hosts.is_empty() {
            self.machine.files.delete(&file);
        } else if let Err(error) = self.machine.files.save(&file, &hosts) {
            tracing::warn!(cluster = id, %error, "silent hosts will keep its files until their leases expire");
        }
    }

    /// Runs forever, telling hosts that were silent which clusters have ended, each for at most `lease_s`.
    pub(super) async fn remind(&self, hosts: &Hosts, lease_s: u64) {
        let Machine { dirs, files, system, .. } = &*self.machine;
        loop {
            for file in files.find(&dirs.state, UNCONFIRMED) {
                let id = file.file_stem().unwrap_or_default().to_string_lossy().into_owned();
                let Ok(Some(silent)) = files.load_or_set_aside::<Vec<String>>(&file) else { continue };
                let mut is_confirmed = true;
                for host in silent {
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
