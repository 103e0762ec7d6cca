//! Keeps every kept change on probation: it is lifted for a block now and then, and reverted when it no longer helps or somebody suffers.
//!
//! Decisions that turn the same knob are on probation together, and are lifted to the knobs' originals. A *check* is one pair of blocks.
//! Checks come at random times; after a suspicious one, or when the load changes, they come as fast as the allowed time permits.

mod check;

use super::Core;
use super::blocks::{Arm, Blocks, chance};
use super::decisions::{Decisions, Kept};
use super::gains::Outcomes;
use super::verdict::{Aim, Case, Ruling};
use super::work::{Compared, Subjects, gainers, revise};
use super::{Blame, Key};
use crate::control::{Kind, Proof, service_cores};
use crate::decision::{Decision, DecisionId, Effect, Step, Verdict};
use crate::host::{Guest, Host};
use crate::knob::FamilyName;
use crate::model::Baseline;
use crate::reach;
use crate::reconcile::Wanted;
use crate::supervise::propose::{CROWD, STALLING, may_spin, stalled};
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
    ids: Vec<DecisionId>,
    /// The controller of the one that was admitted last.
    kind: Kind,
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

    /// Its decisions, oldest first.
    fn kept<'d>(&self, decisions: &'d Decisions) -> Vec<&'d Decision> {
        self.ids.iter().filter_map(|id| Some(&decisions.kept.get(id)?.decision)).collect()
    }

    fn plan_next(&mut self, host: &Host) {
        let part = REGULAR * host.config.trial.probation_pct / 100.0;
        let pause_ms = self.lift_ms / part * (0.5 + chance(host.now, self.ids[0]));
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
        decisions.iter().any(|decision| decision.verdict != Verdict::Accepted).then_some(why)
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
        let aim = if saves_energy(core, newest) { Aim::Energy } else { Aim::Gain };
        let last = |count: usize| {
            let compared = &self.compared[self.compared.len().saturating_sub(count)..];
            Case { host, kind: self.kind, aim, beneficiary: &newest.guest_name, was_kept: true, compared }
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

    /// Dismisses the change, and has its recipe back off. It is the present load that it does not suit.
    fn fail(&mut self, core: &mut Core, decisions: &mut Decisions, why: &str, worth: Option<(f64, f64)>) {
        if let Some(newest) = self.kept(decisions).last() {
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
        let kept = self.ids.iter().filter_map(|id| decisions.kept.get(id));
        kept.for_each(|kept| decisions.memory.refute(&kept.decision));
        self.dismiss(core, decisions, why);
    }

    /// Reverts the decisions, newest first, down to the knobs' originals.
    fn dismiss(&mut self, core: &mut Core, decisions: &mut Decisions, why: &str) {
        self.check = None;
        for id in self.ids.iter().rev() {
            if let Some(kept) = decisions.kept.get(id) {
                decisions.loose.retain(|key, _| !kept.wishes.contains_key(key));
            }
            decisions.withdraw(core, *id, "reverted on probation: ", why, Blame::Nothing);
        }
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
}

impl Probations {
    /// The blocks of each open trial and check, with the guests that it affects.
    pub(super) fn measured<'a>(
        &'a self,
        decisions: &'a Decisions,
    ) -> impl Iterator<Item = (&'a Blocks, &'a BTreeSet<GuestId>)> {
        let trials = decisions.open.iter().map(|trial| (&trial.blocks, &trial.affects));
        trials.chain(self.all.iter().filter_map(Probation::checking))
    }

    fn is_taken(&self, decisions: &Decisions, jobs: &Claims, guest: GuestId) -> bool {
        jobs.guests.contains(&guest) || self.measured(decisions).any(|(_, guests)| guests.contains(&guest))
    }

    /// Whether the knob is lifted, or a change of this family that affects its guest.
    pub(super) fn lifts(&self, family: FamilyName, key: Key) -> bool {
        self.all.iter().filter(|probation| probation.is_lifted()).any(|Probation { kind, check, .. }| {
            check.as_ref().is_some_and(|check| {
                (kind.family.name == family && check.affects.contains(&key.0))
                    || check.keys().any(|lifted| lifted == key)
            })
        })
    }

    /// Changes what is wanted for the checks that have their change off.
    pub(super) fn wish(&self, wanted: &mut Wanted) {
        let lifted = self.all.iter().filter(|probation| probation.is_lifted());
        lifted.filter_map(|probation| probation.check.as_ref()).for_each(|check| check.lift(wanted));
    }

    /// The knobs that checks set in place of lifting a change, each with the family that wants it.
    pub(super) fn stand_ins(&self) -> impl Iterator<Item = (Key, FamilyName)> {
        self.all.iter().filter_map(|probation| probation.check.as_ref()).flat_map(Check::stand_ins)
    }

    /// The tallies of the kept changes and then of the tried ones, each with whether the change is on.
    pub(super) fn outcomes<'a>(&'a mut self, decisions: &'a mut Decisions) -> Vec<(bool, &'a mut Outcomes)> {
        let kept = self.all.iter_mut().map(|probation| (!probation.is_lifted(), &mut probation.tallies));
        kept.chain(decisions.open.iter_mut().map(|trial| (trial.blocks.arm == Arm::On, &mut trial.tallies)))
            .collect()
    }

    /// Has the next checks planned anew, because the configuration has changed.
    pub(super) fn replan(&mut self) {
        self.all.iter_mut().for_each(|probation| probation.due = None);
    }

    /// Admits the decisions that have been kept since the last call. Returns whether there were any.
    pub(super) fn admit_kept(&mut self, core: &mut Core, decisions: &mut Decisions) -> bool {
        let newly_kept = std::mem::take(&mut decisions.newly_kept);
        let are_any = !newly_kept.is_empty();
        newly_kept.into_iter().for_each(|(id, tallies)| self.admit(core, decisions, id, tallies));
        are_any
    }

    /// Puts a kept decision on probation, together with those that share a knob with it. `tallies` are those of its trial.
    fn admit(&mut self, core: &mut Core, decisions: &Decisions, id: DecisionId, mut tallies: Outcomes) {
        let Some(Kept { decision, kind, wishes }) =
            decisions.kept.get(&id).filter(|kept| kept.kind.spec.proof.is_measured())
        else {
            return;
        };
        let shares = |probation: &mut Probation| {
            let mut kept = probation.ids.iter().filter_map(|id| decisions.kept.get(id));
            kept.any(|other| other.wishes.keys().any(|key| wishes.contains_key(key)))
        };
        let earlier: Vec<Probation> = self.all.extract_if(.., shares).collect();
        let ids: BTreeSet<DecisionId> =
            earlier.iter().flat_map(|earlier| &earlier.ids).copied().chain([id]).collect();
        let lift_ms =
            Blocks::new(&core.host, *kind, decision, Subjects::new(), Arm::On).length_ms(&core.host);
        for mut probation in earlier {
            probation.end_check(&mut core.host);
            core.accounts.book(&probation.tallies);
            tallies.include(&probation.tallies);
        }
        let now = core.host.now;
        self.all.push(Probation {
            ids: ids.into_iter().collect(),
            kind: *kind,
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
    pub(super) fn covers(&self, core: &Core, decisions: &Decisions, step: &Step) -> bool {
        let mut kept =
            self.all.iter().flat_map(|probation| &probation.ids).filter_map(|id| decisions.kept.get(id));
        core.host.config.trial.probation_pct > 0.0 && kept.any(|kept| kept.wishes.contains_key(&step.key()))
    }

    /// Advances every probation by one tick of `dt_s` seconds; `None` after a gap.
    pub(super) fn step(
        &mut self,
        core: &mut Core,
        decisions: &mut Decisions,
        jobs: &mut Claims,
        dt_s: Option<f64>,
    ) {
        let config = &core.host.config;
        let part = config.trial.probation_pct / 100.0;
        let may = config.mode == Mode::Enforce && !core.paused && part > 0.0;
        // Each in turn is out of the list, which thus holds the others.
        for _ in 0..self.all.len() {
            let mut probation = self.all.remove(0);
            if probation.ids.iter().any(|id| !decisions.kept.contains_key(id)) {
                probation.end_check(&mut core.host);
                probation.ids.retain(|id| decisions.kept.contains_key(id));
                core.accounts.book(&std::mem::take(&mut probation.tallies));
                (probation.compared, probation.doubtful) = (Vec::new(), 0);
            }
            let stays = match dt_s.filter(|_| may) {
                _ if probation.ids.is_empty() => false,
                Some(dt_s) => {
                    probation.credit_ms = (probation.credit_ms + CREDITED * part * dt_s * 1e3)
                        .min(MAX_CREDIT * probation.lift_ms);
                    self.step_one(core, decisions, jobs, &mut probation)
                }
                None => {
                    probation.end_check(&mut core.host);
                    (probation.since, probation.needed, probation.due) = (core.host.now, core.host.now, None);
                    true
                }
            };
            if stays {
                self.all.push(probation);
            } else {
                probation.end_check(&mut core.host);
                core.accounts.book(&probation.tallies);
            }
        }
        for guest in core.host.guests.values_mut() {
            [guest.granted, guest.granted_tail] = self.granted(guest.id).map(|times| times - 1.0);
        }
    }

    /// The guest's speed with the changes in the list that help it, over that without them: by its work, and by its tail.
    fn granted(&self, guest: GuestId) -> [f64; 2] {
        [0, 1].map(|n| self.all.iter().map(|probation| probation.tallies.granted(guest)[n]).product())
    }

    /// Returns whether the change is still in force.
    fn step_one(
        &mut self,
        core: &mut Core,
        decisions: &mut Decisions,
        jobs: &mut Claims,
        probation: &mut Probation,
    ) -> bool {
        if probation.check.is_some() {
            return probation.step_check(core, decisions);
        }
        if probation.due.is_none() {
            probation.plan_next(&core.host);
        }
        let (host, kept) = (&core.host, probation.kept(decisions));
        let changed = || {
            kept.iter().flat_map(|decision| &decision.changes).filter_map(|step| host.guests.get(&step.guest))
        };
        let is_taken = || changed().any(|guest| self.is_taken(decisions, jobs, guest.id));
        if changed().any(|guest| !guest.knobs.is_known())
            || kept.iter().any(|decision| is_needed(core, decision))
        {
            probation.needed = host.now;
        } else {
            let is_over = host.now.ms_since(probation.needed) >= IDLE_MAX_MS && !is_taken();
            if is_over {
                probation.dismiss(core, decisions, "the guests that it was for no longer work");
            }
            return !is_over;
        }
        if host.now.ms_since(probation.since) < 2 * host.config.identify.window_ms {
            (probation.load.0, probation.checked) = (host.profile.clone(), host.now.after_ms(NEW_HABIT_MS));
        }
        let is_new = |guest: &Guest| guest.current_habit.changed > Some(probation.checked);
        let is_below = is_payer_below(core, &kept);
        let is_new_load = host.profile != probation.load.0
            && host.now.ms_since(core.observer.profile_since) >= host.config.trial.before_ms;
        let is_alarmed = is_new_load || (is_below && !probation.load.1) || changed().any(is_new);
        if host.now >= probation.modelled.after_ms(MODEL_MS) && !is_taken() {
            probation.modelled = host.now;
            let objection = model_objection(core, probation.kind, &kept);
            // Among many guests some load is always changing. The model also vets the next plan, so that need not wait.
            if let Some(why) = objection.as_ref().filter(|_| host.score.terms.len() >= CROWD) {
                probation.dismiss(core, decisions, why);
                return false;
            }
            if let Some(why) = objection.or_else(|| probation.overdraws(host, &kept)) {
                probation.fail(core, decisions, &why, None);
                return false;
            }
        }
        probation.load.1 &= is_below;
        let is_due = probation.is_due(host, is_alarmed) && !decisions.is_switching(host);
        if is_due && !probation.ids.iter().any(|id| jobs.ask_for_check(*id)) {
            self.begin_check(core, decisions, jobs, probation, None);
        }
        true
    }

    /// Reverts a kept decision, with those that share its probation.
    pub(super) fn dismiss(&mut self, core: &mut Core, decisions: &mut Decisions, id: DecisionId, why: &str) {
        if let Some(at) = self.all.iter().position(|probation| probation.ids.contains(&id)) {
            let mut probation = self.all.remove(at);
            probation.dismiss(core, decisions, why);
            core.accounts.book(&probation.tallies);
        }
    }
}

fn saves_energy(core: &Core, decision: &Decision) -> bool {
    core.families.kind_of(decision).is_some_and(|kind| matches!(kind.spec.proof, Proof::Energy))
}

/// Whether a decision saves energy, or one of the guests that it is for works.
fn is_needed(core: &Core, decision: &Decision) -> bool {
    let host = &core.host;
    let works =
        |id: GuestId| host.guests.get(&id).is_some_and(|guest| host.is_present(guest) && guest.is_counted());
    saves_energy(core, decision)
        || works(decision.guest)
        || gainers(host, core.families, decision).into_iter().any(works)
}

/// Whether a guest that these decisions are not for is among those that have long been below their floors. An accepted decision has
/// its family's goal instead of floors.
fn is_payer_below(core: &Core, decisions: &[&Decision]) -> bool {
    let is_for = || {
        decisions
            .iter()
            .flat_map(|decision| gainers(&core.host, core.families, decision))
            .collect::<BTreeSet<_>>()
    };
    core.chooser.is_long_below(core.host.now)
        && decisions.iter().any(|decision| decision.verdict != Verdict::Accepted)
        && !core.host.score.below().map(|term| term.guest).collect::<BTreeSet<_>>().is_subset(&is_for())
}

/// Says so if, under the present load, the model expects the change to cost a guest that may be spinning, or pins to leave one of many
/// guests too little. Either would lose too much until a check could show it.
fn model_objection(core: &Core, kind: Kind, decisions: &[&Decision]) -> Option<String> {
    let host = &core.host;
    let may_stall = !kind.coschedules() && host.present().any(Guest::may_spin);
    // Service cores follow the load, and their controller asks the model itself.
    let is_fixed = |decision: &&Decision| {
        decision.recipe != service_cores::RECIPE && reach::moves_threads(&decision.changes)
    };
    let pins = host.score.terms.len() >= CROWD && decisions.iter().any(is_fixed);
    if !may_stall && !pins {
        return None;
    }
    let undone = |step: &Step| Some(Step { to: host.held(step)?.original.clone(), ..step.clone() });
    let back: Vec<Step> =
        decisions.iter().flat_map(|decision| &decision.changes).filter_map(undone).collect();
    let baseline = Baseline::of(host);
    if pins && let Some(guest) = baseline.kept_short(host, &back) {
        return Some(format!("under the present load it leaves {} less than it is entitled to", guest.name));
    }
    let without = may_stall.then(|| baseline.predict(host, &back))??;
    let guest = stalled(host, &without.score, &host.score, STALLING_KEPT)?;
    Some(format!("it takes CPU time from {}, whose vCPUs {}", guest.name, may_spin(host, guest)))
}
