//! The target's part: reports what this host has for another's guest, and creates and deletes the files for its copies.

use super::claims::Claims;
use super::ledger::{Entry, Ledger, State};
use super::{Inspector, Result, display, explain, files, pool_of, probe, servers};
use crate::libvirt::LibvirtError;
use crate::libvirt::lookups::{Listed, Lookups};
use std::collections::{BTreeMap, BTreeSet};
use trimtab_client::host::host_cpu;
use trimtab_cluster::migration::Disks;
use trimtab_cluster::promise::MoveId;
use trimtab_cluster::safety::{
    self, DiskCopy, Findings, Found, Inventory, OldCopy, Passage, Pool, Sight, Source, Stamp, Twin,
    Unwritable, file_names,
};

/// How many vacant names are found for each disk. Other disks, and the definitions of other guests, may take some.
const VACANT_NAMES: usize = 10;

impl<L: Lookups> Inspector<L> {
    /// Judges a guest for planning. That changes nothing, and does not read the definitions of this host's guests.
    ///
    /// # Errors
    /// Why the guest cannot come.
    pub async fn judge(&self, guest: &Inventory) -> Result<Passage> {
        let left = self.left_by(guest, &*self.ledger.lock().await);
        safety::judge(guest, &self.findings(guest, left).await?)
    }

    /// Judges a guest whose move is about to begin, and creates the files for its copies.
    ///
    /// # Errors
    /// Why the guest cannot come. Files that were created all the same are deleted by [`Self::abandon`].
    pub async fn prepare(&self, id: MoveId, guest: &Inventory) -> Result<Passage> {
        let mut ledger = self.ledger.lock().await;
        let (left, mut unread) = (self.left_by(guest, &ledger), BTreeMap::new());
        // libvirt finds and creates volumes by what it last read of a pool.
        for pool in self.pools_for(guest).await? {
            let holds = |source: &Source| match source {
                Source::Volume(name, _) => *name == pool.name,
                Source::File(path) => {
                    guest.setting == Disks::Copied && pool_of(std::slice::from_ref(&pool), path).is_some()
                }
                _ => false,
            };
            if guest.layers().any(|layer| holds(&layer.source))
                && let Err(error) = self.libvirt.refresh(&pool.name).await
            {
                unread.insert(pool.name, explain(error));
            }
        }
        let mut found = self.findings(guest, left).await?;
        let mut passage = safety::judge(guest, &found)?;
        if passage.copies.is_empty() && passage.nvram.is_none() {
            return Ok(passage);
        }
        let mut claims = self.claims().await?;
        found.claimed = claims.of_others(guest.guest);
        // An overlay that no guest uses may be waiting for its backing file.
        for pool in found.pools.iter().filter(|it| !unread.contains_key(&it.name)) {
            match self.bases_in(pool).await {
                Ok(bases) => found.claimed.extend(bases),
                Err(why) => claims.unread = Some(why),
            }
        }
        passage = safety::judge(guest, &found)?;
        // An image that cannot be read may name any ordinary path as its backing file, but none with this move's number.
        for copy in passage.copies.iter_mut().filter(|_| claims.unread.is_some()) {
            let dir = copy.path.rsplit_once('/').map_or("", |(dir, _)| dir);
            copy.path = format!("{dir}/{}-{}-{id}.{}", guest.guest, copy.disk, copy.format);
        }
        if let Some((pool, why)) = passage.copies.iter().find_map(|copy| unread.get_key_value(&copy.pool)) {
            return Err(format!("storage pool {pool} cannot be read there: {why}"));
        }
        for copy in &passage.copies {
            self.create(id, guest, copy, &mut ledger).await?;
        }
        Ok(passage)
    }

    /// The pools, if the guest may need one. Other guests can come to a host whose storage driver fails or is not installed.
    async fn pools_for(&self, guest: &Inventory) -> Result<Vec<Pool>> {
        let needs_one = guest.disks.iter().flat_map(|disk| &disk.chain).any(|layer| {
            matches!(layer.source, Source::Volume(..))
                || guest.setting == Disks::Copied && layer.sight.is_local()
        });
        if needs_one { self.libvirt.pools().await.map_err(explain) } else { Ok(Vec::new()) }
    }

