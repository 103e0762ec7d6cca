//! One check of a kept change: lifts it for a block, and measures a block with it.

use super::{Claims, Probation, Probations, is_payer_below};
use crate::control::{Resource, gang, vcpus};
use crate::decision::{DecisionId, Step};
use crate::host::{Guest, Host};
use crate::knob::FamilyName;
use crate::observe::mark_disturbed;
use crate::reconcile::{Owner, Wanted};
use crate::supervise::Core;
use crate::supervise::Key;
use crate::supervise::blocks::{Arm, Blocks, Clock, Progress};
use crate::supervise::decisions::Decisions;
use crate::supervise::trial::{UNRESPONSIVE_MAX_MS, wish_for_block};
use crate::supervise::work::subjects;
use std::collections::BTreeSet;
use trimtab_base::units::GuestId;

/// A check is given up if its knobs take this long to be written.
const SWITCHING_MAX_MS: u64 = 30_000;

/// One pair of blocks in progress.
#[derive(Clone)]
pub(super) struct Check {
    pub(super) blocks: Blocks,
    pub(super) affects: BTreeSet<GuestId>,
    /// The change, from the originals to the values in force.
    steps: Vec<Step>,
    /// What stands in for lifting steps that a guest cannot undo, with its owner and its first rank.
    stand_ins: Option<(Vec<Step>, Owner, u64)>,
}

impl Check {
    /// The knobs that it changes.
    pub(super) fn keys(&self) -> impl Iterator<Item = Key> {
        self.steps.iter().map(Step::key).chain(self.stand_ins().map(|(key, _)| key))
    }

    pub(super) fn stand_ins(&self) -> impl Iterator<Item = (Key, FamilyName)> {
        self.stand_ins
            .iter()
            .flat_map(|(steps, owner, _)| steps.iter().map(|step| (step.key(), owner.family)))
    }

    /// Changes what is wanted for its block without the change.
    pub(super) fn lift(&self, wanted: &mut Wanted) {
        match &self.stand_ins {
            Some((steps, owner, rank)) => wish_for_block(wanted, steps, *owner, *rank),
            None => self.steps.iter().for_each(|step| wanted.lift(step.guest, step.knob)),
        }
    }
}

impl Probations {
    /// Begins the check of a decision that all hosts of its job have agreed on.
    pub(in crate::supervise) fn check_by_clock(
        &mut self,
        core: &mut Core,
        decisions: &mut Decisions,
        id: DecisionId,
        clock: Clock,
    ) {
        let is_due = |probation: &Probation| probation.ids.contains(&id) && probation.check.is_none();
        if let Some(at) = self.all.iter().position(is_due).filter(|_| !core.paused) {
            let mut probation = self.all.remove(at);
            self.begin_check(core, decisions, &Claims::default(), &mut probation, Some(clock));
            self.all.push(probation);
        }
    }

    /// Begins a check, unless a trial or another check affects one of its guests.
    pub(super) fn begin_check(
        &self,
        core: &Core,
        decisions: &mut Decisions,
        jobs: &Claims,
        probation: &mut Probation,
        clock: Option<Clock>,
    ) {
        let (host, kind) = (&core.host, probation.kind);
        let steps = probation.in_force(host, decisions);
        let rank = decisions.ranks.take(steps.len());
        let kept = probation.kept(decisions);
        let is_idle = steps.is_empty() || (kind.coschedules() && clock.is_none() && gang::is_resting(&steps));
        let Some(newest) = kept.last().filter(|_| !is_idle) else { return };
        let affects = kind.family.resource.affected(host, newest.guest, &steps);
        let is_settled =
            |id: &GuestId| host.guests.get(id).is_none_or(|guest| guest.stable_since < host.sampled_at);
        if !affects
            .iter()
            .all(|id| (clock.is_some() || is_settled(id)) && !self.is_taken(decisions, jobs, *id))
        {
            return;
        }
        let mut subjects = subjects(host, core.families, kind, &kept, &affects);
        subjects
            .iter_mut()
            .for_each(|(id, subject)| [subject.granted, subject.granted_tail] = self.granted(*id));
        let blocks = Blocks::new(host, kind, newest, subjects, Arm::On).by(clock);
        let stand_ins = (kind.family.resource == Resource::Vcpus).then(|| {
            let owner = Owner { family: kind.family.name, decision: Some(newest.id) };
            (steps.iter().filter_map(|step| vcpus::stand_in(host, step)).collect(), owner, rank)
        });
        let arm = blocks.toss(host.now, newest.id);
        (probation.load, probation.checked) = ((host.profile.clone(), is_payer_below(core, &kept)), host.now);
        probation.check = Some(Check { blocks, affects, steps, stand_ins });
        probation.switch_check(host, arm);
    }

