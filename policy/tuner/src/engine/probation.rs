//! Keeps every kept change on probation: it is lifted for a block now and then, and reverted when it no longer helps or somebody suffers.
//!
//! Decisions that turn the same knob are on probation together, and are lifted to the knobs' originals. A *check* is one pair of blocks.
//! Checks come at random times; after a suspicious one, or when the load changes, they come as fast as the allowed time permits.

mod check;

use super::blocks::{Arm, Blocks, chance};
use super::core::Core;
use super::gains::Outcomes;
use super::trials::{Blame, Trials};
use super::verdict::{Aim, Case, Ruling};
use super::work::{Compared, Subjects, gainers, revise};
use crate::decision::{BEFORE_THAT, Decision, DecisionId, Effect, Step, Verdict};
use crate::family::{Family, Spec};
use crate::host::{Guest, Host};
use crate::knob::Knob;
use crate::model::Baseline;
use crate::propose::{CROWD, STALLING, may_spin, stalled};
use crate::trial::{FIRST_PAIRS, max_pairs};
use check::Check;
use std::collections::{BTreeMap, BTreeSet};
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
struct Probation {
    /// The decisions, oldest first.
    decisions: Vec<DecisionId>,
    family: &'static Spec,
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
    tallies: Outcomes,
}

impl Probation {
    /// Whether the change is off for a block.
    fn is_lifted(&self) -> bool {
        self.check.as_ref().is_some_and(|check| check.blocks.arm == Arm::Off)
    }

    /// The blocks of a check in progress, and the guests that it affects.
    fn checking(&self) -> Option<(&Blocks, &BTreeSet<GuestId>)> {
        self.check.as_ref().map(|check| (&check.blocks, &check.affects))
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
        core: &Core,
        newest: &Decision,
        compared: Compared,
    ) -> Option<(String, Option<(f64, f64)>)> {
        let host = &core.host;
        let most = max_pairs(&host.config.trial);
        self.compared.push(compared);
        revise(host, &mut self.compared);
        self.tallies.add(&self.compared[self.compared.len() - 1]);
        self.compared.drain(..self.compared.len().saturating_sub(most));
        let aim = if core.families.recipe(&newest.recipe).saves_energy { Aim::Energy } else { Aim::Gain };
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

    /// Drops the earlier decisions of which nothing is in force. The journal still calls one kept whose guests have rebooted, so after
    /// a start it shares a probation with the one that turned the same knobs anew.
    fn forget_outlived(&mut self, core: &Core, trials: &Trials) {
        let changes = |id: &DecisionId| trials.kept.get(id).map_or(&[][..], |it| &it.changes);
        let is_gone = |step: &Step, later: &[DecisionId]| {
            let is_unread = core.host.guests.get(&step.guest).is_some_and(|it| !it.knobs.is_known());
            let is_anew = |it: &Step| (it.guest, it.knob, &it.from) == (step.guest, step.knob, &step.from);
            !is_unread && (core.host.held(step).is_none() || later.iter().flat_map(changes).any(is_anew))
        };
        for i in (1..self.decisions.len()).rev() {
            if changes(&self.decisions[i - 1]).iter().all(|step| is_gone(step, &self.decisions[i..])) {
                self.decisions.remove(i - 1);
            }
        }
    }

    /// Dismisses the change, and has its recipe back off. It is the present load that it does not suit.
    fn fail(&mut self, core: &mut Core, trials: &mut Trials, why: &str, worth: Option<(f64, f64)>) {
        if let Some(newest) = self.decisions.last().and_then(|id| trials.kept.get(id)) {
            let Core { host, chooser, log, .. } = core;
            let lesson = chooser.knowledge.learn(
                &host.profile,
                &newest.recipe,
                false,
                worth,
                (host.now, log.wall),
                &host.config.arbiter,
            );
            log.effects.push(Effect::Learn(lesson));
        }
        self.dismiss(core, trials, why);
    }

    /// Reverts the decisions, newest first, down to the knobs' originals.
    fn dismiss(&mut self, core: &mut Core, trials: &mut Trials, why: &str) {
        // The knobs that are lifted stay where they are, and so does what stands in for them.
        self.check = None;
        for id in self.decisions.iter().rev() {
            let Some(decision) = trials.kept.remove(id) else { continue };
            let outcome = format!("reverted on probation: {why}{BEFORE_THAT}{}", decision.outcome);
            let steps = decision.changes.clone();
            trials.revert(core, decision, &outcome, Blame::Nothing, None);
            for step in steps.iter().rev() {
                let guest = core.host.guests.get(&step.guest);
                let original = guest.filter(|it| !it.from_rules.knobs.contains_key(&step.knob));
                if let Some(original) = original.and_then(|guest| guest.knobs.original(step.knob)).cloned() {
                    core.ledger.put_back(&mut core.host, step.guest, step.knob, &original);
                }
            }
        }
        trials.finish_closing(core);
    }
}

/// What the rounds of jobs have taken for themselves.
#[derive(Default)]
pub(super) struct Claims {
    /// The guests that are kept free for a job's trial or check.
    pub(super) guests: BTreeSet<GuestId>,
    /// The decisions that all hosts of a job check together, each with whether a check is due.
    pub(super) decisions: BTreeMap<DecisionId, bool>,
}

impl Claims {
    /// Asks for a check by all hosts. Returns `false` if the decision is not a job's.
    fn ask_for_check(&mut self, id: DecisionId) -> bool {
        self.decisions.get_mut(&id).map(|is_due| *is_due = true).is_some()
    }
}

/// The probations of all kept changes.
#[derive(Default)]
pub(super) struct Probations {
    all: Vec<Probation>,
    /// Knobs whose lift is over, and which go back in force as soon as their guests may be tuned.
    lifted: Vec<(GuestId, Knob)>,
}

impl Probations {
    /// The blocks of each open trial and check, with the guests that it affects.
    pub(super) fn measured<'a>(
        &'a self,
        trials: &'a Trials,
    ) -> impl Iterator<Item = (&'a Blocks, &'a BTreeSet<GuestId>)> {
        trials.measured().chain(self.all.iter().filter_map(Probation::checking))
    }

