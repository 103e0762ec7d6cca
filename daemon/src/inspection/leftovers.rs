//! Keeps account of what moves leave on a host, and names it.

use super::ledger::{Entry, Prepared, State};
use super::{Inspector, Result, explain};
use crate::cluster::member::replace;
use crate::libvirt::lookups::{Listed, Lookups};
use std::path::PathBuf;
use trimtab_base::units::GuestId;
use trimtab_cluster::domain::Ending;
use trimtab_cluster::peer::HostId;
use trimtab_cluster::promise::MoveId;
use trimtab_cluster::safety::{Definition, Found, Inventory, OldCopy, Passage};

impl<L: Lookups> Inspector<L> {
    /// Records that a target is about to create files for a move.
    ///
    /// # Errors
    /// The record cannot be written.
    pub async fn record_request(&self, id: MoveId, to: HostId) -> Result<()> {
        let mut ledger = self.ledger.lock().await;
        ledger.prepared.push(Prepared { id, to, has_failed: false, definition: None });
        ledger.save().await
    }

    /// Records the files that a guest will leave behind, and the definition that is new to its target.
    ///
    /// # Errors
    /// The record cannot be written.
    pub async fn record_departure(
        &self,
        id: MoveId,
        guest: &Inventory,
        passage: &Passage,
        definition: Option<Definition>,
    ) -> Result<()> {
        let mut files = Vec::new();
        for disk in &guest.disks {
            let Some(new) = passage.copies.iter().find(|copy| copy.disk == disk.name) else { continue };
            let [top, under @ ..] = &disk.chain[..] else { continue };
            let copy = OldCopy {
                disk: disk.name.clone(),
                path: self.path(&top.source).await?.unwrap_or_default(),
                format: disk.format.clone(),
                capacity_bytes: disk.capacity_bytes.unwrap_or_default(),
                used_bytes: disk.used_bytes.first().copied().unwrap_or_default(),
            };
            files.push((copy, under.first().map(|it| it.source.to_string()), &new.path));
        }
        let nvram = guest.nvram.as_ref().zip(passage.nvram.as_ref());
        files.extend(
            nvram.map(|(it, new)| (OldCopy { path: it.source.to_string(), ..OldCopy::default() }, None, new)),
        );
        let mut ledger = self.ledger.lock().await;
        if let Some(prepared) = ledger.prepared.iter_mut().find(|it| it.id == id) {
            prepared.definition = definition;
        }
        for (copy, backing, new) in files {
            let successor = (*new != copy.path).then(|| new.clone());
            let (name, state) = (guest.name.clone(), State::Leaving(id));
            ledger.put(Entry { guest: guest.guest, name, copy, backing, successor, stamp: None, state });
        }
        ledger.save().await
    }

    /// Records the end of a move, on either host. Returns a line for each file that it has left here.
    ///
    /// # Errors
    /// The record cannot be written.
    pub async fn record_end(&self, id: MoveId, ending: Ending) -> Result<Vec<String>> {
        let mut ledger = self.ledger.lock().await;
        let (before, mut lines) = ((ledger.files.clone(), ledger.prepared.clone()), Vec::new());
        ledger.prepared.retain(|it| it.id != id || ending == Ending::Stayed);
        ledger.prepared.iter_mut().filter(|it| it.id == id).for_each(|it| it.has_failed = true);
        ledger.files.retain(|it| match it.state {
            State::Leaving(of) => of != id || ending != Ending::Stayed,
            State::Made(of) | State::Reused(of) => of != id || ending != Ending::Moved,
            State::Left | State::Spoilt => true,
        });
        for entry in
            ledger.files.iter_mut().filter(|it| it.state == State::Leaving(id) && ending == Ending::Moved)
        {
            (entry.stamp, entry.state) =
                (self.stamp(&entry.copy.path).await.unwrap_or_default(), State::Left);
            lines.push(entry.describe());
        }
        if (&ledger.files, &ledger.prepared) != (&before.0, &before.1) {
            ledger.save().await?;
        }
        Ok(lines)
    }

