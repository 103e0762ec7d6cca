//! The life of a trial, from its first step until a minute after the verdict.
//!
//! ```text
//!   Turning --every step made--> Measuring --kept--> Watched --a minute later--> over
//!      |                            |                   |
//!      +-- refused, guest lost, load changed, floor broken, command --> the steps go back
//! ```
//!
//! Several trials may be open at once if they share neither a resource nor a guest.

use super::assessment::{Assessment, WATCH_WINDOW_MS};
use super::measure::{Baseline, Floor, became_unresponsive};
use crate::tuner::decision::{Decision, DecisionId, Step};
use crate::tuner::family::{Kind, Spec, soft_scaling};
use crate::tuner::host::{Guest, Host};
use crate::tuner::knobs::Knobs;
use crate::tuner::trial::{Criteria, Judgement, adjust_for_transients, judge, look_due};
use crate::units::{GuestId, MonoNs};
use std::collections::{BTreeMap, BTreeSet};

/// Consecutive ticks with a different workload profile before the load counts as changed.
const OTHER_PROFILE_TICKS: u32 = 2;
/// A guest that is unresponsive for this long ends its trial. Healthy guests can miss two or three samples when qemu's
/// monitor thread runs on a crowded CPU.
const UNRESPONSIVE_MAX_MS: u64 = 5_000;
/// How long a kept decision is watched for harm.
const WATCH_MS: u64 = 60_000;
/// Tolerance for tick jitter, so that an evaluation is not postponed by a whole tick.
const TICK_SLACK_MS: u64 = 250;

/// The stage of a trial.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    /// The steps are being applied.
    Turning,
    /// All steps are applied, and samples count from the given time.
    Measuring(MonoNs),
    /// Kept at `since`. Samples up to `silent` are ignored, because a guest was unresponsive.
    Watched { since: MonoNs, silent: MonoNs },
}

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

/// A decision that is being applied or measured.
#[derive(Clone)]
pub(super) struct Trial {
    pub(super) decision: Decision,
    pub(super) family: &'static Spec,
    pub(super) undoes: bool,
    /// Whether the aim is to bring guests back to their floors, which then matters more than the objective.
    pub(super) restores_floors: bool,
    pub(super) opened: MonoNs,
    pub(super) phase: Phase,
    pub(super) affects: BTreeSet<GuestId>,
    pub(super) before: Baseline,
    pub(super) other_profile: u32,
    /// The number of evaluations so far.
    pub(super) looks: u64,
    /// Gain measured so far and its standard error.
    pub(super) gain: Option<(f64, f64)>,
    /// Whether it passed its family's own check instead of the statistical test.
    pub(super) accepted: bool,
}

impl Trial {
    /// Creates a trial whose steps have not been applied yet.
    pub(super) fn new(
        decision: Decision,
        family: &'static Spec,
        affects: BTreeSet<GuestId>,
        before: Baseline,
        opened: MonoNs,
    ) -> Self {
        Self {
            decision,
            family,
            undoes: false,
            restores_floors: false,
            opened,
            phase: Phase::Turning,
            affects,
            before,
            other_profile: 0,
            looks: 0,
            gain: None,
            accepted: false,
        }
    }

    /// Whether the trial changes or measures this guest.
    pub(super) fn concerns(&self, guest: GuestId) -> bool {
        self.before.includes(guest) || self.decision.changes.iter().any(|step| step.guest == guest)
    }

    /// Whether the step's knob has disappeared, so that only a part of the plan is in force. One that was reset may do that.
    fn has_lost(&self, host: &Host, step: &Step) -> bool {
        !self.undoes
            && host.guests.get(&step.guest).is_some_and(|guest| !guest.knobs.values.contains_key(&step.knob))
    }

    /// Whether every step has been applied, as far as its knob still exists.
    fn is_applied(&self, host: &Host) -> bool {
        let made = |step: &Step| {
            let there = |knobs: &Knobs| knobs.values.get(&step.knob).is_none_or(|value| *value == step.to);
            let knobs = host.guests.get(&step.guest).map(|guest| &guest.knobs);
            knobs.is_some_and(|knobs| knobs.goal(step.knob).is_none() && there(knobs))
        };
        self.decision.changes.iter().all(made)
    }

    /// Starts measuring if all steps have been applied. Returns whether it did so.
    pub(super) fn turned(&mut self, host: &Host) -> bool {
        let ready = self.phase == Phase::Turning && self.is_applied(host);
        if ready {
            let settle_ms = self.family.settle_ms.max(host.config.trial.settle_ms);
            self.phase = Phase::Measuring(host.now.after_ms(settle_ms));
        }
        ready
    }

