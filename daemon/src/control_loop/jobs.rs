//! Carries the engine's reports of its jobs to the cluster, and keeps the turns of their nodes aligned with the clock.

use super::{ControlLoop, Work};
use crate::libvirt::LibvirtError;
use std::collections::BTreeSet;
use trimtab_base::units::{GuestId, MonoNs, UnixMs};
use trimtab_cluster::controller::Event;

/// The time between two looks at the periods of a guest that takes turns. They drift only if the clock is set.
const ALIGN_MS: u64 = 10_000;

/// Where the alignment of one guest stands.
#[derive(Clone, Copy, Debug)]
pub(super) enum Alignment {
    InFlight,
    /// It was looked after at this time.
    Done(MonoNs),
    /// Its period may still have the length of a shift.
    Failed,
}

impl ControlLoop {
    /// Sends the reports that wait. `wall` must be the present: other hosts compare their clocks with it.
    pub(super) fn send_letters(&mut self, now: MonoNs, wall: UnixMs, work: &mut Vec<Work>) {
        if self.engine.has_letters() {
            let letters = self.engine.take_letters(wall);
            self.tell_cluster(now, wall, Event::Letters(letters), work);
        }
    }

    /// Starts the alignments that are due.
    pub(super) fn align(&mut self, now: MonoNs, work: &mut Vec<Work>) {
        let in_turns: BTreeSet<GuestId> = self.engine.in_turns().collect();
        self.alignments.retain(|id, it| in_turns.contains(id) || matches!(it, Alignment::InFlight));
        for id in in_turns {
            let is_off = match self.alignments.get(&id) {
                Some(Alignment::InFlight) => continue,
                Some(Alignment::Done(at)) if now.ms_since(*at) < ALIGN_MS => continue,
                state => matches!(state, Some(Alignment::Failed)),
            };
            let pid = self.guests.get(&id).and_then(|guest| guest.next.pid);
            if let Some(stat) = pid.and_then(|pid| self.sensors.quota_stat(pid)) {
                self.alignments.insert(id, Alignment::InFlight);
                work.push(Work::Align { guest: id, stat, is_off });
            }
        }
    }

    /// Handles the end of an alignment.
    pub fn on_aligned(&mut self, now: MonoNs, guest: GuestId, result: Result<(), LibvirtError>) -> Vec<Work> {
        let state = result.map_or_else(
            |error| {
                tracing::debug!(%error, "turns not aligned with the clock");
                Alignment::Failed
            },
            |()| Alignment::Done(now),
        );
        self.alignments.insert(guest, state);
        Vec::new()
    }
}
