//! The decisions that the supervisor tracks, the wishes that they stand for, and how they are kept and withdrawn.

use super::gains::Outcomes;
use super::memory::{Memory, Shown};
use super::trial::{End, Trial};
use super::work::gainers;
use super::{Blame, Core, Key};
use crate::control::{Families, Kind, vcpus};
use crate::decision::{Decision, DecisionId, Effect, Step, Verdict};
use crate::host::Host;
use crate::knob::{FamilyName, KnobValue};
use crate::reconcile::{Lifetime, Owner, Wanted, Wish};
use std::collections::BTreeMap;

/// The most kept decisions that are remembered while none of their guests runs.
const DORMANT_MAX: usize = 1_024;

/// A decision that is in force.
pub(super) struct Kept {
    pub(super) decision: Decision,
    pub(super) kind: Kind,
    /// What it wants now. That differs from its steps once values have followed the load, or guests have left.
    pub(super) wishes: BTreeMap<Key, Wish>,
}

impl Kept {
    /// Wants a value from now on.
    pub(super) fn wish(&mut self, key: Key, value: KnobValue, rank: u64) {
        self.wishes.insert(key, self.wish_of(value, rank));
    }

    fn wish_of(&self, value: KnobValue, rank: u64) -> Wish {
        let owner = Owner { family: self.kind.family.name, decision: Some(self.decision.id) };
        let lifetime = if self.kind.is_temporary() { Lifetime::Daemon } else { Lifetime::Lasting };
        Wish { value, rank, owner, lifetime }
    }
}

/// A withdrawn decision that will be recorded once its knobs are back.
pub(super) struct Closing {
    decision: Decision,
    blame: Blame,
    /// What it was measured to be worth, and the standard error of that.
    worth: Option<(f64, f64)>,
}

/// Counts the wishes, so that the newest wins.
#[derive(Default)]
pub(super) struct Ranks(u64);

impl Ranks {
    /// The first of `count` new ranks.
    pub(super) fn take(&mut self, count: usize) -> u64 {
        self.0 += count as u64;
        self.0 + 1 - count as u64
    }
}

/// The decisions that the supervisor tracks.
#[derive(Default)]
pub(super) struct Decisions {
    pub(super) open: Vec<Trial>,
    pub(super) kept: BTreeMap<DecisionId, Kept>,
    /// Kept decisions of which no running guest is known to have a value. A guest that is read, or returns from a save, may bring some.
    pub(super) dormant: BTreeMap<DecisionId, Decision>,
    /// Values that belong to no decision: a guest has brought them along, or they offset a vCPU that could not be unplugged.
    pub(super) loose: BTreeMap<Key, Wish>,
    closing: Vec<Closing>,
    pub(super) ranks: Ranks,
    pub(super) memory: Memory,
    /// The decisions that probation has yet to admit, with the tallies of their trials.
    pub(super) newly_kept: Vec<(DecisionId, Outcomes)>,
    /// The withdrawn decisions that the jobs have yet to learn of, with the reasons.
    pub(super) newly_withdrawn: Vec<(DecisionId, String, Blame)>,
}

impl Decisions {
    /// Continues from the decisions that the last daemon left pending or kept.
    pub(super) fn new(families: Families, left: Vec<Decision>) -> Self {
        let mut all = Self::default();
        for mut decision in left {
            if decision.verdict == Verdict::Pending {
                // A trial cannot resume after a gap in the measurements. The guests' records say what to restore.
                decision.verdict = Verdict::Reverted;
                "reverted: trimtabd stopped while measuring; what was still in force went back at the next start"
                    .clone_into(&mut decision.outcome);
                all.closing.push(Closing { decision, blame: Blame::Nothing, worth: None });
            } else if let Some(kind) = families.kind_of(&decision).filter(|_| decision.verdict.is_in_force())
            {
                if kind.is_temporary() {
                    let outcome = format!(
                        "reverted: it ended with an earlier trimtabd; before that, {}",
                        decision.outcome
                    );
                    let decision =
                        Decision { verdict: Verdict::Reverted, outcome, was_kept: true, ..decision };
                    all.closing.push(Closing { decision, blame: Blame::Nothing, worth: None });
                } else {
                    all.dormant.insert(decision.id, decision);
                }
            }
        }
        all
    }

    /// Adds the wishes of all decisions.
    pub(super) fn wish(&self, wanted: &mut Wanted) {
        let kept = self.kept.values().flat_map(|kept| &kept.wishes);
        kept.chain(&self.loose).for_each(|(&(guest, knob), wish)| wanted.add(guest, knob, wish.clone()));
        self.open.iter().for_each(|trial| trial.wish(wanted));
    }

    /// The decision with this number, if it is being tried or is kept.
    pub(super) fn find(&self, id: DecisionId) -> Option<&Decision> {
        let tried = self.open.iter().map(|trial| &trial.decision).find(|decision| decision.id == id);
        tried.or_else(|| Some(&self.kept.get(&id)?.decision))
    }

