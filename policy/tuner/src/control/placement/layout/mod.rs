//! The controller that sets a layout where the busy guests fit, and keeps it in line with them (docs/internals/TUNER.md).
//!
//! It has no trial: Linux leaves a thread where it is when its pin is lifted, so "off" would look like "on". One decision holds all its
//! pins, including those of guests that come later, so that undoing it undoes everything.

mod demand;
mod evidence;
mod pages;
mod watch;

pub(super) use demand::replaces_trials;
pub use demand::{Layout, is_vcpu};

use super::FAMILY;
use crate::config::PolicyConfig;
use crate::control::{Controller, Plan, Proof, Scope, Situation, Spec, Want, names};
use crate::decision::{Decision, DecisionId, Step};
use crate::host::{Guest, Host};
use crate::identify::GuestRole;
use crate::knob::{Knob, KnobValue};
use crate::knowledge::ANY_LOAD;
use crate::layout::{Misfit, union};
use demand::{Demand, NoLayout, is_placed, matters};
use evidence::Evidence;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use trimtab_base::mode::Mode;
use trimtab_base::topology::CpuSet;
use trimtab_base::units::{GuestId, MonoNs};
use watch::Watch;

/// The recipe's name.
pub const RECIPE: &str = "layout";

pub(super) const SPEC: Spec = Spec {
    recipe: Some(RECIPE),
    scope: Scope::Host,
    ..Spec::new::<Layouts>(Proof::Computed(
        "computed from the topology, and watched; its gain in speed is not measured",
    ))
};

/// The pause between two looks at the guests, and the same while the plan is only shown.
const LOOK_MS: u64 = 2_000;
const PREVIEW_MS: u64 = 10_000;
/// It waits this long for the settings of a guest that has begun to work, which would otherwise end the layout.
const READING_MS: u64 = 5_000;
/// After the end of a layout, the guests must fit for this long.
const AGAIN_MS: u64 = 20_000;
/// The same after they have competed for cores, or if they would once the idle ones work. Threads and pages stay where a layout has put them,
/// which costs whoever fills the host next.
const AFTER_FULL_MS: u64 = 300_000;
/// A layout that has to move pinned vCPUs this often within a minute is given up.
const RESTLESS: usize = 12;

/// What the controller remembers.
#[derive(Default)]
pub(crate) struct Layouts {
    next_look: MonoNs,
    /// The latest layout, or why there is none, and the demand and the configuration for which it was computed.
    planned: Option<(Result<Layout, NoLayout>, Option<Demand>)>,
    config: PolicyConfig,
    /// The plan that would begin it, at the tick of a look.
    offer: Option<Plan>,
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

impl Controller for Layouts {
    fn propose(&self, _: &Host) -> Vec<Plan> {
        self.offer.iter().cloned().collect()
    }

    fn want(&mut self, host: &mut Host, situation: &Situation<'_>) -> Vec<Want> {
        let decision = situation.kept.first().copied();
        self.offer = None;
        if !self.look(host, situation) {
            return Vec::new();
        }
        let (now, is_on) = (host.now, host.config.placement.layout);
        let fits = is_on && self.layout().is_ok_and(|layout| !layout.is_empty());
        let misfit = self.planned.as_ref().and_then(|(planned, _)| planned.as_ref().err()?.misfit);
        self.full_at = (misfit == Some(Misfit::Full)).then_some(now).or(self.full_at);
        self.fits_since = fits.then(|| self.fits_since.unwrap_or(now));
        self.has_last_pins &= !fits;
        // Where pins are too risky, a trial of some would not show their harm either.
        host.has_layout = self.has_or_gets_layout(host, decision)
            || (replaces_trials(host) && (fits || matches!(misfit, Some(Misfit::Risky(_)))));
        let mut wants = Vec::from_iter(self.observed(host, decision));
        match (self.layout().map_err(str::to_owned), decision) {
            (Err(why), decision) => wants.extend(self.leave(host, situation, decision, &why)),
            (Ok(_), Some(decision)) if !is_on => {
                wants.push(self.end(Want::end(decision, "policy.placement.layout is off")));
            }
            (Ok(_), Some(decision)) => wants.extend(self.refit(host, situation, decision)),
            (Ok(_), None) => self.offer = self.begin(host, situation),
        }
        if !situation.is_paused && is_on && matters(host) && !self.has_or_gets_layout(host, decision) {
            wants.extend(self.drop_stray_pins(host));
        }
        wants
    }
}

impl Layouts {
    /// The layout for the busy guests, whether or not it is in force, or why there is none.
    pub(crate) fn layout(&self) -> Result<&Layout, &str> {
        match &self.planned {
            Some((planned, _)) => planned.as_ref().map_err(|none| none.why.as_str()),
            None => Err("the guests are not known well enough yet"),
        }
    }

