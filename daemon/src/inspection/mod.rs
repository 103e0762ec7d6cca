//! Finds out what a guest has and what a host offers, for `trimtab_cluster::safety` to judge, and keeps account of the files
//! that moves make and leave.
//!
//! Must not: have a disk copied into a file that was there before; delete a file, unless this host created it for a move whose
//! source says that the guest has stayed.

mod ceph;
mod claims;
mod digest;
mod display;
pub mod domain;
mod elements;
mod files;
mod ledger;
mod leftovers;
mod poison;
pub mod probe;
mod qemu;
mod servers;
mod source;
mod target;
#[cfg(test)]
mod tests;

pub use target::nearly_full;

use crate::libvirt::LibvirtError;
use crate::libvirt::lookups::{Lookups, Network};
use domain::Domain;
use ledger::Ledger;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::sync::{Mutex, watch};
use trimtab_base::units::GuestId;
use trimtab_cluster::safety::{Found, Mount, Need, Pool, Presence, Sight, Source, Stamp};
use trimtab_tuner::rules::Rules;

/// What went wrong, as shown to the admin.
type Result<T> = std::result::Result<T, String>;

/// libvirt's limit on a chain of images (`QEMU_DOMAIN_STORAGE_SOURCE_CHAIN_MAX_DEPTH`).
const MAX_CHAIN: usize = 200;

/// Inspects one host, as the source and as the target of moves.
pub struct Inspector<L> {
    libvirt: Arc<L>,
    /// Where libvirt keeps qemu's pid files.
    pid_dir: PathBuf,
    state_dir: PathBuf,
    /// Held while files are chosen, created or deleted.
    ledger: Mutex<Ledger>,
    poison: Mutex<poison::Poison>,
    rules: watch::Sender<Rules>,
}

/// Says what helps if the bus has refused a call, or a modular daemon has gone.
fn explain(error: LibvirtError) -> String {
    match error {
        LibvirtError::Refused { call, text, .. }
            if text.contains("AccessDenied") || text.contains("Rejected send message") =>
        {
            format!(
                "trimtabd may not call {call}: copy /usr/share/trimtab/trimtab-moves.conf to /etc/dbus-1/system.d again"
            )
        }
        // For each client, virtqemud connects to virtstoraged and the others only once (`remoteGetStorageConn`).
        LibvirtError::Refused { call, text, .. } if text.contains("client socket is closed") => {
            format!("{call}: virtqemud has lost another of libvirt's daemons: systemctl restart virtqemud")
        }
        other => other.to_string(),
    }
}

impl<L: Lookups> Inspector<L> {
    /// Continues from what an earlier daemon has recorded in `state_dir`.
    pub fn new(libvirt: Arc<L>, state_dir: &Path, pid_dir: PathBuf) -> Self {
        Self {
            libvirt,
            pid_dir,
            state_dir: state_dir.to_owned(),
            ledger: Mutex::new(Ledger::read(state_dir)),
            poison: Mutex::default(),
            rules: watch::Sender::default(),
        }
    }

    /// Replaces the admin's rules, whose `allow` counts like a guest's own.
    pub fn set_rules(&self, rules: Rules) {
        self.rules.send_replace(rules);
    }

    /// The checksum of an image, if it is a local file that can be read.
    async fn digest(&self, image: &Source, sight: &Sight) -> Result<Option<[u8; 32]>> {
        let Some(path) = self.path(image).await?.filter(|_| sight.is_local()) else { return Ok(None) };
        Ok(digest::of(&path).await)
    }

    /// What a guest's XML says; `None` if this host has no such guest.
    async fn domain(&self, guest: GuestId) -> Result<Option<Domain>> {
        let xml = self.libvirt.definitions(guest).await.map_err(explain)?;
        xml.map(|xml| Domain::parse(&xml).map_err(|error| format!("the XML of {guest}: {error}"))).transpose()
    }

    /// The path that a source has on this host, if it has one.
    async fn path(&self, source: &Source) -> Result<Option<String>> {
        Ok(match source {
            Source::File(path) | Source::Block(path) | Source::Socket(path) => Some(path.clone()),
            Source::Volume(pool, name) => {
                match self.libvirt.pools().await.map_err(explain)?.iter().find(|it| it.name == *pool) {
                    // The pool may not have noticed the file yet.
                    Some(pool) => Some(format!("{}/{name}", pool.dir)),
                    None => self.libvirt.volume_path(pool, name).await.map_err(explain)?,
                }
            }
            Source::Network(..) | Source::Other(_) => None,
        })
    }

