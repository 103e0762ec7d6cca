//! The life of a trial, from its first step to its verdict.
//!
//! ```text
//!   on --> a pair --> a pair --> ... --kept--> on for good: `probation`
//!    |        |          |
//!    +--------+----------+-- no gain, harm, refused, guest lost, command --> the steps go back
//! ```
//!
//! The time before the trial is the block without the change of the first pair. In each further pair the order is random. Several trials
//! may be open at once if they affect no guest in common.

use super::assessment::{Assessment, mark_disturbed};
use super::blocks::{Arm, Blocks, Progress};
use super::core::Core;
use super::gains::Outcomes;
use super::verdict::{Aim, Case, Ruling};
use super::work::{Compared, Side, revise};
use crate::decision::{Decision, DecisionId, Step};
use crate::family::{Families, Spec};
use crate::host::{Guest, Host};
use crate::trial::{FIRST_PAIRS, look_due};
use std::collections::{BTreeMap, BTreeSet};
use trimtab_base::units::{GuestId, MonoNs};

/// A guest that is unresponsive for this long ends its trial. Healthy guests can miss two or three samples when qemu's
/// monitor thread runs on a crowded CPU.
pub(super) const UNRESPONSIVE_MAX_MS: u64 = 5_000;

/// What a reverted trial counts against.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Blame {
    /// Nothing: the trial was interrupted.
    Nothing,
    /// The host, whose load changes too often for trials.
    Host,
    /// The recipe, which will back off.
    Recipe,
}

/// How a trial ends.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum End {
    /// Keep the change, with a summary of the evidence.
    Keep(String),
    /// Revert the change: it did not help, or the result is inconclusive.
    Revert { why: String, blame: Blame },
}

impl End {
    pub(super) fn interrupted(why: impl Into<String>) -> Self {
        Self::Revert { why: why.into(), blame: Blame::Nothing }
    }
    pub(super) fn failed(why: impl Into<String>) -> Self {
        Self::Revert { why: why.into(), blame: Blame::Recipe }
    }
}

/// What a trial needs next.
enum Next {
    Nothing,
    Switch(Arm),
    End(End),
}

/// A decision that is being applied or measured.
#[derive(Clone)]
pub(super) struct Trial {
    pub(super) decision: Decision,
    pub(super) family: &'static Spec,
    pub(super) aim: Aim,
    /// The decision's steps with the values of the last block in which they were on.
    steps: Vec<Step>,
    /// The guests whose work it may change. No other trial or check may affect them meanwhile.
    pub(super) affects: BTreeSet<GuestId>,
    pub(super) blocks: Blocks,
    compared: Vec<Compared>,
    /// The number of evaluations so far.
    looks: u64,
    /// The steps that stand in for going back, in a block without a change that cannot be undone.
    stand_ins: Vec<Step>,
    /// The summary of a change that has proved itself, and is kept once it is on again.
    proved: Option<String>,
    /// That summary, while the other hosts of its job have yet to agree.
    pub(super) vote: Option<String>,
    /// What it is worth, as far as measured, and the standard error of that.
    pub(super) worth: Option<(f64, f64)>,
    /// Whether it meets its family's own goal rather than raising the objective.
    pub(super) accepted: bool,
    pub(super) tallies: Outcomes,
}

impl Trial {
    /// Creates a trial whose steps have not been applied yet.
    pub(super) fn new(
        decision: Decision,
        family: &'static Spec,
        aim: Aim,
        affects: BTreeSet<GuestId>,
        blocks: Blocks,
    ) -> Self {
        Self {
            steps: decision.changes.clone(),
            decision,
            family,
            aim,
            affects,
            tallies: Outcomes::of(&blocks.subjects),
            blocks,
            compared: Vec::new(),
            looks: 0,
            stand_ins: Vec::new(),
            proved: None,
            vote: None,
            worth: None,
            accepted: false,
        }
    }

    /// Whether the trial is for this guest or changes it.
    pub(super) fn concerns(&self, guest: GuestId) -> bool {
        self.decision.guest == guest || self.decision.changes.iter().any(|step| step.guest == guest)
    }

    /// Whether a write belongs to the trial, in either direction.
    pub(super) fn turns(&self, write: &Step) -> bool {
        let mut steps = self.decision.changes.iter().chain(&self.stand_ins);
        steps.any(|step| (step.guest, step.knob) == (write.guest, write.knob))
    }

