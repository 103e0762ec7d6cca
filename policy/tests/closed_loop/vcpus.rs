//! vCPU hotplug, with guests that do or do not use the extra vCPU.

use super::world::host::Load;
use super::world::{Priorities, World};
use trimtab_base::units::GuestId;
use trimtab_tuner::control::gang::{NO_LIMIT, QUOTA};
use trimtab_tuner::control::vcpus::KNOB;
use trimtab_tuner::decision::{Mode, Verdict};
use trimtab_tuner::engine::Command;
use trimtab_tuner::knob::KnobValue;
use trimtab_tuner::sample::GuestMeta;

/// A guest with 2 busy vCPUs on a host with 8 CPUs, whose definition allows 4.
fn busy(vcpus_max: Option<u32>, uses_more: bool) -> (World, GuestId) {
    let mut w = World::new(8, Priorities::CgroupV1, Mode::Enforce, 1);
    let id = w.guest_with("busy", Load::Burner, 2, GuestMeta { vcpus_max, ..GuestMeta::default() });
    let guest = w.host.guests.get_mut(&id).unwrap();
    guest.more_vcpus = Some((4, uses_more));
    guest.knobs.insert(KNOB, KnobValue::Number(2));
    w.lint.truth.insert((id, KNOB), KnobValue::Number(2));
    (w, id)
}

#[test]
fn a_guest_that_uses_them_gets_as_many_as_it_may_have() {
    let (mut w, id) = busy(Some(3), true);
    w.seconds(60);
    assert_eq!(w.host.guests[&id].vcpus, 3, "{}", w.story());
    assert_eq!((w.count(Verdict::Kept), w.decisions().count()), (1, 1), "{}", w.story());
    w.assert_clean();
    let (mut w, id) = busy(Some(8), true);
    w.seconds(120);
    assert_eq!(w.host.guests[&id].vcpus, 4, "{}", w.story());
}

#[test]
fn one_that_does_not_use_it_gets_no_second_and_nobody_gets_one_unasked() {
    let (mut w, id) = busy(Some(4), false);
    w.seconds(300);
    assert_eq!(w.host.guests[&id].vcpus, 3, "{}", w.story());
    assert_eq!(w.count(Verdict::Reverted), 1, "{}", w.story());
    w.assert_clean();
    let (mut w, _) = busy(None, true);
    w.seconds(60);
    assert_eq!(w.writes, 0, "{}", w.story());
}

/// The vCPU cannot be unplugged, so a quota offsets it until the guest is idle or restored.
#[test]
fn what_stays_plugged_does_no_more_than_before() {
    let limit = |w: &World, id: GuestId| w.host.guests[&id].knobs[&QUOTA].clone();
    let (mut w, id) = busy(Some(4), false);
    w.seconds(100);
    assert_eq!((w.host.guests[&id].vcpus, limit(&w, id)), (3, KnobValue::Number(200_000)), "{}", w.story());
    w.host.set_load(id, Load::Idle);
    w.seconds(30);
    assert!(w.holds_nothing() && limit(&w, id) == KnobValue::Number(NO_LIMIT), "{}", w.story());
    let (mut w, id) = busy(Some(4), false);
    w.seconds(100);
    w.command(Command::Restore(None));
    w.seconds(100);
    assert!(w.holds_nothing() && limit(&w, id) == KnobValue::Number(NO_LIMIT), "{}", w.story());
    w.assert_clean();
    let (mut w, id) = busy(Some(3), true);
    w.seconds(60);
    let kept = w.decisions().next().unwrap().clone();
    w.command(Command::Revert(Box::new(kept)));
    w.seconds(60);
    assert_eq!(limit(&w, id), KnobValue::Number(200_000), "{}", w.story());
    w.assert_clean();
}

#[test]
fn vcpus_that_go_back_together_or_during_a_lift_leave_the_first_count() {
    let limit = |w: &World, id: GuestId| w.host.guests[&id].knobs[&QUOTA].number().unwrap();
    let (mut w, id) = busy(Some(4), true);
    w.seconds(120);
    assert_eq!(w.count(Verdict::Kept), 2, "{}", w.story());
    w.host.set_load(id, Load::Idle);
    let limits: Vec<i64> = (0..40).map(|_| (w.tick(), limit(&w, id)).1).collect();
    assert!(w.count(Verdict::Kept) == 0 && !limits.contains(&300_000), "{limits:?}\n{}", w.story());

    let (mut w, id) = busy(Some(3), true);
    w.seconds(60);
    assert!((0..1500).any(|_| (w.tick(), limit(&w, id)).1 != NO_LIMIT), "no lift\n{}", w.story());
    w.revert_kept(0);
    w.seconds(30);
    assert_eq!(limit(&w, id), 200_000, "{}", w.story());
    w.assert_clean();
}
