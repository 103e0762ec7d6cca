//! Notices a manager's change to the cgroup of a tuned guest, which no event announces. A gang that has lost its quota must lose its
//! high shares at once.

use super::Process;
use crate::helper::group::CpuGroup;
use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use trimtab_base::units::GuestId;

/// The shares, the quota and its period.
type Values = (i64, (i64, i64));

/// The cgroups of the guests that hold knobs, with their latest values.
#[derive(Debug, Default)]
pub(crate) struct Watch(Mutex<BTreeMap<GuestId, (CpuGroup, Values)>>);

fn values(group: &CpuGroup) -> Option<Values> {
    group.shares().ok().zip(group.quota().ok())
}

impl Watch {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<GuestId, (CpuGroup, Values)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Watches the guest for as long as it has a `process` here.
    pub(crate) fn follow(&self, id: GuestId, process: Option<Process>) {
        let group = process.and_then(|process| process.group().ok()?);
        let mut watched = self.lock();
        match group.and_then(|group| Some((values(&group)?, group))) {
            Some((now, group)) => drop(watched.entry(id).or_insert((group, now))),
            None => drop(watched.remove(&id)),
        }
    }

    /// The guests whose values differ from the last call's.
    pub(crate) fn changed(&self) -> Vec<GuestId> {
        let mut changed = Vec::new();
        self.lock().retain(|id, (group, before)| {
            let Some(now) = values(group) else { return false };
            changed.extend((std::mem::replace(before, now) != now).then_some(*id));
            true
        });
        changed
    }
}
