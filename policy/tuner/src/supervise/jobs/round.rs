//! One round of a job: its hosts try their changes in the same blocks, and keep them all or none.
//!
//! ```text
//!   called --all hosts are in at its start--> tried --all are for it--> kept --all are in at a check's start--> a check
//!     +------------------------------------------+------------------------+-- any host is not in it any more --> all go back
//! ```
//!
//! No host leads. Each stays only while the fresh reports of all others name the same round, so whatever ends it on one ends it on all.

use super::local::Local;
use super::offer::is_turns;
use super::{Job, Jobs};
use crate::decision::{DecisionId, Step};
use crate::host::Host;
use crate::reach;
use crate::supervise::Blame;
use crate::supervise::Core;
use crate::supervise::blocks::{Clock, clock_block_ms};
use crate::supervise::decisions::Kept;
use crate::supervise::propose::Proposal;
use crate::supervise::verdict::Aim;
use std::collections::BTreeSet;
use trimtab_base::job::{Ending, JobKey, Round};
use trimtab_base::mode::Mode;
use trimtab_base::units::{GuestId, HostId, MonoNs, UnixMs};

/// A round is called only after the job's hosts have been the same for this long.
const SETTLED_MS: u64 = 5_000;
/// The pause after a round that has not begun doubles from the first to the second.
const RETRY_MS: (u64, u64) = (5_000, 300_000);
/// The wall clock has been set if it has moved this far from the monotonic one, which NTP slews with it.
const CLOCK_SET_MS: u64 = 100;
/// The longest block, and the longest time for which guests are kept free before a start.
const BLOCK_MAX_MS: u32 = 900_000;
const HAS_COME_TO_WAIT: &str = "a node that needed no change has come to wait for CPUs";

/// How far a round has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    Called,
    Tried,
    Kept,
}

/// A check of a kept change that one of the hosts has asked for.
#[derive(Clone, Copy, Debug)]
pub(super) struct Check {
    pub(super) start: UnixMs,
    has_begun: bool,
}

/// This host's part in a round.
#[derive(Clone, Debug)]
pub(super) struct Part {
    pub(super) round: Round,
    pub(super) stage: Stage,
    /// Its change, if it makes one.
    pub(super) decision: Option<DecisionId>,
    pub(super) is_for: bool,
    pub(super) check: Option<Check>,
    /// Whether probation has asked for a check.
    wants_check: bool,
    /// Before this it asks for none: some host has not been free for the last.
    asks_at: MonoNs,
    /// Why its change has been reverted, and whether it has failed.
    reverted: Option<(String, bool)>,
    /// Both clocks when it joined, and the job's hosts and local nodes then.
    joined: (MonoNs, UnixMs),
    hosts: BTreeSet<HostId>,
    nodes: BTreeSet<GuestId>,
    /// The nodes and their neighbours.
    guests: BTreeSet<GuestId>,
}

impl Part {
    pub(super) fn reserved(&self) -> impl Iterator<Item = GuestId> {
        self.guests.iter().copied().filter(|_| self.stage != Stage::Kept || self.check.is_some())
    }

    /// A time of the wall clock on the monotonic one.
    fn at(&self, wall: UnixMs) -> MonoNs {
        let ms = wall.0.saturating_sub(self.joined.1.0);
        if ms < 0 {
            self.joined.0.before_ms(ms.unsigned_abs())
        } else {
            self.joined.0.after_ms(ms.unsigned_abs())
        }
    }

    fn clock(&self, start: UnixMs) -> Clock {
        Clock::new(self.at(start), self.round.block_ms.into(), start.0.unsigned_abs())
    }
}

impl Jobs {
    /// Takes note of the decisions that have been reverted, which ends their rounds.
    pub(super) fn note_reverted(&mut self, local: &mut Local<'_>) {
        for (decision, why, blame) in local.decisions.newly_withdrawn.drain(..) {
            if let Some(part) = self.part_of(decision) {
                part.reverted.get_or_insert((why, blame == Blame::Recipe));
            }
        }
    }

