//! Sets a layout where the busy guests fit, and keeps it in line with them (docs/internals/algorithms/layout.md).
//!
//! It has no trial: Linux leaves a thread where it is when its pin is lifted, so "off" would look like "on". One decision holds all its
//! pins, including those of guests that come later, so that undoing it undoes everything.

mod evidence;
mod watch;

use super::Engine;
use super::trials::{Blame, End};
use crate::decision::{BEFORE_THAT, Decision, Effect, Step, Verdict};
use crate::family::layout::{
    Demand, FAMILY, Layout, NoLayout, RECIPE, is_placed, is_vcpu, matters, replaces_trials,
};
use crate::family::{Plan, names, service_cores};
use crate::host::{Guest, Host};
use crate::identify::GuestRole;
use crate::knob::{Knob, KnobValue};
use crate::layout::{Misfit, union};
use crate::propose::Proposal;
use evidence::Evidence;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use trimtab_base::mode::Mode;
use trimtab_base::topology::CpuSet;
use trimtab_base::units::{GuestId, MonoNs};
use watch::Watch;

/// The profile of its decisions. The admin's veto thus holds whatever the guests do next.
const PROFILE: &str = "any load";
const OUTCOME: &str = "accepted: computed from the topology, and watched; its gain in speed is not measured";
/// The pause between two looks at the guests, and the same while the plan is only shown.
const LOOK_MS: u64 = 2_000;
const PREVIEW_MS: u64 = 10_000;
/// After a start, the daemon waits this long for guests that it does not know yet.
const STARTING_MS: u64 = 30_000;
/// It waits this long for the settings of a guest that has begun to work, which would otherwise end the layout.
const READING_MS: u64 = 5_000;
/// After the end of a layout, the guests must fit for this long.
const AGAIN_MS: u64 = 20_000;
/// The same after they have competed for cores, or if they would once the idle ones work. Threads and pages stay where a layout has put them,
/// which costs whoever fills the host next.
const AFTER_FULL_MS: u64 = 300_000;
/// A layout that has to move pinned vCPUs this often within a minute is given up.
const RESTLESS: usize = 12;

/// What the engine remembers of layouts.
#[derive(Default)]
pub(super) struct Layouts {
    next_look: MonoNs,
    /// The latest layout, or why there is none, and the demand for which it was computed.
    planned: Option<(Result<Layout, NoLayout>, Option<Demand>)>,
    /// Since when there has been one without a break.
    fits_since: Option<MonoNs>,
    has_ended: bool,
    /// Whether its threads have been moved for its end.
    has_last_pins: bool,
    /// When the busy guests last wanted more cores than there are.
    full_at: Option<MonoNs>,
    changed: VecDeque<MonoNs>,
    watch: Watch,
    evidence: Evidence,
}

impl Layouts {
    /// Has the layout computed anew, because the configuration has changed.
    pub(super) fn replan(&mut self) {
        (self.planned, self.next_look) = (None, MonoNs::default());
    }
}

impl Engine {
    /// The layout for the busy guests, whether or not it is in force.
    ///
    /// # Errors
    /// Why there is none.
    pub fn layout(&self) -> Result<&Layout, &str> {
        match &self.layouts.planned {
            Some((planned, _)) => planned.as_ref().map_err(|it| it.why.as_str()),
            None => Err("the guests are not known well enough yet"),
        }
    }

    /// The decision of the layout that is in force.
    pub fn layout_in_force(&self) -> Option<&Decision> {
        self.trials.kept.values().find(|it| it.recipe == RECIPE)
    }

    /// Brings the guests' pins in line with the layout, or with the lack of one.
    pub(super) fn lay_out(&mut self) {
        let (has_looked, host) = (self.update_layout(), &self.core.host);
        let may_drop = has_looked && !self.core.paused && host.config.placement.layout && matters(host);
        if may_drop && !self.has_or_gets_layout() {
            self.drop_stray_pins();
        }
    }