    /// Plans anew if a look is due, and returns whether it was.
    fn look(&mut self, host: &Host, situation: &Situation<'_>) -> bool {
        if self.config != host.config {
            (self.config, self.planned, self.next_look) = (host.config.clone(), None, MonoNs::default());
        }
        let is_unknown = |guest: &Guest| !guest.knobs.is_known() || guest.finding.role == GuestRole::Unknown;
        let is_being_read = |guest: &Guest| {
            (!guest.knobs.is_known() || guest.definition.is_none())
                && guest.active_since.is_some_and(|since| host.now.ms_since(since) < READING_MS)
        };
        // One newcomer after another must not keep the others from being watched.
        let is_overdue = self.planned.is_some() && host.now.ms_since(self.next_look) > 2 * READING_MS;
        let must_wait = |guest: &Guest| {
            (is_being_read(guest) && !is_overdue) || (situation.is_starting && is_unknown(guest))
        };
        let is_off = !host.config.placement.layout || host.config.mode == Mode::Observe;
        let is_only_shown = is_off && self.planned.is_some() && situation.kept.is_empty();
        let due = self.next_look.after_ms(if is_only_shown { PREVIEW_MS - LOOK_MS } else { 0 });
        if host.now < due || host.present().any(must_wait) {
            return false;
        }
        self.next_look = host.now.after_ms(LOOK_MS);
        self.watch.follow(host);
        self.plan(host, situation.knowledge.backoff_until(ANY_LOAD, RECIPE, host.now));
        true
    }

    fn plan(&mut self, host: &Host, rests_until: Option<MonoNs>) {
        let demand = if !matters(host) {
            Err("all cores share one cache and one NUMA node".to_owned().into())
        } else if !host.service_cpus.is_empty() {
            Err("service cores are in force".to_owned().into())
        } else if host.wants_service_cores() && host.present().any(|guest| guest.finding.role.does_io()) {
            Err("a guest does I/O, and policy.placement.service_cores is on".to_owned().into())
        } else if let Some(until) = rests_until {
            Err(format!("the last one was taken back, and the next waits until {}", host.time_of(until))
                .into())
        } else {
            Demand::of(host, &self.watch.pages)
        };
        let earlier = self.planned.as_ref().and_then(|(_, demand)| demand.as_ref());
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
        self.planned = Some(match demand {
            Ok(demand) => (demand.layout(host).and_then(within_limit), Some(demand)),
            Err(why) => (Err(why), None),
        });
    }

    /// Whether a layout is in force, or will be within seconds.
    fn has_or_gets_layout(&self, host: &Host, decision: Option<&Decision>) -> bool {
        self.fits_since.is_some() && (decision.is_some() || !self.may_get_full(host))
    }

    /// Whether a new layout has to wait, because the guests have competed for cores, or would once the idle ones work.
    fn may_get_full(&self, host: &Host) -> bool {
        let is_recent = |at: Option<MonoNs>| at.is_some_and(|at| host.now.ms_since(at) < AFTER_FULL_MS);
        let vcpus: u32 = host.present().map(Guest::known_vcpus).sum();
        let could_fill = self.layout().is_ok_and(|layout| host.present().count() > layout.len())
            && vcpus as usize > host.topology.cores_in(&host.cpus());
        is_recent(self.full_at) || (could_fill && is_recent(self.fits_since))
    }

    fn observed(&mut self, host: &Host, decision: Option<&Decision>) -> Option<Want> {
        self.evidence.look(host, self.planned.as_ref()?.0.as_ref().ok()?);
        Some(Want::Observed(decision?.id, self.evidence.comparison(host)?))
    }