    /// Whether knobs are on their way to other values.
    pub(super) fn is_switching(&self, host: &Host) -> bool {
        !self.closing.is_empty() || host.is_writing()
    }

    /// Wants a value that belongs to no decision.
    pub(super) fn wish_loose(&mut self, key: Key, value: KnobValue, family: FamilyName, lifetime: Lifetime) {
        let (rank, owner) = (self.ranks.take(1), Owner { family, decision: None });
        self.loose.insert(key, Wish { value, rank, owner, lifetime });
    }

    /// Ends the open trials that match `which`.
    pub(super) fn end_trials(&mut self, core: &mut Core, which: impl Fn(&Trial) -> bool, end: &End) {
        for trial in self.open.extract_if(.., |trial| which(trial)).collect::<Vec<_>>() {
            core.accounts.book(&trial.tallies);
            match end {
                End::Keep(summary) => self.keep_proved(core, trial, summary),
                End::Revert { why, blame } => {
                    if let Some(pairs) = trial.unfinished().filter(|_| *blame == Blame::Nothing) {
                        self.memory.note(trial.setting.clone(), pairs);
                    }
                    if let Some(controller) =
                        core.controllers.get_mut(trial.kind).filter(|_| *blame == Blame::Recipe)
                    {
                        controller.learn(&core.host, &trial.decision);
                    }
                    self.offset_vcpus(core, &trial.decision, |step| core.host.held(step).is_some());
                    let decision = Decision { outcome: format!("reverted: {why}"), ..trial.decision };
                    self.close(core, Closing { decision, blame: *blame, worth: trial.worth }, why);
                }
            }
        }
    }

    fn keep_proved(&mut self, core: &mut Core, trial: Trial, summary: &str) {
        let (now, config) = ((core.host.now, core.log.wall), &core.host.config.arbiter);
        let Decision { id, profile, recipe, .. } = &trial.decision;
        let lesson = core.chooser.knowledge.learn(profile, recipe, true, trial.worth, now, config);
        core.chooser.closed(now.0, config.cool_down_ms);
        core.log.effects.push(Effect::Learn(lesson));
        self.newly_kept.push((*id, trial.tallies.continued()));
        if trial.may_be_recalled() {
            self.memory.note(trial.setting, Shown::Proven(*id, trial.tallies.continued()));
        }
        let verdict = if trial.accepted { Verdict::Accepted } else { Verdict::Kept };
        self.keep(core, trial.decision, trial.kind, verdict, summary);
    }

    /// Puts a decision in force. A step that restores an original ends all older wishes for its knob.
    pub(super) fn keep(
        &mut self,
        core: &mut Core,
        decision: Decision,
        kind: Kind,
        verdict: Verdict,
        summary: &str,
    ) {
        let (outcome, closed) = (format!("{}: {summary}", verdict.as_str()), Some(core.log.wall));
        let decision = Decision { verdict, outcome, closed, ..decision };
        let mut kept = Kept { decision: decision.clone(), kind, wishes: BTreeMap::new() };
        for step in &decision.changes {
            let original =
                core.host.guests.get(&step.guest).and_then(|guest| guest.knobs.original(step.knob));
            if original == Some(&step.from) {
                self.loose.remove(&step.key());
            }
            if original == Some(&step.to) {
                self.drop_wishes(|key, _| key == step.key());
            } else {
                kept.wish(step.key(), step.to.clone(), self.ranks.take(1));
            }
        }
        self.kept.insert(decision.id, kept);
        self.kept.retain(|_, kept| !kept.wishes.is_empty());
        core.log.effects.push(Effect::Record(decision));
    }

    /// Ends the wishes that `ends` selects, and returns the kept decisions that have lost any.
    pub(super) fn drop_wishes(&mut self, ends: impl Fn(Key, &Wish) -> bool) -> Vec<DecisionId> {
        self.loose.retain(|key, wish| !ends(*key, wish));
        let has_lost = |kept: &mut Kept| kept.wishes.extract_if(.., |key, wish| ends(*key, wish)).count() > 0;
        self.kept.iter_mut().filter_map(|(id, kept)| has_lost(kept).then_some(*id)).collect()
    }

    /// Ends the wishes that `ends` selects, and withdraws the decisions of which nothing is left. Returns those that have lost only some.
    pub(super) fn release(
        &mut self,
        core: &mut Core,
        ends: impl Fn(Key, &Wish) -> bool,
        why: &str,
        blame: Blame,
    ) -> Vec<DecisionId> {
        let touched = self.drop_wishes(&ends).into_iter();
        let (over, left): (Vec<_>, Vec<_>) = touched.partition(|id| self.kept[id].wishes.is_empty());
        for id in over.into_iter().rev() {
            let kept = &self.kept[&id];
            let may_remain = |step: &Step| {
                let is_unread =
                    core.host.guests.get(&step.guest).is_some_and(|guest| !guest.knobs.is_known());
                is_unread && !ends(step.key(), &kept.wish_of(step.to.clone(), 0))
            };
            if !kept.kind.is_temporary() && kept.decision.changes.iter().any(may_remain) {
                self.make_dormant(id);
            } else {
                self.withdraw(core, id, "reverted: ", why, blame);
            }
        }
        left
    }