    fn is_taken(&self, trials: &Trials, jobs: &Claims, guest: GuestId) -> bool {
        jobs.guests.contains(&guest) || self.measured(trials).any(|(_, guests)| guests.contains(&guest))
    }

    /// Whether a change of this family that affects the guest is lifted.
    pub(super) fn lifts(&self, family: &Spec, guest: GuestId) -> bool {
        let lifted = self.all.iter().filter(|it| it.family.name == family.name && it.is_lifted());
        lifted.filter_map(Probation::checking).any(|(_, guests)| guests.contains(&guest))
    }

    /// The tallies of the kept changes and then of the tried ones, each with whether the change is on.
    pub(super) fn outcomes<'a>(&'a mut self, trials: &'a mut Trials) -> Vec<(bool, &'a mut Outcomes)> {
        let kept = self.all.iter_mut().map(|it| (!it.is_lifted(), &mut it.tallies));
        kept.chain(trials.open.iter_mut().map(|it| (it.blocks.arm == Arm::On, &mut it.tallies))).collect()
    }

    /// Has the next checks planned anew, because the configuration has changed.
    pub(super) fn replan(&mut self) {
        self.all.iter_mut().for_each(|it| it.due = None);
    }

    /// Admits the decisions that have been kept since the last call.
    pub(super) fn admit_kept(&mut self, core: &mut Core, trials: &mut Trials) {
        for (id, tallies) in std::mem::take(&mut trials.newly_kept) {
            self.admit(core, trials, id, tallies);
        }
    }

    /// Puts a kept decision on probation, together with those that share a knob with it. `tallies` are those of its trial.
    fn admit(&mut self, core: &mut Core, trials: &Trials, id: DecisionId, mut tallies: Outcomes) {
        let kept = &trials.kept;
        let Some(decision) = kept.get(&id).filter(|it| !core.families.recipe(&it.recipe).is_computed) else {
            return;
        };
        let Some(family) =
            core.families.named(decision.knob).map(Family::spec).filter(|it| it.tried().is_some())
        else {
            return;
        };
        let knobs: BTreeSet<_> = decision.changes.iter().map(|step| (step.guest, step.knob)).collect();
        let shares = |it: &mut Probation| {
            let mut steps = it.decisions.iter().filter_map(|id| kept.get(id)).flat_map(|it| &it.changes);
            steps.any(|step| {
                let is_tied = |(guest, knob): &(GuestId, Knob)| {
                    *guest == step.guest && core.families.are_coupled(*knob, step.knob)
                };
                knobs.contains(&(step.guest, step.knob))
                    || (family.borrows == Some(step.knob) && knobs.iter().any(is_tied))
            })
        };
        let earlier: Vec<Probation> = self.all.extract_if(.., shares).collect();
        let mut decisions: Vec<DecisionId> =
            earlier.iter().flat_map(|it| it.decisions.clone()).chain([id]).collect();
        decisions.sort_unstable();
        decisions.dedup();
        let lift_ms =
            Blocks::new(&core.host, family, core.families.recipe(&decision.recipe), Subjects::new(), Arm::On)
                .length_ms(&core.host);
        for mut it in earlier {
            self.end_check(core, &mut it);
            core.accounts.book(&it.tallies);
            tallies.include(&it.tallies);
        }
        let now = core.host.now;
        self.all.push(Probation {
            decisions,
            family,
            since: MonoNs::default(),
            due: None,
            credit_ms: 0.0,
            lift_ms: lift_ms as f64,
            compared: Vec::new(),
            doubtful: 0,
            load: (core.host.profile.clone(), false),
            modelled: now,
            checked: now.after_ms(NEW_HABIT_MS),
            needed: now,
            check: None,
            tallies,
        });
    }

    /// Whether probation will find out if the knob of this step should go back.
    pub(super) fn covers(&self, core: &Core, trials: &Trials, step: &Step) -> bool {
        let mut steps = self.decisions(trials).flat_map(|it| &it.changes);
        core.host.config.trial.probation_pct > 0.0
            && steps.any(|it| (it.guest, it.knob) == (step.guest, step.knob))
    }

    /// Advances every probation by one tick of `dt_s` seconds; `None` after a gap.
    pub(super) fn step(
        &mut self,
        core: &mut Core,
        trials: &mut Trials,
        jobs: &mut Claims,
        dt_s: Option<f64>,
    ) {
        let config = &core.host.config;
        let part = config.trial.probation_pct / 100.0;
        let may = config.mode == Mode::Enforce && !core.paused && part > 0.0;
        // Each in turn is out of the list, which thus holds the others.
        for _ in 0..self.all.len() {
            let mut it = self.all.remove(0);
            if it.decisions.iter().any(|id| !trials.kept.contains_key(id)) {
                self.end_check(core, &mut it);
                it.decisions.retain(|id| trials.kept.contains_key(id));
                core.accounts.book(&std::mem::take(&mut it.tallies));
                (it.compared, it.doubtful) = (Vec::new(), 0);
            }
            let stays = match dt_s.filter(|_| may) {
                _ if it.decisions.is_empty() => false,
                Some(dt_s) => {
                    it.credit_ms = (it.credit_ms + CREDITED * part * dt_s * 1e3).min(MAX_CREDIT * it.lift_ms);
                    self.step_one(core, trials, jobs, &mut it)
                }
                None => {
                    self.end_check(core, &mut it);
                    (it.since, it.needed, it.due) = (core.host.now, core.host.now, None);
                    true
                }
            };
            if stays {
                self.all.push(it);
            } else {
                self.end_check(core, &mut it);
                core.accounts.book(&it.tallies);
            }
        }
        self.resume_lifted(core);
        for guest in core.host.guests.values_mut() {
            guest.granted = self.granted(guest.id) - 1.0;
        }
    }

    /// The guest's speed with the changes in the list that help it, over that without them.
    fn granted(&self, guest: GuestId) -> f64 {
        self.all.iter().map(|it| it.tallies.granted(guest)).product()
    }

    /// Returns whether the change is still in force.
    fn step_one(
        &mut self,
        core: &mut Core,
        trials: &mut Trials,
        jobs: &mut Claims,
        it: &mut Probation,
    ) -> bool {
        if it.check.is_some() {
            return self.step_check(core, trials, it);
        }
        if it.due.is_none() {
            it.plan_next(&core.host);
        }
        if core.host.now >= it.modelled.after_ms(MODEL_MS) {
            it.forget_outlived(core, trials);
        }
        let host = &core.host;
        let decisions: Vec<&Decision> = it.decisions.iter().filter_map(|id| trials.kept.get(id)).collect();
        let changed =
            || decisions.iter().flat_map(|it| &it.changes).filter_map(|step| host.guests.get(&step.guest));
        let is_unread = changed().any(|guest| !guest.knobs.is_known());
        if !is_unread && decisions.iter().flat_map(|it| &it.changes).all(|step| host.held(step).is_none()) {
            return false;
        }
        if is_unread || decisions.iter().any(|it| is_needed(core, it)) {
            it.needed = host.now;
        } else {
            let is_over = host.now.ms_since(it.needed) >= IDLE_MAX_MS
                && !changed().any(|it| self.is_taken(trials, jobs, it.id));
            if is_over {
                it.dismiss(core, trials, "the guests that it was for no longer work");
            }
            return !is_over;
        }
        if host.now.ms_since(it.since) < 2 * host.config.identify.window_ms {
            (it.load.0, it.checked) = (host.profile.clone(), host.now.after_ms(NEW_HABIT_MS));
        }
        let is_new = |guest: &Guest| guest.current_habit.changed > Some(it.checked);
        let is_below = is_payer_below(core, &decisions);
        let is_new_load = host.profile != it.load.0
            && host.now.ms_since(core.assessment.profile_since) >= host.config.trial.before_ms;
        let is_alarmed = is_new_load || (is_below && !it.load.1) || changed().any(is_new);
        if host.now >= it.modelled.after_ms(MODEL_MS)
            && !changed().any(|it| self.is_taken(trials, jobs, it.id))
        {
            it.modelled = host.now;
            let objection = model_objection(core, it.family, &decisions);
            // Among many guests some load is always changing. The model also vets the next plan, so that need not wait.
            if let Some(why) = objection.as_ref().filter(|_| host.score.terms.len() >= CROWD) {
                it.dismiss(core, trials, why);
                return false;
            }
            if let Some(why) = objection.or_else(|| it.overdraws(host, &decisions)) {
                it.fail(core, trials, &why, None);
                return false;
            }
        }
        it.load.1 &= is_below;
        let is_due =
            it.is_due(host, is_alarmed) && trials.closing.is_empty() && !core.ledger.is_turning(host);
        if is_due && !it.decisions.iter().any(|id| jobs.ask_for_check(*id)) {
            self.begin_check(core, trials, jobs, it, None);
        }
        true
    }

    /// The decisions that are on probation.
    pub(super) fn decisions<'t>(&self, trials: &'t Trials) -> impl Iterator<Item = &'t Decision> {
        self.all.iter().flat_map(|it| &it.decisions).filter_map(|id| trials.kept.get(id))
    }

    /// Reverts a kept decision, with those that share its probation.
    pub(super) fn dismiss(&mut self, core: &mut Core, trials: &mut Trials, id: DecisionId, why: &str) {
        if let Some(at) = self.all.iter().position(|it| it.decisions.contains(&id)) {
            let mut it = self.all.remove(at);
            it.dismiss(core, trials, why);
            core.accounts.book(&it.tallies);
        }
    }
}

