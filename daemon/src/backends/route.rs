//! Which backend has a guest. It changes after an upgrade, when Pacemaker takes a guest over, or when libvirt-dbus is installed.
//!
//! Only the backend that has set a value can put it back. So a guest stays with the one whose record names a knob, and is not tuned
//! until that record is empty.

use crate::libvirt::Backend;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};
use trimtab_base::units::GuestId;

pub(super) fn holds_knobs(record: Option<&str>) -> bool {
    let document = record.and_then(|xml| roxmltree::Document::parse(xml).ok());
    document.is_some_and(|document| document.descendants().any(|node| node.has_tag_name("knob")))
}

/// The backend for a guest with these records, which belongs to `due`.
pub(super) fn choose(due: Backend, in_libvirt: Option<&str>, on_host: Option<&str>) -> Backend {
    match due {
        Backend::Host if holds_knobs(in_libvirt) => Backend::Libvirt,
        Backend::Libvirt if holds_knobs(on_host) => Backend::Host,
        due => due,
    }
}

#[derive(Debug)]
struct Route {
    backend: Backend,
    /// Counts the beginnings and the ends of writes to its record, and so is odd during one.
    saves: u64,
    has_job: bool,
}

/// The backend of each guest that has been read.
#[derive(Debug, Default)]
pub(super) struct Routes(Mutex<BTreeMap<GuestId, Route>>);

/// A write to a guest's record, until this is dropped.
pub(super) struct Saving<'a>(&'a Routes, GuestId);

impl Drop for Saving<'_> {
    fn drop(&mut self) {
        self.0.count(self.1);
    }
}

impl Routes {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<GuestId, Route>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn count(&self, id: GuestId) {
        self.lock().entry(id).and_modify(|route| route.saves += 1);
    }

    pub(super) fn of(&self, id: GuestId) -> Option<Backend> {
        self.lock().get(&id).map(|route| route.backend)
    }

    pub(super) fn saves(&self, id: GuestId) -> u64 {
        self.lock().get(&id).map_or(0, |route| route.saves)
    }

    pub(super) fn has_job(&self, id: GuestId) -> bool {
        self.lock().get(&id).is_some_and(|route| route.has_job)
    }

    /// Returns whether that is news.
    pub(super) fn note_job(&self, id: GuestId, has_job: bool) -> bool {
        self.lock()
            .get_mut(&id)
            .is_some_and(|route| std::mem::replace(&mut route.has_job, has_job) != has_job)
    }

    pub(super) fn saving(&self, id: GuestId) -> Saving<'_> {
        self.count(id);
        Saving(self, id)
    }

    /// Takes the choice, unless a record may have been written since [`Self::saves`] was asked. Returns the backend in force.
    pub(super) fn settle(&self, id: GuestId, saves: u64, chosen: Backend) -> Backend {
        let mut routes = self.lock();
        let route = routes.entry(id).or_insert(Route { backend: chosen, saves: 0, has_job: false });
        if route.saves == saves && saves.is_multiple_of(2) {
            route.backend = chosen;
        }
        route.backend
    }

    pub(super) fn retain(&self, running: &BTreeSet<GuestId>) {
        self.lock().retain(|id, route| running.contains(id) || !route.saves.is_multiple_of(2));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use Backend::{Host, Libvirt};

    #[test]
    fn a_guest_stays_with_the_backend_that_has_changed_it() {
        let held = Some("<h:held xmlns:h='urn:trimtab:held:1'><h:knob name='cpu.shares'/></h:held>");
        let empty = Some("<held><override family='gang' time='1'/></held>");
        assert_eq!(
            [choose(Host, held, None), choose(Host, held, held), choose(Libvirt, None, empty)],
            [Libvirt; 3]
        );
        assert_eq!(
            [choose(Host, empty, None), choose(Libvirt, None, held), choose(Libvirt, held, held)],
            [Host; 3]
        );
    }

    #[test]
    fn a_reading_that_a_write_has_overtaken_changes_no_backend() {
        let (routes, id) = (Routes::default(), GuestId([1; 16]));
        assert_eq!(routes.settle(id, 0, Libvirt), Libvirt);
        let (before, saving) = (routes.saves(id), routes.saving(id));
        let during = routes.saves(id);
        assert_eq!(routes.settle(id, during, Host), Libvirt);
        drop(saving);
        assert_eq!([before, during].map(|saves| routes.settle(id, saves, Host)), [Libvirt; 2]);
        assert_eq!(routes.settle(id, routes.saves(id), Host), Host);
    }
}