    /// Sets, changes or ends the layout. Returns false if no look is due.
    pub(super) fn update_layout(&mut self) -> bool {
        let host = &self.core.host;
        let is_unknown = |it: &Guest| !it.knobs.is_known() || it.finding.role == GuestRole::Unknown;
        let is_starting = self.core.started_at.is_some_and(|at| host.now.ms_since(at) < STARTING_MS);
        let is_being_read = |it: &Guest| {
            (!it.knobs.is_known() || it.definition.is_none())
                && it.active_since.is_some_and(|since| host.now.ms_since(since) < READING_MS)
        };
        // One newcomer after another must not keep the others from being watched.
        let is_overdue =
            self.layouts.planned.is_some() && host.now.ms_since(self.layouts.next_look) > 2 * READING_MS;
        let must_wait = |it: &Guest| (is_being_read(it) && !is_overdue) || (is_starting && is_unknown(it));
        let is_off = !host.config.placement.layout || host.config.mode == Mode::Observe;
        let is_only_shown = is_off && self.layouts.planned.is_some() && self.layout_in_force().is_none();
        let due = self.layouts.next_look.after_ms(if is_only_shown { PREVIEW_MS - LOOK_MS } else { 0 });
        if host.now < due || host.present().any(must_wait) {
            return false;
        }
        self.layouts.next_look = host.now.after_ms(LOOK_MS);
        self.layouts.watch.follow(host);
        self.plan_layout();
        self.record_evidence();
        let (now, mode) = (self.core.host.now, self.core.host.config.mode);
        let is_on = self.core.host.config.placement.layout;
        let fits = is_on && self.layout().is_ok_and(|layout| !layout.is_empty());
        let misfit = self.layouts.planned.as_ref().and_then(|(planned, _)| planned.as_ref().err()?.misfit);
        if misfit == Some(Misfit::Full) {
            self.layouts.full_at = Some(now);
        }
        self.layouts.fits_since = fits.then(|| self.layouts.fits_since.unwrap_or(now));
        self.layouts.has_last_pins &= !fits;
        // Where pins are too risky, a trial of some would not show their harm either.
        self.core.host.has_layout = self.has_or_gets_layout()
            || (replaces_trials(&self.core.host) && (fits || matches!(misfit, Some(Misfit::Risky(_)))));
        match self.layout().map_err(str::to_owned) {
            Err(why) => self.leave_layout(&why, is_on && mode == Mode::Enforce),
            Ok(_) if !is_on => self.end_layout("policy.placement.layout is off", Blame::Nothing),
            Ok(_) if self.layout_in_force().is_none() => self.begin_layout(),
            Ok(_) if mode != Mode::Enforce => self.end_layout("the mode is not enforce", Blame::Nothing),
            Ok(_) => self.refit_layout(),
        }
        true
    }

    /// Whether a layout is in force, or will be within seconds.
    fn has_or_gets_layout(&self) -> bool {
        self.layouts.fits_since.is_some() && (self.layout_in_force().is_some() || !self.may_get_full())
    }

    /// Whether a new layout has to wait, because the guests have competed for cores, or would once the idle ones work.
    fn may_get_full(&self) -> bool {
        let host = &self.core.host;
        let is_recent = |at: Option<MonoNs>| at.is_some_and(|at| host.now.ms_since(at) < AFTER_FULL_MS);
        let vcpus: u32 = host.present().map(Guest::known_vcpus).sum();
        let could_fill = self.layout().is_ok_and(|it| host.present().count() > it.len())
            && vcpus as usize > host.topology.cores_in(&host.cpus());
        is_recent(self.layouts.full_at) || (could_fill && is_recent(self.layouts.fits_since))
    }

    fn record_evidence(&mut self) {
        let Some((Ok(layout), _)) = &self.layouts.planned else { return };
        self.layouts.evidence.look(&self.core.host, layout);
        if let Some(decision) = self.trials.kept.values_mut().find(|it| it.recipe == RECIPE)
            && let Some(observed) = self.layouts.evidence.comparison(&self.core.host)
        {
            decision.outcome = format!("{OUTCOME}; {observed}");
            self.core.log.effects.push(Effect::Record(decision.clone()));
        }
    }

    /// Removes the pins that no decision owns. A guest may have brought those of a layout from another host, where they had room.
    fn drop_stray_pins(&mut self) {
        let decisions =
            self.trials.kept.values().chain(self.open_decisions()).filter(|it| it.knob == FAMILY.name);
        let owned: BTreeSet<GuestId> = decisions.flat_map(|it| &it.changes).map(|it| it.guest).collect();
        let usable = self.core.host.cpus();
        let strays = self.core.host.present().filter(|it| is_placed(it) && !owned.contains(&it.id));
        let steps: Vec<Step> = strays.flat_map(|guest| towards(guest, None, &usable)).collect();
        for step in steps.chunk_by(|a, b| a.guest == b.guest).map(|own| &own[0]) {
            let text = format!("{} loses pins that belong to no decision of this host", step.guest_name);
            self.core.log.note(Some(step.guest), text);
        }
        self.write_layout(&steps);
    }

