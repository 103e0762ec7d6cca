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

use super::blocks::{Arm, Blocks, Progress};
use super::gains::Outcomes;
use super::memory::{Setting, Shown};
use super::verdict::{Aim, Case, Ruling};
use super::work::{Compared, Side, revise};
use super::{Blame, Core, Key};
use crate::control::{Families, Kind, Proof, Resource, gang, vcpus};
use crate::decision::{Decision, Step};
use crate::host::{Guest, Host};
use crate::observe::Observer;
use crate::reconcile::{Lifetime, Owner, Wanted, Wish};
use crate::trial::{FIRST_PAIRS, look_due};
use std::collections::BTreeSet;
use trimtab_base::units::{GuestId, MonoNs};

/// A guest that is unresponsive for this long ends its trial. Healthy guests can miss two or three samples when qemu's
/// monitor thread runs on a crowded CPU.
pub(super) const UNRESPONSIVE_MAX_MS: u64 = 5_000;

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
pub(super) enum Next {
    Nothing,
    Switch(Arm),
    End(End),
}

/// A decision that is being applied or measured.
#[derive(Clone)]
pub(super) struct Trial {
    pub(super) decision: Decision,
    pub(super) kind: Kind,
    pub(super) aim: Aim,
    /// The change, and the load at its start.
    pub(super) setting: Setting,
    /// The decision's steps with the values of the last block in which they were on.
    steps: Vec<Step>,
    /// The rank of its first wish.
    rank: u64,
    /// The guests whose work it may change. No other trial or check may affect them meanwhile.
    pub(super) affects: BTreeSet<GuestId>,
    pub(super) blocks: Blocks,
    compared: Vec<Compared>,
    /// The number of evaluations so far.
    looks: u64,
    /// The steps that stand in for going back, in a block without a change that cannot be undone.
    stand_ins: Vec<Step>,
    /// The summary of a change that has proved itself, and is kept once it is on again.
    pub(super) proved: Option<String>,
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
        (decision, setting): (Decision, Setting),
        kind: Kind,
        aim: Aim,
        affects: BTreeSet<GuestId>,
        blocks: Blocks,
        rank: u64,
    ) -> Self {
        Self {
            steps: decision.changes.clone(),
            decision,
            kind,
            rank,
            aim,
            setting,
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

    /// Goes on from the pairs and looks of an earlier trial of the same setting.
    pub(super) fn resume(&mut self, compared: Vec<Compared>, looks: u64) {
        compared.iter().for_each(|pair| self.tallies.add(pair));
        (self.compared, self.looks) = (compared, looks);
    }

    /// Whether its proof will hold when the same load returns. What a device delivers depends on more than a profile says, and a job's
    /// other hosts would have to agree.
    pub(super) fn may_be_recalled(&self) -> bool {
        self.kind.family.resource == Resource::Cpu && self.aim == Aim::Gain && !self.blocks.is_by_clock()
    }

    /// What a later trial can go on from, if this one is interrupted.
    pub(super) fn unfinished(&self) -> Option<Shown> {
        let is_open = self.may_be_recalled() && !self.compared.is_empty();
        is_open.then(|| Shown::Unfinished(self.compared.clone(), self.looks))
    }

    /// Whether the trial is for this guest or changes it.
    pub(super) fn concerns(&self, guest: GuestId) -> bool {
        self.decision.guest == guest || self.decision.changes.iter().any(|step| step.guest == guest)
    }

    /// The knobs that it changes.
    pub(super) fn keys(&self) -> impl Iterator<Item = Key> {
        self.decision.changes.iter().chain(&self.stand_ins).map(Step::key)
    }

    /// Adds its wishes for the present block. An added vCPU stays in a block without the change, and a quota offsets it.
    pub(super) fn wish(&self, wanted: &mut Wanted) {
        let owner = Owner { family: self.decision.knob, decision: Some(self.decision.id) };
        let (steps, stand_ins) = match self.blocks.arm {
            Arm::On => (&self.steps[..], &[][..]),
            Arm::Off if self.stand_ins.is_empty() => return,
            Arm::Off => (&self.steps[..], &self.stand_ins[..]),
        };
        wish_for_block(wanted, steps, owner, self.rank);
        wish_for_block(wanted, stand_ins, owner, self.rank);
    }

    /// Whether the knobs have the values of the present block, as far as they still exist.
    pub(super) fn is_applied(&self, host: &Host) -> bool {
        let is_on = self.blocks.arm == Arm::On;
        let is_written = |step: &Step| {
            host.guests.get(&step.guest).is_some_and(|guest| guest.knobs.goal(step.knob).is_none())
        };
        let is_there = |step: &Step| {
            let value = host.guests.get(&step.guest).and_then(|guest| guest.knobs.values.get(&step.knob));
            !is_on || value.is_none_or(|value| *value == step.to)
        };
        self.steps.iter().all(|step| is_written(step) && is_there(step))
            && self.stand_ins.iter().all(is_written)
    }

    /// The steps for the next block with the change. One that has proved itself is kept as it was planned.
    fn next_steps(&self, host: &Host, observer: &Observer) -> Vec<Step> {
        let part = if self.proved.is_none() { self.blocks.part_left(host, observer) } else { 1.0 };
        self.decision.changes.iter().map(|step| gang::scaled(step, part)).collect()
    }

    /// Advances the trial by one tick. `gap` means that the tick has no measurements.
    pub(super) fn step(&mut self, host: &Host, observer: &Observer, gap: bool) -> Next {
        if let Some(end) = self.interruption(host, gap) {
            return Next::End(end);
        }
        self.blocks.count(host, observer);
        if self.silent(host).next().is_some() || self.proved.is_some() {
            return Next::Nothing;
        }
        if let Proof::Harmless(summary) = self.kind.spec.proof {
            self.accepted = true;
            let is_over = self.blocks.measured_ms() >= host.config.trial.after_ms;
            return if is_over { Next::End(End::Keep(summary.to_owned())) } else { Next::Nothing };
        }
        if let Some(harm) = self.blocks.starving(host, observer).filter(|_| self.aim != Aim::Undo) {
            if let Some(compared) = self.blocks.cut_short(host, observer) {
                self.add(host, compared);
            }
            return Next::End(End::failed(harm));
        }
        match self.blocks.advance(host, observer) {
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
        if let Some(name) = self.blocks.changed_program(host).filter(|_| self.proved.is_none()) {
            return Some(End::interrupted(format!("{name} has gone over to another program")));
        }
        if let Some((guest, _)) =
            self.silent(host).find(|(_, since)| host.now.ms_since(*since) >= UNRESPONSIVE_MAX_MS)
        {
            return Some(End::interrupted(format!("{} does not answer", guest.name)));
        }
        // Without one of its knobs, only a part of the plan is in force. One that was reset may disappear.
        let is_lost = |step: &&Step| {
            host.guests.get(&step.guest).is_some_and(|guest| !guest.knobs.values.contains_key(&step.knob))
        };
        if let Some(step) = self.decision.changes.iter().find(is_lost).filter(|_| self.aim != Aim::Undo) {
            return Some(End::interrupted(format!("{} has no {} any more", step.guest_name, step.knob)));
        }
        let mut gainers =
            self.blocks.subjects.iter().filter(|(_, subject)| subject.side == Side::Gains).peekable();
        let rests = |id: &GuestId| host.guests.get(id).is_none_or(|guest| !guest.finding.role.is_active());
        (self.aim != Aim::Undo && gainers.peek().is_some() && gainers.all(|(id, _)| rests(id))).then(|| {
            let why = format!("{} stopped working while measuring", self.decision.guest_name);
            End::Revert { why, blame: Blame::Host }
        })
    }

    fn case<'a>(&'a self, host: &'a Host) -> Case<'a> {
        let (kind, beneficiary) = (self.kind, self.decision.guest_name.as_str());
        Case { host, kind, aim: self.aim, beneficiary, was_kept: false, compared: &self.compared }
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

    /// Why the change may not be made again.
    fn why_blocked(&self, host: &Host, families: Families) -> Option<String> {
        self.decision.changes.iter().find_map(|step| {
            let guest = host.guests.get(&step.guest)?;
            let why = host.why_blocked(guest, self.decision.knob);
            let why = why.or_else(|| host.why_blocked(guest, families.of(step.knob)?.name));
            let is_moved = self.stand_ins.is_empty()
                && guest.knobs.values.get(&step.knob).is_some_and(|now| *now != step.from);
            let why = why.or_else(|| is_moved.then(|| format!("its {} has changed", step.knob)))?;
            Some(format!("{} is not to be tuned: {why}", guest.name))
        })
    }

    /// Begins the next block, or says why it cannot.
    pub(super) fn switch(&mut self, core: &Core, arm: Arm) -> Result<(), End> {
        let host = &core.host;
        if arm == Arm::On && self.blocks.arm == Arm::Off {
            self.why_blocked(host, core.families).map_or(Ok(()), |why| Err(End::interrupted(why)))?;
            self.steps = self.next_steps(host, &core.observer);
        } else if arm == Arm::Off
            && self.blocks.arm == Arm::On
            && self.kind.family.resource == Resource::Vcpus
        {
            let stand_ins: Option<_> = self.steps.iter().map(|step| vcpus::stand_in(host, step)).collect();
            self.stand_ins =
                stand_ins.ok_or(End::interrupted("it cannot be measured without the change any more"))?;
        }
        self.blocks.begin(arm, host.now);
        Ok(())
    }
}

/// Wants the values of these steps for one block, with ranks from `first` on.
pub(super) fn wish_for_block(wanted: &mut Wanted, steps: &[Step], owner: Owner, first: u64) {
    for (step, rank) in steps.iter().zip(first..) {
        wanted.add(
            step.guest,
            step.knob,
            Wish { value: step.to.clone(), rank, owner, lifetime: Lifetime::Block },
        );
    }
}