    /// Removes the pins that no decision owns. A guest may have brought those of a layout from another host, where they had room.
    fn drop_stray_pins(&mut self, host: &Host) -> Vec<Want> {
        let mut wants = Vec::new();
        for guest in host.present().filter(|guest| is_placed(guest)) {
            let owners =
                || guest.knobs.all_held().filter_map(|(knob, _)| Some((*knob, guest.knobs.owner(*knob)?)));
            let pins = || owners().filter(|(_, owner)| owner.family == FAMILY.name);
            if pins().next().is_some() && pins().all(|(_, owner)| owner.decision.is_none()) {
                let text = format!("{} loses pins that belong to no decision of this host", guest.name);
                wants.push(Want::Note(Some(guest.id), text));
                wants.extend(
                    pins().map(|(knob, _)| Want::release(guest.id, knob, "they belong to no decision")),
                );
                self.watch.moved(host, guest.id);
            }
        }
        wants
    }

    fn begin(&mut self, host: &Host, situation: &Situation<'_>) -> Option<Plan> {
        let layout = self.layout().ok()?;
        let hold_ms = host.config.arbiter.hold_ms.max(if self.has_ended { AGAIN_MS } else { 0 });
        let guests = || layout.keys().filter_map(|id| host.guests.get(id));
        let must_wait = host.config.mode == Mode::Observe
            || situation.is_paused
            || !situation.is_quiet
            || self.fits_since.is_none_or(|since| host.now.ms_since(since) < hold_ms)
            || self.may_get_full(host)
            || guests().any(|guest| !host.may_tune(guest, FAMILY.name));
        let largest = guests().max_by_key(|guest| guest.vcpus).filter(|_| !must_wait)?;
        let steps = self.steps(host, layout, None);
        let what = format!(
            "The busy guests fit on the cores, so {} get their own: near their memory, and in as few shared caches as possible",
            names(guests())
        );
        self.evidence.begin(host);
        steps.iter().for_each(|step| self.watch.moved(host, step.guest));
        let from_original = |step: Step| {
            let from = host.guests.get(&step.guest)?.knobs.original(step.knob)?.clone();
            (from != step.to).then_some(Step { from, ..step })
        };
        let pins: Vec<Step> = steps.into_iter().filter_map(from_original).collect();
        (!pins.is_empty()).then(|| Plan::new(FAMILY.name, RECIPE, largest.id, pins, what))
    }

    /// Ends the layout, unless its threads should first move to where they do least harm. It then ends at the next look.
    fn leave(
        &mut self,
        host: &Host,
        situation: &Situation<'_>,
        decision: Option<&Decision>,
        why: &str,
    ) -> Vec<Want> {
        let last_pins =
            self.planned.as_mut().and_then(|(planned, _)| planned.as_mut().err()?.last_pins.take());
        let is_first = !std::mem::replace(&mut self.has_last_pins, true);
        let Some(decision) = decision else { return Vec::new() };
        let last_pins = last_pins.filter(|_| is_first && host.config.placement.layout);
        match last_pins.map(|layout| self.steps(host, &layout, Some(decision))) {
            Some(steps) if (1..=host.max_changes()).contains(&steps.len()) => {
                self.change(host, situation, decision, steps)
            }
            _ => vec![self.end(Want::end(decision, why))],
        }
    }

    fn refit(&mut self, host: &Host, situation: &Situation<'_>, decision: &Decision) -> Vec<Want> {
        // Halfway through a change, vCPUs meet on a core and wait.
        for step in &decision.changes {
            if host.guests.get(&step.guest).is_some_and(|guest| guest.knobs.is_pending(step.knob)) {
                self.watch.moved(host, step.guest);
            }
        }
        let notes = self.watch.look(host).into_iter().map(|(guest, text)| Want::Note(Some(guest), text));
        let mut wants = Vec::from_iter(notes);
        let steps = self.layout().map(|layout| self.steps(host, layout, Some(decision))).unwrap_or_default();
        if !steps.is_empty() {
            wants.extend(self.change(host, situation, decision, steps));
        }
        wants
    }

    fn change(
        &mut self,
        host: &Host,
        situation: &Situation<'_>,
        decision: &Decision,
        steps: Vec<Step>,
    ) -> Vec<Want> {
        let is_back = |step: &Step| host.held(step).is_some_and(|held| held.original == step.to);
        if situation.is_paused && !steps.iter().all(is_back) {
            return vec![self.end(Want::end(decision, "it is outdated, and Trimtab is paused"))];
        }
        self.changed.retain(|at| host.now.ms_since(*at) < 60_000);
        let is_pinned = |step: &Step| is_vcpu(&step.knob) && host.held(step).is_some();
        self.changed.extend(steps.iter().any(is_pinned).then_some(host.now));
        if self.changed.len() >= RESTLESS {
            return vec![self.end(Want::fail(decision, "the guests' loads change too often"))];
        }
        let moved: BTreeSet<GuestId> = steps.iter().map(|step| step.guest).collect();
        moved.iter().for_each(|id| self.watch.moved(host, *id));
        let names = names(moved.iter().filter_map(|id| host.guests.get(id)));
        let text =
            format!("layout: {} pins of {names} change, to suit the guests that are busy now", steps.len());
        let want = |step: Step| {
            if is_back(&step) {
                Want::release(step.guest, step.knob, "none of its pins is left")
            } else {
                Want::Value(step)
            }
        };
        [Want::Note(None, text)].into_iter().chain(steps.into_iter().map(want)).collect()
    }

