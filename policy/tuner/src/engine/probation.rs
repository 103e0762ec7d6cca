//! Keeps every kept change on probation: it is lifted for a block now and then, and reverted when it no longer helps or somebody suffers.
//!
//! Decisions that turn the same knob are on probation together, and are lifted to the knobs' originals. A *check* is one pair of blocks.
//! Checks come at random times; after a suspicious one, or when the load changes, they come as fast as the allowed time permits.

mod check;

use super::Engine;
use super::blocks::{Arm, Blocks, Compared, chance};
use super::gains::Outcomes;
use super::trials::Blame;
use super::verdict::{Aim, Case, Ruling};
use super::work::{Subjects, gainers, saves_energy};
use crate::decision::{BEFORE_THAT, Decision, DecisionId, Step, Verdict};
use crate::family::{Family, Spec, gang};
use crate::host::{Guest, Host};
use crate::model::Baseline;
use crate::propose::{STALLING, may_spin, stalled};
use crate::trial::{FIRST_PAIRS, max_pairs};
use check::Check;
use std::collections::BTreeSet;
use trimtab_base::mode::Mode;
use trimtab_base::units::{GuestId, MonoNs};

/// The parts of `probation_pct` that become credit, and that regular checks use. The difference is saved for doubts.
const CREDITED: f64 = 0.8;
const REGULAR: f64 = 0.6;
/// The credit that can be saved, in lifts.
const MAX_CREDIT: f64 = 20.0;
/// A change is reverted when those that it is for have all been idle for this long.
const IDLE_MAX_MS: u64 = 20_000;
/// For this long after it was kept, a guest's new habit is taken for the effect of the change.
const NEW_HABIT_MS: u64 = 30_000;
/// How often the model is asked whether a change stalls a guest, and the loss that it may expect: more than would have ruled out a trial.
const MODEL_MS: u64 = 10_000;
const STALLING_KEPT: f64 = 2.0 * STALLING;
/// A change that costs a guest which is owed this part of its work goes without a further check.
const COSTLY: f64 = 0.05;

/// The probation of one decision, or of several that share knobs.
#[derive(Clone)]
pub(super) struct Probation {
    /// The decisions, oldest first.
    decisions: Vec<DecisionId>,
    pub(super) family: &'static Spec,
    /// When the engine began to look after it, after a start or a pause.
    since: MonoNs,
    /// When the next regular check is due; `None` until the first has been planned.
    due: Option<MonoNs>,
    /// The time for which it may still be lifted; below 0 after an advance.
    credit_ms: f64,
    /// How long a lift takes.
    lift_ms: f64,
    /// The latest pairs, of which the last `doubtful` ones decide a doubt.
    compared: Vec<Compared>,
    doubtful: usize,
    /// The load at the last check: its profile, and whether guests had long been below their floors.
    load: (String, bool),
    /// Habits that have changed after this time are news.
    checked: MonoNs,
    /// When the model was last asked about it.
    modelled: MonoNs,
    /// When one of those that it is for last worked.
    needed: MonoNs,
    check: Option<Check>,
    pub(super) tallies: Outcomes,
}

impl Probation {
    /// Whether the change is off for a block.
    pub(super) fn is_lifted(&self) -> bool {
        self.check.as_ref().is_some_and(|check| check.blocks.arm == Arm::Off)
    }

    /// The blocks of a check in progress, and the guests that it affects.
    pub(super) fn checking(&self) -> Option<(&Blocks, &BTreeSet<GuestId>)> {
        self.check.as_ref().map(|check| (&check.blocks, &check.affects))
    }

    /// Has the next check planned anew, because the configuration has changed.
    pub(super) fn replan(&mut self) {
        self.due = None;
    }

    fn plan_next(&mut self, host: &Host) {
        let part = REGULAR * host.config.trial.probation_pct / 100.0;
        let pause_ms = self.lift_ms / part * (0.5 + chance(host.now, self.decisions[0]));
        self.due = Some(host.now.after_ms(pause_ms as u64));
    }

    /// Whether a check may begin. A doubt gets an advance of as many lifts as a verdict needs.
    fn is_due(&self, host: &Host, is_alarmed: bool) -> bool {
        let advance = FIRST_PAIRS as f64 * self.lift_ms;
        if self.doubtful > 0 {
            return self.credit_ms + advance >= self.lift_ms;
        }
        self.credit_ms >= 0.0 && (is_alarmed || self.due <= Some(host.now))
    }

