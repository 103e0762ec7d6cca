//! vCPUs: hot-plugs a vCPU into a saturated guest while the host has idle CPUs (docs/internals/algorithms/vcpus.md).
//!
//! | recipe | change |
//! |---|---|
//! | `plug-vcpu` | one more vCPU, live, up to what metadata and definition allow |
//!
//! A vCPU cannot always be unplugged, so a quota equal to the previous vCPU count stands in for that in blocks without the change, and
//! after a revert. Guests must opt in through their metadata.

use super::gang::{self, NO_LIMIT, PERIOD_US, QUOTA};
use super::{Family, Fitted, Kind, Monitor, Plan, Spec, Tried, Undo, step};
use crate::decision::Step;
use crate::host::{Guest, Host};
use crate::identify::Bottleneck;
use crate::knob::{Knob, KnobValue, Name};
use std::collections::BTreeSet;
use trimtab_base::topology::CpuSet;
use trimtab_base::units::GuestId;

/// Static description of the vcpus family.
pub static SPEC: Spec = Spec {
    fitted: Some(&Vcpus),
    monitor: Some(&Vcpus),
    settle_ms: 3_000,
    is_one_way: true,
    ..Spec::new("vcpus", "vcpus", Undo::AtFinalStop, Kind::Tried(&Vcpus))
};

/// Number of vCPUs that the guest has.
pub const KNOB: Knob = Name::new("vcpus.online");

/// vCPUs that run at least this fraction of the time are saturated. Half of the remainder is halts between pieces of
/// work.
const MIN_RUN: f64 = 0.9;
/// If vCPUs wait for more than this fraction of the time, additional ones would only wait too.
const MAX_WAIT: f64 = 0.1;
/// The idle capacity needed to add a vCPU: one CPU, less an allowance for the host's own work.
const MIN_IDLE_CPUS: f64 = 0.75;

/// The vcpus family.
#[derive(Clone, Copy, Debug)]
pub struct Vcpus;

impl Family for Vcpus {
    fn spec(&self) -> &'static Spec {
        &SPEC
    }

    fn addresses(&self, guest: &Guest) -> bool {
        guest.finding.bottleneck == Bottleneck::Vcpus
    }

    fn why_unsuitable(&self, host: &Host, guest: &Guest) -> Option<String> {
        let why =
            "another vCPU could not be taken back or measured, because Trimtab may not limit its CPU time";
        (guest.meta.vcpus_max.is_some() && !may_limit(host, guest)).then(|| why.to_owned())
    }

    fn owns(&self, knob: Knob) -> bool {
        knob == KNOB
    }

    /// Extra vCPUs are accepted, because one that cannot be unplugged stays until the guest restarts.
    fn is_reached(&self, wanted: &KnobValue, found: &KnobValue, _usable: &CpuSet) -> bool {
        wanted.number().zip(found.number()).is_some_and(|(wanted, found)| found >= wanted)
    }
}

impl Tried for Vcpus {
    fn plans(&self, host: &Host) -> Vec<Plan> {
        let plan = |(guest, vcpus): (&Guest, i64)| {
            let steps = vec![step(guest, KNOB, KnobValue::Number(vcpus + 1))?];
            Some(Plan::new(&SPEC, "plug-vcpu", guest.id, steps, format!("it gets one more than its {vcpus}")))
        };
        candidates(host).filter(|(guest, _)| may_limit(host, guest)).filter_map(plan).collect()
    }

    /// The CPU model does not apply. Assume that the guest scales linearly.
    fn expected_gain(&self, host: &Host, plan: &Plan, _modelled: f64) -> f64 {
        let vcpus = host.guests.get(&plan.beneficiary).and_then(|guest| guest.vcpus);
        let share = host.score.term(plan.beneficiary).map_or(0.0, |term| term.worth() / host.score.worth());
        vcpus.map_or(0.0, |vcpus| share / f64::from(vcpus.max(1)))
    }

    fn affected_guests(&self, _host: &Host, plan: &Plan) -> BTreeSet<GuestId> {
        [plan.beneficiary].into()
    }
}

impl Fitted for Vcpus {
    /// Limits the guest to its previous vCPU count.
    fn revert_fallback(&self, host: &Host, undone: &Step) -> Option<Step> {
        let guest = host.guests.get(&undone.guest).filter(|guest| may_limit(host, guest))?;
        let before = undone.from.number().filter(|before| undone.to.number() > Some(*before))?;
        // Also if the guest has that quota now, for a lift may be about to end it.
        let (from, to) = (KnobValue::Number(NO_LIMIT), KnobValue::Number(before * PERIOD_US));
        Some(Step { guest: guest.id, guest_name: guest.name.clone(), knob: QUOTA, from, to })
    }

    /// Lifts the fallback quota once the vCPU is unplugged or the guest becomes idle.
    fn fit(&self, host: &Host) -> Vec<Step> {
        let ends = |guest: &&Guest| {
            let fits = |max| guest.vcpus.is_some_and(|vcpus| i64::from(vcpus) <= max);
            limited_to(guest).is_some_and(|max| fits(max) || !guest.finding.role.is_active())
        };
        let limited = host.present().filter(ends);
        limited.filter_map(|guest| step(guest, QUOTA, KnobValue::Number(NO_LIMIT))).collect()
    }
}

impl Monitor for Vcpus {
    fn bottlenecks(&self, host: &Host) -> Vec<(GuestId, Bottleneck, f64)> {
        candidates(host).map(|(guest, _)| (guest.id, Bottleneck::Vcpus, 0.0)).collect()
    }
}

/// Whether the guest can get the fallback quota. That of a gang is the gang family's.
fn may_limit(host: &Host, guest: &Guest) -> bool {
    let is_free = guest.admin_value(QUOTA) == Some(&KnobValue::Number(NO_LIMIT));
    is_free && !guest.meta.gang && !guest.takes_turns && host.why_forbidden(guest, gang::SPEC.name).is_none()
}

/// The fallback quota in CPUs, if the guest has one.
fn limited_to(guest: &Guest) -> Option<i64> {
    let is_ours = !gang::has_its_quota(guest) && !guest.from_rules.knobs.contains_key(&QUOTA);
    let held = guest.knobs.held(QUOTA).filter(|_| is_ours)?;
    Some(held.set.number()? / PERIOD_US)
}

/// The guests that could use another vCPU and may have one, with their current count.
fn candidates(host: &Host) -> impl Iterator<Item = (&Guest, i64)> {
    let idle = idle_cpus(host) >= MIN_IDLE_CPUS;
    host.present().filter(move |guest| idle && host.may_tune(guest, SPEC.name)).filter_map(|guest| {
        let now = guest.knobs.number(KNOB)?;
        let max = guest.meta.vcpus_max?.min(guest.definition.as_ref()?.vcpus?);
        let wants = now < i64::from(max) && limited_to(guest).is_none() && could_use_more_vcpus(guest);
        wants.then_some((guest, now))
    })
}

/// Whether all vCPUs of a guest work all the time, and none waits for a CPU.
pub(crate) fn could_use_more_vcpus(guest: &Guest) -> bool {
    let (run, wait) = guest.finding.features.vcpu();
    guest.vcpus.is_some_and(|n| run >= MIN_RUN * f64::from(n) && wait <= MAX_WAIT * f64::from(n))
}

/// The host's idle capacity, in CPUs.
pub(crate) fn idle_cpus(host: &Host) -> f64 {
    host.busy.values().map(|busy| 1.0 - busy).sum()
}
