//! Knobs find their way back to their originals, although guests hang, are saved or move, and the daemon crashes.

use super::faults::on_trial;
use super::world::{Priorities, World, vcpu};
use std::sync::Arc;
use trimtab_base::topology::{CpuSet, Topology};
use trimtab_base::units::GuestId;
use trimtab_tuner::decision::{Mode, Verdict};
use trimtab_tuner::engine::Command;
use trimtab_tuner::knob::KnobValue;

fn named(w: &World, name: &str) -> GuestId {
    *w.host.guests.iter().find(|(_, g)| g.name == name).unwrap().0
}

fn hang(w: &mut World, guest: GuestId, is: bool) {
    w.host.guests.get_mut(&guest).unwrap().unresponsive = is;
}

/// Whether a guest's knobs are as they were before Trimtab.
fn is_back(w: &World, guest: GuestId) -> bool {
    w.host.guests[&guest].knobs.iter().all(|(&knob, is)| w.lint.truth.get(&(guest, knob)) == Some(is))
}

#[test]
fn a_guest_that_hangs_with_a_turned_knob_holds_up_no_decision_about_others() {
    let mut w = on_trial();
    let burner = named(&w, "burner-b");
    hang(&mut w, burner, true);
    w.seconds(7);
    assert!(!is_back(&w, burner) && w.count(Verdict::Reverted) == 1, "{}", w.story());
    w.seconds(60);
    let later: Vec<_> = w.decisions().skip(1).flat_map(|d| &d.changes).collect();
    assert!(!later.is_empty() && later.iter().all(|c| c.guest != burner), "{}", w.story());
    hang(&mut w, burner, false);
    w.seconds(2);
    assert!(is_back(&w, burner), "{}", w.story());
    w.assert_clean();
}

#[test]
fn a_knob_that_libvirt_does_not_let_go_back_holds_up_its_guest_alone() {
    let mut w = on_trial();
    let burner = named(&w, "burner-b");
    w.refuse.extend((0..2).map(|n| (burner, vcpu(n))));
    w.command(Command::SetMode(Mode::Observe));
    w.command(Command::SetMode(Mode::Enforce));
    w.seconds(60);
    assert!(!is_back(&w, burner), "{}", w.story());
    let later: Vec<_> = w.decisions().skip(1).flat_map(|d| &d.changes).collect();
    assert!(!later.is_empty() && later.iter().all(|c| c.guest != burner), "{}", w.story());
    assert!(w.engine.not_tuned(burner).unwrap().contains("going back"));
    w.assert_clean();
}

#[test]
fn what_waits_to_go_back_is_not_forgotten_by_a_crash() {
    // The trial was closed, or still open, when the daemon died.
    for closed in [true, false] {
        let mut w = on_trial();
        let burner = named(&w, "burner-b");
        hang(&mut w, burner, true);
        w.seconds(if closed { 5 } else { 0 });
        w.crash();
        w.seconds(45);
        assert!(!is_back(&w, burner) && w.decisions().next().unwrap().outcome.contains("as soon as"));
        hang(&mut w, burner, false);
        w.seconds(3);
        assert!(is_back(&w, burner), "{}", w.story());
        w.assert_clean();
    }
}

#[test]
fn what_a_hung_guest_should_get_back_can_be_asked_for_again_after_a_crash() {
    let (mut w, writer, a, _) = World::pinned_neighbours();
    w.seconds(30);
    assert!(!is_back(&w, writer) && !is_back(&w, a), "{}", w.story());
    w.command(Command::Pause);
    hang(&mut w, writer, true);
    w.seconds(1);
    w.command(Command::Restore(Some(writer)));
    w.crash();
    w.seconds(3);
    hang(&mut w, writer, false);
    w.seconds(3);
    assert!(!is_back(&w, writer) && !is_back(&w, a), "nobody could write into its metadata\n{}", w.story());
    w.command(Command::Restore(Some(writer)));
    assert!(is_back(&w, writer) && !is_back(&w, a), "{}", w.story());
    w.assert_clean();
}

#[test]
fn a_guest_that_is_saved_and_started_again_keeps_its_original() {
    let (mut w, writer, ..) = World::pinned_neighbours();
    w.seconds(30);
    assert!(!is_back(&w, writer), "{}", w.story());
    w.save_and_start(writer);
    w.seconds(3);
    assert!(!is_back(&w, writer), "{}", w.story());
    w.command(Command::Restore(None));
    assert!(w.at_originals() && w.holds_nothing(), "{}", w.differences());
    w.assert_clean();
}