    /// Advances the trial by one tick and returns its end, if reached. `gap` means that the tick has no measurements.
    pub(super) fn step(&mut self, host: &Host, assessment: &Assessment, gap: bool) -> Option<End> {
        if let Phase::Watched { since, silent } = self.phase {
            return self.watch(host, assessment, since, silent);
        }
        if gap {
            return Some(End::interrupted("the samples have a gap (suspended host or stalled daemon)"));
        }
        let long_silent = |guest: &&Guest| {
            let since = guest.unresponsive_since.filter(|&since| since >= self.opened);
            since.is_some_and(|since| host.now.ms_since(since) >= UNRESPONSIVE_MAX_MS)
                && self.concerns(guest.id)
        };
        if let Some(guest) = host.guests.values().find(long_silent) {
            return Some(End::interrupted(format!("{} does not answer", guest.name)));
        }
        if let Some(Err(harm)) =
            self.family.lent().map(|lent| lent.check_harmless(host, &self.decision.changes))
        {
            return Some(End::failed(harm));
        }
        if let Some(step) = self.decision.changes.iter().find(|step| self.has_lost(host, step)) {
            return Some(End::interrupted(format!("{} has no {} any more", step.guest_name, step.knob)));
        }
        let same = host.profile == self.decision.profile
            || self.before.ticks.is_empty()
            || self.family.changes_profile;
        self.other_profile = if same { 0 } else { self.other_profile + 1 };
        if self.other_profile >= OTHER_PROFILE_TICKS {
            let came = |guest: &&Guest| {
                let window_start = self.opened.before_ms(host.config.identify.window_ms);
                guest.is_counted() && guest.arrived_at.is_some_and(|at| at >= window_start)
            };
            if let Some(guest) = host.present().find(came) {
                let why = format!("{} came while measuring", guest.name);
                return Some(End::Revert { why, blame: Blame::Host });
            }
            let (was, is) = (&self.decision.profile, &host.profile);
            // Blame the recipe: it may have caused the change, and must not be retried endlessly.
            return Some(End::failed(format!("the load changed while measuring, from '{was}' to '{is}'")));
        }
        match self.phase {
            Phase::Measuring(from) if self.decision.recipe != soft_scaling::RECIPE => {
                self.judge(host, assessment, from)
            }
            _ => None,
        }
    }

    fn judge(&mut self, host: &Host, assessment: &Assessment, from: MonoNs) -> Option<End> {
        if became_unresponsive(host, self.opened, |id| self.concerns(id)) {
            return None;
        }
        let config = &host.config.trial;
        let look = look_due(host.now.ms_since(from) + TICK_SLACK_MS, self.looks, config);
        let turned: BTreeSet<GuestId> = self.decision.changes.iter().map(|step| step.guest).collect();
        let verdict = match self.family.kind {
            Kind::Tried(tried) => {
                tried.custom_verdict(&self.before.work(assessment, &turned, from, host.now))
            }
            Kind::Lent(lent) => Some(lent.check_harmless(host, &self.decision.changes)),
        };
        if let Some(verdict) = verdict {
            let helps = self.helps(host, assessment, from, look?);
            self.looks += 1;
            return match (verdict, helps) {
                (Err(summary), _) => Some(End::failed(format!("it does not help: {summary}"))),
                (Ok(summary), Judgement::Revert) => Some(self.no_help(&summary)),
                (Ok(_), Judgement::Undecided) => None,
                (Ok(summary), Judgement::Keep) => {
                    self.accepted = true;
                    Some(End::Keep(summary))
                }
            };
        }
        let floor = self.before.floor(host, assessment, from);
        if let Floor::Starving(harm) = floor {
            return Some(End::failed(harm));
        }
        let last_look = look?;
        let criteria = Criteria {
            undoes: self.undoes,
            floors_restored: floor == Floor::Kept
                && self.restores_floors
                && self.before.floors_restored(host, assessment, from),
            ..criteria(host, last_look)
        };
        let after = self.before.objective(assessment, from, host.now);
        let [before, after] = adjust_for_transients(&self.before.ticks, &after);
        let Some((judgement, evidence)) = judge(&before, &after, &criteria) else {
            return last_look.then(|| End::interrupted("nothing could be measured after the change"));
        };
        self.looks += 1;
        let (before, after) = evidence.objective();
        (self.decision.before, self.decision.after) = (Some(before), Some(after));
        for guest in &mut self.decision.guests {
            guest.after = self.before.speed(assessment, guest.guest, from, host.now);
        }
        self.gain = Some((evidence.gain, evidence.error()));
        let summary = self.before.summary(host, assessment, from, &evidence);
        match (floor, judgement, self.helps(host, assessment, from, last_look)) {
            (Floor::Broken(harm), ..) if !self.undoes => Some(End::failed(format!("{harm}; {summary}"))),
            (Floor::Doubtful(harm), Judgement::Keep, _) if !self.undoes => {
                last_look.then(|| End::failed(format!("{harm}; {summary}")))
            }
            (_, Judgement::Revert, _) => Some(End::failed(format!("no gain beyond the noise: {summary}"))),
            (_, _, Judgement::Revert) => Some(self.no_help(&summary)),
            (_, Judgement::Keep, Judgement::Keep) if criteria.floors_restored => {
                Some(End::Keep(format!("guests are back at their floors; {summary}")))
            }
            (_, Judgement::Keep, Judgement::Keep) => Some(End::Keep(summary)),
            _ => None,
        }
    }