    /// The steps that lead to the layout. An idle guest keeps its pins until another needs one of its cores.
    fn steps(&self, host: &Host, layout: &Layout, decision: Option<&Decision>) -> Vec<Step> {
        let earlier: BTreeSet<GuestId> =
            decision.iter().flat_map(|decision| &decision.changes).map(|step| step.guest).collect();
        let taken = std::cell::LazyCell::new(|| {
            union(layout.values().flatten().filter(|(knob, _)| is_vcpu(knob)).map(|(_, cpus)| cpus))
        });
        // The cores that guests should leave, and cannot for now.
        let mut blocked = CpuSet::new();
        for guest in host.present().filter(|guest| layout.contains_key(&guest.id)) {
            let may_tune = host.may_tune(guest, FAMILY.name);
            let is_stuck =
                |knob: Knob| !guest.knobs.is_pending(knob) && (!may_tune || guest.knobs.goal(knob).is_some());
            let outdated = guest.knobs.all_held().filter(|(knob, held)| {
                held.set.cpus() != layout[&guest.id].get(knob)
                    && held.set != held.original
                    && is_vcpu(knob)
                    && is_stuck(**knob)
            });
            blocked = blocked.or(&union(outdated.filter_map(|(_, held)| held.set.cpus())));
        }
        let (usable, mut steps) = (host.cpus(), Vec::new());
        for guest in
            host.present().filter(|guest| layout.contains_key(&guest.id) || earlier.contains(&guest.id))
        {
            let is_in_the_way = || {
                let held = guest.knobs.all_held().filter(|(knob, _)| is_vcpu(knob));
                held.filter_map(|(_, held)| held.set.cpus()).any(|cpus| !cpus.and(&taken).is_empty())
            };
            let pins = match layout.get(&guest.id) {
                Some(_) if self.watch.is_loose(host, guest.id) => None,
                Some(pins) if host.may_tune(guest, FAMILY.name) => Some(pins)
                    .filter(|pins| blocked.is_empty() || union(pins.values()).and(&blocked).is_empty()),
                None if is_in_the_way() => None,
                _ => continue,
            };
            steps.extend(towards(guest, pins, &usable, decision.map(|decision| decision.id)));
        }
        // Those who give cores up go first.
        steps.sort_by_key(|step| !earlier.contains(&step.guest));
        steps
    }

    /// Takes note that the layout comes to this end.
    fn end(&mut self, end: Want) -> Want {
        (self.has_ended, self.fits_since) = (true, None);
        self.changed.clear();
        end
    }
}

/// The steps to these pins, and to the originals of the guest's other affinities, unless they are under way. A pin that the guest has from
/// elsewhere gets a step too, so that it becomes the layout's.
fn towards<'a>(
    guest: &'a Guest,
    pins: Option<&'a BTreeMap<Knob, CpuSet>>,
    usable: &'a CpuSet,
    decision: Option<DecisionId>,
) -> impl Iterator<Item = Step> + 'a {
    guest.knobs.values.iter().filter(|(_, value)| value.cpus().is_some()).filter_map(move |(&knob, now)| {
        let original = guest.knobs.original(knob)?.cpus()?;
        let to =
            pins.and_then(|pins| pins.get(&knob)).filter(|pin| pin.is_subset(original)).unwrap_or(original);
        let coming = guest.knobs.goal(knob).unwrap_or(now).cpus()?;
        let is_foreign =
            guest.knobs.owner(knob).is_some_and(|owner| decision.is_none() || owner.decision != decision);
        let is_due = (coming != to && coming.and(usable) != to.and(usable)) || (is_foreign && to != original);
        let (guest_name, to) = is_due.then(|| (guest.name.clone(), KnobValue::Cpus(to.clone())))?;
        Some(Step { guest: guest.id, guest_name, knob, from: now.clone(), to })
    })
}