    /// Whether the knobs have the values of the present block, as far as they still exist.
    fn is_applied(&self, host: &Host) -> bool {
        let is_on = self.blocks.arm == Arm::On;
        let is_written =
            |step: &Step| host.guests.get(&step.guest).is_some_and(|it| it.knobs.goal(step.knob).is_none());
        let is_there = |step: &Step| {
            let value = host.guests.get(&step.guest).and_then(|guest| guest.knobs.values.get(&step.knob));
            !is_on || value.is_none_or(|value| *value == step.to)
        };
        self.steps.iter().all(|step| is_written(step) && is_there(step))
            && self.stand_ins.iter().all(is_written)
    }

    /// The steps for the next block with the change. One that has proved itself is kept as it was planned.
    fn next_steps(&self, host: &Host, assessment: &Assessment) -> Vec<Step> {
        let family = self.family.fitted.filter(|_| self.proved.is_none());
        let part = self.blocks.part_left(host, assessment);
        let scaled = |step: &Step| Some(Step { to: family?.scaled(host, step, part)?, ..step.clone() });
        self.decision.changes.iter().map(|step| scaled(step).unwrap_or_else(|| step.clone())).collect()
    }

    /// Advances the trial by one tick. `gap` means that the tick has no measurements.
    fn step(&mut self, host: &Host, assessment: &Assessment, gap: bool) -> Next {
        if let Some(end) = self.interruption(host, gap) {
            return Next::End(end);
        }
        self.blocks.count(host, assessment);
        if self.silent(host).next().is_some() || self.proved.is_some() {
            return Next::Nothing;
        }
        if let Some(lent) = self.family.lent() {
            self.accepted = true;
            return match lent.check_harmless(host, &self.decision.changes) {
                Err(harm) => Next::End(End::failed(harm)),
                Ok(summary) if self.blocks.measured_ms() >= host.config.trial.after_ms => {
                    Next::End(End::Keep(summary))
                }
                Ok(_) => Next::Nothing,
            };
        }
        if let Some(harm) = self.blocks.starving(host, assessment).filter(|_| self.aim != Aim::Undo) {
            if let Some(compared) = self.blocks.cut_short(host, assessment) {
                self.add(host, compared);
            }
            return Next::End(End::failed(harm));
        }
        match self.blocks.advance(host, assessment) {
            Progress::Measuring => Next::Nothing,
            Progress::Halfway(arm) => Next::Switch(arm),
            Progress::Paired(compared) => {
                self.add(host, compared);
                self.judge(host)
            }
        }
    }