    /// Has all hosts check the decision together.
    pub(in crate::supervise) fn ask_for_check(&mut self, decision: DecisionId) {
        if let Some(part) = self.part_of(decision) {
            part.wants_check = part.check.is_none();
        }
    }
}

/// The time `ms` after the last sample, by the wall clock.
fn in_ms(host: &Host, ms: u64) -> UnixMs {
    UnixMs(host.wall.0.0.saturating_add_unsigned(ms))
}

/// Whether there is still time to tell the others before `start`, and it is not unreasonably far away.
fn is_ahead(host: &Host, start: UnixMs) -> bool {
    (in_ms(host, host.tick_ms())..=in_ms(host, BLOCK_MAX_MS.into())).contains(&start)
}

/// Whether a kept change is still in force. Turns are only if every node has its own.
fn stands(host: &Host, kept: &Kept) -> bool {
    let is_of_node = |step: &&Step| host.guests.get(&step.guest).is_some_and(|guest| guest.is_node);
    let mut of_nodes = kept.decision.changes.iter().filter(is_of_node);
    !kept.kind.coschedules() || of_nodes.all(|step| kept.wishes.contains_key(&step.key()))
}

impl Jobs {
    /// Reverts the changes for a node that no round has decided: they are from before a restart, or before the other nodes were known.
    pub(super) fn drop_lone_changes(&mut self, local: &mut Local<'_>) {
        let tried =
            local.decisions.open.iter().filter(|trial| trial.aim != Aim::Undo).map(|trial| &trial.decision);
        let all = tried.chain(local.decisions.kept.values().map(|kept| &kept.decision));
        // Until its knobs have been read, a change cannot be taken back.
        let is_known =
            |step: &Step| local.core.host.guests.get(&step.guest).is_none_or(|guest| guest.knobs.is_known());
        let for_jobs = all.filter(|decision| {
            self.job_of(local.core, decision.knob, &decision.recipe, decision.guest).is_some()
                && decision.changes.iter().all(is_known)
        });
        for id in for_jobs.map(|decision| decision.id).collect::<Vec<_>>() {
            if self.part_of(id).is_none() {
                local.take_back(
                    id,
                    "it is for a job, whose hosts have not decided it together",
                    Blame::Nothing,
                );
            }
        }
    }

    /// Why no round can be called now for a job's proposal, worded to follow a family's name.
    pub(in crate::supervise) fn why_no_round(&self, core: &Core, proposal: &Proposal) -> Option<String> {
        let key = self.job_of_proposal(core, proposal)?;
        let (job, now) = (self.all.get(&key)?, core.host.now);
        if let Some(why) = self.why_entangled(core, job, proposal) {
            return Some(why);
        }
        // Advice says what `enforce` would try.
        let tries_turns = core.host.config.mode == Mode::Enforce && is_turns(core, proposal);
        if let Some(why) = job.why_no_turns().filter(|_| tries_turns) {
            return Some(format!("would slow job {} ({why})", job.name));
        }
        let why = match &job.part {
            Some(part) if part.stage != Stage::Kept => "a change is being tried".to_owned(),
            Some(part) if part.decision.is_some() => "a change is in force".to_owned(),
            _ if now.ms_since(job.members.changed) < SETTLED_MS => {
                "its hosts are being looked for".to_owned()
            }
            _ => job.members.why_not_one(now, None).or_else(|| {
                job.ended
                    .as_ref()
                    .filter(|_| now < job.calls_at)
                    .map(|ending| format!("the last try has ended: {}", ending.why))
            })?,
        };
        Some(format!("waits for all hosts of job {} ({why})", job.name))
    }

    /// Why no trial for this guest can begin, if that is because of a job.
    pub(in crate::supervise) fn why_reserved(&self, guest: GuestId) -> Option<String> {
        let reserves = |job: &&Job| job.part.iter().flat_map(Part::reserved).any(|id| id == guest);
        let job = self.all.values().find(reserves)?;
        Some(format!("the hosts of job {} are measuring a change", job.name))
    }

