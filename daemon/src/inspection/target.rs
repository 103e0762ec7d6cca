//! The target's part: reports what this host has for another's guest, and creates and deletes the files for its copies.

use super::ledger::{Entry, Ledger, State};
use super::{Inspector, Result, explain, files, host_cpu, pool_of};
use crate::libvirt::lookups::{Listed, Lookups};
use std::collections::BTreeSet;
use trimtab_policy::cluster::migration::Disks;
use trimtab_policy::cluster::promise::MoveId;
use trimtab_policy::cluster::safety::{
    self, DiskCopy, Findings, Found, Inventory, OldCopy, Passage, Pool, Source, Twin, file_names,
};

impl<L: Lookups> Inspector<L> {
    /// Judges a guest for planning. That changes nothing, and does not read the definitions of this host's guests.
    ///
    /// # Errors
    /// Why the guest cannot come.
    pub async fn judge(&self, guest: &Inventory) -> Result<Passage> {
        let left = self.left_by(guest, &*self.ledger.lock().await);
        safety::judge(guest, Some(&self.findings(guest, left).await?))
    }

    /// Judges a guest whose move is about to begin, and creates the files for its copies.
    ///
    /// # Errors
    /// Why the guest cannot come. Files that were created all the same are deleted by [`Self::abandon`].
    pub async fn prepare(&self, id: MoveId, guest: &Inventory) -> Result<Passage> {
        let mut ledger = self.ledger.lock().await;
        let mut left = self.left_by(guest, &ledger);
        // libvirt finds and creates volumes by what it last read of a pool.
        for pool in self.libvirt.pools().await.map_err(explain)? {
            let holds = |source: &Source| match source {
                Source::Volume(name, _) => *name == pool.name,
                Source::File(path) => {
                    guest.setting == Disks::Copied && pool_of(std::slice::from_ref(&pool), path).is_some()
                }
                _ => false,
            };
            if guest.layers().any(|layer| holds(&layer.source))
                && self.libvirt.refresh(&pool.name).await.is_err()
            {
                // A new overlay on an old copy would be missed.
                left.retain(|it| it.copy.disk.is_empty());
            }
        }
        let mut found = self.findings(guest, left).await?;
        let mut passage = safety::judge(guest, Some(&found))?;
        if passage.copies.is_empty() && passage.nvram.is_none() {
            return Ok(passage);
        }
        self.add_claims(guest, &mut found).await?;
        passage = safety::judge(guest, Some(&found))?;
        let reused =
            passage.copies.iter().filter(|copy| !copy.is_new).map(|copy| &copy.path).chain(&passage.nvram);
        let reused: Vec<&String> = reused.collect();
        for entry in
            ledger.files.iter_mut().filter(|it| it.guest == guest.guest && reused.contains(&&it.copy.path))
        {
            entry.state = State::Reused(id);
        }
        for copy in passage.copies.iter().filter(|copy| copy.is_new) {
            self.create(id, guest, copy, &mut ledger).await?;
        }
        ledger.save().await.map(|()| passage)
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
        let entry = Entry { guest: guest.guest, name, copy: old, backing: None, stamp: None, state };
        ledger.put(entry.clone());
        ledger.save().await?;
        if let Err(error) = self.libvirt.create_volume(copy).await {
            ledger.files.pop();
            ledger.save().await?;
            return Err(format!("{} cannot be created there: {}", copy.path, explain(error)));
        }
        ledger.put(Entry { stamp: self.stamp(&copy.path).await?, ..entry });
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
        let (claimed, mut lines) = (self.claims().await?.all(), Vec::new());
        for entry in entries {
            let path = entry.copy.path.clone();
            let now = self.stamp(&path).await?;
            let ours = now.filter(|now| entry.stamp.is_some_and(|before| now.may_be(&before)));
            match (ours, entry.state) {
                (Some(_), State::Reused(_)) => {
                    ledger.put(Entry { stamp: now, state: State::Spoilt, ..entry });
                }
                (Some(stamp), _) if !self.is_among(&path, stamp, &claimed).await? => {
                    self.libvirt.delete_volume(&path).await.map_err(explain)?;
                    ledger.files.retain(|it| it.copy.path != path);
                    lines.push(format!(
                        "{path} was made for {}, which did not come, and has been deleted",
                        entry.name
                    ));
                }
                (None, _) if now.is_none() && entry.state == State::Made(id) => {
                    ledger.files.retain(|it| it.copy.path != path);
                }
                // Not provably ours: it stays, is named, and is never reused.
                _ => ledger.put(Entry { stamp: None, state: State::Left, ..entry }),
            }
            ledger.save().await?;
        }
        Ok(lines)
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
        let is_left = |it: &&Entry| it.guest == guest.guest && it.state.is_at_rest() && it.backing.is_none();
        ledger.files.iter().filter(is_left).cloned().collect()
    }

