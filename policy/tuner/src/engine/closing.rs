//! Closes decisions: commits those that are kept, and records reverted ones once their knobs are restored.

use super::Engine;
use super::command::describe;
use super::trials::{Blame, Closing, End, Trial, stand_in};
use super::verdict::Aim;
use super::work::gainers;
use crate::decision::{Decision, Effect, Verdict};
use crate::family::{Undo, service_cores};
use trimtab_base::units::GuestId;

/// How long after start-up a closing decision waits for a guest whose knobs have not been read yet.
const STARTUP_GRACE_MS: u64 = 30_000;

impl Engine {
    /// Ends the open trials that match `which`.
    pub(super) fn end_trials(&mut self, which: impl Fn(&Trial) -> bool, end: &End) {
        let (ended, open) = std::mem::take(&mut self.trials.open).into_iter().partition(which);
        self.trials.open = open;
        for trial in ended {
            self.book(&trial.tallies);
            match end {
                End::Keep(summary) => self.keep(trial, summary),
                End::Revert { why, blame } => {
                    self.revert(trial.decision, &format!("reverted: {why}"), *blame, trial.worth);
                }
            }
        }
        self.finish_closing();
    }

    pub(super) fn end_all_trials(&mut self, end: &End) {
        self.end_trials(|_| true, end);
    }

    pub(super) fn abort_trials_of(&mut self, guest: GuestId, why: &str) {
        self.end_trials(|trial| trial.concerns(guest), &End::interrupted(why));
    }

    fn keep(&mut self, mut trial: Trial, summary: &str) {
        let now = (self.host.now, self.log.wall);
        let config = &self.host.config.arbiter;
        let decision = &mut trial.decision;
        decision.verdict = if trial.accepted { Verdict::Accepted } else { Verdict::Kept };
        decision.outcome = format!("{}: {summary}", decision.verdict.as_str());
        decision.closed = Some(now.1);
        let knowledge = &mut self.chooser.knowledge;
        let lesson = knowledge.learn(&decision.profile, &decision.recipe, true, trial.worth, now, config);
        self.chooser.closed(now.0, 0.0, config.cool_down_ms);
        self.ledger.commit(&mut self.host, &decision.changes);
        self.log.effects.extend([Effect::Learn(lesson), Effect::Record(decision.clone())]);
        self.trials.kept.insert(decision.id, decision.clone());
        // Forget kept decisions that no longer hold any knob.
        self.trials.kept.retain(|_, kept| kept.changes.iter().any(|step| self.host.held(step).is_some()));
        if trial.aim != Aim::Undo {
            self.admit(trial.decision.id, trial.tallies.continued());
        }
    }

    /// Queues the undoing of a decision's steps, in reverse order.
    pub(super) fn revert(
        &mut self,
        mut decision: Decision,
        outcome: &str,
        blame: Blame,
        worth: Option<(f64, f64)>,
    ) {
        for step in decision.changes.iter().rev() {
            // The decision still owns the knob if its trial is open, or if the knob will have its value once any later
            // trial is undone.
            let is_ours = self.host.held(step).is_some_and(|held| {
                self.is_fitted(&decision)
                    || held.restore_to.as_ref() == Some(&step.from)
                    || self.host.lasting(step) == Some(&step.to)
            });
            if is_ours {
                if let Some(fallback) = stand_in(&self.host, self.families, step) {
                    let why =
                        format!("so that it does no more than before, whatever becomes of {}", step.knob);
                    self.log.note(Some(step.guest), format!("{}, {why}", describe(&fallback)));
                    self.ledger.fit(&mut self.host, &[fallback]);
                }
                self.ledger.put_back(&mut self.host, step.guest, step.knob, &step.from);
            }
        }
        self.jobs.reverted(decision.id, outcome, blame);
        decision.verdict = Verdict::Reverted;
        outcome.clone_into(&mut decision.outcome);
        self.trials.closing.push(Closing { decision, blame, worth });
    }

    /// Whether the decision's values follow the load, and so may differ from its recorded steps.
    pub(super) fn is_fitted(&self, decision: &Decision) -> bool {
        decision.recipe == service_cores::RECIPE
            || self
                .families
                .named(decision.knob)
                .is_some_and(|family| family.spec().undo == Undo::AtEveryExit)
    }

    /// Records reverted decisions whose knobs have been restored or cannot be restored right now.
    pub(super) fn finish_closing(&mut self) {
        let (open, done) = std::mem::take(&mut self.trials.closing)
            .into_iter()
            .partition(|c| self.is_restoring(&c.decision));
        self.trials.closing = open;
        for Closing { mut decision, blame, worth } in done {
            let now = (self.host.now, self.log.wall);
            let config = &self.host.config.arbiter;
            decision.closed = Some(now.1);
            decision.outcome.push_str(&self.pending_restore_note(&decision));
            if blame == Blame::Recipe {
                let knowledge = &mut self.chooser.knowledge;
                let lesson = knowledge.learn(&decision.profile, &decision.recipe, false, worth, now, config);
                self.log.effects.push(Effect::Learn(lesson));
            }
            let writes = decision.changes.len() as f64 / gainers(&self.host, &decision).len() as f64;
            self.chooser.closed(
                now.0,
                if blame == Blame::Nothing { 0.0 } else { writes },
                config.cool_down_ms,
            );
            self.log.effects.push(Effect::Record(decision));
        }
    }

    fn is_restoring(&self, decision: &Decision) -> bool {
        let starting_up =
            self.started_at.is_none_or(|started_at| self.host.now.ms_since(started_at) < STARTUP_GRACE_MS);
        decision.changes.iter().any(|step| match self.host.guests.get(&step.guest) {
            Some(guest) if guest.knobs.is_known() => self.ledger.is_pending(&self.host, guest, step.knob),
            _ => starting_up,
        })
    }

    /// A suffix for the outcome text that counts the knobs still waiting to be restored.
    fn pending_restore_note(&self, decision: &Decision) -> String {
        let waits = decision.changes.iter().filter(|step| {
            let guest = self.host.guests.get(&step.guest);
            guest.is_some_and(|guest| !guest.knobs.is_known() || guest.knobs.goal(step.knob).is_some())
        });
        match waits.count() {
            0 => String::new(),
            1 => "; 1 knob goes back as soon as its guest can be reached and libvirt does not refuse"
                .to_owned(),
            n => format!(
                "; {n} knobs go back as soon as their guests can be reached and libvirt does not refuse"
            ),
        }
    }
}
