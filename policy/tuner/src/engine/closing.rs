//! Closes decisions: commits those that are kept, and records reverted ones once their knobs are restored.

use super::core::Core;
use super::log::describe;
use super::trials::{Blame, Closing, End, Trial, Trials, stand_in};
use super::verdict::Aim;
use super::work::gainers;
use crate::decision::{Decision, Effect, Verdict};
use trimtab_base::units::GuestId;

/// How long after start-up a closing decision waits for a guest whose knobs have not been read yet.
const STARTUP_GRACE_MS: u64 = 30_000;

impl Trials {
    /// Ends the open trials that match `which`.
    pub(super) fn end(&mut self, core: &mut Core, which: impl Fn(&Trial) -> bool, end: &End) {
        let (ended, open) = std::mem::take(&mut self.open).into_iter().partition(which);
        self.open = open;
        for trial in ended {
            core.accounts.book(&trial.tallies);
            match end {
                End::Keep(summary) => self.keep(core, trial, summary),
                End::Revert { why, blame } => {
                    self.revert(core, trial.decision, &format!("reverted: {why}"), *blame, trial.worth);
                }
            }
        }
        self.finish_closing(core);
    }

    pub(super) fn end_all(&mut self, core: &mut Core, end: &End) {
        self.end(core, |_| true, end);
    }

    pub(super) fn abort_of(&mut self, core: &mut Core, guest: GuestId, why: &str) {
        self.end(core, |trial| trial.concerns(guest), &End::interrupted(why));
    }

    fn keep(&mut self, core: &mut Core, mut trial: Trial, summary: &str) {
        let now = (core.host.now, core.log.wall);
        let config = &core.host.config.arbiter;
        let decision = &mut trial.decision;
        decision.verdict = if trial.accepted { Verdict::Accepted } else { Verdict::Kept };
        decision.outcome = format!("{}: {summary}", decision.verdict.as_str());
        decision.closed = Some(now.1);
        let knowledge = &mut core.chooser.knowledge;
        let lesson = knowledge.learn(&decision.profile, &decision.recipe, true, trial.worth, now, config);
        core.chooser.closed(now.0, config.cool_down_ms);
        core.ledger.commit(&mut core.host, &decision.changes);
        core.log.effects.extend([Effect::Learn(lesson), Effect::Record(decision.clone())]);
        self.kept.insert(decision.id, decision.clone());
        // Forget kept decisions that no longer hold any knob.
        self.kept.retain(|_, kept| kept.changes.iter().any(|step| core.host.held(step).is_some()));
        if trial.aim != Aim::Undo {
            self.newly_kept.push((trial.decision.id, trial.tallies.continued()));
        }
    }

    /// Queues the undoing of a decision's steps, in reverse order.
    pub(super) fn revert(
        &mut self,
        core: &mut Core,
        mut decision: Decision,
        outcome: &str,
        blame: Blame,
        worth: Option<(f64, f64)>,
    ) {
        for step in decision.changes.iter().rev() {
            // The decision still owns the knob if its trial is open, or if the knob will have its value once any later
            // trial is undone.
            let is_ours = core.host.held(step).is_some_and(|held| {
                core.families.is_fitted(&decision)
                    || held.restore_to.as_ref() == Some(&step.from)
                    || core.host.lasting(step) == Some(&step.to)
            });
            if is_ours {
                if let Some(fallback) = stand_in(&core.host, core.families, step) {
                    let why =
                        format!("so that it does no more than before, whatever becomes of {}", step.knob);
                    core.log.note(Some(step.guest), format!("{}, {why}", describe(&fallback)));
                    core.ledger.fit(&mut core.host, &[fallback]);
                }
                core.ledger.put_back(&mut core.host, step.guest, step.knob, &step.from);
            }
        }
        self.newly_reverted.push((decision.id, outcome.to_owned(), blame));
        decision.verdict = Verdict::Reverted;
        outcome.clone_into(&mut decision.outcome);
        self.closing.push(Closing { decision, blame, worth });
    }

    /// Records reverted decisions whose knobs have been restored or cannot be restored right now.
    pub(super) fn finish_closing(&mut self, core: &mut Core) {
        let (open, done) =
            std::mem::take(&mut self.closing).into_iter().partition(|c| is_restoring(core, &c.decision));
        self.closing = open;
        for Closing { mut decision, blame, worth } in done {
            let now = (core.host.now, core.log.wall);
            let config = &core.host.config.arbiter;
            decision.closed = Some(now.1);
            decision.outcome.push_str(&pending_restore_note(core, &decision));
            if blame == Blame::Recipe {
                let knowledge = &mut core.chooser.knowledge;
                let lesson = knowledge.learn(&decision.profile, &decision.recipe, false, worth, now, config);
                core.log.effects.push(Effect::Learn(lesson));
            }
            if blame != Blame::Nothing {
                let gainers = gainers(&core.host, core.families, &decision).len();
                core.chooser.waste(
                    decision.knob.as_str(),
                    now.0,
                    decision.changes.len() as f64 / gainers as f64,
                );
            }
            core.chooser.closed(now.0, config.cool_down_ms);
            core.log.effects.push(Effect::Record(decision));
        }
    }
}

fn is_restoring(core: &Core, decision: &Decision) -> bool {
    let starting_up =
        core.started_at.is_none_or(|started_at| core.host.now.ms_since(started_at) < STARTUP_GRACE_MS);
    decision.changes.iter().any(|step| match core.host.guests.get(&step.guest) {
        Some(guest) if guest.knobs.is_known() => core.ledger.is_pending(&core.host, guest, step.knob),
        _ => starting_up,
    })
}

/// A suffix for the outcome text that counts the knobs still waiting to be restored.
fn pending_restore_note(core: &Core, decision: &Decision) -> String {
    let waits = decision.changes.iter().filter(|step| {
        let guest = core.host.guests.get(&step.guest);
        guest.is_some_and(|guest| !guest.knobs.is_known() || guest.knobs.goal(step.knob).is_some())
    });
    match waits.count() {
        0 => String::new(),
        1 => "; 1 knob goes back as soon as its guest can be reached and libvirt does not refuse".to_owned(),
        n => {
            format!("; {n} knobs go back as soon as their guests can be reached and libvirt does not refuse")
        }
    }
}
