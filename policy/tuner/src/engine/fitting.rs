//! Adjusts held limits to the current load. This continues while paused, so that a limit is lifted once it is not needed.

use super::Engine;
use super::gains::Outcomes;
use super::trials::Blame;
use crate::decision::{BEFORE_THAT, Decision, Effect, Step};
use crate::family::{Fitted, Plan, Spec};
use crate::host::Guest;
use crate::knob::Knob;
use trimtab_base::mode::Mode;

impl Engine {
    /// Queues the steps of every fitted family.
    pub(super) fn fit(&mut self) {
        if self.core.host.config.mode != Mode::Enforce {
            return;
        }
        for spec in self.core.families.specs() {
            let Some(family) = spec.fitted.filter(|_| !self.awaits_another_family(spec)) else { continue };
            let mut steps = family.fit(&self.core.host);
            steps.retain(|step| !self.is_measured(spec, step) && self.is_free(step));
            steps.retain(|step| self.join_decision(spec, step));
            self.revert_taken_back(spec, &mut steps);
            for step @ Step { guest, guest_name, knob, from, to } in &steps {
                if is_large(step) {
                    let text =
                        format!("{knob} of {guest_name}: {from} -> {to}, fitted to what the guests want now");
                    self.core.log.note(Some(*guest), text);
                }
            }
            self.core.ledger.fit(&mut self.core.host, &steps);
        }
    }

    /// Whether a guest under this family's limits is just getting other knobs back, as in each pair of another family's trial. It may not be
    /// tuned meanwhile, so a fit would give its part to the others. No fit waits for a write that has failed, and lent memory never waits.
    fn awaits_another_family(&self, family: &Spec) -> bool {
        let (host, ledger) = (&self.core.host, &self.core.ledger);
        let owns = |knob: Knob| self.core.families.of(knob).is_some_and(|it| it.spec().name == family.name);
        let is_switching = |guest: &Guest| {
            let mut back = guest.knobs.going_back().map(|(knob, _)| knob);
            back.any(|knob| {
                !owns(knob) && family.borrows != Some(knob) && ledger.is_pending(host, guest, knob)
            }) && guest.unresponsive_since.is_none()
                && guest.knobs.all_held().any(|(knob, _)| owns(*knob))
        };
        family.tried().is_some() && ledger.is_turning(host) && host.present().any(is_switching)
    }

    /// Reverts the kept decisions of which these steps would leave nothing, so that the journal says what is in force. That replaces their steps.
    /// Their recipes back off, or a guest could win the same favour again within seconds.
    fn revert_taken_back(&mut self, family: &Spec, steps: &mut Vec<Step>) {
        let Some(why) = family.fitted.and_then(Fitted::why_taken_back).filter(|_| !steps.is_empty()) else {
            return;
        };
        let is_among =
            |step: &Step, all: &[Step]| all.iter().any(|it| (it.guest, it.knob) == (step.guest, step.knob));
        let is_over = |decision: &Decision| {
            let held = || decision.changes.iter().filter(|step| self.core.host.held(step).is_some());
            decision.knob == family.name
                && held().next().is_some()
                && held().all(|step| is_among(step, steps))
        };
        let over: Vec<_> = self.trials.kept.extract_if(.., |_, it| is_over(it)).collect();
        for (_, decision) in over.into_iter().rev() {
            steps.retain(|step| !is_among(step, &decision.changes));
            let outcome = format!("reverted: {why}{BEFORE_THAT}{}", decision.outcome);
            self.trials.revert(&mut self.core, decision, &outcome, Blame::Recipe, None);
        }
    }

    /// Whether a trial or check is switching this family for the step's guest, or has lifted its knob.
    fn is_measured(&self, family: &Spec, step: &Step) -> bool {
        let is_lifted =
            self.core.host.guests.get(&step.guest).is_some_and(|guest| guest.knobs.is_lifted(step.knob));
        let mut trials = self.trials.open.iter();
        is_lifted
            || trials.any(|it| {
                it.turns(step) || (it.family.name == family.name && it.affects.contains(&step.guest))
            })
            || self.probations.lifts(family, step.guest)
    }

    /// Whether the knob has no pending write, other than a failed fit that the new value replaces.
    fn is_free(&self, step: &Step) -> bool {
        let replaces = |guest: &Guest| {
            !self.core.ledger.is_in_flight(guest.id) && guest.knobs.is_fitted(std::slice::from_ref(step))
        };
        let free = |guest: &Guest| {
            guest.knobs.goal(step.knob).is_none_or(|goal| *goal != step.to && replaces(guest))
        };
        self.core.host.guests.get(&step.guest).is_some_and(free)
    }

    /// Adds the limit of a guest that has come later to the kept decision that it extends, so that it is lifted and reverted with that.
    /// Returns whether the step may be written. Without such a decision, nothing would ever ask whether the limit helps.
    fn join_decision(&mut self, family: &Spec, step: &Step) -> bool {
        // Another family may hold a knob that this one borrows.
        let is_new = self.core.host.held(step).is_none() || family.borrows == Some(step.knob);
        let Some(tried) = family.tried().filter(|_| is_new) else { return true };
        let near = tried.affected_guests(
            &self.core.host,
            &Plan::new(family, "", step.guest, vec![step.clone()], String::new()),
        );
        let kept = self.trials.kept.values_mut().rev().filter(|it| it.knob == family.name);
        let mut near: Vec<_> =
            kept.filter(|it| it.changes.iter().any(|it| near.contains(&it.guest))).collect();
        let is_listed =
            near.iter().flat_map(|it| &it.changes).any(|it| (it.guest, it.knob) == (step.guest, step.knob));
        if let Some(decision) = near.first_mut().filter(|_| !is_listed) {
            decision.changes.push(step.clone());
            if self.core.host.held(step).is_some() {
                // From now on it shares a probation with the decision that holds the knob.
                self.trials.newly_kept.push((decision.id, Outcomes::default()));
            }
            self.core.log.effects.push(Effect::Record(decision.clone()));
        }
        !near.is_empty() || self.core.host.held(step).is_some_and(|held| held.original == step.to)
    }
}

/// Whether a step is worth a note.
fn is_large(step: &Step) -> bool {
    match (step.from.number(), step.to.number()) {
        (Some(from), Some(to)) => from <= 0 || to <= 0 || !(0.5..2.0).contains(&(to as f64 / from as f64)),
        _ => true,
    }
}