    /// Calls the job's hosts to a round.
    pub(in crate::supervise) fn call_round(&mut self, local: &mut Local<'_>, key: JobKey) {
        self.leave(local, key, HAS_COME_TO_WAIT, false);
        let Some(job) = self.all.get(&key) else { return };
        let needs = job.members.reports().map(|report| report.block_ms);
        let block_ms = needs.fold(clock_block_ms(&local.core.host), u32::max).min(BLOCK_MAX_MS);
        self.join(local.core, key, Round { start: in_ms(&local.core.host, block_ms.into()), block_ms });
    }

    /// Leaves every round.
    pub(in crate::supervise) fn leave_rounds(&mut self, local: &mut Local<'_>, why: &str) {
        for key in self.all.keys().copied().collect::<Vec<_>>() {
            self.leave(local, key, why, false);
            let letter = self.all.get_mut(&key).and_then(|job| job.letter(key, &local.core.host));
            self.post(letter);
        }
    }

    pub(super) fn step_round(&mut self, local: &mut Local<'_>, key: JobKey) {
        self.note_reverted(local);
        if let Some((why, is_failure)) = self.why_over(local, key) {
            self.leave(local, key, &why, is_failure);
        }
        let Some(job) = self.all.get(&key).filter(|job| !job.nodes.is_empty()) else { return };
        match job.part.as_ref().map(|part| part.stage) {
            None => self.answer_call(local.core, key),
            Some(Stage::Called) => {
                self.answer_call(local.core, key);
                self.begin_round(local, key);
            }
            Some(Stage::Tried) if self.has_missed_turns(local.core, key) => {
                self.leave(local, key, HAS_COME_TO_WAIT, false);
            }
            Some(Stage::Tried) => self.count_votes(local, key),
            Some(Stage::Kept) => self.step_check_of(local, key),
        }
    }

    /// Why this host cannot stay in its round, and whether the change has failed.
    fn why_over(&self, local: &Local<'_>, key: JobKey) -> Option<(String, bool)> {
        let (job, host) = (self.all.get(&key)?, &local.core.host);
        let part = job.part.as_ref()?;
        let has_begun = part.stage != Stage::Called;
        if let Some(ending) = part.reverted.clone().or_else(|| job.members.ending(part.round)) {
            return Some(ending);
        }
        let mut nodes = job.nodes.iter().filter_map(|id| host.guests.get(id));
        let has_turns = nodes.clone().any(|node| node.takes_turns);
        let drift_ms = part.at(host.wall.0).0.abs_diff(host.sampled_at.0) / 1_000_000;
        let is_undone = |id| {
            local.decisions.find(id).is_none()
                || local.decisions.kept.get(&id).is_some_and(|kept| !stands(host, kept))
        };
        let why = if job.nodes != part.nodes || !job.members.ids().eq(part.hosts.iter().copied()) {
            "a node of the job has come, gone or moved".to_owned()
        } else if let Some(why) = nodes.find_map(|node| Some(format!("{}: {}", node.name, node.obstacle()?)))
        {
            why
        } else if let Some(why) = job.why_no_turns().filter(|_| has_turns) {
            why
        } else if drift_ms > CLOCK_SET_MS {
            "the clock has been set".to_owned()
        } else if part.decision.is_some_and(is_undone) {
            "its change has been undone".to_owned()
        } else if let Some(name) = job.members.outsider(part.round).filter(|_| has_begun) {
            format!("{name} has gone back")
        } else {
            job.members.why_not_one(host.now, has_begun.then_some(part.round))?
        };
        Some((why, false))
    }