    /// Ends the wishes for knobs that no longer exist. Their decisions have not failed, and come back with their guests if they can last.
    pub(super) fn forget(&mut self, core: &mut Core, is_gone: impl Fn(Key) -> bool) {
        for id in self.drop_wishes(|key, _| is_gone(key)) {
            match &self.kept[&id] {
                kept if !kept.wishes.is_empty() => {}
                kept if kept.kind.is_temporary() => {
                    self.withdraw(core, id, "reverted: ", "what it has changed is gone", Blame::Nothing);
                }
                _ => self.make_dormant(id),
            }
        }
    }

    fn make_dormant(&mut self, id: DecisionId) {
        self.dormant.extend(self.kept.remove(&id).map(|kept| (id, kept.decision)));
        if self.dormant.len() > DORMANT_MAX {
            self.dormant.pop_first();
        }
    }

    /// Withdraws a kept decision. Its outcome becomes `lead`, `why`, and what it was before.
    pub(super) fn withdraw(&mut self, core: &mut Core, id: DecisionId, lead: &str, why: &str, blame: Blame) {
        let Some(Kept { decision, wishes, .. }) = self.kept.remove(&id) else { return };
        self.offset_vcpus(core, &decision, |step| wishes.contains_key(&step.key()));
        let outcome = format!("{lead}{why}; before that, {}", decision.outcome);
        self.close(
            core,
            Closing { decision: Decision { outcome, was_kept: true, ..decision }, blame, worth: None },
            why,
        );
    }

    /// Wants a quota in place of each added vCPU of a decision that ends, as far as that `is_in_force`.
    fn offset_vcpus(&mut self, core: &Core, decision: &Decision, is_in_force: impl Fn(&Step) -> bool) {
        let steps = decision.changes.iter().filter(|step| is_in_force(step));
        for quota in steps.filter_map(|step| vcpus::stand_in(&core.host, step)) {
            self.wish_loose(quota.key(), quota.to, decision.knob, Lifetime::Daemon);
        }
    }

    fn close(&mut self, core: &mut Core, mut closing: Closing, why: &str) {
        let Closing { decision, blame, .. } = &mut closing;
        let offsets =
            decision.changes.iter().filter_map(|step| Some((step, vcpus::stand_in(&core.host, step)?)));
        for (step, quota) in offsets.filter(|(_, quota)| self.loose.contains_key(&quota.key())) {
            let text =
                format!("{quota}, so that it does no more than before, whatever becomes of {}", step.knob);
            core.log.note(Some(step.guest), text);
        }
        if matches!(blame, Blame::Recipe | Blame::Veto) {
            self.memory.refute(decision);
        }
        if *blame == Blame::Veto && !decision.recipe.is_empty() {
            let (now, config) = ((core.host.now, core.log.wall), &core.host.config.arbiter);
            let lesson = core.chooser.knowledge.veto(&decision.profile, &decision.recipe, now, config);
            core.log.effects.push(Effect::Learn(lesson));
        }
        decision.verdict = Verdict::Reverted;
        self.newly_withdrawn.push((decision.id, why.to_owned(), *blame));
        self.closing.push(closing);
    }

    /// Records the withdrawn decisions whose knobs are back, or cannot be restored right now.
    pub(super) fn finish_closing(&mut self, core: &mut Core) {
        let done: Vec<_> =
            self.closing.extract_if(.., |closing| !is_restoring(core, &closing.decision)).collect();
        for Closing { mut decision, blame, worth } in done {
            let (now, config) = ((core.host.now, core.log.wall), &core.host.config.arbiter);
            decision.closed = Some(now.1);
            decision.outcome.push_str(&pending_restore_note(&core.host, &decision));
            if blame == Blame::Recipe {
                let lesson = core.chooser.knowledge.learn(
                    &decision.profile,
                    &decision.recipe,
                    false,
                    worth,
                    now,
                    config,
                );
                core.log.effects.push(Effect::Learn(lesson));
            }
            if matches!(blame, Blame::Host | Blame::Recipe) {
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
    decision.changes.iter().any(|step| match core.host.guests.get(&step.guest) {
        Some(guest) if guest.knobs.is_known() => guest.knobs.is_pending(step.knob),
        _ => core.is_starting(),
    })
}

/// A suffix for the outcome text that counts the knobs still waiting to be restored.
fn pending_restore_note(host: &Host, decision: &Decision) -> String {
    let waits = decision.changes.iter().filter(|step| {
        let guest = host.guests.get(&step.guest);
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
