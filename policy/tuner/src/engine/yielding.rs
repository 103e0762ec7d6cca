//! Gives knobs up when the admin or another tuner steps in, so that no part of a plan stays in force without the rest.

use super::Engine;
use super::log::describe;
use super::trials::{End, Trial};
use crate::decision::Step;
use crate::family::gang::QUOTA;
use crate::host::Guest;
use crate::knob::Knob;
use crate::knobs::ForeignChange;
use trimtab_base::mode::Mode;
use trimtab_base::units::GuestId;

impl Engine {
    /// Accepts a knob change made by someone else. In `enforce` mode, that family of the guest is left alone from now
    /// on.
    pub(super) fn yield_to_admin(&mut self, id: GuestId, change: &ForeignChange) {
        if self.core.host.now < self.ignore_changes_until {
            return;
        }
        let ForeignChange { knob, found, was_held, .. } = change;
        let Some(family) = self.core.families.of(*knob).map(|family| family.spec().name) else { return };
        let Some(guest) =
            self.core.host.guests.get_mut(&id).filter(|_| self.core.host.config.mode == Mode::Enforce)
        else {
            return;
        };
        let why = change.to_string();
        let name = guest.name.clone();
        guest.knobs.take_over(family, why.clone(), self.core.log.wall);
        self.core.ledger.enqueue(id);
        self.core.log.note(
            Some(id),
            format!("{name}: {why}; {family} of this guest is the admin's until restore or its restart"),
        );
        // Probation could not check the rest of the family any more, and coupled knobs only make sense together with this one.
        let families = self.core.families;
        let steps = self.core.ledger.restore(&mut self.core.host, Some(id), |guest, other| {
            let is_kin = families.of(other).is_some_and(|owner| owner.spec().name == family);
            let is_coupled = families.are_coupled(*knob, other)
                && (*was_held || families.is_temporary(guest.knobs.all_held(), other));
            is_coupled || (is_kin && is_tuned(guest, other))
        });
        self.note_yielded(&steps, &format!("{family} of this guest is the admin's"));
        let turns = |trial: &Trial| {
            let (of_family, mut steps) = (trial.decision.knob == family, trial.decision.changes.iter());
            steps.any(|step| step.guest == id && (of_family || step.knob == *knob))
        };
        self.trials.end(
            &mut self.core,
            turns,
            &End::interrupted(format!("{knob} of {name} was set to {found} by somebody else")),
        );
    }

    /// Puts back the knobs of the families that another tuner has disabled. They would no longer follow the load.
    pub(super) fn yield_to_tuners(&mut self) {
        let families = self.core.families;
        for (family, why) in self.core.host.disabled.clone() {
            self.trials.end(
                &mut self.core,
                |trial| trial.decision.knob == family,
                &End::interrupted(why.clone()),
            );
            let ends = |guest: &Guest, knob: Knob| {
                families.of(knob).is_some_and(|owner| owner.spec().name == family) && is_tuned(guest, knob)
            };
            let steps = self.core.ledger.restore(&mut self.core.host, None, ends);
            self.note_yielded(&steps, &why);
        }
    }

    /// Puts back the knobs that a guest's metadata has come to exclude. They would no longer follow the load.
    pub(super) fn yield_to_exclusions(&mut self) {
        let families = self.core.families;
        let is_excluded = |guest: &Guest, knob: Knob| {
            let is_named = families.of(knob).map(|of| of.spec().name).is_some_and(|of| {
                guest.meta.excluded_knobs.contains(&of) || self.core.host.manager_against(guest, of).is_some()
            });
            (guest.meta.excluded || is_named) && is_tuned(guest, knob)
        };
        let excluded = |guest: &Guest| -> Option<(GuestId, Vec<Knob>)> {
            let held = guest.knobs.all_held().map(|(knob, _)| *knob);
            let knobs: Vec<Knob> = held.filter(|knob| is_excluded(guest, *knob)).collect();
            (!knobs.is_empty()).then_some((guest.id, knobs))
        };
        let why = "its metadata excludes that, or cannot be read";
        for (id, knobs) in self.core.host.present().filter_map(excluded).collect::<Vec<_>>() {
            let ends = |knob| knobs.iter().any(|it| *it == knob || families.are_coupled(*it, knob));
            let turns =
                |trial: &Trial| trial.decision.changes.iter().any(|it| it.guest == id && ends(it.knob));
            self.trials.end(
                &mut self.core,
                turns,
                &End::interrupted("a guest's metadata excludes it, or cannot be read".to_owned()),
            );
            let steps = self
                .core
                .ledger
                .restore(&mut self.core.host, Some(id), |guest, knob| ends(knob) && is_tuned(guest, knob));
            self.note_yielded(&steps, why);
        }
    }

    /// Ends a guest's quota, with the shares that belong to it.
    pub(super) fn end_quota(&mut self, id: GuestId, why: &str) {
        self.trials.abort_of(&mut self.core, id, why);
        let families = self.core.families;
        let steps = self.core.ledger.restore(&mut self.core.host, Some(id), |guest, knob| {
            families.are_coupled(QUOTA, knob) && is_tuned(guest, QUOTA) && is_tuned(guest, knob)
        });
        self.note_yielded(&steps, why);
    }

    fn note_yielded(&mut self, steps: &[Step], why: &str) {
        for step in steps {
            self.core.log.note(Some(step.guest), format!("{}, because {why}", describe(step)));
        }
    }
}

/// Whether a decision holds the knob, and it is not on its way back.
fn is_tuned(guest: &Guest, knob: Knob) -> bool {
    let stays = guest.knobs.held(knob).is_some_and(|held| held.restore_to.as_ref() != Some(&held.original))
        || guest.knobs.lasting(knob).is_some_and(|value| Some(value) != guest.knobs.original(knob));
    stays && !guest.from_rules.knobs.contains_key(&knob)
}
