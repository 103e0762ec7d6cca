//! How much CPU time gangs get in their turns: what they are entitled to, less what the turns cost their neighbours.

use super::form::{Form, ranks};
use super::{OVERLAP_IN_TURNS, is_limited, limited};
use crate::control::priority;
use crate::decision::{Decision, GuestSpeed};
use crate::host::{Guest, Host};
use crate::identify::GuestRole;
use crate::knowledge::FADES_MS;
use crate::share::{fair_shares, share_out, shared_capacity, untouched_shares};
use crate::spin::Coupling;
use std::collections::BTreeMap;
use trimtab_base::units::{GuestId, MonoNs};

/// The part of its entitlement that a gang gives up beyond the measured cost. Turns also evict the neighbours' caches, which their CPU time
/// does not show.
const MARGIN: f64 = 0.02;
/// The cost of a quota until it has been measured: CPUs idle when it runs out.
const QUOTA_COST: f64 = 0.08;
/// The least part of its entitlement that a gang is cut to without a trial, and with which a node takes turns.
const FRACTION_MIN: f64 = 0.8;
/// The longest time over which the cost is averaged.
const MEMORY_MS: u64 = 30_000;
/// The part of its entitlement that each neighbour must be able to use, and the same for the seconds that it takes to sample a guest.
pub(super) const NEIGHBOURS_KEEP: f64 = 0.99;
pub(super) const NEIGHBOURS_KEEP_BRIEFLY: f64 = 0.93;
/// A guest that is entitled to more than this part of what it can use needs no turns.
const CROWDED: f64 = 0.9;
/// The part of the CPUs that the kernel lets all reservations have: 95 %, less 5 % for its own server of ordinary threads.
const RESERVABLE: f64 = 0.89;
/// Turns that are in force go on until they are worse by this factor than those that would begin.
const HYSTERESIS: f64 = 1.03;

/// What turns have cost the neighbours, as a part of the gangs' entitlements. It is below 0 if they can afford more than it seems.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Cost {
    mean: Option<(Form, f64)>,
    /// What failed trials have added to it. Only they compare with the untouched host, so only they can raise its limit.
    proven: f64,
    measured_ms: u64,
    measured_at: MonoNs,
}

impl Cost {
    fn of(self, form: Form) -> f64 {
        let measured = self.mean.filter(|(of, _)| *of == form).map(|(_, mean)| mean);
        measured.unwrap_or(if form == Form::Quota { QUOTA_COST } else { 0.0 })
    }

    /// Whether it is as old as a lesson that has faded. A cost that rules turns out would otherwise never be measured again.
    pub(super) fn has_faded(self, now: MonoNs) -> bool {
        now.ms_since(self.measured_at) as f64 >= FADES_MS
    }
}

/// A host with the gangs that take turns on it.
pub(super) struct Budget<'h> {
    pub(super) host: &'h Host,
    gangs: Vec<&'h Guest>,
    /// Each guest's entitlement, in CPUs.
    pub(super) fair: BTreeMap<GuestId, f64>,
    /// What each would get untouched.
    untouched: BTreeMap<GuestId, f64>,
    cost: Cost,
}

impl<'h> Budget<'h> {
    pub(super) fn of(host: &'h Host, gangs: Vec<&'h Guest>, cost: Cost) -> Self {
        Self { host, gangs, fair: fair_shares(host), untouched: untouched_shares(host), cost }
    }

    pub(super) fn cpus(&self) -> f64 {
        self.host.topology.cpus.len() as f64
    }

    /// Whether the guest is entitled to clearly less than it could use.
    pub(super) fn is_crowded(&self, guest: &Guest) -> bool {
        let want =
            self.host.score.term(guest.id).filter(|_| !guest.is_node).map_or(self.cpus(), |term| term.want);
        self.fair.get(&guest.id).is_some_and(|fair| *fair < ranks(guest).min(want) * CROWDED)
    }

