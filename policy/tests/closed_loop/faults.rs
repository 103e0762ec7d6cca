//! Faults: manual changes, crashes, dying guests, failed writes and CPU hotplug.

use super::world::host::Load;
use super::world::{PLACEMENT, World, family, vcpu};
use std::sync::Arc;
use trimtab_base::topology::{CpuSet, Topology};
use trimtab_tuner::decision::{HeldKnob, Mode, Verdict};
use trimtab_tuner::engine::Command;
use trimtab_tuner::knob::{Knob, KnobValue};

/// A world whose first trial is just being measured.
pub(crate) fn on_trial() -> World {
    let (mut w, ..) = World::pinned_neighbours();
    for _ in 0..40 {
        w.tick();
        if w.engine.open_decisions().next().is_some() {
            w.tick();
            return w;
        }
    }
    panic!("no trial\n{}", w.story());
}

fn reverted_with(w: &World, text: &str) {
    let d = w.decisions().next().unwrap();
    assert!(d.verdict == Verdict::Reverted && d.outcome.contains(text), "{}", w.story());
    w.assert_clean();
}

/// Knobs that the engine holds.
fn held(w: &World) -> usize {
    w.engine.host().guests.values().map(|guest| guest.knobs.all_held().count()).sum()
}

#[test]
fn guest_dies_mid_trial() {
    let mut w = on_trial();
    let (writer, _) = w.host.guests.iter().find(|(_, g)| g.name == "writer").unwrap();
    let writer = *writer;
    w.host.stop(writer);
    w.seconds(2);
    reverted_with(&w, "writer is gone");
    w.seconds(12);
    assert!(w.at_originals() && w.holds_nothing(), "{}", w.story());
    w.assert_clean();
}

#[test]
fn guest_restarts_mid_trial() {
    let mut w = on_trial();
    w.guest("writer", Load::Writer, 2, 2048);
    w.seconds(2);
    reverted_with(&w, "restarted");
    assert!(w.at_originals());
}

#[test]
fn guest_that_appears_mid_trial_is_no_gain() {
    let mut w = on_trial();
    w.guest("late", Load::Burner, 2, 1024);
    w.seconds(6);
    reverted_with(&w, "writer fell to");
}

#[test]
fn crash_mid_trial_is_undone_at_the_next_start() {
    let mut w = on_trial();
    assert!(!w.at_originals());
    w.crash();
    w.seconds(3);
    reverted_with(&w, "trimtabd stopped while measuring");
    assert!(w.at_originals() && w.holds_nothing(), "{}", w.story());
}

#[test]
fn crash_between_changes_is_undone_too() {
    for changes in 0..4 {
        let (mut w, ..) = World::pinned_neighbours();
        w.die_after = Some(changes);
        w.seconds(40);
        assert!(w.crashed, "{}", w.story());
        assert_eq!(w.count(Verdict::Reverted), 1, "{}", w.story());
        w.command(Command::Restore(None));
        assert!(w.at_originals(), "{}", w.story());
        w.assert_clean();
    }
}

#[test]
fn kept_knobs_survive_a_crash_and_can_be_restored() {
    let (mut w, ..) = World::neighbours(2048, Mode::Enforce, 1);
    w.seconds(40);
    w.crash();
    w.seconds(5);
    assert!(!w.at_originals(), "{}", w.story());
    w.command(Command::Restore(None));
    assert!(w.at_originals(), "{}", w.story());
    w.assert_clean();
}

#[test]
fn the_admin_wins_during_a_trial() {
    let mut w = on_trial();
    let (&burner, _) = w.host.guests.iter().find(|(_, g)| g.name == "burner-a").unwrap();
    w.admin_sets(burner, vcpu(0), KnobValue::Cpus(CpuSet::one(0)));
    w.seconds(4);
    reverted_with(&w, "by somebody else");
    for c in &w.decisions().next().unwrap().changes {
        let now = &w.host.guests[&c.guest].knobs[&c.knob];
        assert_eq!(
            Some(now),
            w.lint.truth.get(&(c.guest, c.knob)),
            "back, or as the admin set it\n{}",
            w.story()
        );
    }
    assert!(w.engine.not_tuned(burner).unwrap().contains("vcpu0.affinity was set to 0 by somebody else"));
    w.seconds(60);
    let turned = |w: &World| {
        let later = w.decisions().skip(1).flat_map(|d| d.changes.clone());
        later.filter(|c| c.guest == burner && family(c.knob) == PLACEMENT).count()
    };
    assert_eq!(turned(&w), 0, "{}", w.story());
    w.command(Command::Restore(Some(burner)));
    assert_eq!(w.engine.not_tuned(burner).as_deref().map(|t| t.contains("somebody")), Some(false));
    w.assert_clean();
}