    /// Says so if the change costs a guest that is owed, and whose account proves a loss. Checks would take long to prove it again.
    /// An accepted decision has its family's goal instead.
    fn overdraws(&self, host: &Host, decisions: &[&Decision]) -> Option<String> {
        let has_lost = |guest: &&Guest| guest.is_owed && guest.gain.is_some_and(|gain| gain.high < 0.0);
        let guest = host.present().filter(has_lost).find(|guest| self.tallies.loss(guest) > COSTLY)?;
        let loss = 100.0 * self.tallies.loss(guest);
        let why = format!("it costs {} {loss:.0} %, which has paid enough for others", guest.name);
        decisions.iter().any(|it| it.verdict != Verdict::Accepted).then_some(why)
    }

    /// Adds a pair, and returns why the change has to go, if so, and what it is worth.
    fn judge(
        &mut self,
        host: &Host,
        newest: &Decision,
        compared: Compared,
    ) -> Option<(String, Option<(f64, f64)>)> {
        let most = max_pairs(&host.config.trial);
        self.tallies.add(&compared);
        self.compared.push(compared);
        self.compared.drain(..self.compared.len().saturating_sub(most));
        let aim = if saves_energy(newest) { Aim::Energy } else { Aim::Gain };
        let last = |count: usize| {
            let compared = &self.compared[self.compared.len().saturating_sub(count)..];
            Case { host, family: self.family, aim, beneficiary: &newest.guest_name, was_kept: true, compared }
        };
        let failed = |why: String, case: Case<'_>| Some((format!("{why}: {}", case.summary()), case.worth()));
        // A small loss shows only over many checks.
        if self.compared.len() >= most
            && let Ruling::Revert(why) = last(most).look(false)
            && last(FIRST_PAIRS).is_suspicious()
        {
            return failed(why, last(most));
        }
        if self.doubtful > 0 || last(1).is_suspicious() {
            self.doubtful += 1;
        }
        if self.doubtful < FIRST_PAIRS {
            return None;
        }
        match last(self.doubtful).look(self.doubtful >= most) {
            Ruling::Revert(why) => return failed(why, last(self.doubtful)),
            Ruling::Keep => self.doubtful = 0,
            Ruling::Undecided => {}
        }
        None
    }
}

impl Engine {
    /// Puts a kept decision on probation, together with those that share a knob with it. `tallies` are those of its trial.
    pub(super) fn admit(&mut self, id: DecisionId, mut tallies: Outcomes) {
        let kept = &self.trials.kept;
        let Some(decision) = kept.get(&id) else { return };
        let Some(family) =
            self.families.named(decision.knob).map(Family::spec).filter(|it| it.tried().is_some())
        else {
            return;
        };
        let knobs: BTreeSet<_> = decision.changes.iter().map(|step| (step.guest, step.knob)).collect();
        let shares = |it: &mut Probation| {
            let mut steps = it.decisions.iter().filter_map(|id| kept.get(id)).flat_map(|it| &it.changes);
            steps.any(|step| knobs.contains(&(step.guest, step.knob)))
        };
        let earlier: Vec<Probation> = self.probations.extract_if(.., shares).collect();
        let mut decisions: Vec<DecisionId> =
            earlier.iter().flat_map(|it| it.decisions.clone()).chain([id]).collect();
        decisions.sort_unstable();
        let lift_ms =
            Blocks::new(&self.host, family, &decision.recipe, Subjects::new(), Arm::On).length_ms(&self.host);
        for mut it in earlier {
            self.end_check(&mut it);
            self.book(&it.tallies);
            tallies.include(&it.tallies);
        }
        let now = self.host.now;
        self.probations.push(Probation {
            decisions,
            family,
            since: MonoNs::default(),
            due: None,
            credit_ms: 0.0,
            lift_ms: lift_ms as f64,
            compared: Vec::new(),
            doubtful: 0,
            load: (self.host.profile.clone(), false),
            modelled: now,
            checked: now.after_ms(NEW_HABIT_MS),
            needed: now,
            check: None,
            tallies,
        });
    }

