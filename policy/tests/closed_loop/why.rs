//! The explanation for a guest that is held back and not being helped.

use super::world::host::Load;
use super::world::{PLACEMENT, PRIORITY, Priorities, QUOTA, World, vcpu};
use std::collections::BTreeSet;
use std::sync::Arc;
use trimtab_base::topology::CpuSet;
use trimtab_base::units::GuestId;
use trimtab_tuner::decision::{Mode, Verdict};
use trimtab_tuner::engine::Command;
use trimtab_tuner::knob::{FamilyName, KnobValue};
use trimtab_tuner::sample::GuestMeta;

/// Asserts that the guest's explanation ends with `end`.
#[track_caller]
fn says(w: &World, guest: GuestId, end: &str) {
    let why = w.engine.why_nothing(guest).unwrap_or_default();
    assert!(why.ends_with(&format!(": {end}.")), "{why}\n{}", w.story());
}

/// An MPI guest beside a burner with so many vCPUs.
fn job_beside(vcpus: u32) -> (World, GuestId, GuestId) {
    let mut w = World::new(2, Priorities::CgroupV2, Mode::Enforce, 1);
    let job = w.guest_with("job", Load::Ranks, 2, GuestMeta { gang: true, ..GuestMeta::default() });
    let other = w.guest("other", Load::Burner, vcpus, 1024);
    (w, job, other)
}

#[test]
fn who_loses_nothing_needs_no_reason() {
    let mut w = World::new(2, Priorities::CgroupV2, Mode::Enforce, 1);
    let (alone, idle) = (w.guest("a", Load::Burner, 1, 1024), w.guest("i", Load::Idle, 1, 1024));
    w.seconds(20);
    assert_eq!([alone, idle].map(|guest| w.engine.why_nothing(guest)), [None, None]);
}

#[test]
fn the_mode_and_a_pause_are_reasons() {
    let (mut w, writer, ..) = World::neighbours(2048, Mode::Observe, 1);
    w.seconds(20);
    says(&w, writer, "the mode is observe, in which nothing is changed");
    let why = w.engine.why_nothing(writer).unwrap();
    assert!(why.starts_with("Nothing is done for writer, which waits "), "{why}");
    assert!(why.contains(" % of its time for CPUs that burner-") && why.contains(" fill: "), "{why}");
    w.command(Command::SetMode(Mode::Advise));
    w.seconds(20);
    says(&w, writer, "placement would help, but the mode is advise, in which nothing is changed");
    w.command(Command::Pause);
    says(&w, writer, "Trimtab is paused");
}

#[test]
fn a_family_that_is_off_is_named_with_the_reason() {
    let off = |families: &[FamilyName]| {
        let (mut w, writer, ..) = World::neighbours(2048, Mode::Enforce, 1);
        for guest in w.host.guests.values_mut() {
            let excluded_knobs = families.iter().copied().collect();
            guest.meta = Arc::new(GuestMeta { excluded_knobs, ..GuestMeta::clone(&guest.meta) });
        }
        w.seconds(20);
        (w, writer)
    };
    let (w, writer) = off(&[PLACEMENT, PRIORITY]);
    says(&w, writer, "it is left alone (excluded by its metadata)");
    let (mut w, job, _) = job_beside(2);
    w.host.guests.get_mut(&job).unwrap().meta =
        Arc::new(GuestMeta { gang: true, excluded_knobs: [PRIORITY].into(), ..GuestMeta::default() });
    w.seconds(30);
    says(&w, job, "gang is off for it (excluded by its metadata)");
}

/// A quota that the admin has set is named with its value.
#[test]
fn an_admins_limit_is_a_reason() {
    let (mut w, job, _) = job_beside(2);
    let limit = KnobValue::Number(190_000);
    w.host.guests.get_mut(&job).unwrap().knobs.insert(QUOTA, limit.clone());
    w.lint.truth.insert((job, QUOTA), limit);
    w.seconds(30);
    says(&w, job, "gang is off for it (it is limited to 1.90 CPUs by its admin)");
    // Where single vCPUs are limited, there is no such knob.
    let (mut w, job, _) = job_beside(2);
    w.host.guests.get_mut(&job).unwrap().knobs.remove(&QUOTA);
    w.seconds(30);
    says(&w, job, "gang is off for it (its vCPUs are limited by its admin, or it has no control group)");
}

#[test]
fn a_neighbour_that_would_suffer_is_a_reason() {
    let (mut w, job, _) = job_beside(1);
    w.seconds(30);
    says(&w, job, "gang would cost its neighbours CPU time: they could not use what it leaves them");
}

#[test]
fn what_was_taken_back_rests() {
    let (mut w, job, _) = job_beside(2);
    w.seconds(45);
    assert_eq!(w.engine.why_nothing(job).filter(|why| !why.starts_with("Nothing more is done")), None);
    let kept = w.decisions().rfind(|d| d.verdict == Verdict::Kept).unwrap().clone();
    w.command(Command::Revert(Box::new(kept)));
    let mut said = BTreeSet::new();
    for _ in 0..100 {
        w.seconds(1);
        said.extend(w.engine.why_nothing(job));
    }
    // The simulation starts at 22:13:20, and a manual revert backs off for eight minutes.
    for why in
        ["it is left alone (rests after a command)", "gang was tried and taken back, and rests until 22:2"]
    {
        assert!(said.iter().any(|text| text.contains(why)), "{why}: {said:#?}");
    }
}

#[test]
fn equals_that_share_get_all_that_there_is() {
    let mut w = World::new(2, Priorities::CgroupV2, Mode::Enforce, 1);
    let guests = ["a", "b", "c"].map(|name| w.guest(name, Load::Burner, 2, 1024));
    w.seconds(40);
    let why = "it gets the part that its weight stands for, and nothing that Trimtab can turn would help";
    says(&w, guests[0], why);
}

#[test]
fn an_admins_pin_is_a_reason() {
    let mut w = World::new(2, Priorities::CgroupV2, Mode::Enforce, 1);
    let guest = w.guest("a", Load::Burner, 2, 1024);
    for knob in [vcpu(0), vcpu(1)] {
        let value = KnobValue::Cpus(CpuSet::one(0));
        w.host.guests.get_mut(&guest).unwrap().knobs.insert(knob, value.clone());
        w.lint.truth.insert((guest, knob), value);
    }
    w.seconds(40);
    says(&w, guest, "it is its admin who has pinned it");
}