    /// Creates a file. Its entry is written first, so that a crash leaves it named, and gets its stamp only once the file is
    /// known to be ours.
    async fn create(
        &self,
        id: MoveId,
        guest: &Inventory,
        copy: &DiskCopy,
        ledger: &mut Ledger,
    ) -> Result<()> {
        let DiskCopy { disk, path, format, capacity_bytes, .. } = copy.clone();
        let old = OldCopy { disk, path, format, capacity_bytes, used_bytes: 0 };
        let (name, state) = (guest.name.clone(), State::Made(id));
        let entry =
            Entry { guest: guest.guest, name, copy: old, backing: None, successor: None, stamp: None, state };
        ledger.put(entry.clone());
        ledger.save().await?;
        if let Err(error) = self.libvirt.create_volume(copy).await {
            // A call that has got no answer may still create the file.
            if matches!(error, LibvirtError::Refused { .. }) {
                ledger.files.pop();
                ledger.save().await?;
            }
            return Err(format!("{} cannot be created there: {}", copy.path, explain(error)));
        }
        match self.look(&copy.path).await? {
            (mount, Found::File(stamp)) if mount.is_local() => {
                ledger.put(Entry { stamp: Some(stamp), ..entry });
            }
            _ => return Err(format!("{} was created there, but is not found on local storage", copy.path)),
        }
        ledger.save().await
    }

    /// Deletes the files that were created for a move whose guest has stayed on its source. Returns a line for each.
    ///
    /// # Errors
    /// It has to be tried again, for example because the guest's qemu has not ended here yet.
    pub async fn abandon(&self, id: MoveId) -> Result<Vec<String>> {
        let mut ledger = self.ledger.lock().await;
        let is_of_move = |it: &&Entry| [State::Made(id), State::Reused(id)].contains(&it.state);
        let entries: Vec<Entry> = ledger.files.iter().filter(is_of_move).cloned().collect();
        let Some(first) = entries.first() else { return Ok(Vec::new()) };
        if self.libvirt.list(Listed::Active).await.map_err(explain)?.contains(&first.guest) {
            return Err("the guest is still active there".to_owned());
        }
        let (claims, mut lines) = (self.claims().await?, Vec::new());
        for entry in entries {
            let path = entry.copy.path.clone();
            let (mount, found) = self.look(&path).await?;
            // On a share, an older daemon may have taken the guest's own disk for the file that it made.
            let ours = match found {
                Found::File(now) if mount.is_local() && entry.stamp.is_some_and(|it| now.is_surely(&it)) => {
                    Some(now)
                }
                _ => None,
            };
            match (ours, entry.state) {
                (Some(_), State::Reused(_)) => {
                    ledger.put(Entry { stamp: ours, state: State::Spoilt, ..entry });
                }
                (Some(stamp), _) if !self.is_in_use(&path, stamp, id, &claims).await? => {
                    self.libvirt.delete_volume(&path).await.map_err(explain)?;
                    ledger.files.retain(|it| it.copy.path != path);
                    lines.push(format!(
                        "{path} was made for {}, which did not come, and has been deleted",
                        entry.name
                    ));
                }
                (None, _) if found == Found::Nothing && mount.is_local() && entry.stamp.is_some() => {
                    ledger.files.retain(|it| it.copy.path != path);
                }
                // Not provably ours: it stays, and is named.
                _ => ledger.put(Entry { stamp: None, state: State::Spoilt, ..entry }),
            }
            ledger.save().await?;
        }
        Ok(lines)
    }

    /// Whether a guest or an image has come to rest on a file that was made for this move.
    async fn is_in_use(&self, path: &str, stamp: Stamp, id: MoveId, claims: &Claims) -> Result<bool> {
        let bases = self.bases_beside(path).await?;
        // It was made while the share hung already. Kept, such files would fill the pool, one for each attempt.
        if claims.unread.is_some() && path.contains(&id.to_string()) {
            return Ok(claims.has(path) || bases.contains(path));
        }
        self.is_among(path, stamp, &(&claims.all()? | &bases)).await
    }