/// Whether a decision saves energy, or one of the guests that it is for works.
fn is_needed(core: &Core, decision: &Decision) -> bool {
    let host = &core.host;
    let works = |id: GuestId| host.guests.get(&id).is_some_and(|it| host.is_present(it) && it.is_counted());
    core.families.recipe(&decision.recipe).saves_energy
        || works(decision.guest)
        || gainers(host, core.families, decision).into_iter().any(works)
}

/// Whether a guest that these decisions are not for is among those that have long been below their floors. An accepted decision has
/// its family's goal instead of floors.
fn is_payer_below(core: &Core, decisions: &[&Decision]) -> bool {
    let is_for =
        || decisions.iter().flat_map(|it| gainers(&core.host, core.families, it)).collect::<BTreeSet<_>>();
    core.chooser.is_long_below(core.host.now)
        && decisions.iter().any(|it| it.verdict != Verdict::Accepted)
        && !core.host.score.below().map(|it| it.guest).collect::<BTreeSet<_>>().is_subset(&is_for())
}

/// Says so if, under the present load, the model expects the change to cost a guest that may be spinning, or pins to leave one of many
/// guests too little. Either would lose too much until a check could show it.
fn model_objection(core: &Core, family: &Spec, decisions: &[&Decision]) -> Option<String> {
    let host = &core.host;
    let may_stall = !family.coschedules && host.present().any(Guest::may_spin);
    let pins = family.moves_threads
        && host.score.terms.len() >= CROWD
        && decisions.iter().any(|it| !core.families.recipe(&it.recipe).is_fitted);
    if !may_stall && !pins {
        return None;
    }
    let undone = |step: &Step| Some(Step { to: host.held(step)?.original.clone(), ..step.clone() });
    let back: Vec<Step> = decisions.iter().flat_map(|it| &it.changes).filter_map(undone).collect();
    let baseline = Baseline::of(host, core.families);
    if pins && let Some(guest) = baseline.kept_short(host, &back) {
        return Some(format!("under the present load it leaves {} less than it is entitled to", guest.name));
    }
    let without = may_stall.then(|| baseline.predict(host, &back))??;
    let guest = stalled(host, &without.score, &host.score, STALLING_KEPT)?;
    Some(format!("it takes CPU time from {}, whose vCPUs {}", guest.name, may_spin(host, guest)))
}