    fn plan_layout(&mut self) {
        let host = &self.core.host;
        let rests = self.core.chooser.knowledge.backoff_until(PROFILE, RECIPE, host.now);
        let demand = if !matters(host) {
            Err("all cores share one cache and one NUMA node".to_owned().into())
        } else if !host.service_cpus.is_empty() {
            Err("service cores are in force".to_owned().into())
        } else if service_cores::is_on(host) && host.present().any(|it| it.finding.role.does_io()) {
            Err("a guest does I/O, and policy.placement.service_cores is on".to_owned().into())
        } else if let Some(until) = rests {
            Err(format!("the last one was taken back, and the next waits until {}", host.time_of(until))
                .into())
        } else {
            Demand::of(host, &self.layouts.watch.pages)
        };
        let earlier = self.layouts.planned.as_ref().and_then(|(_, demand)| demand.as_ref());
        if demand.as_ref().ok().zip(earlier).is_some_and(|(now, then)| now.is_like(then)) {
            return;
        }
        let within_limit = |layout: Layout| match layout.values().map(BTreeMap::len).sum::<usize>() {
            pins if pins > host.max_changes() => {
                Err(format!("its {pins} pins are more than policy.arbiter.changes_per_decision allows")
                    .into())
            }
            _ => Ok(layout),
        };
        self.layouts.planned = Some(match demand {
            Ok(demand) => (demand.layout(host).and_then(within_limit), Some(demand)),
            Err(why) => (Err(why), None),
        });
    }

    fn begin_layout(&mut self) {
        let (host, config) = (&self.core.host, &self.core.host.config);
        let Ok(layout) = self.layout() else { return };
        let hold_ms = config.arbiter.hold_ms.max(if self.layouts.has_ended { AGAIN_MS } else { 0 });
        let guests = || layout.keys().filter_map(|id| host.guests.get(id));
        let must_wait = config.mode == Mode::Observe
            || self.core.paused
            || self.layouts.fits_since.is_none_or(|since| host.now.ms_since(since) < hold_ms)
            || self.may_get_full()
            || self.is_trying()
            || self.core.chooser.why_rate_limited(host.now, &config.arbiter).is_some()
            || guests().any(|guest| !host.may_tune(guest, FAMILY.name));
        let Some(largest) = guests().max_by_key(|it| it.vcpus).filter(|_| !must_wait) else { return };
        let is_tried = |it: &&Decision| {
            it.knob == FAMILY.name
                && !self.core.families.recipe(&it.recipe).saves_energy
                && it.changes.iter().any(|step| host.held(step).is_some())
        };
        let tried = self.probations.decisions(&self.trials).find(is_tried).map(|it| it.id);
        if let Some(id) = tried {
            let why = "the busy guests fit on the cores, and get a layout";
            return self.probations.dismiss(&mut self.core, &mut self.trials, id, why);
        }
        let steps = self.layout_steps(layout);
        let changes = changes(host, layout.keys().copied(), &steps);
        if changes.is_empty() {
            return;
        }
        let what = format!(
            "The busy guests fit on the cores, so {} get their own: near their memory, and in as few shared caches as possible",
            names(guests())
        );
        let plan = Plan::new(FAMILY, RECIPE, largest.id, changes, what);
        let proposal = Proposal {
            profile: PROFILE.to_owned(),
            ..Proposal::without_gain(host, plan, host.score.clone())
        };
        if config.mode == Mode::Advise {
            self.advise(&proposal);
            return;
        }
        let decision = Decision {
            verdict: Verdict::Accepted,
            outcome: OUTCOME.to_owned(),
            closed: Some(self.core.log.wall),
            ..self.core.log.decide(&self.core.host, &proposal)
        };
        self.layouts.evidence.begin(&self.core.host);
        self.core.chooser.decided(self.core.host.now);
        self.core.log.effects.push(Effect::Record(decision.clone()));
        self.trials.kept.insert(decision.id, decision);
        self.write_layout(&steps);
    }

