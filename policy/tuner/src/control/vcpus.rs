//! vCPUs: hot-plugs a vCPU into a saturated guest while the host has idle CPUs (docs/internals/TUNER.md).
//!
//! | recipe | change |
//! |---|---|
//! | `plug-vcpu` | one more vCPU, live, up to what metadata and definition allow |
//!
//! A vCPU cannot always be unplugged, so a quota equal to the previous vCPU count stands in for that in blocks without the change, and
//! after a revert. Guests must opt in through their metadata.

use super::{Controller, Family, Gain, Plan, Proof, Resource, Situation, Spec, Undo, Want, step};
use crate::decision::Step;
use crate::host::{Guest, Host};
use crate::identify::Bottleneck;
use crate::knob::cpu::{GANG, NO_LIMIT, PERIOD_US, QUOTA};
use crate::knob::{Knob, KnobValue, Name};
use trimtab_base::units::GuestId;

/// The vcpus family.
pub static FAMILY: Family = Family {
    controllers: &[Spec::new::<Vcpus>(Proof::Work)],
    owns: |knob| knob == KNOB,
    addresses: |guest| guest.finding.bottleneck == Bottleneck::Vcpus,
    why_unsuitable: |host, guest| {
        let why =
            "another vCPU could not be taken back or measured, because Trimtab may not limit its CPU time";
        (guest.meta.vcpus_max.is_some() && !may_limit(host, guest)).then(|| why.to_owned())
    },
    settle_ms: 3_000,
    // Extra vCPUs are accepted, because one that cannot be unplugged stays until the guest restarts.
    is_reached: |_, wanted, found, _| {
        wanted.number().zip(found.number()).is_some_and(|(wanted, found)| found >= wanted)
    },
    ..Family::new("vcpus", Resource::Vcpus, Undo::AtFinalStop)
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

#[derive(Default)]
struct Vcpus;

impl Controller for Vcpus {
    fn propose(&self, host: &Host) -> Vec<Plan> {
        let plan = |(guest, vcpus): (&Guest, i64)| {
            let steps = vec![step(guest, KNOB, KnobValue::Number(vcpus + 1))?];
            let plan = Plan::new(
                FAMILY.name,
                "plug-vcpu",
                guest.id,
                steps,
                format!("it gets one more than its {vcpus}"),
            );
            // The guest is taken to scale linearly.
            Some(plan.gaining(Gain::Estimated(host.worth(guest.id) / f64::from(guest.vcpus?.max(1)))))
        };
        candidates(host).filter(|(guest, _)| may_limit(host, guest)).filter_map(plan).collect()
    }

    /// Lifts the quota that stands in for unplugging once the vCPU is gone, the guest is idle, or the admin allows no more vCPUs.
    fn want(&mut self, host: &mut Host, _: &Situation<'_>) -> Vec<Want> {
        let ends = |guest: &&Guest| {
            let fits = |max| guest.vcpus.is_some_and(|vcpus| i64::from(vcpus) <= max);
            let is_over =
                !guest.finding.role.is_active() || guest.meta.vcpus_max.is_none() || guest.meta.gang;
            limited_to(guest).is_some_and(|max| fits(max) || is_over)
        };
        host.present()
            .filter(ends)
            .map(|guest| Want::release(guest.id, QUOTA, "no vCPU has to be offset any more"))
            .collect()
    }

    fn bottlenecks(&self, host: &Host) -> Vec<(GuestId, Bottleneck, f64)> {
        candidates(host).map(|(guest, _)| (guest.id, Bottleneck::Vcpus, 0.0)).collect()
    }
}

/// The step that stands in for undoing one that adds a vCPU: a quota of the previous count. `None` for any other step.
pub(crate) fn stand_in(host: &Host, undone: &Step) -> Option<Step> {
    let guest =
        host.guests.get(&undone.guest).filter(|guest| undone.knob == KNOB && may_limit(host, guest))?;
    let before = undone.from.number().filter(|_| undone.to > undone.from)?;
    let (from, to) = (KnobValue::Number(NO_LIMIT), KnobValue::Number(before * PERIOD_US));
    Some(Step { guest: guest.id, guest_name: guest.name.clone(), knob: QUOTA, from, to })
}

/// Whether the guest can get the fallback quota. That of a gang is the gang family's.
fn may_limit(host: &Host, guest: &Guest) -> bool {
    let is_free = guest.admin_value(QUOTA) == Some(&KnobValue::Number(NO_LIMIT));
    is_free && !guest.meta.gang && !guest.takes_turns && host.why_forbidden(guest, GANG).is_none()
}

/// The fallback quota in CPUs, if the guest has one.
fn limited_to(guest: &Guest) -> Option<i64> {
    let held = guest.knobs.held(QUOTA).filter(|_| guest.knobs.is_owned_by(QUOTA, FAMILY.name))?;
    Some(held.set.number()? / PERIOD_US)
}

/// The guests that could use another vCPU and may have one, with their current count.
fn candidates(host: &Host) -> impl Iterator<Item = (&Guest, i64)> {
    let idle = host.idle_cpus() >= MIN_IDLE_CPUS;
    host.present().filter(move |guest| idle && host.may_tune(guest, FAMILY.name)).filter_map(|guest| {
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