/// On another host there is no journal, only the record in the guest's metadata.
#[test]
fn a_guest_brings_its_original_along() {
    for mode in [Mode::Enforce, Mode::Observe] {
        let (mut there, writer, ..) = World::pinned_neighbours();
        there.seconds(30);
        let mut here = World::new(2, Priorities::CgroupV1, mode, 1);
        let moved = there.host.guests.remove(&writer).unwrap();
        here.lint.truth = std::mem::take(&mut there.lint.truth);
        here.host.guests.insert(writer, moved);
        here.seconds(5);
        assert_eq!(is_back(&here, writer), mode == Mode::Observe, "only a daemon in enforce holds knobs");
        here.command(Command::Restore(None));
        assert!(is_back(&here, writer) && here.holds_nothing(), "{}", here.differences());
        here.assert_clean();
    }
}

#[test]
fn a_record_counts_only_while_the_knob_has_the_value() {
    let (mut w, writer, ..) = World::pinned_neighbours();
    w.seconds(30);
    // Someone changed the knob while no daemon was running.
    let knob = *w.host.guests[&writer].holdings.knobs.keys().next().unwrap();
    w.host.topology = Arc::new(Topology::flat(4));
    w.admin_sets(writer, knob, KnobValue::Cpus(CpuSet::one(3)));
    w.crash();
    w.seconds(3);
    w.command(Command::Restore(None));
    assert_eq!(w.host.guests[&writer].knobs[&knob], KnobValue::Cpus(CpuSet::one(3)), "{}", w.story());
    assert!(w.holds_nothing(), "{}", w.story());
}

#[test]
fn no_knob_is_turned_whose_original_cannot_be_saved() {
    let (mut w, writer, a, b) = World::pinned_neighbours();
    w.unwritable.extend([writer, a, b]);
    w.seconds(60);
    assert!(w.writes == 0 && w.count(Verdict::Reverted) > 0, "{}", w.story());
    assert!(w.decisions().all(|d| d.outcome.contains("its original could not be saved")), "{}", w.story());
}

#[test]
fn a_way_back_that_was_made_after_its_time_out_is_nobodys_override() {
    let mut w = on_trial();
    let burner = named(&w, "burner-b");
    w.refuse.extend((0..2).map(|n| (burner, vcpu(n))));
    w.late = true;
    w.command(Command::SetMode(Mode::Observe));
    w.seconds(20);
    assert!(is_back(&w, burner) && w.holds_nothing(), "{}", w.story());
    w.assert_clean();
}

#[test]
fn pins_on_a_cpu_that_vanished_while_the_daemon_was_away_go_back() {
    let (mut w, ..) = World::pinned_neighbours();
    w.seconds(30);
    assert!(!w.at_originals());
    w.host.topology = Arc::new(Topology::flat(1));
    w.crash();
    w.seconds(5);
    let pinned = |w: &World| {
        w.host.guests.values().flat_map(|g| g.knobs.values()).any(|v| *v == KnobValue::Cpus(CpuSet::one(1)))
    };
    assert!(!pinned(&w), "{}", w.story());
    w.assert_clean();
}

#[test]
fn a_decision_waits_for_a_guest_that_the_next_daemon_cannot_read_yet() {
    let (mut w, ..) = World::pinned_neighbours();
    w.seconds(30);
    let (late, decision) = (named(&w, "burner-b"), w.decisions().next().unwrap().clone());
    w.host.guests.get_mut(&late).unwrap().unresponsive = true;
    w.crash();
    w.seconds(2);
    let now = trimtab_base::units::MonoNs(w.host.now_ns);
    let refusal = w.engine.command(now, decision.time, Command::Revert(Box::new(decision))).unwrap_err();
    assert!(refusal.to_string().starts_with("burner-b has not been read"), "{refusal}");
    for name in ["writer", "burner-a"] {
        w.command(Command::Restore(Some(named(&w, name))));
    }
    assert_eq!(w.count(Verdict::Kept), 1, "{}", w.story());
    w.host.guests.get_mut(&late).unwrap().unresponsive = false;
    w.seconds(2);
    w.command(Command::Restore(Some(late)));
    assert!(w.count(Verdict::Kept) == 0 && w.at_originals(), "{}", w.story());
}

#[test]
fn a_restore_ends_the_overrides_of_a_guest_that_has_not_been_read() {
    let (mut w, ..) = World::pinned_neighbours();
    let writer = named(&w, "writer");
    w.seconds(2);
    w.admin_sets(writer, vcpu(0), KnobValue::Cpus(CpuSet::one(1)));
    w.seconds(2);
    assert_eq!(w.host.guests[&writer].holdings.overrides.len(), 1);
    w.crash();
    w.command(Command::Restore(None));
    w.seconds(2);
    assert_eq!(w.host.guests[&writer].holdings.overrides.len(), 0);
}