    /// What this host has in the place of a source.
    async fn sight(&self, source: &Source) -> Result<Sight> {
        Ok(match (source, self.path(source).await?) {
            (Source::Network(_, names), _) if !names.is_empty() => servers::sight(names).await?,
            (Source::Volume(..), None) => Sight::Absent,
            (_, Some(path)) if path.starts_with("/dev/") && !path.starts_with("/dev/shm/") => {
                files::device(&path)
            }
            (_, Some(path)) if path.starts_with('/') => {
                let (mount, found) = self.look(&path).await?;
                Sight::Path(mount, found)
            }
            _ => Sight::Unknown,
        })
    }

    /// What is at a path. Where the daemon may not look, a storage pool can tell.
    async fn look(&self, path: &str) -> Result<(Mount, Found)> {
        let (mount, found) = files::look(path).await?;
        if found != Found::Hidden {
            return Ok((mount, found));
        }
        // Whatever libvirt fails to tell stays hidden.
        let pools = self.libvirt.pools().await.unwrap_or_default();
        let Some(pool) = pool_of(&pools, path) else { return Ok((mount, found)) };
        let mut volume = self.libvirt.volume(path).await;
        // The file may have come or gone since the pool was last read.
        if !matches!(volume, Ok(Some(_))) {
            if self.libvirt.refresh(&pool.name).await.is_err() {
                return Ok((mount, found));
            }
            volume = self.libvirt.volume(path).await;
        }
        let Ok(volume) = volume else { return Ok((mount, found)) };
        let stamp = |changed_ns| Found::File(Stamp { changed_ns, ..Stamp::default() });
        Ok((mount, volume.map_or(Found::Nothing, |it| it.changed_ns.map_or(Found::Hidden, stamp))))
    }

    /// The stamp of the file at a path, if one is found.
    async fn stamp(&self, path: &str) -> Result<Option<Stamp>> {
        Ok(if let (_, Found::File(stamp)) = self.look(path).await? { Some(stamp) } else { None })
    }

    /// The backing files that an image names itself, nearest first; `None` if one of the images cannot be read.
    async fn backing_files(&self, path: &str) -> Result<Option<Vec<String>>> {
        let mut chain = vec![path.to_owned()];
        while let Some(last) = chain.last().filter(|path| path.starts_with('/') && chain.len() <= MAX_CHAIN) {
            let next = match files::backing(last).await? {
                Some(next) => Some(next),
                None => match self.libvirt.volume(last).await {
                    Err(LibvirtError::Refused { .. }) => None,
                    volume => volume.map_err(explain)?.map(|it| it.backing),
                },
            };
            match next {
                Some(Some(next)) => chain.push(next),
                Some(None) => return Ok(Some(chain.split_off(1))),
                None => break,
            }
        }
        Ok(None)
    }

    /// The active networks. The call also fails where the network driver is not installed, which keeps a status file for each.
    async fn networks(&self) -> Result<Vec<Network>> {
        match self.libvirt.networks().await {
            Err(LibvirtError::Refused { .. })
                if files::has_no_xml(&self.pid_dir.with_file_name("network")) =>
            {
                Ok(Vec::new())
            }
            answer => answer.map_err(explain),
        }
    }

    /// What this host has for each need.
    async fn presences(&self, needs: &BTreeMap<Need, Presence>) -> Result<BTreeMap<Need, Presence>> {
        let is_networked = needs.keys().any(|need| matches!(need, Need::Network(_) | Need::Port(_)));
        let networks = if is_networked { self.networks().await? } else { Vec::new() };
        let mut all = BTreeMap::new();
        for need in needs.keys() {
            let network = networks.iter().find(|it| match need {
                Need::Network(name) => it.name == *name,
                Need::Port(name) => it.bridge.as_ref() == Some(name),
                _ => false,
            });
            let is_there = match need {
                Need::Network(_) => network.is_some(),
                Need::Port(name) => files::ports().is_none_or(|ports| ports.contains(name)),
                Need::File(path) => files::look(path).await?.1 != Found::Nothing,
                Need::Secret(_) | Need::Filter(_) => self.libvirt.has(need).await.map_err(explain)?,
            };
            let presence = match network.filter(|it| it.ends_at_host) {
                Some(network) => Presence::EndsAtHost(network.name.clone()),
                None if is_there => Presence::Present,
                None => Presence::Missing,
            };
            all.insert(need.clone(), presence);
        }
        Ok(all)
    }
}

/// The pool whose directory holds a path.
fn pool_of<'a>(pools: &'a [Pool], path: &str) -> Option<&'a Pool> {
    let (dir, _) = path.rsplit_once('/')?;
    pools.iter().find(|pool| pool.dir == dir)
}