    /// Whether a guest that these decisions are not for is among those that have long been below their floors. An accepted decision has
    /// its family's goal instead of floors.
    fn is_payer_below(&self, decisions: &[&Decision]) -> bool {
        let is_for = || decisions.iter().flat_map(|it| gainers(&self.host, it)).collect::<BTreeSet<_>>();
        self.chooser.is_long_below(self.host.now)
            && decisions.iter().any(|it| it.verdict != Verdict::Accepted)
            && !self.host.score.below().map(|it| it.guest).collect::<BTreeSet<_>>().is_subset(&is_for())
    }

    /// Says so if the model expects the change to cost a guest that may be spinning. It would lose too much until a check could show it.
    fn stalls(&self, family: &Spec, decisions: &[&Decision]) -> Option<String> {
        let host = &self.host;
        if family.name == gang::SPEC.name || !host.present().any(Guest::may_spin) {
            return None;
        }
        let undone = |step: &Step| Some(Step { to: host.held(step)?.original.clone(), ..step.clone() });
        let back: Vec<Step> = decisions.iter().flat_map(|it| &it.changes).filter_map(undone).collect();
        let without = Baseline::of(host, self.families).predict(host, &back)?;
        let guest = stalled(host, &without.score, &host.score, STALLING_KEPT)?;
        Some(format!("it takes CPU time from {}, whose vCPUs {}", guest.name, may_spin(guest)))
    }

    /// Whether probation will find out if the knob of this step should go back.
    pub(super) fn is_on_probation(&self, step: &Step) -> bool {
        let mut steps = self.on_probation().flat_map(|it| &it.changes);
        self.host.config.trial.probation_pct > 0.0
            && steps.any(|it| (it.guest, it.knob) == (step.guest, step.knob))
    }

    /// Advances every probation by one tick of `dt_s` seconds; `None` after a gap.
    pub(super) fn step_probations(&mut self, dt_s: Option<f64>) {
        let config = &self.host.config;
        let part = config.trial.probation_pct / 100.0;
        let may = config.mode == Mode::Enforce && !self.paused && part > 0.0;
        // Each in turn is out of the list, which thus holds the others.
        for _ in 0..self.probations.len() {
            let mut it = self.probations.remove(0);
            let count = it.decisions.len();
            it.decisions.retain(|id| self.trials.kept.contains_key(id));
            if it.decisions.len() < count {
                self.end_check(&mut it);
                self.book(&std::mem::take(&mut it.tallies));
                (it.compared, it.doubtful) = (Vec::new(), 0);
            }
            let stays = match dt_s.filter(|_| may) {
                _ if it.decisions.is_empty() => false,
                Some(dt_s) => {
                    it.credit_ms = (it.credit_ms + CREDITED * part * dt_s * 1e3).min(MAX_CREDIT * it.lift_ms);
                    self.step_probation(&mut it)
                }
                None => {
                    self.end_check(&mut it);
                    (it.since, it.needed, it.due) = (self.host.now, self.host.now, None);
                    true
                }
            };
            if stays {
                self.probations.push(it);
            } else {
                self.end_check(&mut it);
                self.book(&it.tallies);
            }
        }
        self.resume_lifted();
    }