#[test]
fn the_admin_wins_on_a_kept_knob() {
    let (mut w, writer, ..) = World::neighbours(2048, Mode::Enforce, 1);
    w.seconds(30);
    assert!(w.count(Verdict::Kept) >= 1);
    w.admin_sets(writer, vcpu(0), KnobValue::Cpus(CpuSet::one(1)));
    w.seconds(60);
    assert_eq!(w.host.guests[&writer].knobs[&vcpu(0)], KnobValue::Cpus(CpuSet::one(1)));
    assert!(w.notes.iter().any(|n| n.contains("by somebody else")), "{}", w.story());
    w.assert_clean();
}

#[test]
fn the_admins_word_outlives_the_daemon() {
    let (mut w, writer, ..) = World::neighbours(2048, Mode::Enforce, 1);
    w.seconds(3);
    w.admin_sets(writer, vcpu(0), KnobValue::Cpus(CpuSet::one(1)));
    w.seconds(2);
    w.crash();
    w.seconds(60);
    assert_eq!(w.host.guests[&writer].knobs[&vcpu(0)], KnobValue::Cpus(CpuSet::one(1)));
    let turned = w.decisions().flat_map(|d| &d.changes);
    let turned = turned.filter(|c| c.guest == writer && family(c.knob) == PLACEMENT).count();
    assert_eq!(turned, 0, "{}", w.story());
    assert!(w.engine.not_tuned(writer).unwrap().contains("vcpu0.affinity was set to 1 by somebody else"));
    w.command(Command::Restore(Some(writer)));
    assert_eq!(w.engine.not_tuned(writer).as_deref().map(|t| t.contains("somebody")), Some(false));
    assert_eq!(w.overrides(), 0);
    w.assert_clean();
}

#[test]
fn the_admins_word_ends_with_the_guest() {
    for restarts in [true, false] {
        let (mut w, writer, ..) = World::neighbours(2048, Mode::Enforce, 1);
        w.seconds(3);
        w.admin_sets(writer, vcpu(0), KnobValue::Cpus(CpuSet::one(1)));
        w.seconds(2);
        assert_eq!(w.overrides(), 1);
        w.crash();
        if restarts {
            w.guest("writer", Load::Writer, 2, 2048);
        } else {
            w.host.stop(writer);
        }
        w.seconds(12);
        assert_eq!(w.overrides(), 0, "{}", w.story());
        w.assert_clean();
    }
}

#[test]
fn a_refused_change_rolls_the_trial_back() {
    let (mut w, _, a, _) = World::pinned_neighbours();
    w.refuse.insert((a, vcpu(1)));
    w.seconds(12);
    let d = w.decisions().next().unwrap();
    assert!(d.outcome.contains("vcpu1.affinity of burner-a was refused: made to fail"), "{}", w.story());
    w.refuse.clear();
    w.seconds(12);
    w.assert_clean();
}

#[test]
fn an_answer_is_waited_for_as_long_as_it_can_come() {
    let (mut w, ..) = World::pinned_neighbours();
    w.mute = true;
    w.seconds(12);
    assert!(w.engine.open_decisions().next().is_some(), "{}", w.story());
    // The change under way has to be undone first, if it is made after all.
    w.command(Command::Pause);
    w.host.step_ns = 100_000_000;
    w.seconds(580);
    assert_eq!(w.decisions().next().unwrap().verdict, Verdict::Pending, "{}", w.story());
    w.mute = false;
    w.seconds(20);
    reverted_with(&w, "paused by command");
    assert!(w.at_originals());
}

#[test]
fn a_guest_that_has_missed_the_last_sample_gets_its_knobs_back_at_a_stop() {
    let mut w = on_trial();
    w.host.guests.values_mut().for_each(|guest| guest.unresponsive = true);
    w.tick();
    assert!(!w.at_originals());
    w.host.guests.values_mut().for_each(|guest| guest.unresponsive = false);
    w.stop(false);
    assert!(w.at_originals(), "{}", w.differences());
    w.assert_clean();
}

#[test]
fn a_hung_guest_gets_its_knobs_back_when_it_answers() {
    let mut w = on_trial();
    let (&burner, _) = w.host.guests.iter().find(|(_, g)| g.name == "burner-b").unwrap();
    w.host.guests.get_mut(&burner).unwrap().unresponsive = true;
    w.seconds(7);
    let d = w.decisions().next().unwrap();
    assert!(d.outcome.contains("does not answer") && d.outcome.contains("as soon as"), "{}", w.story());
    w.host.guests.get_mut(&burner).unwrap().unresponsive = false;
    w.seconds(2);
    assert!(w.at_originals(), "{}", w.story());
    w.assert_clean();
}