    /// The guests of the trial that have stopped answering since it began.
    fn silent<'h>(&self, host: &'h Host) -> impl Iterator<Item = (&'h Guest, MonoNs)> {
        let silent = host.guests.values().filter_map(|guest| Some((guest, guest.unresponsive_since?)));
        silent.filter(|(guest, since)| *since >= self.blocks.began && self.concerns(guest.id))
    }

    fn interruption(&self, host: &Host, gap: bool) -> Option<End> {
        if gap {
            return Some(End::interrupted("the samples have a gap (suspended host or stalled daemon)"));
        }
        if let Some((guest, _)) =
            self.silent(host).find(|(_, since)| host.now.ms_since(*since) >= UNRESPONSIVE_MAX_MS)
        {
            return Some(End::interrupted(format!("{} does not answer", guest.name)));
        }
        // Without one of its knobs, only a part of the plan is in force. One that was reset may disappear.
        let is_lost = |step: &&Step| {
            host.guests.get(&step.guest).is_some_and(|it| !it.knobs.values.contains_key(&step.knob))
        };
        if let Some(step) = self.decision.changes.iter().find(is_lost).filter(|_| self.aim != Aim::Undo) {
            return Some(End::interrupted(format!("{} has no {} any more", step.guest_name, step.knob)));
        }
        if let Some(why) = self.family.tried().and_then(|it| it.why_pointless(host, &self.decision.changes)) {
            return Some(End::interrupted(why));
        }
        let mut gainers = self.blocks.subjects.iter().filter(|(_, it)| it.side == Side::Gains).peekable();
        let rests = |id: &GuestId| host.guests.get(id).is_none_or(|guest| !guest.finding.role.is_active());
        (self.aim != Aim::Undo && gainers.peek().is_some() && gainers.all(|(id, _)| rests(id))).then(|| {
            let why = format!("{} stopped working while measuring", self.decision.guest_name);
            End::Revert { why, blame: Blame::Host }
        })
    }

    fn case<'a>(&'a self, host: &'a Host) -> Case<'a> {
        let (family, beneficiary) = (self.family, self.decision.guest_name.as_str());
        Case { host, family, aim: self.aim, beneficiary, was_kept: false, compared: &self.compared }
    }

    /// Adds a pair, and brings the decision's figures up to date.
    fn add(&mut self, host: &Host, compared: Compared) {
        self.compared.push(compared);
        revise(host, &mut self.compared);
        self.tallies.add(&self.compared[self.compared.len() - 1]);
        let case = self.case(host);
        let (speeds, objective, worth) = (case.reported(), case.objective(), case.worth());
        (self.decision.before, self.decision.after) = objective.unzip();
        self.worth = worth;
        for guest in &mut self.decision.guests {
            // The guest may have been faster before the trial than in its blocks without the change. No gain reaches beyond what was seen.
            guest.after = speeds.get(&guest.guest).map(|(_, pair)| {
                (guest.before * pair.on / pair.off.max(1e-9)).min(pair.on.max(guest.before)).min(1.0)
            });
        }
    }

    fn judge(&mut self, host: &Host) -> Next {
        let config = &host.config.trial;
        let measured_ms = self.compared.len() as u64 * config.after_ms / FIRST_PAIRS as u64;
        let look = look_due(measured_ms, self.looks, config).filter(|_| self.vote.is_none());
        self.looks += u64::from(look.is_some());
        let case = self.case(host);
        let ruling = match look {
            Some(last_look) => case.look(last_look),
            None => case.alarm().map_or(Ruling::Undecided, Ruling::Revert),
        };
        match ruling {
            Ruling::Undecided => Next::Switch(self.blocks.toss(host.now, self.decision.id)),
            Ruling::Revert(why) => Next::End(End::failed(format!("{why}: {}", case.summary()))),
            Ruling::Keep => {
                let own_goal = case.family_verdict().and_then(Result::ok);
                let summary = match &own_goal {
                    Some(goal) => format!("{goal}; {}", case.summary()),
                    None => case.summary(),
                };
                self.accepted = own_goal.is_some();
                if self.blocks.is_by_clock() {
                    self.vote = Some(summary);
                    return Next::Switch(self.blocks.toss(host.now, self.decision.id));
                }
                self.proved = Some(summary);
                Next::Switch(Arm::On)
            }
        }
    }

    /// Why the change may not be made again: in a block without it, Trimtab holds no knob that an exclusion would take back.
    fn why_blocked(&self, host: &Host, families: Families) -> Option<String> {
        self.decision.changes.iter().find_map(|step| {
            let guest = host.guests.get(&step.guest)?;
            let why = host.why_blocked(guest, self.family.name);
            let owner = families.of(step.knob).map(|family| family.spec().name);
            let why = why.or_else(|| host.why_blocked(guest, owner?));
            let is_moved = !self.family.is_one_way
                && guest.knobs.values.get(&step.knob).is_some_and(|it| *it != step.from);
            let why = why.or_else(|| is_moved.then(|| format!("its {} has changed", step.knob)))?;
            Some(format!("{} is not to be tuned: {why}", guest.name))
        })
    }
}

/// The step that cancels `step` where the guest cannot undo it.
pub(super) fn stand_in(host: &Host, families: Families, step: &Step) -> Option<Step> {
    families.of(step.knob)?.spec().fitted?.revert_fallback(host, step)
}

/// A reverted decision that will be recorded once its knobs are restored.
#[derive(Clone, Debug)]
pub(super) struct Closing {
    pub(super) decision: Decision,
    pub(super) blame: Blame,
    pub(super) worth: Option<(f64, f64)>,
}