    /// Returns whether the change is still in force.
    fn step_probation(&mut self, it: &mut Probation) -> bool {
        if it.check.is_some() {
            return self.step_check(it);
        }
        if it.due.is_none() {
            it.plan_next(&self.host);
        }
        if self.host.now >= it.modelled.after_ms(MODEL_MS) {
            self.forget_outlived(it);
        }
        let host = &self.host;
        let decisions: Vec<&Decision> =
            it.decisions.iter().filter_map(|id| self.trials.kept.get(id)).collect();
        let changed =
            || decisions.iter().flat_map(|it| &it.changes).filter_map(|step| host.guests.get(&step.guest));
        let is_unread = changed().any(|guest| !guest.knobs.is_known());
        if !is_unread && decisions.iter().flat_map(|it| &it.changes).all(|step| host.held(step).is_none()) {
            return false;
        }
        let works =
            |id: GuestId| host.guests.get(&id).is_some_and(|it| host.is_present(it) && it.is_counted());
        let is_needed =
            |it: &&Decision| saves_energy(it) || works(it.guest) || gainers(host, it).into_iter().any(works);
        if is_unread || decisions.iter().any(is_needed) {
            it.needed = host.now;
        } else {
            let is_over =
                host.now.ms_since(it.needed) >= IDLE_MAX_MS && !changed().any(|it| self.is_taken(it.id));
            if is_over {
                self.dismiss(it, "the guests that it was for no longer work");
            }
            return !is_over;
        }
        if host.now.ms_since(it.since) < 2 * host.config.identify.window_ms {
            (it.load.0, it.checked) = (host.profile.clone(), host.now.after_ms(NEW_HABIT_MS));
        }
        let is_new = |guest: &Guest| guest.current_habit.changed > Some(it.checked);
        let is_below = self.is_payer_below(&decisions);
        let is_new_load = host.profile != it.load.0
            && host.now.ms_since(self.assessment.profile_since) >= host.config.trial.before_ms;
        let is_alarmed = is_new_load || (is_below && !it.load.1) || changed().any(is_new);
        if host.now >= it.modelled.after_ms(MODEL_MS) && !changed().any(|it| self.is_taken(it.id)) {
            it.modelled = host.now;
            if let Some(why) = self.stalls(it.family, &decisions).or_else(|| it.overdraws(host, &decisions)) {
                self.dismiss(it, &why);
                return false;
            }
        }
        it.load.1 &= is_below;
        let is_due =
            it.is_due(host, is_alarmed) && self.trials.closing.is_empty() && !self.ledger.is_turning(host);
        if is_due && !it.decisions.iter().any(|id| self.jobs.ask_for_check(*id)) {
            self.begin_check(it, None);
        }
        true
    }

    /// Drops the earlier decisions of which nothing is in force. The journal still calls one kept whose guests have rebooted, so after
    /// a start it shares a probation with the one that turned the same knobs anew.
    fn forget_outlived(&self, it: &mut Probation) {
        let changes = |id: &DecisionId| self.trials.kept.get(id).map_or(&[][..], |it| &it.changes);
        let is_gone = |step: &Step, later: &[DecisionId]| {
            let is_unread = self.host.guests.get(&step.guest).is_some_and(|it| !it.knobs.is_known());
            let is_anew = |it: &Step| (it.guest, it.knob, &it.from) == (step.guest, step.knob, &step.from);
            !is_unread && (self.host.held(step).is_none() || later.iter().flat_map(changes).any(is_anew))
        };
        for i in (1..it.decisions.len()).rev() {
            if changes(&it.decisions[i - 1]).iter().all(|step| is_gone(step, &it.decisions[i..])) {
                it.decisions.remove(i - 1);
            }
        }
    }

    /// The decisions that are on probation.
    pub(super) fn on_probation(&self) -> impl Iterator<Item = &Decision> {
        self.probations.iter().flat_map(|it| &it.decisions).filter_map(|id| self.trials.kept.get(id))
    }

    /// Reverts a kept decision, with those that share its probation.
    pub(super) fn dismiss_decision(&mut self, id: DecisionId, why: &str) {
        if let Some(at) = self.probations.iter().position(|it| it.decisions.contains(&id)) {
            let mut it = self.probations.remove(at);
            self.dismiss(&mut it, why);
            self.book(&it.tallies);
        }
    }

    /// Reverts the decisions, newest first, down to the knobs' originals.
    fn dismiss(&mut self, it: &mut Probation, why: &str) {
        // The knobs that are lifted stay where they are, and so does what stands in for them.
        it.check = None;
        for id in it.decisions.iter().rev() {
            let Some(decision) = self.trials.kept.remove(id) else { continue };
            let outcome = format!("reverted on probation: {why}{BEFORE_THAT}{}", decision.outcome);
            let steps = decision.changes.clone();
            self.revert(decision, &outcome, Blame::Nothing, None);
            for step in steps.iter().rev() {
                let guest = self.host.guests.get(&step.guest);
                let original = guest.filter(|it| !it.from_rules.knobs.contains_key(&step.knob));
                if let Some(original) = original.and_then(|guest| guest.knobs.original(step.knob)).cloned() {
                    self.ledger.put_back(&mut self.host, step.guest, step.knob, &original);
                }
            }
        }
        self.finish_closing();
    }
}