    /// The backing files of the volumes in the pool that holds a path.
    async fn bases_beside(&self, path: &str) -> Result<BTreeSet<String>> {
        let pools = self.libvirt.pools().await.map_err(explain)?;
        let pool =
            pool_of(&pools, path).ok_or_else(|| format!("the storage pool of {path} is not active there"))?;
        self.libvirt.refresh(&pool.name).await.map_err(explain)?;
        self.bases_in(pool).await
    }

    /// The backing files of a pool's volumes, as libvirt has last read them.
    async fn bases_in(&self, pool: &Pool) -> Result<BTreeSet<String>> {
        let volumes = self.libvirt.volumes(&pool.name).await.map_err(explain)?;
        Ok(volumes.into_iter().filter_map(|it| it.backing).collect())
    }

    /// Whether files are waiting for this move's guest, or are being filled.
    pub async fn is_receiving(&self, id: MoveId) -> bool {
        self.ledger
            .lock()
            .await
            .files
            .iter()
            .any(|it| [State::Made(id), State::Reused(id)].contains(&it.state))
    }

    fn left_by(&self, guest: &Inventory, ledger: &Ledger) -> Vec<Entry> {
        let is_left =
            |it: &&Entry| it.guest == guest.guest && it.state.is_at_rest() && !it.copy.disk.is_empty();
        ledger.files.iter().filter(is_left).cloned().collect()
    }

    /// All findings but the claims of other guests. `left` are the guest's entries in the ledger.
    async fn findings(&self, guest: &Inventory, left: Vec<Entry>) -> Result<Findings> {
        let (libvirt, qemu) = self.libvirt.versions().await.map_err(explain)?;
        let is_defined = self.libvirt.list(Listed::All).await.map_err(explain)?.contains(&guest.guest);
        let mut found = Findings {
            libvirt,
            qemu,
            cpu: guest.cpu.as_ref().map(|_| host_cpu()).unwrap_or_default(),
            needs: self.presences(&guest.needs).await?,
            twin: self.twin(guest, is_defined).await?,
            is_defined,
            unavailable: display::unavailable(&guest.listeners),
            ..Findings::default()
        };
        for layer in guest.layers() {
            let sight = self.sight(&layer.source).await?;
            if guest.media.get(&layer.source).is_some_and(|it| it.digest.is_some()) {
                found
                    .digests
                    .extend(self.digest(&layer.source, &sight).await?.map(|it| (layer.source.clone(), it)));
            }
            if guest.written().any(|it| it == layer) {
                let source = &layer.source;
                found.exports.extend(servers::export(&sight).map(|it| (source.clone(), it)));
                found
                    .unwritable
                    .extend(self.unwritable(source, &sight).await?.map(|it| (source.clone(), it)));
            }
            if guest.fsids.values().any(Option::is_some) {
                servers::add_fsid(&mut found.fsids, &layer.source, &sight).await?;
            }
            found.sights.insert(layer.source.clone(), sight);
        }
        for layer in guest.nvram.iter().chain(&guest.tpm) {
            if matches!(found.sights.get(&layer.source), Some(Sight::Path(mount, Found::Nothing)) if mount.is_local())
            {
                found.vacant.insert(layer.source.to_string());
            }
        }
        for pool in self.pools_for(guest).await? {
            let images = images_for(&pool, guest);
            if guest.setting == Disks::Copied
                && !images.is_empty()
                && files::look(&pool.dir).await?.0.is_local()
            {
                for image in images {
                    found.vacant.extend(self.vacant(&pool, file_names(&guest.name, image)).await?);
                }
                found.pools.push(measured(pool).await?);
            }
        }
        for Entry { copy, .. } in left {
            if pool_of(&found.pools, &copy.path).is_some() && self.stamp(&copy.path).await?.is_some() {
                found.old_copies.push(copy);
            }
        }
        Ok(found)
    }