    /// The crowded ones among these gangs and those that take turns already.
    pub(super) fn with<'g>(&'g self, gangs: &[&'g Guest]) -> Vec<&'g Guest> {
        let mut all: Vec<&Guest> =
            self.gangs.iter().chain(gangs).copied().filter(|gang| self.is_crowded(gang)).collect();
        all.sort_by_key(|guest| guest.id);
        all.dedup_by_key(|guest| guest.id);
        all
    }

    /// The cost with one more tick: what the busy neighbours lack of their entitlements, and what the gangs have given up to that end.
    /// `protected` neighbours lack nothing, and what they have too much helps no other.
    pub(super) fn measured_cost(&self, protected: &[GuestId]) -> Cost {
        let (host, all) = (self.host, self.with(&[]));
        let Some(form) = all.iter().find_map(|gang| Form::held(gang)) else { return self.cost };
        let given = |gang: &&Guest| {
            let is_steady = host.now.ms_since(gang.stable_since) >= host.config.identify.window_ms;
            Form::held(gang)?.cpus(gang).filter(|_| is_steady)
        };
        let pays = |guest: &&Guest| self.pays(guest, &all) && !protected.contains(&guest.id);
        let lacks = |guest: &Guest| Some(self.fair.get(&guest.id)? - guest.finding.features.run);
        let lacking = host.present().filter(pays).filter_map(lacks).reduce(|sum, cpus| sum + cpus);
        let Some((given, lacking)) = all.iter().map(given).sum::<Option<f64>>().zip(lacking) else {
            return self.cost;
        };
        let now = self.cost_of(&all, given, lacking);
        // The guess counts as one window of measurements, or the neighbours would pay for its error for a minute.
        let (before, measured_ms) = (self.cost.of(form), self.cost.measured_ms + host.tick_ms());
        let span_ms = (host.config.identify.window_ms + measured_ms).min(MEMORY_MS);
        let mean = before + (host.tick_ms() as f64 / span_ms as f64).min(1.0) * (now - before);
        let mean = mean.clamp(FRACTION_MIN - 1.0, 1.0 - FRACTION_MIN + self.cost.proven);
        Cost { mean: Some((form, mean)), measured_ms, measured_at: host.now, ..self.cost }
    }

    /// The cost after a `failed` trial of turns, by the work that the busy neighbours lacked in it.
    pub(super) fn tried_cost(&self, failed: &Decision) -> Option<Cost> {
        let (gangs, forms): (Vec<&Guest>, Vec<Form>) = limited(self.host, failed).unzip();
        let (all, form) = (self.with(&gangs), *forms.first()?);
        let given =
            |gang: &&Guest| match failed.changes.iter().find(|step| step.key() == (gang.id, form.knob())) {
                Some(step) => Some(form.cpus_at(gang, step.to.number()?)),
                None => Form::held(gang)?.cpus(gang),
            };
        let lacks = |speed: &GuestSpeed| {
            self.host.guests.get(&speed.guest).filter(|guest| self.pays(guest, &all))?;
            let (fair, untouched) = (self.fair.get(&speed.guest)?, self.untouched.get(&speed.guest)?);
            Some(fair.min(*untouched) - untouched * speed.after? / speed.before.max(1e-9))
        };
        let lacking: f64 = failed.guests.iter().filter_map(lacks).sum();
        let mean = self.cost_of(&all, all.iter().map(given).sum::<Option<f64>>()?, lacking);
        let more =
            Some(mean - self.cost.of(form)).filter(|more| *more > 0.0 && lacking > 0.0 && !all.is_empty())?;
        Some(Cost {
            mean: Some((form, mean)),
            proven: self.cost.proven + more,
            measured_ms: 0,
            measured_at: self.host.now,
        })
    }

    /// The cost if `all` gangs are `given` so many CPUs, and their neighbours are then `lacking` so many.
    fn cost_of(&self, all: &[&Guest], given: f64, lacking: f64) -> f64 {
        let entitled: f64 = all.iter().map(|gang| self.fair[&gang.id]).sum();
        1.0 - (given - lacking) / entitled / self.affordable(all, NEIGHBOURS_KEEP).clamp(FRACTION_MIN, 1.0)
    }

    /// Whether the guest computes, and would use what `all` gangs give up.
    fn pays(&self, guest: &Guest, all: &[&Guest]) -> bool {
        guest.finding.role != GuestRole::Io
            && self.is_crowded(guest)
            && all.iter().all(|gang| gang.id != guest.id)
    }

    /// The part of their entitlements that `all` gangs can have, so that every neighbour can `keep` this part of its own.
    ///
    /// The neighbours get the remaining CPUs during the turns and all CPUs afterwards, but can use only one for each busy thread. So a
    /// single busy vCPU beside a host-wide gang would drop from a full CPU to half of one. At worst, all turns coincide.
    pub(super) fn affordable(&self, all: &[&Guest], keep: f64) -> f64 {
        let host = self.host;
        let others = host.score.terms.iter().filter(|term| all.iter().all(|gang| gang.id != term.guest));
        let (light, others): (Vec<_>, Vec<_>) = others.partition(|term| {
            host.guests.get(&term.guest).is_some_and(|guest| priority::is_light(host, guest))
        });
        let capacity = shared_capacity(host) - light.iter().map(|term| term.want).sum::<f64>();
        let width = all.iter().map(|gang| ranks(gang)).sum::<f64>().min(capacity);
        let [during, after] =
            [capacity - width, capacity].map(|cpus| share_out(host, others.iter().copied(), cpus));
        let longest =
            |(id, after): (&GuestId, &f64)| (after - keep * self.fair[id]) / (after - during[id]).max(1e-9);
        let entitled: f64 = all.iter().map(|gang| self.fair[&gang.id]).sum();
        after.iter().filter(|(id, after)| **after > during[*id]).map(longest).fold(1.0, f64::min) * width
            / entitled.max(1e-9)
    }

    /// The part of the time for which each of a gang's vCPUs is entitled to run.
    pub(super) fn part(&self, gang: &Guest) -> f64 {
        self.fair.get(&gang.id).map_or(0.0, |fair| fair / ranks(gang).min(self.cpus()))
    }

    /// A gang's limit as a part of its entitlement, beside `all` gangs; `None` if it would not gain with what is `affordable`.
    pub(super) fn fraction(&self, guest: &Guest, form: Form, all: &[&Guest], affordable: f64) -> Option<f64> {
        let ranks = ranks(guest).min(self.cpus());
        // The kernel counts the reservations of idle vCPUs, too.
        let reserved: f64 = all.iter().map(|gang| f64::from(gang.known_vcpus()) * self.part(gang)).sum();
        let admitted = if form == Form::Reservation { RESERVABLE * self.cpus() / reserved } else { 1.0 };
        // A single vCPU leaves no CPU idle.
        let (cost, margin) = if ranks <= 1.0 { (0.0, 0.0) } else { (self.cost.of(form), MARGIN) };
        let fraction = (((1.0 - cost) * affordable.min(1.0)).clamp(0.0, 1.0) * (1.0 - margin)).min(admitted);
        let ease = if is_limited(guest) { HYSTERESIS } else { 1.0 };
        match guest.coupling() {
            // A node cannot rest while the others take turns.
            _ if guest.is_node => (affordable >= FRACTION_MIN || Form::held(guest).is_some())
                .then_some(fraction.max((1.0 - cost.max(margin)) * FRACTION_MIN)),
            // It may gain nothing, so it must lose next to nothing.
            Coupling::Unknown => (ease * affordable.min(admitted) >= 1.0 - MARGIN
                || (guest.spin.is_sampled && Form::held(guest).is_none()))
            .then_some(admitted.min(1.0 - MARGIN)),
            known => {
                // The samples miss some spinning. A trial will show how much, so only turns without hope are ruled out.
                let work = |overlap: f64| 1.0 - f64::midpoint(known.loss_apart(), 1.0) * (1.0 - overlap);
                // Untouched, a guest of low weight has more than its entitlement. Turns have to beat that.
                let without =
                    self.untouched.get(&guest.id).map_or(0.0, |cpus| cpus / ranks).max(self.part(guest));
                let by_chance = without * work(without.powf(ranks - 1.0));
                (ease * fraction * self.part(guest) * work(OVERLAP_IN_TURNS) > by_chance).then_some(fraction)
            }
        }
    }

    /// Whether the guest would stay within its entitlement even if it ran whenever the `reserved` gangs leave it CPUs.
    pub(super) fn fills_only_its_share(&self, guest: &Guest, reserved: &[&Guest]) -> bool {
        let (cpus, own) = (self.cpus(), f64::from(guest.known_vcpus()).min(self.cpus()));
        let displaced = |gang: &&Guest| self.part(gang) * (ranks(gang) + own - cpus).clamp(0.0, own);
        let most = own * shared_capacity(self.host) / cpus - reserved.iter().map(displaced).sum::<f64>();
        self.fair.get(&guest.id).is_some_and(|fair| most <= priority::OVERDRAWN * fair)
            && !self.takes_from_others(guest)
    }

    /// Whether the guest is measured to exceed its entitlement by more than a gang ever gives up, as when the turns are not in force.
    pub(super) fn takes_from_others(&self, guest: &Guest) -> bool {
        self.fair.get(&guest.id).is_some_and(|fair| guest.finding.features.run * FRACTION_MIN > *fair)
    }
}
