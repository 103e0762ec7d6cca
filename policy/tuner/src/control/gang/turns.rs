//! The steps by which gangs take turns, and the shares that protect their neighbours.

use super::budget::{Budget, NEIGHBOURS_KEEP, NEIGHBOURS_KEEP_BRIEFLY};
use super::form::{Form, exposed, ranks};
use super::{SHARES, is_gang};
use crate::control::{priority, step};
use crate::decision::Step;
use crate::host::Guest;
use crate::knob::KnobValue;
use crate::reach;
use crate::share::{shared_capacity, usual_shared_capacity};
use crate::spin::Coupling;
use std::collections::BTreeMap;
use trimtab_base::units::GuestId;

/// A gang's least shares as a multiple of its weight, and the factor between gangs that do not fit on the host at once.
const SHARES_TIMES: u32 = 8;
/// The number of priority levels above the first gang's. Further gangs share the top one.
const LEVELS_MAX: usize = 2;
/// The others that each rank may stall during a turn, on average. With four times as many, LAMMPS gained less and Redis
/// beside it waited longer.
const STALLED_RANKS: f64 = 1.0 / 32.0;
/// To save calls, a limit is rewritten only if it is off by the first fraction, or has been by the second for minutes.
const REFIT_TOLERANCE: f64 = 0.07;
const LASTING_TOLERANCE: f64 = 0.03;

/// A trial's step while the guests have only this `part` of the CPU time that it was planned for. A gang gets all of its limit, so its
/// neighbours alone would pay for what the trial itself costs.
pub(crate) fn scaled(step: &Step, part: f64) -> Step {
    let limit = step.to.number().filter(|limit| *limit > 0 && part < 1.0 - LASTING_TOLERANCE);
    let less = Form::of_knob(step.knob).zip(limit).map(|(form, limit)| form.rounded(part * limit as f64));
    Step { to: less.map_or_else(|| step.to.clone(), KnobValue::Number), ..step.clone() }
}

/// The steps that leave a guest as it would be untouched. It stays part of its decision, and so gets turns again without a trial.
pub(super) fn rest(guest: &Guest) -> Vec<Step> {
    let untouched = |knob| step(guest, knob, guest.knobs.original(knob)?.clone());
    let knobs: &[_] = match Form::held(guest) {
        Some(Form::Quota) => &[Form::Quota.knob(), SHARES],
        Some(Form::Reservation) => &[Form::Reservation.knob()],
        None => &[],
    };
    knobs.iter().copied().filter_map(untouched).collect()
}

/// The values for some gangs and their neighbours.
#[derive(Default)]
pub(super) struct Turns {
    pub(super) steps: Vec<Step>,
    /// The neighbours that need high shares, whether or not they have them already.
    pub(super) protected: Vec<GuestId>,
}