    /// Why qemu could not write to a device, or to a file on a share.
    async fn unwritable(&self, source: &Source, sight: &Sight) -> Result<Option<Unwritable>> {
        Ok(match (sight, self.path(source).await?) {
            (Sight::Device { number, .. }, _) => {
                let flag = std::fs::read_to_string(format!("/sys/dev/block/{}/ro", files::device_of(number)));
                flag.is_ok_and(|flag| flag.trim() == "1").then_some(Unwritable::ReadOnly)
            }
            (Sight::Path(mount, Found::File(_) | Found::Hidden), Some(path)) if !mount.is_local() => {
                if files::is_read_only(&path).await? {
                    Some(Unwritable::ReadOnly)
                } else {
                    (!probe::may_write(&path).await?).then_some(Unwritable::Denied)
                }
            }
            _ => None,
        })
    }

    /// The paths of the first of these names that are vacant in a pool. A closed one is taken as libvirt has last read it.
    async fn vacant(&self, pool: &Pool, mut names: impl Iterator<Item = String>) -> Result<Vec<String>> {
        let mut paths = Vec::new();
        while paths.len() < VACANT_NAMES
            && let Some(name) = names.next()
        {
            let path = format!("{}/{name}", pool.dir);
            let is_vacant = match files::look(&path).await?.1 {
                Found::Hidden => match self.libvirt.volume(&path).await {
                    Err(LibvirtError::Refused { .. }) => false,
                    volume => volume.map_err(explain)?.is_none(),
                },
                found => found == Found::Nothing,
            };
            paths.extend(is_vacant.then_some(path));
        }
        Ok(paths)
    }

    async fn twin(&self, guest: &Inventory, is_defined: bool) -> Result<Option<Twin>> {
        let named = self.libvirt.named(&guest.name).await.map_err(explain)?;
        if named.is_some_and(|other| other != guest.guest) {
            return Ok(Some(Twin::Name));
        }
        for (which, twin) in [(Listed::Active, Twin::Active), (Listed::Saved, Twin::Saved)] {
            if self.libvirt.list(which).await.map_err(explain)?.contains(&guest.guest) {
                return Ok(Some(twin));
            }
        }
        Ok((is_defined && named.is_none()).then_some(Twin::Renamed))
    }
}

/// The directory of a copy in which half of the reserve has been used up, if the daemon can see one.
pub async fn nearly_full(copies: &[DiskCopy]) -> Option<&str> {
    for (dir, _) in copies.iter().filter_map(|copy| copy.path.rsplit_once('/')) {
        if let Ok(Some((size_bytes, free_bytes))) = files::space(dir).await
            && free_bytes < safety::reserve_bytes(size_bytes) / 2
        {
            return Some(dir);
        }
    }
    None
}

/// The file names of the guest's disks that might be copied into a pool.
fn images_for<'a>(pool: &Pool, guest: &'a Inventory) -> Vec<&'a str> {
    let is_here = |source: &Source| match source {
        Source::File(path) => path.rsplit_once('/').is_some_and(|(dir, _)| dir == pool.dir),
        Source::Volume(name, _) => *name == pool.name,
        _ => false,
    };
    let disks = guest.disks.iter().filter(|disk| disk.chain.iter().any(|layer| is_here(&layer.source)));
    let files = disks.filter_map(|disk| match &disk.chain.first()?.source {
        Source::File(path) | Source::Volume(_, path) => path.rsplit('/').next(),
        _ => None,
    });
    files.collect()
}

/// A pool with the space that it has now, if the daemon may look.
async fn measured(pool: Pool) -> Result<Pool> {
    let (size_bytes, free_bytes) =
        files::space(&pool.dir).await?.unwrap_or((pool.size_bytes, pool.free_bytes));
    let file_system = files::look(&pool.dir).await?.0.number;
    Ok(Pool { file_system, size_bytes, free_bytes, ..pool })
}
