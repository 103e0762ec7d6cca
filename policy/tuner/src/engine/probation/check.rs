//! One check of a kept change: lifts it for a block, measures a block with it, and puts it back in force whatever happens meanwhile.

use super::{Claims, Probation, Probations, is_payer_below};
use crate::decision::{Decision, DecisionId, Step};
use crate::engine::assessment::mark_disturbed;
use crate::engine::blocks::{Arm, Blocks, Clock, Progress};
use crate::engine::core::Core;
use crate::engine::trials::{Trials, UNRESPONSIVE_MAX_MS, stand_in};
use crate::engine::work::subjects;
use crate::family::Plan;
use crate::host::Guest;
use std::collections::BTreeSet;
use trimtab_base::units::GuestId;

/// A check is given up if its knobs take this long to turn.
const TURNING_MAX_MS: u64 = 30_000;

/// One pair of blocks in progress.
#[derive(Clone)]
pub(super) struct Check {
    pub(super) blocks: Blocks,
    pub(super) affects: BTreeSet<GuestId>,
    /// The change, from the originals to the values in force.
    steps: Vec<Step>,
    /// What stands in for lifting the steps that a guest cannot undo.
    stand_ins: Vec<Step>,
}

impl Probations {
    /// Begins the check of a decision that all hosts of its job have agreed on.
    pub(in crate::engine) fn check_by_clock(
        &mut self,
        core: &mut Core,
        trials: &Trials,
        id: DecisionId,
        clock: Clock,
    ) {
        let is_it = |it: &Probation| it.decisions.contains(&id) && it.check.is_none();
        if let Some(at) = self.all.iter().position(is_it).filter(|_| !core.paused) {
            let mut it = self.all.remove(at);
            self.begin_check(core, trials, &Claims::default(), &mut it, Some(clock));
            self.all.push(it);
        }
    }

    /// Begins a check, unless a trial or another check affects one of its guests.
    pub(super) fn begin_check(
        &mut self,
        core: &mut Core,
        trials: &Trials,
        jobs: &Claims,
        it: &mut Probation,
        clock: Option<Clock>,
    ) {
        let host = &core.host;
        let decisions: Vec<&Decision> = it.decisions.iter().filter_map(|id| trials.kept.get(id)).collect();
        let (Some(newest), Some(tried)) = (decisions.last(), it.family.tried()) else { return };
        let knobs: BTreeSet<_> =
            decisions.iter().flat_map(|it| &it.changes).map(|it| (it.guest, it.knob)).collect();
        let step = |(id, knob)| {
            let guest: &Guest = host.guests.get(&id).filter(|it| host.may_tune(it, newest.knob))?;
            let held = guest.knobs.held(knob).filter(|held| held.restore_to.is_none())?;
            Some(Step {
                guest: id,
                guest_name: guest.name.clone(),
                knob,
                from: held.original.clone(),
                to: held.set.clone(),
            })
        };
        let mut plan = Plan::new(
            it.family,
            &newest.recipe,
            newest.guest,
            knobs.into_iter().filter_map(step).collect(),
            String::new(),
        );
        // The order of the newest decision makes room first.
        plan.steps.sort_by_cached_key(|step| newest.changes.iter().position(|it| it.guest == step.guest));
        let affects = tried.affected_guests(host, &plan);
        let is_settled =
            |id: &GuestId| host.guests.get(id).is_none_or(|guest| guest.stable_since < host.sampled_at);
        if plan.steps.is_empty()
            || !affects
                .iter()
                .all(|id| (clock.is_some() || is_settled(id)) && !self.is_taken(trials, jobs, *id))
        {
            return;
        }
        let mut subjects = subjects(host, core.families, it.family, &decisions, &affects);
        subjects.iter_mut().for_each(|(id, subject)| subject.granted = self.granted(*id));
        let blocks =
            Blocks::new(host, it.family, core.families.recipe(&newest.recipe), subjects, Arm::On).by(clock);
        let (arm, steps) = (blocks.toss(host.now, newest.id), plan.steps);
        it.check = Some(Check { blocks, affects, steps, stand_ins: Vec::new() });
        (it.load, it.checked) = ((host.profile.clone(), is_payer_below(core, &decisions)), host.now);
        self.switch_check(core, it, arm);
    }

