//! Takes in what a sample says of the host, its guests and their knobs, and passes the news on.

use super::Engine;
use crate::knob::cpu::QUOTA;
use crate::knob::{Knob, KnobValue};
use crate::knowledge::Knowledge;
use crate::observe::{self, GuestEvent, mark_disturbed};
use crate::reconcile::{ForeignChange, Reading};
use crate::sample::Sample;
use crate::supervise::Blame;
use std::collections::BTreeMap;
use trimtab_base::mode::Mode;
use trimtab_base::units::{GuestId, MonoNs};

/// The guests that a command has restored before they were read. Whatever they turn out to carry goes back.
#[derive(Default)]
pub(super) struct Unread {
    /// Each with whether its overrides end too.
    guests: BTreeMap<GuestId, bool>,
    /// Whether that also holds for those that only the next sample will name.
    includes_next_sample: bool,
}

impl Engine {
    /// Brings the host, its guests and their knobs in line with a sample.
    pub(super) fn follow(&mut self, sample: &Sample) {
        self.set_time(sample.at, sample.wall);
        let core = &mut self.core;
        core.started_at.get_or_insert(sample.at);
        if let Some(lessons) = self.stored_lessons.take() {
            core.chooser.knowledge =
                Knowledge::load(lessons, (core.host.now, core.log.wall), &core.host.config.arbiter);
        }
        core.host.disabled = core.families.disabled(&sample.host.tuners);
        let cpus = observe::follow_host(&mut core.host, sample);
        for (guest, event) in observe::follow_guests(&mut core.host, sample) {
            self.on_guest_event(guest, event);
        }
        if let Some((old, new)) = cpus {
            self.reconciler.set_cpus(new.clone());
            if !old.is_empty() {
                let text = format!("usable CPUs changed from {old} to {new}");
                mark_disturbed(&mut self.core.host, None, sample.at);
                self.supervisor.yield_to_topology(&mut self.core, &text);
                self.core.log.note(None, text);
            }
        }
        if self.unread.includes_next_sample {
            self.restore_when_read(None, true);
            self.unread.includes_next_sample = false;
        }
        let adopted = self.read_knobs(sample);
        self.adopt(&adopted);
    }

    /// Marks one unread guest, or all, to be restored as soon as they have been read.
    pub(super) fn restore_when_read(&mut self, only: Option<GuestId>, ends_overrides: bool) {
        let guests = self.core.host.guests.values().filter(|guest| only.is_none_or(|only| only == guest.id));
        self.unread
            .guests
            .extend(guests.filter(|guest| !guest.knobs.is_known()).map(|guest| (guest.id, ends_overrides)));
        self.unread.includes_next_sample |= only.is_none();
    }

    fn on_guest_event(&mut self, id: GuestId, event: GuestEvent) {
        let Self { core, supervisor, .. } = self;
        let name = core.host.guests.get(&id).map(|guest| guest.name.clone()).unwrap_or_default();
        let has_ended = matches!(event, GuestEvent::Restarted | GuestEvent::Gone);
        match event {
            GuestEvent::Renamed(old) => core.log.note(Some(id), format!("{old} is called {name} now")),
            GuestEvent::BadMetadata(why) => core.log.note(Some(id), format!("{name}: {why}")),
            GuestEvent::Blocked(why) => {
                supervisor.interrupt(core, id, &format!("{name} is not to be tuned: {why}"));
            }
            GuestEvent::QuotaOutdated(why) => {
                supervisor.interrupt(core, id, &format!("{name} {why}"));
                supervisor.give_up(core, id, QUOTA, &format!("{name} {why}"));
            }
            GuestEvent::Missing => supervisor.interrupt(core, id, &format!("{name} is gone")),
            GuestEvent::Restarted => supervisor.interrupt(core, id, &format!("{name} was restarted")),
            GuestEvent::Gone => _ = self.unread.guests.remove(&id),
        }
        if has_ended {
            core.observer.forget(id);
            supervisor.forget_guest(core, id);
            self.rules.release(Some(id));
            self.reconciler.forget(id);
        }
    }

    /// Gives the sample's values to the reconciler. Returns the guests that have been read for the first time.
    fn read_knobs(&mut self, sample: &Sample) -> Vec<GuestId> {
        let (families, usable) = (self.core.families, self.core.host.cpus());
        let same = &|knob, one: &KnobValue, other: &KnobValue| families.same(knob, one, other, &usable);
        let is_of_device = &|knob| families.is_of_device(knob);
        let mut adopted = Vec::new();
        for (&id, seen) in &sample.guests {
            let (Some(values), Some(guest)) = (&seen.knobs, self.core.host.guests.get_mut(&id)) else {
                continue;
            };
            let (was_known, were_held) =
                (guest.knobs.is_known(), Vec::from_iter(guest.knobs.all_held().map(|(knob, _)| *knob)));
            let reading = Reading { values, record: seen.holdings.as_deref(), same, is_of_device };
            let changes = self.reconciler.read(id, &mut guest.knobs, reading);
            adopted.extend((guest.knobs.is_known() && !was_known).then_some(id));
            let is_changed = |knob: &Knob| changes.iter().any(|change| change.knob == *knob);
            let unchanged: Vec<Knob> = were_held.into_iter().filter(|knob| !is_changed(knob)).collect();
            self.supervisor.forget_unheld(&mut self.core, id, &unchanged);
            changes.iter().for_each(|change| self.yield_to_admin(id, change));
        }
        adopted
    }

    /// Has the supervisor take over what these guests carry, or give that up if Trimtab may not hold it.
    fn adopt(&mut self, guests: &[GuestId]) {
        guests.iter().for_each(|id| self.supervisor.adopt(&self.core, *id));
        for &id in guests {
            let ends_overrides = self.unread.guests.remove(&id);
            if let Some(guest) = self.core.host.guests.get_mut(&id).filter(|_| ends_overrides == Some(true)) {
                self.reconciler.clear_overrides(id, &mut guest.knobs);
            }
            let is_restored = ends_overrides.is_some();
            let why = match self.core.host.config.mode {
                Mode::Enforce if self.ignore_changes_until == MonoNs(u64::MAX) => "paused by command",
                Mode::Enforce if is_restored => "restored by command",
                Mode::Enforce => continue,
                _ => "the mode is not enforce any more",
            };
            self.supervisor.release_guests(&mut self.core, Some(id), why, Blame::Nothing);
            self.keep_hands_off(is_restored.then_some(id));
        }
    }

    /// Accepts a change made by someone else. In `enforce` mode, that family of the guest is left alone from now on.
    fn yield_to_admin(&mut self, id: GuestId, change: &ForeignChange) {
        let core = &mut self.core;
        let Some(family) = core.families.of(change.knob).map(|family| family.name) else { return };
        let is_override =
            core.host.config.mode == Mode::Enforce && core.host.now >= self.ignore_changes_until;
        if let Some(guest) = core.host.guests.get_mut(&id).filter(|_| is_override) {
            self.reconciler.record_override(id, &mut guest.knobs, family, change.to_string(), core.log.wall);
            let text = format!(
                "{}: {change}; {family} of this guest is the admin's until restore or its restart",
                guest.name
            );
            core.log.note(Some(id), text);
        }
        self.rules.give_up(id, change.knob);
        let name = core.host.guests.get(&id).map_or("", |guest| &guest.name);
        let why = format!("{} of {name} was set to {} by somebody else", change.setting, change.found);
        self.supervisor.give_up(core, id, change.knob, &why);
    }
}