    /// Ends the layout, unless its threads should first move to where they do least harm. It then ends at the next look.
    fn leave_layout(&mut self, why: &str, may_move: bool) {
        let last_pins = self.layouts.planned.as_mut().and_then(|(it, _)| it.as_mut().err()?.last_pins.take());
        let is_first = !std::mem::replace(&mut self.layouts.has_last_pins, true);
        match last_pins
            .filter(|_| may_move && is_first && self.layout_in_force().is_some())
            .map(|it| self.layout_steps(&it))
        {
            Some(steps) if (1..=self.core.host.max_changes()).contains(&steps.len()) => {
                self.change_layout(&steps, []);
            }
            _ => self.end_layout(why, Blame::Nothing),
        }
    }

    fn refit_layout(&mut self) {
        // Halfway through a change, vCPUs meet on a core and wait.
        for step in self.trials.kept.values().filter(|it| it.recipe == RECIPE).flat_map(|it| &it.changes) {
            if self.core.ledger.is_in_flight(step.guest) {
                self.layouts.watch.moved(&self.core.host, step.guest);
            }
        }
        for (guest, text) in self.layouts.watch.look(&self.core.host) {
            self.core.log.note(Some(guest), text);
        }
        let Ok(layout) = self.layout() else { return };
        let (steps, guests) = (self.layout_steps(layout), Vec::from_iter(layout.keys().copied()));
        if !steps.is_empty() {
            self.change_layout(&steps, guests);
        }
    }

    /// Takes the steps, and adds them to the decision. That also takes over any pins that these `guests` have already.
    fn change_layout(&mut self, steps: &[Step], guests: impl IntoIterator<Item = GuestId>) {
        let host = &self.core.host;
        let Some(decision) = self.layout_in_force() else { return };
        if self.core.paused && steps.iter().any(|it| !is_back(host, it)) {
            return self.end_layout("it is outdated, and Trimtab is paused", Blame::Nothing);
        }
        let guests = guests.into_iter().chain(decision.changes.iter().chain(steps).map(|it| it.guest));
        let decision = Decision { changes: changes(host, guests, steps), ..decision.clone() };
        let moved: BTreeSet<GuestId> = steps.iter().map(|it| it.guest).collect();
        let text = format!(
            "layout: {} pins of {} change, to suit the guests that are busy now",
            steps.len(),
            names(moved.iter().filter_map(|id| host.guests.get(id)))
        );
        self.layouts.changed.retain(|at| host.now.ms_since(*at) < 60_000);
        let is_pinned = |step: &Step| is_vcpu(&step.knob) && host.held(step).is_some();
        self.layouts.changed.extend(steps.iter().any(is_pinned).then_some(host.now));
        if self.layouts.changed.len() >= RESTLESS {
            return self.end_layout("the guests' loads change too often", Blame::Recipe);
        }
        if decision.changes.is_empty() {
            return self.end_layout("none of its pins is left", Blame::Nothing);
        }
        let end = End::interrupted("the layout changes");
        self.trials.end(&mut self.core, |trial| moved.iter().any(|id| trial.concerns(*id)), &end);
        self.core.log.note(None, text);
        self.core.log.effects.push(Effect::Record(decision.clone()));
        self.trials.kept.insert(decision.id, decision);
        self.write_layout(steps);
    }

    /// The steps that lead to the layout. An idle guest keeps its pins until another needs one of its cores.
    fn layout_steps(&self, layout: &Layout) -> Vec<Step> {
        let host = &self.core.host;
        let earlier: BTreeSet<GuestId> =
            self.layout_in_force().iter().flat_map(|it| &it.changes).map(|it| it.guest).collect();
        let taken = std::cell::LazyCell::new(|| {
            union(layout.values().flatten().filter(|(knob, _)| is_vcpu(knob)).map(|(_, cpus)| cpus))
        });
        // The cores that guests should leave, and cannot for now.
        let mut blocked = CpuSet::new();
        for guest in host.present().filter(|it| layout.contains_key(&it.id)) {
            let may_tune = host.may_tune(guest, FAMILY.name);
            let is_stuck = |knob: Knob| {
                !self.core.ledger.is_pending(host, guest, knob)
                    && (!may_tune || guest.knobs.goal(knob).is_some())
            };
            let outdated = guest.knobs.all_held().filter(|(knob, it)| {
                it.set.cpus() != layout[&guest.id].get(knob)
                    && it.set != it.original
                    && is_vcpu(knob)
                    && is_stuck(**knob)
            });
            blocked = blocked.or(&union(outdated.filter_map(|(_, it)| it.set.cpus())));
        }
        let (usable, mut steps) = (host.cpus(), Vec::new());
        for guest in host.present().filter(|it| layout.contains_key(&it.id) || earlier.contains(&it.id)) {
            let is_in_the_way = || {
                let held = guest.knobs.all_held().filter(|(knob, _)| is_vcpu(knob));
                held.filter_map(|(_, it)| it.set.cpus()).any(|cpus| !cpus.and(&taken).is_empty())
            };
            let pins = match layout.get(&guest.id) {
                Some(_) if self.layouts.watch.is_loose(host, guest.id) => None,
                Some(pins) if host.may_tune(guest, FAMILY.name) => {
                    Some(pins).filter(|it| blocked.is_empty() || union(it.values()).and(&blocked).is_empty())
                }
                None if is_in_the_way() => None,
                _ => continue,
            };
            steps.extend(towards(guest, pins, &usable));
        }
        // Those who give cores up go first.
        steps.sort_by_key(|it| !earlier.contains(&it.guest));
        steps
    }