    /// All findings but the claims of other guests. `left` are the guest's entries in the ledger.
    async fn findings(&self, guest: &Inventory, left: Vec<Entry>) -> Result<Findings> {
        let mut found = Findings {
            libvirt: self.libvirt.versions().await.map_err(explain)?.0,
            cpu: guest.cpu.as_ref().map(|_| host_cpu()).unwrap_or_default(),
            needs: self.presences(&guest.needs).await?,
            twin: self.twin(guest).await?,
            ..Findings::default()
        };
        for layer in guest.layers() {
            found.sights.insert(layer.source.clone(), self.sight(&layer.source).await?);
        }
        let mut paths: BTreeSet<String> =
            guest.nvram.iter().chain(&guest.tpm).map(|it| it.source.to_string()).collect();
        if guest.setting == Disks::Copied {
            for pool in self.libvirt.pools().await.map_err(explain)? {
                let names = names_in(&pool, guest);
                if !names.is_empty() {
                    paths.extend(names);
                    found.pools.push(measured(pool).await?);
                }
            }
        }
        for path in paths.into_iter().filter(|path| path.starts_with('/')) {
            if self.look(&path).await?.1 == Found::Nothing {
                found.vacant.insert(path);
            }
        }
        for Entry { copy, stamp, .. } in left {
            // On shared storage, a guest of a third host may rest on it.
            let is_ours = match self.look(&copy.path).await? {
                (mount, Found::File(now)) => {
                    mount.is_local() && stamp.is_some_and(|before| now.is_unchanged(&before))
                }
                (_, found) => found == Found::Hidden && copy.disk.is_empty() && stamp.is_none(),
            };
            found.old_copies.extend(is_ours.then_some(copy));
        }
        Ok(found)
    }

    /// Adds what other guests claim, and drops the old copies on which another guest or an overlay rests.
    async fn add_claims(&self, guest: &Inventory, found: &mut Findings) -> Result<()> {
        let claims = self.claims().await?;
        found.claimed = claims.of_others(guest.guest);
        let (mut used, old_copies) = (found.claimed.clone(), std::mem::take(&mut found.old_copies));
        if old_copies.iter().any(|old| !old.disk.is_empty()) {
            for pool in self.libvirt.pools().await.map_err(explain)? {
                let volumes = self.libvirt.volumes(&pool.name).await.map_err(explain)?;
                used.extend(volumes.into_iter().filter_map(|it| it.backing));
            }
        }
        for old in old_copies.into_iter().filter(|old| old.disk.is_empty() || !claims.is_incomplete) {
            let is_used = match self.stamp(&old.path).await? {
                Some(stamp) => self.is_among(&old.path, stamp, &used).await?,
                None => !old.disk.is_empty(),
            };
            found.old_copies.extend((!is_used).then_some(old));
        }
        Ok(())
    }

    async fn twin(&self, guest: &Inventory) -> Result<Option<Twin>> {
        if self.libvirt.named(&guest.name).await.map_err(explain)?.is_some_and(|other| other != guest.guest) {
            return Ok(Some(Twin::Name));
        }
        for (which, twin) in [(Listed::Active, Twin::Active), (Listed::Saved, Twin::Saved)] {
            if self.libvirt.list(which).await.map_err(explain)?.contains(&guest.guest) {
                return Ok(Some(twin));
            }
        }
        Ok(None)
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

/// The paths in a pool that copies of the guest's disks might get.
fn names_in(pool: &Pool, guest: &Inventory) -> Vec<String> {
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
    files.flat_map(|file| file_names(&guest.name, file)).map(|name| format!("{}/{name}", pool.dir)).collect()
}

/// A pool with the space that it has now, if the daemon may look.
async fn measured(pool: Pool) -> Result<Pool> {
    let (size_bytes, free_bytes) =
        files::space(&pool.dir).await?.unwrap_or((pool.size_bytes, pool.free_bytes));
    let file_system = files::look(&pool.dir).await?.0.number;
    Ok(Pool { file_system, size_bytes, free_bytes, ..pool })
}