    /// Whether the guest that the plan was made for does more of its own work. What its neighbours gain does not count: they gain
    /// from anything that slows it. Loans, and plans that only undo others, are not made for a gain.
    fn helps(&self, host: &Host, assessment: &Assessment, from: MonoNs, last_look: bool) -> Judgement {
        if self.undoes || self.family.lent().is_some() {
            return Judgement::Keep;
        }
        let work = self.before.own_work(assessment, self.decision.guest, from, host.now);
        let judged = work.and_then(|[before, after]| judge(&before, &after, &criteria(host, last_look)));
        let unmeasured = if last_look { Judgement::Revert } else { Judgement::Undecided };
        judged.map_or(unmeasured, |(judgement, _)| judgement)
    }

    fn no_help(&self, summary: &str) -> End {
        End::failed(format!(
            "no gain beyond the noise for {}, which it was for: {summary}",
            self.decision.guest_name
        ))
    }

    /// Checks whether a recently kept decision has pushed a guest below its floor, in which case it is reverted at
    /// once.
    fn watch(&mut self, host: &Host, assessment: &Assessment, since: MonoNs, silent: MonoNs) -> Option<End> {
        let is_silent = became_unresponsive(host, since, |id| self.concerns(id));
        let silent = if is_silent { host.now } else { silent };
        self.phase = Phase::Watched { since, silent };
        // Wait for a full window after another trial or an unresponsive guest.
        let start = host.now.before_ms(WATCH_WINDOW_MS);
        if start < since.max(silent).max(super::assessment::stable_since(host)) {
            return None;
        }
        match self.before.floor(host, assessment, start) {
            Floor::Kept | Floor::Doubtful(_) => None,
            Floor::Broken(harm) | Floor::Starving(harm) => Some(End::failed(harm)),
        }
    }

    /// Whether the watch has expired or the load has changed.
    pub(super) fn is_over(&self, host: &Host) -> bool {
        let Phase::Watched { since, .. } = self.phase else { return false };
        host.now.ms_since(since) > WATCH_MS || host.profile != self.decision.profile
    }
}

/// The configured criteria for a gain.
fn criteria(host: &Host, last_look: bool) -> Criteria {
    Criteria {
        tick_ms: host.tick_ms(),
        min_gain: host.config.arbiter.min_gain_pct / 100.0,
        confidence: host.config.trial.confidence_pct / 100.0,
        last_look,
        undoes: false,
        floors_restored: false,
    }
}

/// A reverted decision that will be recorded once its knobs are restored.
#[derive(Clone, Debug)]
pub(super) struct Closing {
    pub(super) decision: Decision,
    pub(super) blame: Blame,
    pub(super) gain: Option<(f64, f64)>,
}

/// The decisions that the engine still tracks.
#[derive(Clone, Default)]
pub(super) struct Trials {
    pub(super) open: Vec<Trial>,
    /// The latest kept decision, while it is being watched for harm.
    pub(super) watched: Option<Trial>,
    pub(super) closing: Vec<Closing>,
    /// Kept decisions of which a knob is still held, so that a `restore` can close them.
    pub(super) kept: BTreeMap<DecisionId, Decision>,
}

impl Trials {
    /// The resources that have an open trial.
    pub(super) fn resources(&self) -> Vec<&'static str> {
        self.open.iter().map(|trial| trial.family.resource).collect()
    }

    /// Whether an open trial affects one of these guests.
    pub(super) fn affect_any(&self, guests: &BTreeSet<GuestId>) -> bool {
        self.open.iter().any(|trial| !trial.affects.is_disjoint(guests))
    }
}
