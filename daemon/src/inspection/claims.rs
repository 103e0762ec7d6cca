//! Which files the guests of this host rest on, whether they run or not.

use super::{Inspector, Result, explain};
use crate::libvirt::lookups::{Listed, Lookups};
use std::collections::{BTreeMap, BTreeSet};
use trimtab_base::units::GuestId;
use trimtab_cluster::safety::{Role, Source, Stamp};

/// The paths that definitions and images name.
#[derive(Debug, Default)]
pub(super) struct Claims {
    /// The guests whose definition, or one of whose images, names each path.
    by_path: BTreeMap<String, BTreeSet<GuestId>>,
    /// Why not all images could be read, such as a share that hangs.
    pub(super) unread: Option<String>,
}

impl Claims {
    /// The paths that any guest but this one names.
    pub(super) fn of_others(&self, guest: GuestId) -> BTreeSet<String> {
        self.by_path
            .iter()
            .filter(|(_, guests)| guests.iter().any(|it| *it != guest))
            .map(|(path, _)| path.clone())
            .collect()
    }

    pub(super) fn has(&self, path: &str) -> bool {
        self.by_path.contains_key(path)
    }

    /// All paths, if all are known.
    pub(super) fn all(&self) -> Result<BTreeSet<String>> {
        self.unread.clone().map_or_else(|| Ok(self.by_path.keys().cloned().collect()), Err)
    }
}

impl<L: Lookups> Inspector<L> {
    /// Reads every definition of this host.
    pub(super) async fn claims(&self) -> Result<Claims> {
        let mut claims = Claims::default();
        for guest in self.libvirt.list(Listed::All).await.map_err(explain)? {
            let Some(domain) = self.domain(guest).await? else { continue };
            let mut paths: Vec<String> = domain.files().into_iter().cloned().collect();
            for layer in domain.inventory.layers() {
                paths.extend(self.path(&layer.source).await?);
            }
            let closed =
                domain.inventory.disks.iter().filter(|it| domain.run.is_none() || it.role == Role::Defined);
            for disk in closed.filter(|it| it.format != "raw") {
                let last = disk
                    .chain
                    .last()
                    .map(|it| &it.source)
                    .filter(|it| matches!(it, Source::File(_) | Source::Volume(..)));
                // Each further image on a share that hangs would cost another time-out.
                let Some(last) = last.filter(|_| claims.unread.is_none()) else { continue };
                let Some(path) = self.path(last).await? else { continue };
                match self.backing_files(&path).await {
                    Ok(files) => paths.extend(files.into_iter().flatten()),
                    Err(why) => claims.unread = Some(why),
                }
            }
            for path in paths {
                claims.by_path.entry(path).or_default().insert(guest);
            }
        }
        Ok(claims)
    }

    /// Whether one of these paths leads to the file at `path`, by that name or by a link.
    pub(super) async fn is_among(&self, path: &str, stamp: Stamp, paths: &BTreeSet<String>) -> Result<bool> {
        if paths.contains(path) {
            return Ok(true);
        }
        for other in paths.iter().filter(|other| other.starts_with('/')) {
            if self.stamp(other).await? == Some(stamp) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