impl<'h> Budget<'h> {
    /// Each of these gangs that gains by turns, with its form and its part of its entitlement.
    fn fractions<'g>(&self, gangs: &[&'g Guest]) -> Vec<(&'g Guest, Form, f64)> {
        let all = self.with(gangs);
        let affordable = self.affordable(&all, NEIGHBOURS_KEEP);
        let of = |guest: &&'g Guest| {
            let form = Form::needed(self.host, guest).ok()?;
            Some((*guest, form, self.fraction(guest, form, &all, affordable)?))
        };
        gangs.iter().filter_map(of).collect()
    }

    /// Whether each of these gangs can get turns that are worth it.
    pub(super) fn can_afford(&self, gangs: &[&Guest]) -> bool {
        self.fractions(gangs).len() == gangs.len()
    }

    /// As many of these guests as can take turns beside the gangs; if none can, the first, so that the objection is heard. Guests that only
    /// may be spinning also have to fit on the CPUs at once, unless a moment is enough to sample one.
    pub(super) fn fitting(&self, guests: &[&'h Guest]) -> Vec<&'h Guest> {
        let is_unknown = |guest: &Guest| guest.coupling() == Coupling::Unknown;
        let has_room = |all: &[&Guest]| all.iter().map(|gang| ranks(gang)).sum::<f64>() <= self.cpus();
        let mut chosen = Vec::new();
        for &guest in guests {
            chosen.push(guest);
            let all = self.with(&chosen);
            let is_crowd = is_unknown(guest)
                && (!has_room(&all) || self.affordable(&all, NEIGHBOURS_KEEP_BRIEFLY) < 1.0);
            if is_crowd || !self.can_afford(&chosen) {
                chosen.pop();
            }
        }
        let may_be_first = |guest: &&Guest| {
            !is_unknown(guest)
                || if guest.spin.is_sampled { has_room(&[guest]) } else { has_room(&self.with(&[guest])) }
        };
        if chosen.is_empty() {
            guests.iter().copied().find(may_be_first).into_iter().collect()
        } else {
            chosen
        }
    }

    /// Has these gangs take turns, and protects the guests on their CPUs as far as those `may` be tuned.
    pub(super) fn turns(&self, gangs: &[&Guest], may: impl Fn(&Guest) -> bool) -> Turns {
        let (host, all) = (self.host, self.with(gangs));
        let mut crowded = self.fractions(gangs);
        crowded.retain(|(guest, ..)| self.is_crowded(guest));
        let alone = gangs.iter().filter(|guest| crowded.iter().all(|(gang, ..)| gang.id != guest.id));
        let mut steps: Vec<Step> = alone.flat_map(|guest| rest(guest)).collect();
        let raise = |guest: &Guest, times| step(guest, SHARES, priority::shares(host, guest, times)?);
        let mut protected = Vec::new();
        for (id, times) in self.neighbours(&crowded, &all) {
            let guest = &host.guests[&id];
            protected.push(id);
            steps.extend(raise(guest, times).filter(|step| step.to > step.from && may(guest)));
        }
        // The gangs come last, and so go back first: no neighbour meets their turns without its shares.
        for &(guest, form, fraction) in &crowded {
            steps.extend(self.limit(guest, form, fraction));
            steps.extend((form == Form::Quota).then(|| raise(guest, self.times(guest, &all))).flatten());
        }
        Turns { steps, protected }
    }

    /// The neighbours that need high shares, each with the multiple of its weight.
    ///
    /// A light one must get past a gang's shares, so it has the same factor. No shares get past a reservation. A guest that answers
    /// packets then makes up for the turn by waiting for nobody else, provided that this takes no CPU time from the others.
    /// Without those shares, the p90 of a busy memcached was 1.6 times as long as untouched, and with them 0.9 times.
    fn neighbours(&self, gangs: &[(&Guest, Form, f64)], all: &[&Guest]) -> BTreeMap<GuestId, u32> {
        let host = self.host;
        let Some(times) = gangs.iter().map(|(guest, ..)| self.times(guest, all)).max() else {
            return BTreeMap::new();
        };
        let near = reach::around(host, gangs.iter().map(|(guest, ..)| guest.id).collect(), &[]);
        let light =
            host.present().filter(|guest| near.contains(&guest.id) && priority::is_light(host, guest));
        let reserved = gangs.iter().filter(|(_, form, _)| *form == Form::Reservation);
        let reserved: Vec<&Guest> = reserved.map(|(guest, ..)| *guest).collect();
        let busy = reserved.iter().flat_map(|gang| exposed(host, gang));
        let busy = busy.filter(|guest| self.fills_only_its_share(guest, &reserved));
        let each = light.map(|guest| (guest, times)).chain(busy.map(|guest| (guest, SHARES_TIMES)));
        each.filter(|(guest, _)| !is_gang(guest) && Form::held(guest).is_none())
            .map(|(guest, times)| (guest.id, times))
            .collect()
    }

    fn limit(&self, guest: &Guest, form: Form, fraction: f64) -> Option<Step> {
        let (host, fair) = (self.host, *self.fair.get(&guest.id)?);
        // A refit keeps libvirt busy, so a limit that followed every burst of other processes or idle guests would chase its own.
        let value_at = |capacity: Option<f64>| {
            let fair = capacity.map_or(fair, |cpus| fair * cpus / shared_capacity(host).max(1e-9));
            form.value(guest, fraction * fair)
        };
        let [usual, lasting] = [usual_shared_capacity(host), host.lasting_shared_capacity].map(value_at);
        let now = form.limit(guest).filter(|_| Form::held(guest).is_some());
        let is_within = |value: i64, now: i64, by: f64| (value as f64 / now as f64 - 1.0).abs() <= by;
        let value = match now.filter(|now| is_within(usual, *now, REFIT_TOLERANCE)) {
            // A small step goes only as far as both means agree.
            Some(now) => Some(now.clamp(usual.min(lasting), usual.max(lasting)))
                .filter(|value| !is_within(*value, now, LASTING_TOLERANCE))?,
            None => usual,
        };
        step(guest, form.knob(), KnobValue::Number(value))
    }

    /// A gang's shares as a multiple of its weight, beside `all` gangs.
    ///
    /// The kernel divides a group's weight W among the CPUs of its n threads (`calc_group_shares` in kernel/sched/fair.c). Beside a weight
    /// of L on each CPU, a rank is displaced for n L / W of the time and stalls n - 1 others, so W has to grow with the square of n.
    fn times(&self, guest: &Guest, all: &[&Guest]) -> u32 {
        let host = self.host;
        let rivals =
            host.score.terms.iter().filter(|term| term.guest != guest.id && !term.serves && !term.is_serial);
        let per_cpu = rivals.map(|term| f64::from(term.weight)).sum::<f64>() / self.cpus();
        let needed =
            ranks(guest) * (ranks(guest) - 1.0) * per_cpu / STALLED_RANKS / f64::from(guest.weight().max(1));
        let most = priority::most_times(host, guest).max(SHARES_TIMES);
        let base = (needed as u32).clamp(SHARES_TIMES, most).next_power_of_two();
        // With equal shares, the turns of gangs that do not fit on the host at once would interleave.
        let others = || all.iter().filter(|gang| !gang.is_node);
        if guest.is_node || others().map(|gang| ranks(gang)).sum::<f64>() <= self.cpus() {
            return base;
        }
        let level = others().filter(|gang| gang.id < guest.id).count().min(LEVELS_MAX);
        let is_top = level == LEVELS_MAX || level + 1 == others().count();
        (base * SHARES_TIMES.pow(level as u32)).min(if is_top {
            u32::MAX
        } else {
            (most / SHARES_TIMES).max(SHARES_TIMES)
        })
    }
}