    /// The failed moves whose targets have yet to clean up. A definition is named only while this host has it too.
    ///
    /// # Errors
    /// libvirt does not answer.
    pub async fn failed_moves(&self) -> Result<Vec<(MoveId, HostId, Option<Definition>)>> {
        let failed =
            Vec::from_iter(self.ledger.lock().await.prepared.iter().filter(|it| it.has_failed).cloned());
        if failed.is_empty() {
            return Ok(Vec::new());
        }
        let defined = self.libvirt.list(Listed::Persistent).await.map_err(explain)?;
        let is_here = |it: &Definition| defined.contains(&it.guest);
        Ok(failed.into_iter().map(|it| (it.id, it.to, it.definition.filter(is_here))).collect())
    }

    /// Saves a definition that is about to be removed, and returns the file; `None` if there is no such definition. libvirt does not
    /// say who has made one, so it may be an admin's rather than the move's.
    ///
    /// # Errors
    /// libvirt does not answer, or the file cannot be written.
    pub async fn save_definition(&self, id: MoveId, guest: GuestId) -> Result<Option<PathBuf>> {
        if !self.libvirt.list(Listed::Inactive).await.map_err(explain)?.contains(&guest) {
            return Ok(None);
        }
        let xml = self.libvirt.export(guest).await.map_err(explain)?;
        let file = self.state_dir.join(format!("removed-{id}.xml"));
        let save = move || replace(&file, &xml).map(|()| Some(file));
        tokio::task::spawn_blocking(save).await.map_err(|error| error.to_string())?
    }

    /// Records that the target of a failed move has cleaned up.
    ///
    /// # Errors
    /// The record cannot be written.
    pub async fn record_abandoned(&self, id: MoveId) -> Result<()> {
        let mut ledger = self.ledger.lock().await;
        ledger.prepared.retain(|it| it.id != id);
        ledger.save().await
    }

    /// What stays on this host when its running guests have left, one line each.
    ///
    /// # Errors
    /// libvirt or a file system does not answer.
    pub async fn leftovers(&self) -> Result<Vec<String>> {
        let (saved, mut lines) = (self.libvirt.list(Listed::Saved).await.map_err(explain)?, Vec::new());
        for guest in self.libvirt.list(Listed::Inactive).await.map_err(explain)? {
            let state = if saved.contains(&guest) { "saved" } else { "shut off" };
            lines.extend(
                self.domain(guest)
                    .await?
                    .map(|it| format!("{} is {state}, and was not moved", it.inventory.name)),
            );
        }
        lines.sort();
        let mut ledger = self.ledger.lock().await;
        if ledger.files.is_empty() {
            return Ok(lines);
        }
        let (claimed, mut spent) = (self.claims().await?.all()?, Vec::new());
        for entry in &ledger.files {
            // A file that a guest uses again must not be called old.
            let (mount, found) = self.look(&entry.copy.path).await?;
            let is_used = match found {
                Found::Nothing if mount.is_local() => true,
                Found::Nothing | Found::Hidden => claimed.contains(&entry.copy.path),
                Found::File(stamp) => self.is_among(&entry.copy.path, stamp, &claimed).await?,
            };
            if !is_used {
                let has_changed = matches!((found, entry.stamp), (Found::File(now), Some(before)) if !now.is_unchanged(&before));
                let warning = if has_changed && entry.state.is_at_rest() {
                    " (changed since, so it may be in use)"
                } else {
                    ""
                };
                lines.push(entry.describe() + warning);
            } else if entry.state.is_at_rest() {
                spent.push(entry.clone());
            }
        }
        if !spent.is_empty() {
            ledger.files.retain(|it| !spent.contains(it));
            ledger.save().await?;
        }
        Ok(lines)
    }
}