    /// Starts to measure the checks whose knobs are all written.
    pub(in crate::supervise) fn start_blocks(&mut self, core: &mut Core) {
        let host = &mut core.host;
        for check in self.all.iter_mut().filter_map(|probation| probation.check.as_mut()) {
            let is_written =
                |(id, knob): Key| host.guests.get(&id).is_none_or(|guest| guest.knobs.goal(knob).is_none());
            if check.blocks.is_switching() && check.keys().all(is_written) {
                let settled = check.blocks.written(host.now);
                mark_disturbed(host, Some(&check.affects), settled);
            }
        }
    }

    /// Ends the checks that `ends` selects by their knobs.
    pub(in crate::supervise) fn end_checks_if(&mut self, core: &mut Core, ends: impl Fn(&[Key]) -> bool) {
        self.end_checks(core, |check| ends(&Vec::from_iter(check.keys())));
    }

    /// Ends the checks that affect any of these guests.
    pub(in crate::supervise) fn end_checks_of(&mut self, core: &mut Core, guests: &BTreeSet<GuestId>) {
        self.end_checks(core, |check| !check.affects.is_disjoint(guests));
    }

    fn end_checks(&mut self, core: &mut Core, ends: impl Fn(&Check) -> bool) {
        let ending = self.all.iter_mut().filter(|probation| probation.check.as_ref().is_some_and(&ends));
        ending.for_each(|probation| probation.end_check(&mut core.host));
    }
}

impl Probation {
    /// The change as it is in force, as far as its guests may be tuned.
    fn in_force(&self, host: &Host, decisions: &Decisions) -> Vec<Step> {
        let kept = self.ids.iter().filter_map(|id| decisions.kept.get(id));
        let keys: BTreeSet<Key> = kept.flat_map(|kept| kept.wishes.keys()).copied().collect();
        let step = |(id, knob): Key| {
            let guest: &Guest =
                host.guests.get(&id).filter(|guest| host.may_tune(guest, self.kind.family.name))?;
            let held = guest.knobs.held(knob).filter(|_| guest.knobs.goal(knob).is_none())?;
            let (from, to) = (held.original.clone(), held.set.clone());
            Some(Step { guest: id, guest_name: guest.name.clone(), knob, from, to })
        };
        keys.into_iter().filter_map(step).collect()
    }

    fn switch_check(&mut self, host: &Host, arm: Arm) {
        let Some(check) = &mut self.check else { return };
        let lifted_at = check.blocks.switched;
        if check.blocks.begin(arm, host.now) && arm == Arm::On {
            self.lift_ms = host.now.ms_since(lifted_at).max(check.blocks.length_ms(host)) as f64;
            self.credit_ms -= self.lift_ms;
        }
    }

    /// Returns whether the change is still in force.
    pub(super) fn step_check(&mut self, core: &mut Core, decisions: &mut Decisions) -> bool {
        let Some(check) = &mut self.check else { return true };
        let now = core.host.now;
        let is_lost = |step: &Step| {
            core.host.guests.get(&step.guest).is_none_or(|guest| {
                let is_silent =
                    guest.unresponsive_since.is_some_and(|at| now.ms_since(at) >= UNRESPONSIVE_MAX_MS);
                is_silent || guest.obstacle().is_some()
            })
        };
        let is_stuck = check.blocks.is_switching() && now.ms_since(check.blocks.switched) >= SWITCHING_MAX_MS;
        if is_stuck || check.steps.iter().any(is_lost) || check.blocks.changed_program(&core.host).is_some() {
            self.end_check(&mut core.host);
            return true;
        }
        if check.blocks.arm == Arm::Off {
            // Findings stay as they were, so that nothing is proposed for what the change cures.
            mark_disturbed(&mut core.host, Some(&check.affects), now.after_ms(1));
        }
        check.blocks.count(&core.host, &core.observer);
        match check.blocks.advance(&core.host, &core.observer) {
            Progress::Measuring => {}
            Progress::Halfway(arm) => self.switch_check(&core.host, arm),
            Progress::Paired(compared) => {
                if let Some(newest) = self.kept(decisions).last()
                    && let Some((why, worth)) = self.judge(core, newest, compared)
                {
                    self.fail(core, decisions, &why, worth);
                    return false;
                }
                self.end_check(&mut core.host);
            }
        }
        true
    }

    /// Ends a check in progress, which puts the change back in force.
    pub(super) fn end_check(&mut self, host: &mut Host) {
        let was_lifted = self.is_lifted();
        self.switch_check(host, Arm::On);
        if let Some(mut check) = self.check.take() {
            if was_lifted {
                let settled = check.blocks.written(host.now);
                mark_disturbed(host, Some(&check.affects), settled);
            }
            self.plan_next(host);
        }
    }
}
