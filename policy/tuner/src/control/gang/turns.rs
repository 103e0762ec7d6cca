//! The quotas and shares with which gangs take turns, and the shares that protect their light neighbours.

use super::{NO_LIMIT, OVERLAP_IN_TURNS, PERIOD_US, QUOTA, SHARES, is_gang, is_held, is_limited};
use crate::control::{priority, step};
use crate::decision::Step;
use crate::host::{Guest, Host};
use crate::knob::KnobValue;
use crate::reach;
use crate::share::{fair_shares, share_out, shared_capacity, usual_shared_capacity};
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
/// The quota as a fraction of the entitlement. CPUs idle briefly between turns, which would otherwise cost the
/// neighbours up to a tenth. A guest that may gain nothing pays only half of that, and a single vCPU leaves none idle.
const QUOTA_FRACTION: f64 = 0.95;
const QUOTA_FRACTION_UNKNOWN: f64 = 0.98;
/// The same for a job that gains much by turns: it has more than so many ranks, or is measured to lose so much while apart. It can afford
/// a margin for its neighbours, which bear every burst of other processes.
const QUOTA_FRACTION_GAINFUL: f64 = 0.9;
const WIDE: f64 = 4.0;
const GAINFUL_LOSS: f64 = 1.0 / 3.0;
/// The part of its entitlement that each neighbour must be able to use, and the same for the seconds that it takes to sample a guest.
const NEIGHBOURS_KEEP: f64 = 0.99;
const NEIGHBOURS_KEEP_BRIEFLY: f64 = 0.93;
/// The least part of its entitlement with which a node takes turns.
const NODE_FRACTION_MIN: f64 = 0.8;
/// A guest that is entitled to more than this part of what it can use needs no turns.
const CROWDED: f64 = 0.9;
/// Turns that are in force go on until they are worse by this factor than those that would begin.
const HYSTERESIS: f64 = 1.03;
/// The quota is rewritten only if it is off by more than this fraction, to save libvirt calls. The neighbours pay for a quota that is too
/// high, so a guest that leaves them only a small margin gets a small tolerance.
const REFIT_TOLERANCE: f64 = 0.07;
const REFIT_TOLERANCE_UNKNOWN: f64 = 0.03;

/// A host with the gangs that take turns on it.
pub(super) struct Turns<'h> {
    host: &'h Host,
    gangs: Vec<&'h Guest>,
    /// Each guest's entitlement, in CPUs.
    fair: BTreeMap<GuestId, f64>,
}

/// The number of the guest's vCPUs that have to run together.
fn ranks(guest: &Guest) -> f64 {
    f64::from(
        Some(guest.finding.features.busy_vcpus()).filter(|busy| *busy > 1).unwrap_or(guest.known_vcpus()),
    )
}

/// The quota for so many CPUs, in hundredths of one. The kernel takes no less than 1 ms (`min_cfs_quota_period` in kernel/sched/core.c).
fn quota_for(cpus: f64) -> i64 {
    (cpus * 100.0).round().max(1.0) as i64 * (PERIOD_US / 100)
}

/// A trial's step while the guests have only this `part` of the CPU time that it was planned for. A gang's shares get it all of its quota,
/// so its neighbours alone would pay for what the trial itself costs.
pub(crate) fn scaled(step: &Step, part: f64) -> Step {
    let quota = step
        .to
        .number()
        .filter(|quota| step.knob == QUOTA && *quota > 0 && part < 1.0 - REFIT_TOLERANCE_UNKNOWN);
    let less = quota.map(|quota| KnobValue::Number(quota_for(part * quota as f64 / PERIOD_US as f64)));
    Step { to: less.unwrap_or_else(|| step.to.clone()), ..step.clone() }
}

/// The steps that leave a guest as it would be untouched. It stays part of its decision, and so gets turns again without a trial.
pub(super) fn rest(guest: &Guest) -> Vec<Step> {
    let untouched = |knob| step(guest, knob, guest.knobs.original(knob)?.clone());
    [QUOTA, SHARES].into_iter().filter(|_| is_held(guest)).filter_map(untouched).collect()
}

impl<'h> Turns<'h> {
    pub(super) fn of(host: &'h Host, gangs: Vec<&'h Guest>) -> Self {
        Self { host, gangs, fair: fair_shares(host) }
    }

    fn cpus(&self) -> f64 {
        self.host.topology.cpus.len() as f64
    }

    /// Whether the guest is entitled to clearly less than it could use.
    pub(super) fn is_crowded(&self, guest: &Guest) -> bool {
        let want =
            self.host.score.term(guest.id).filter(|_| !guest.is_node).map_or(self.cpus(), |term| term.want);
        self.fair.get(&guest.id).is_some_and(|fair| *fair < ranks(guest).min(want) * CROWDED)
    }

