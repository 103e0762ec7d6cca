//! Gives each guest the figure that was supplied for it.

use super::ControlLoop;
use super::guests::TrackedGuest;
use crate::figures::{Directory, Moment, Scan};
use crate::handle::{RequestError, SuppliedFigure};
use std::collections::BTreeSet;
use std::sync::Arc;
use trimtab_base::units::{MonoNs, UnixMs};

impl TrackedGuest {
    /// A user of trimtab-vc could otherwise name a node so that it gets the figure of another guest.
    fn is_named_by_admin(&self) -> bool {
        self.is_known && !self.next.meta.is_named_by_user
    }
}

impl ControlLoop {
    /// Takes figures from this directory too.
    pub(crate) fn with_figures(self, directory: Directory) -> Self {
        Self { figures_dir: Some(directory), ..self }
    }

    /// Puts the figures that have come since the last tick into the guests' next samples.
    pub(super) fn tick_figures(&mut self, mono: MonoNs, wall: UnixMs) {
        let now = Moment { mono, wall, interval_ms: self.options.interval_ms };
        if let Some(scan) = self.figures_dir.as_ref().and_then(Directory::tick) {
            self.read_files(&scan, now);
            self.figures_status = self.files_status(&scan);
        }
        for guest in self.guests.values_mut() {
            guest.feed.take_if(|feed| feed.is_abandoned(now));
            guest.next.figure = guest.feed.as_mut().and_then(|feed| feed.tick(&guest.next.name, now));
        }
    }

    fn read_files(&mut self, scan: &Scan, now: Moment) {
        for (id, guest) in &mut self.guests {
            let named = scan.by_name.get(guest.listed_name()).filter(|_| guest.is_named_by_admin());
            let file = scan.by_uuid.get(id).or(named);
            guest.feed.take_if(|feed| feed.path() != file.map(|file| file.path.as_str()));
            if let Some(file) = file {
                guest.feed.get_or_insert_default().read(file, now);
            }
        }
    }

    /// Names a file that no guest has, as after a typing error, and one that is ignored. `None` without any file.
    fn files_status(&self, scan: &Scan) -> Option<String> {
        let all = scan.by_uuid.len() + scan.by_name.len();
        if all == 0 || scan.problem.is_some() {
            return scan.problem.clone();
        }
        let used: BTreeSet<&str> = self.guests.values().filter_map(|it| it.feed.as_ref()?.path()).collect();
        let mut files = scan.by_uuid.values().chain(scan.by_name.values());
        let unused = files.find(|file| !used.contains(file.path.as_str()));
        let unused = unused.map(|file| format!("; {} does not", file.path)).unwrap_or_default();
        let feeds = self.guests.values().filter_map(|it| it.feed.as_ref());
        let ignored = feeds.filter(|feed| feed.record().problem.is_some()).find_map(|feed| feed.path());
        // Every user reads this, and the problem may quote the file.
        let ignored = ignored.map(|path| format!("; ignored: {path}")).unwrap_or_default();
        Some(format!("{} of {all} files belong to a guest{unused}{ignored}", used.len()))
    }

    /// Takes a reading from a client.
    pub(super) fn supply_figure(
        &mut self,
        mono: MonoNs,
        wall: UnixMs,
        supplied: SuppliedFigure,
    ) -> Result<(), RequestError> {
        let SuppliedFigure { guest: id, is_by_name, reading } = supplied;
        let guest =
            self.guests.get_mut(&id).ok_or_else(|| RequestError::NotFound(format!("guest {id} is gone")))?;
        if is_by_name && !guest.is_named_by_admin() {
            let why =
                if guest.is_known { "a user of trimtab-vc has chosen its name" } else { super::view::UNREAD };
            return Err(RequestError::Conflict(format!("{}: {why}; give its UUID, {id}", guest.next.name)));
        }
        let feed = guest.feed.get_or_insert_default();
        if let Some(path) = feed.path() {
            let text = format!("{} has its figure from {path}; remove that file first", guest.next.name);
            return Err(RequestError::Conflict(text));
        }
        let now = Moment { mono, wall, interval_ms: self.options.interval_ms };
        feed.add(Arc::new(reading), wall, now)
            .map_err(|it| RequestError::InvalidArgs(format!("the figure {}", it.text)))
    }
}