    fn switch_check(&mut self, core: &mut Core, it: &mut Probation, arm: Arm) {
        let Some(check) = &mut it.check else { return };
        let (now, lifted_at) = (core.host.now, check.blocks.switched);
        if !check.blocks.begin(arm, now) {
            return;
        }
        if arm == Arm::On {
            it.lift_ms = (now.ms_since(lifted_at) as f64).max(check.blocks.length_ms(&core.host) as f64);
            it.credit_ms -= it.lift_ms;
            core.ledger.take_back(&mut core.host, &check.stand_ins);
            self.lifted.extend(check.steps.iter().map(|step| (step.guest, step.knob)));
            self.resume_lifted(core);
        } else if it.family.is_one_way {
            check.stand_ins =
                check.steps.iter().filter_map(|it| stand_in(&core.host, core.families, it)).collect();
            core.ledger.fit(&mut core.host, &check.stand_ins);
        } else {
            core.ledger.lift(&mut core.host, &check.steps);
        }
    }

    /// Returns whether the change is still in force.
    pub(super) fn step_check(&mut self, core: &mut Core, trials: &mut Trials, it: &mut Probation) -> bool {
        let Some(check) = &mut it.check else { return true };
        let now = core.host.now;
        let is_lost = |step: &Step| {
            core.host.guests.get(&step.guest).is_none_or(|guest| {
                let is_silent =
                    guest.unresponsive_since.is_some_and(|at| now.ms_since(at) >= UNRESPONSIVE_MAX_MS);
                is_silent || guest.obstacle().is_some()
            })
        };
        let is_stuck = check.blocks.is_turning() && now.ms_since(check.blocks.switched) >= TURNING_MAX_MS;
        if is_stuck || check.steps.iter().any(is_lost) {
            self.end_check(core, it);
            return true;
        }
        if check.blocks.arm == Arm::Off {
            // Findings stay as they were, so that nothing is proposed for what the change cures.
            mark_disturbed(&mut core.host, Some(&check.affects), now.after_ms(1));
        }
        check.blocks.count(&core.host, &core.assessment);
        match check.blocks.advance(&core.host, &core.assessment) {
            Progress::Measuring => {}
            Progress::Halfway(arm) => self.switch_check(core, it, arm),
            Progress::Paired(compared) => {
                let newest = it.decisions.last().and_then(|id| trials.kept.get(id));
                if let Some(newest) = newest
                    && let Some((why, worth)) = it.judge(core, newest, compared)
                {
                    it.fail(core, trials, &why, worth);
                    return false;
                }
                self.end_check(core, it);
            }
        }
        true
    }

    /// Starts to measure the checks whose knobs are all turned.
    pub(in crate::engine) fn start_blocks(&mut self, core: &mut Core) {
        let host = &mut core.host;
        for check in
            self.all.iter_mut().filter_map(|it| it.check.as_mut()).filter(|it| it.blocks.is_turning())
        {
            let is_written = |it: &Step| {
                host.guests.get(&it.guest).is_none_or(|guest| guest.knobs.goal(it.knob).is_none())
            };
            if check.steps.iter().chain(&check.stand_ins).all(is_written) {
                let settled = check.blocks.turned(host.now);
                mark_disturbed(host, Some(&check.affects), settled);
            }
        }
    }

    /// Ends a check in progress, and puts the change back in force.
    pub(super) fn end_check(&mut self, core: &mut Core, it: &mut Probation) {
        let was_lifted = it.is_lifted();
        self.switch_check(core, it, Arm::On);
        if let Some(mut check) = it.check.take() {
            if was_lifted {
                let settled = check.blocks.turned(core.host.now);
                mark_disturbed(&mut core.host, Some(&check.affects), settled);
            }
            it.plan_next(&core.host);
        }
    }

    /// Ends all checks in progress.
    pub(in crate::engine) fn end_checks(&mut self, core: &mut Core) {
        self.end_checks_if(core, |_| true);
    }

    /// Ends the checks that affect any of these guests.
    pub(in crate::engine) fn end_checks_of(&mut self, core: &mut Core, guests: &BTreeSet<GuestId>) {
        self.end_checks_if(core, |check| !check.affects.is_disjoint(guests));
    }

    fn end_checks_if(&mut self, core: &mut Core, ends: impl Fn(&Check) -> bool) {
        let mut all = std::mem::take(&mut self.all);
        all.iter_mut()
            .filter(|it| it.check.as_ref().is_some_and(&ends))
            .for_each(|it| self.end_check(core, it));
        self.all = all;
    }

    /// Puts lifted knobs back in force, as soon as their guests may be tuned.
    pub(super) fn resume_lifted(&mut self, core: &mut Core) {
        let Core { host, ledger, .. } = core;
        self.lifted.retain(|&(id, knob)| {
            let Some(guest) = host.guests.get_mut(&id).filter(|guest| guest.knobs.is_lifted(knob)) else {
                return false;
            };
            let waits = guest.obstacle().is_some();
            if !waits {
                guest.knobs.resume(knob);
                ledger.enqueue(id);
            }
            waits
        });
    }
}