    fn write_layout(&mut self, steps: &[Step]) {
        for step in steps {
            self.layouts.watch.moved(&self.core.host, step.guest);
            if is_back(&self.core.host, step) {
                self.core.ledger.put_back(&mut self.core.host, step.guest, step.knob, &step.to);
            } else {
                self.core.ledger.fit(&mut self.core.host, std::slice::from_ref(step));
            }
        }
    }

    fn end_layout(&mut self, why: &str, blame: Blame) {
        let kept: Vec<_> = self.trials.kept.extract_if(.., |_, it| it.recipe == RECIPE).collect();
        for (_, decision) in kept {
            self.trials.end_all(&mut self.core, &End::interrupted("the layout ends"));
            let outcome = format!("reverted: {why}{BEFORE_THAT}{}", decision.outcome);
            self.trials.revert(&mut self.core, decision, &outcome, blame, None);
            (self.layouts.has_ended, self.layouts.fits_since) = (true, None);
            self.layouts.changed.clear();
        }
    }
}

fn is_back(host: &Host, step: &Step) -> bool {
    host.held(step).is_some_and(|held| held.original == step.to)
}

/// The steps to these pins, and to the originals of the guest's other affinities, unless they are under way.
fn towards<'a>(
    guest: &'a Guest,
    pins: Option<&'a BTreeMap<Knob, CpuSet>>,
    usable: &'a CpuSet,
) -> impl Iterator<Item = Step> + 'a {
    guest.knobs.values.iter().filter(|(_, value)| value.cpus().is_some()).filter_map(move |(&knob, now)| {
        let original = guest.knobs.original(knob)?.cpus()?;
        let to = pins.and_then(|it| it.get(&knob)).filter(|it| it.is_subset(original)).unwrap_or(original);
        let coming = guest.knobs.goal(knob).unwrap_or(now).cpus()?;
        let is_due = coming != to && coming.and(usable) != to.and(usable);
        is_due.then(|| Step { to: KnobValue::Cpus(to.clone()), ..unchanged(guest, knob, now) })
    })
}

fn unchanged(guest: &Guest, knob: Knob, value: &KnobValue) -> Step {
    Step { guest: guest.id, guest_name: guest.name.clone(), knob, from: value.clone(), to: value.clone() }
}

/// What the decision records: each affinity of these guests that will differ from its original after the steps.
fn changes(host: &Host, guests: impl Iterator<Item = GuestId>, steps: &[Step]) -> Vec<Step> {
    let coming: BTreeMap<_, _> = steps.iter().map(|it| ((it.guest, it.knob), &it.to)).collect();
    let mut changes = Vec::new();
    for guest in guests.collect::<BTreeSet<_>>().iter().filter_map(|id| host.guests.get(id)) {
        // The knob of an unplugged vCPU is still held, but has no value.
        let knobs: BTreeSet<&Knob> =
            guest.knobs.values.keys().chain(guest.knobs.all_held().map(|it| it.0)).collect();
        changes.extend(knobs.into_iter().filter_map(|&knob| {
            let from = guest.knobs.original(knob).filter(|it| it.cpus().is_some())?;
            let to = coming.get(&(guest.id, knob)).copied().or_else(|| guest.knobs.lasting(knob))?;
            (from != to).then(|| Step { to: to.clone(), ..unchanged(guest, knob, from) })
        }));
    }
    changes
}