    fn leave(&mut self, local: &mut Local<'_>, key: JobKey, why: &str, is_failure: bool) {
        let Some(job) = self.all.get_mut(&key) else { return };
        let Some(part) = job.part.take() else { return };
        job.unanswered = if part.stage == Stage::Called { job.unanswered.saturating_add(1) } else { 0 };
        job.calls_at = local.core.host.now.after_ms((RETRY_MS.0 << job.unanswered.min(8)).min(RETRY_MS.1));
        job.end(Ending { round: part.round, why: why.to_owned(), is_failure });
        let why = format!("all hosts of job {} go back: {why}", job.name);
        match part.decision {
            Some(id) => local.take_back(id, &why, if is_failure { Blame::Recipe } else { Blame::Nothing }),
            None if part.stage == Stage::Called => {}
            None => local.core.log.note(part.nodes.first().copied(), why),
        }
    }

    /// Joins the least round that another host has called, or declines it.
    fn answer_call(&mut self, core: &Core, key: JobKey) {
        let Some(job) = self.all.get(&key) else { return };
        let is_new = |round: &Round| {
            job.ended.as_ref().is_none_or(|ending| ending.round != *round)
                && job.part.as_ref().is_none_or(|part| *round < part.round)
                && job.members.ending(*round).is_none()
        };
        let called = job.members.reports().filter_map(|report| report.round);
        let Some(round) = called.filter(|round| is_new(round) && is_ahead(&core.host, round.start)).min()
        else {
            return;
        };
        let refusal = job.members.why_not_one(core.host.now, None).or_else(|| {
            (round.block_ms > BLOCK_MAX_MS || round.block_ms < clock_block_ms(&core.host) / 2)
                .then(|| "the blocks do not suit its ticks".to_owned())
        });
        match refusal.or_else(|| self.offer(core, key).err()) {
            Some(why) => self.decline(key, round, why),
            None => self.join(core, key, round),
        }
    }

    fn decline(&mut self, key: JobKey, round: Round, why: String) {
        if let Some(job) = self.all.get_mut(&key) {
            job.part = None;
            job.end(Ending { round, why, is_failure: false });
        }
    }

    fn join(&mut self, core: &Core, key: JobKey, round: Round) {
        let guests = match self.guests_for(core, key) {
            Ok(guests) => guests,
            Err(why) => return self.decline(key, round, why),
        };
        let Some(job) = self.all.get_mut(&key) else { return };
        job.part = Some(Part {
            round,
            stage: Stage::Called,
            decision: None,
            is_for: false,
            check: None,
            wants_check: false,
            asks_at: MonoNs::default(),
            reverted: None,
            joined: (core.host.sampled_at, core.host.wall.0),
            hosts: job.members.ids().collect(),
            nodes: job.nodes.clone(),
            guests,
        });
        let letter = job.letter(key, &core.host);
        self.post(letter);
    }

    /// The job's nodes and their neighbours, unless another job needs one of them.
    fn guests_for(&self, core: &Core, key: JobKey) -> Result<BTreeSet<GuestId>, String> {
        let nodes = self.all.get(&key).map(|job| job.nodes.clone()).unwrap_or_default();
        let guests = reach::around(&core.host, nodes, &[]);
        let needs_one = |job: &&Job| job.part.iter().flat_map(Part::reserved).any(|id| guests.contains(&id));
        let mut others = self.all.iter().filter(|(other, _)| **other != key).map(|(_, job)| job);
        match others.find(needs_one) {
            Some(_) => Err("another job's change is being measured".to_owned()),
            None => Ok(guests),
        }
    }

    /// Whether this host has begun a trial without a change, and would now take turns.
    fn has_missed_turns(&self, core: &Core, key: JobKey) -> bool {
        let Some(Job { part: Some(Part { decision: None, nodes, .. }), .. }) = self.all.get(&key) else {
            return false;
        };
        nodes.iter().filter_map(|id| core.host.guests.get(id)).any(|node| node.finding.waits_for_cpus)
            && matches!(self.offer(core, key), Ok(Some(offer)) if is_turns(core, &offer))
    }