/// The decisions that the engine still tracks.
#[derive(Clone, Default)]
pub(super) struct Trials {
    pub(super) open: Vec<Trial>,
    pub(super) closing: Vec<Closing>,
    /// Kept decisions of which a knob is still held.
    pub(super) kept: BTreeMap<DecisionId, Decision>,
    /// The decisions that probation has yet to admit, with the tallies of their trials.
    pub(super) newly_kept: Vec<(DecisionId, Outcomes)>,
    /// The reverted decisions that the jobs have yet to learn of, with their outcomes.
    pub(super) newly_reverted: Vec<(DecisionId, String, Blame)>,
}

impl Trials {
    /// The decision with this number, if it is being tried or is kept.
    pub(super) fn find(&self, id: DecisionId) -> Option<&Decision> {
        self.open.iter().map(|trial| &trial.decision).find(|it| it.id == id).or_else(|| self.kept.get(&id))
    }

    /// The blocks of each open trial, with the guests that it affects.
    pub(super) fn measured(&self) -> impl Iterator<Item = (&Blocks, &BTreeSet<GuestId>)> {
        self.open.iter().map(|trial| (&trial.blocks, &trial.affects))
    }

    /// Advances the open trials by one tick.
    pub(super) fn step(&mut self, core: &mut Core, gap: bool) {
        let Core { host, assessment, .. } = core;
        let each = self.open.iter_mut().map(|trial| (trial.decision.id, trial.step(host, assessment, gap)));
        for (id, next) in each.collect::<Vec<_>>() {
            let end = match next {
                Next::Nothing => None,
                Next::Switch(arm) => self.switch(core, id, arm).err().map(End::interrupted),
                Next::End(end) => Some(end),
            };
            if let Some(end) = end {
                self.end(core, |trial| trial.decision.id == id, &end);
            }
        }
        self.start_blocks(core);
    }

    /// Keeps a change that all hosts of its job have voted for, as soon as it is on. `agreed` ends its summary.
    pub(super) fn carry(&mut self, core: &mut Core, id: DecisionId, agreed: &str) {
        let is_open = |trial: &&mut Trial| trial.decision.id == id && trial.proved.is_none();
        let Some(trial) = self.open.iter_mut().find(is_open) else { return };
        trial.proved = trial.vote.as_ref().map(|summary| format!("{summary}{agreed}"));
        if let Err(why) = self.switch(core, id, Arm::On) {
            self.end(core, |trial| trial.decision.id == id, &End::interrupted(why));
        }
        self.start_blocks(core);
    }

    /// Begins a trial's next block, or says why it cannot.
    fn switch(&mut self, core: &mut Core, id: DecisionId, arm: Arm) -> Result<(), String> {
        let Core { host, ledger, families, assessment, .. } = core;
        let Some(trial) = self.open.iter_mut().find(|trial| trial.decision.id == id) else { return Ok(()) };
        if arm == Arm::On
            && trial.blocks.arm == Arm::Off
            && let Some(why) = trial.why_blocked(host, *families)
        {
            return Err(why);
        }
        if !trial.blocks.begin(arm, host.now) {
            return Ok(());
        }
        let steps = &trial.decision.changes;
        match (arm, trial.family.is_one_way) {
            (Arm::On, false) => {
                trial.steps = trial.next_steps(host, assessment);
                ledger.start(host, &trial.steps);
            }
            (Arm::Off, false) => ledger.take_back(host, steps),
            (Arm::On, true) => ledger.take_back(host, &trial.stand_ins),
            (Arm::Off, true) => {
                let stand_ins: Option<Vec<Step>> =
                    steps.iter().map(|it| stand_in(host, *families, it)).collect();
                trial.stand_ins = stand_ins.ok_or("it cannot be measured without the change any more")?;
                ledger.fit(host, &trial.stand_ins);
            }
        }
        Ok(())
    }

    /// Starts to measure the blocks whose knobs are all turned, and keeps the changes that only waited for that.
    pub(super) fn start_blocks(&mut self, core: &mut Core) {
        let Core { host, .. } = core;
        let mut proved = Vec::new();
        for trial in &mut self.open {
            if trial.blocks.is_turning() && trial.is_applied(host) {
                let settled = trial.blocks.turned(host.now);
                mark_disturbed(host, Some(&trial.affects), settled);
            }
            if !trial.blocks.is_turning() {
                proved.extend(trial.proved.clone().map(|summary| (trial.decision.id, summary)));
            }
        }
        for (id, summary) in proved {
            self.end(core, |trial| trial.decision.id == id, &End::Keep(summary));
        }
    }
}