#[test]
fn a_guest_that_is_silent_for_a_moment_does_not_end_its_trial() {
    let mut w = on_trial();
    let (&burner, _) = w.host.guests.iter().find(|(_, g)| g.name == "burner-b").unwrap();
    for _ in 0..2 {
        w.host.guests.get_mut(&burner).unwrap().unresponsive = true;
        w.seconds(4);
        let d = w.decisions().next().unwrap();
        assert_eq!(d.verdict, Verdict::Pending, "judged by what may be a hang: {}", w.story());
        w.host.guests.get_mut(&burner).unwrap().unresponsive = false;
        w.seconds(2);
    }
    w.seconds(30);
    let d = w.decisions().next().unwrap();
    assert!(d.verdict != Verdict::Pending && !d.outcome.contains("does not answer"), "{}", w.story());
    w.assert_clean();
}

#[test]
fn pins_on_a_vanished_cpu_go_back() {
    let (mut w, ..) = World::pinned_neighbours();
    w.seconds(30);
    assert!(!w.at_originals());
    w.host.topology = Arc::new(Topology::flat(1));
    w.seconds(5);
    for g in w.host.guests.values() {
        for value in g.knobs.values() {
            assert!(!matches!(value, KnobValue::Cpus(set) if set.contains(1)), "{}", w.story());
        }
    }
    w.host.topology = Arc::new(Topology::flat(2));
    w.seconds(3);
    assert!(w.at_originals(), "{}", w.story());
    w.assert_clean();
}

/// `virsh setvcpus --live` with fewer vCPUs (innogames/igvm 280): libvirt refuses to pin what is not there.
#[test]
fn an_unplugged_vcpu_holds_up_nobody() {
    let (mut w, _, a, _) = World::pinned_neighbours();
    w.seconds(30);
    let pin = w.host.guests.get_mut(&a).unwrap().knobs.remove(&vcpu(1)).unwrap();
    assert_ne!(w.lint.truth[&(a, vcpu(1))], pin, "{}", w.story());
    w.refuse.insert((a, vcpu(1)));
    w.seconds(6);
    w.command(Command::Restore(None));
    w.seconds(3);
    assert_eq!(w.engine.host().guests[&a].knobs.going_back().count(), 0, "{}", w.story());
    w.crash();
    w.seconds(3);
    w.command(Command::Pause);
    w.host.guests.get_mut(&a).unwrap().knobs.insert(vcpu(1), pin);
    w.refuse.clear();
    w.seconds(8);
    assert!(w.at_originals() && w.holds_nothing(), "it is back, and with it its pin: {}", w.story());
    w.assert_clean();
}

/// After a downgrade, or on a host with an older Trimtab.
#[test]
fn a_knob_that_only_a_newer_version_knows_stays_on_record() {
    let (mut w, _, a, _) = World::pinned_neighbours();
    let (knob, number) = (Knob::new("net.limit"), KnobValue::Number);
    let held = HeldKnob::new(number(0), number(7));
    w.host.guests.get_mut(&a).unwrap().holdings.knobs.insert(knob, held.clone());
    w.lint.truth.insert((a, knob), held.original.clone());
    w.seconds(30);
    assert!(w.count(Verdict::Kept) > 0, "it keeps no other knob waiting: {}", w.story());
    w.command(Command::Restore(None));
    w.seconds(8);
    let left = &w.host.guests[&a].holdings.knobs;
    assert!(
        left.len() == 1 && left[&knob].set == held.set && left[&knob].original == held.original,
        "{left:?}"
    );
    w.assert_clean();
    w.lint.truth.remove(&(a, knob));
    assert!(w.at_originals(), "{}", w.story());
}

#[test]
fn a_rename_is_no_new_guest() {
    let (mut w, writer, ..) = World::neighbours(2048, Mode::Enforce, 1);
    w.seconds(30);
    let before = held(&w);
    w.host.guests.get_mut(&writer).unwrap().name = "renamed".to_owned();
    w.seconds(5);
    assert_eq!(held(&w), before);
    assert!(w.notes.iter().any(|n| n == "writer is called renamed now"), "{}", w.story());
    w.assert_clean();
}

#[test]
fn a_gap_in_the_samples_closes_the_trial() {
    let mut w = on_trial();
    w.host.run_ms(30_000);
    w.seconds(1);
    reverted_with(&w, "gap");
    assert!(w.at_originals());
}