    fn begin_round(&mut self, local: &mut Local<'_>, key: JobKey) {
        let Some((job, part)) = self.all.get(&key).and_then(|job| Some((job, job.part.as_ref()?))) else {
            return;
        };
        let outsider =
            job.members.outsider(part.round).map(|name| format!("{name} has not answered the call"));
        let (clock, is_due) = (part.clock(part.round.start), local.core.host.wall.0 >= part.round.start);
        if outsider.is_none() {
            local.clear(&part.guests.clone());
        }
        if !is_due {
            return;
        }
        let decision = outsider.map_or_else(|| self.offer(local.core, key), Err).and_then(|offer| {
            offer
                .map(|proposal| local.start(&proposal, clock).map_err(|why| format!("its change {why}")))
                .transpose()
        });
        match (decision, self.all.get_mut(&key).and_then(|job| job.part.as_mut())) {
            (Ok(decision), Some(part)) => (part.stage, part.decision) = (Stage::Tried, decision),
            (Ok(_), None) => {}
            (Err(why), _) => self.leave(local, key, &why, false),
        }
    }

    fn count_votes(&mut self, local: &mut Local<'_>, key: JobKey) {
        let Some(Job { name, members, part: Some(part), .. }) = self.all.get_mut(&key) else { return };
        let trial = local.decisions.open.iter().find(|trial| Some(trial.decision.id) == part.decision);
        part.is_for = trial.is_none_or(|trial| trial.vote.is_some());
        if !part.is_for || !members.reports().all(|report| report.is_for) {
            return;
        }
        let hosts = members.ids().len() + 1;
        let agreed =
            if hosts > 1 { format!("; all {hosts} hosts of job {name} agree") } else { String::new() };
        match (trial.map(|trial| trial.decision.id), part.decision) {
            (Some(id), _) => local.carry(id, &agreed),
            (None, Some(_)) => part.stage = Stage::Kept,
            (None, None) if !members.reports().any(|report| report.has_change) => {
                self.leave(local, key, "no host has had a change to try", false);
            }
            (None, None) => {
                part.stage = Stage::Kept;
                local
                    .core
                    .log
                    .note(part.nodes.first().copied(), format!("a change is kept elsewhere{agreed}"));
            }
        }
    }

    /// Agrees on the next check, begins it, and forgets it when it is over.
    fn step_check_of(&mut self, local: &mut Local<'_>, key: JobKey) {
        let guests = self.guests_for(local.core, key);
        let host = &local.core.host;
        let Some(Job { members, part: Some(part), .. }) = self.all.get_mut(&key) else { return };
        let block_ms = u64::from(part.round.block_ms);
        let asked =
            members.reports().filter_map(|report| report.check).filter(|start| is_ahead(host, *start));
        let own = (std::mem::take(&mut part.wants_check) && host.now >= part.asks_at)
            .then(|| in_ms(host, block_ms));
        if let (Some(start), Ok(guests)) = (asked.chain(own).min(), guests)
            && part.check.is_none_or(|check| !check.has_begun && start < check.start)
        {
            (part.check, part.guests) = (Some(Check { start, has_begun: false }), guests);
        }
        let Some(Check { start, has_begun }) = part.check else { return };
        let (is_due, is_agreed) =
            (host.wall.0 >= start, members.reports().all(|report| report.check == Some(start)));
        if host.sampled_at >= part.at(start).after_ms(2 * block_ms + host.tick_ms()) {
            part.check = None;
        } else if !has_begun {
            part.check = Some(Check { start, has_begun: is_due });
            let (guests, decision, clock) = (part.guests.clone(), part.decision, part.clock(start));
            if is_agreed {
                local.clear(&guests);
                decision
                    .filter(|_| is_due)
                    .into_iter()
                    .for_each(|id| local.probations.check_by_clock(local.core, local.decisions, id, clock));
            } else if is_due {
                // Two jobs that are in each other's way must not ask in step.
                let blocks = 1 + (key.0 ^ start.0.unsigned_abs()) % 7;
                (part.check, part.asks_at) = (None, host.now.after_ms(blocks * block_ms));
            }
        }
    }
}