    /// The crowded ones among these gangs and those that take turns already.
    fn with<'g>(&'g self, gangs: &[&'g Guest]) -> Vec<&'g Guest> {
        let mut all: Vec<&Guest> =
            self.gangs.iter().chain(gangs).copied().filter(|it| self.is_crowded(it)).collect();
        all.sort_by_key(|guest| guest.id);
        all.dedup_by_key(|guest| guest.id);
        all
    }

    /// The part of their entitlements that `all` gangs can have, so that every neighbour can `keep` this part of its own.
    ///
    /// The neighbours get the remaining CPUs during the turns and all CPUs afterwards, but can use only one for each busy thread. So a
    /// single busy vCPU beside a host-wide gang would drop from a full CPU to half of one. At worst, all turns coincide.
    fn affordable(&self, all: &[&Guest], keep: f64) -> f64 {
        let host = self.host;
        let others = host.score.terms.iter().filter(|term| all.iter().all(|it| it.id != term.guest));
        let (light, others): (Vec<_>, Vec<_>) =
            others.partition(|it| host.guests.get(&it.guest).is_some_and(|it| priority::is_light(host, it)));
        let capacity = shared_capacity(host) - light.iter().map(|it| it.want).sum::<f64>();
        let width = all.iter().map(|it| ranks(it)).sum::<f64>().min(capacity);
        let [during, after] =
            [capacity - width, capacity].map(|cpus| share_out(host, others.iter().copied(), cpus));
        let longest =
            |(id, after): (&GuestId, &f64)| (after - keep * self.fair[id]) / (after - during[id]).max(1e-9);
        let entitled: f64 = all.iter().map(|it| self.fair[&it.id]).sum();
        after.iter().filter(|(id, after)| **after > during[*id]).map(longest).fold(1.0, f64::min) * width
            / entitled.max(1e-9)
    }

    /// A gang's quota as a part of its entitlement; `None` if it would not gain with what is `affordable`.
    fn fraction(&self, guest: &Guest, affordable: f64) -> Option<f64> {
        let ranks = ranks(guest).min(self.cpus());
        let most = match guest.coupling() {
            _ if ranks <= 1.0 => 1.0,
            _ if ranks > WIDE => QUOTA_FRACTION_GAINFUL,
            Coupling::Spinning(Some(loss)) if loss >= GAINFUL_LOSS => QUOTA_FRACTION_GAINFUL,
            _ => QUOTA_FRACTION,
        };
        let (fraction, part) = (most * affordable.min(1.0), self.fair.get(&guest.id)? / ranks);
        let ease = if is_limited(guest) { HYSTERESIS } else { 1.0 };
        match guest.coupling() {
            // A node cannot rest while the others take turns.
            _ if guest.is_node => (affordable >= NODE_FRACTION_MIN || is_held(guest))
                .then_some(fraction.max(most * NODE_FRACTION_MIN)),
            Coupling::Unknown => (ease * affordable >= QUOTA_FRACTION_UNKNOWN
                || (guest.spin.is_sampled && !is_held(guest)))
            .then_some(QUOTA_FRACTION_UNKNOWN),
            known => {
                let work = |overlap: f64| 1.0 - known.loss_apart() * (1.0 - overlap);
                (ease * fraction * work(OVERLAP_IN_TURNS) > work(part.powf(ranks - 1.0))).then_some(fraction)
            }
        }
    }

    /// Whether each of these gangs can get turns that are worth it.
    pub(super) fn can_afford(&self, gangs: &[&Guest]) -> bool {
        let affordable = self.affordable(&self.with(gangs), NEIGHBOURS_KEEP);
        gangs.iter().all(|guest| self.fraction(guest, affordable).is_some())
    }

    /// As many of these guests as can take turns beside the gangs; if none can, the first, so that the objection is heard. Guests that only
    /// may be spinning also have to fit on the CPUs at once, unless a moment is enough to sample one.
    pub(super) fn fitting(&self, guests: &[&'h Guest]) -> Vec<&'h Guest> {
        let is_unknown = |guest: &Guest| guest.coupling() == Coupling::Unknown;
        let has_room = |all: &[&Guest]| all.iter().map(|it| ranks(it)).sum::<f64>() <= self.cpus();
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
        let may_be_first = |it: &&Guest| {
            !is_unknown(it) || if it.spin.is_sampled { has_room(&[it]) } else { has_room(&self.with(&[it])) }
        };
        if chosen.is_empty() {
            guests.iter().copied().find(may_be_first).into_iter().collect()
        } else {
            chosen
        }
    }

    /// The steps that make these gangs take turns, and those that protect the light guests on their CPUs, as far as they `may` be tuned.
    pub(super) fn steps(&self, gangs: &[&Guest], may: impl Fn(&Guest) -> bool) -> Vec<Step> {
        let (host, all) = (self.host, self.with(gangs));
        let affordable = self.affordable(&all, NEIGHBOURS_KEEP);
        let fraction = |guest: &Guest| self.fraction(guest, affordable).filter(|_| self.is_crowded(guest));
        let (crowded, alone): (Vec<&Guest>, Vec<&Guest>) =
            gangs.iter().partition(|it| fraction(it).is_some());
        let mut steps: Vec<Step> = alone.into_iter().flat_map(rest).collect();
        let raise = |guest: &Guest, times| step(guest, SHARES, priority::shares(host, guest, times)?);
        // The same factor keeps the ratio of their shares to those of the gang, unless the maximum of the cgroup cuts it off.
        let Some(times) = crowded.iter().map(|guest| self.times(guest, &all)).max() else { return steps };
        let near = reach::around(host, crowded.iter().map(|guest| guest.id).collect(), &[]);
        let light =
            host.present().filter(|it| near.contains(&it.id) && priority::is_light(host, it) && !is_gang(it));
        for guest in light.filter(|guest| may(guest)) {
            steps.extend(raise(guest, times).filter(|step| step.to > step.from));
        }
        // The gangs come last, and so go back first: no light guest meets their shares without its own.
        for guest in &crowded {
            steps.extend(
                fraction(guest)
                    .and_then(|it| self.limit(guest, it))
                    .into_iter()
                    .chain(raise(guest, self.times(guest, &all))),
            );
        }
        steps
    }

    fn limit(&self, guest: &Guest, fraction: f64) -> Option<Step> {
        let (host, fair) = (self.host, *self.fair.get(&guest.id)?);
        // A refit keeps libvirt busy, so a quota that followed every burst of other processes or idle guests would chase its own.
        let quota_at = |capacity: Option<f64>| {
            quota_for(fraction * capacity.map_or(fair, |cpus| fair * cpus / shared_capacity(host).max(1e-9)))
        };
        let tolerance = if guest.coupling() == Coupling::Unknown && !guest.is_node {
            REFIT_TOLERANCE_UNKNOWN
        } else {
            REFIT_TOLERANCE
        };
        let [quota, lasting] = [usual_shared_capacity(host), host.lasting_shared_capacity].map(quota_at);
        let off =
            |quota: i64| (quota as f64 / guest.knobs.number(QUOTA).unwrap_or(NO_LIMIT) as f64 - 1.0).abs();
        // A single burst can exceed the small tolerance, so that applies only to a difference that lasts.
        let fits =
            is_held(guest) && off(quota) <= REFIT_TOLERANCE && off(quota).min(off(lasting)) <= tolerance;
        step(guest, QUOTA, KnobValue::Number(quota)).filter(|_| !fits)
    }

    /// A gang's shares as a multiple of its weight, beside `all` gangs.
    ///
    /// The kernel divides a group's weight W among the CPUs of its n threads (`calc_group_shares` in kernel/sched/fair.c). Beside a weight
    /// of L on each CPU, a rank is displaced for n L / W of the time and stalls n - 1 others, so W has to grow with the square of n.
    fn times(&self, guest: &Guest, all: &[&Guest]) -> u32 {
        let host = self.host;
        let rivals = host.score.terms.iter().filter(|it| it.guest != guest.id && !it.serves && !it.is_serial);
        let per_cpu = rivals.map(|it| f64::from(it.weight)).sum::<f64>() / self.cpus();
        let needed =
            ranks(guest) * (ranks(guest) - 1.0) * per_cpu / STALLED_RANKS / f64::from(guest.weight().max(1));
        let most = priority::most_times(host, guest).max(SHARES_TIMES);
        let base = (needed as u32).clamp(SHARES_TIMES, most).next_power_of_two();
        // With equal shares, the turns of gangs that do not fit on the host at once would interleave.
        let others = || all.iter().filter(|it| !it.is_node);
        if guest.is_node || others().map(|it| ranks(it)).sum::<f64>() <= self.cpus() {
            return base;
        }
        let level = others().filter(|it| it.id < guest.id).count().min(LEVELS_MAX);
        let is_top = level == LEVELS_MAX || level + 1 == others().count();
        (base * SHARES_TIMES.pow(level as u32)).min(if is_top {
            u32::MAX
        } else {
            (most / SHARES_TIMES).max(SHARES_TIMES)
        })
    }
}
