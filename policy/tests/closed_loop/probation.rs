//! A kept decision is lifted now and then, and reverted if it no longer helps. Whatever happens during a lift, no knob is left behind.

use super::world::host::{Load, guest_id};
use super::world::{World, vcpu};
use trimtab_base::topology::CpuSet;
use trimtab_base::units::GuestId;
use trimtab_tuner::decision::Verdict;
use trimtab_tuner::engine::Command;
use trimtab_tuner::knob::KnobValue;
use trimtab_tuner::sample::{GuestMeta, GuestState};

/// Runs until a decision is kept.
fn until_kept(mut w: World) -> World {
    for _ in 0..60 {
        w.tick();
        if w.count(Verdict::Kept) > 0 {
            return w;
        }
    }
    panic!("nothing was kept\n{}", w.story());
}

/// A world with a fresh kept decision, and one of its two burners.
fn kept() -> (World, GuestId) {
    let (w, _, _, b) = World::pinned_neighbours();
    (until_kept(w), b)
}

fn taken_back(w: &World) -> bool {
    w.decisions().any(|d| d.outcome.contains("before that, kept"))
}

/// Makes the guest lose nearly all its CPU time to the others.
fn starve(w: &mut World, guest: GuestId) {
    w.host.guests.get_mut(&guest).unwrap().luck = 0.1;
}

/// A world whose kept decision is lifted, and one of its two burners.
fn lifted() -> (World, GuestId) {
    let (mut w, b) = kept();
    for _ in 0..400 {
        w.tick();
        if w.at_originals() {
            return (w, b);
        }
    }
    panic!("nothing was lifted\n{}", w.story());
}

#[test]
fn what_helps_stays_and_is_lifted_only_with_the_key() {
    for (percent, lifts) in [(3.0, 1..=27), (0.0, 0..=0)] {
        let (mut w, _) = kept();
        w.config.trial.probation_pct = percent;
        w.command(Command::Reconfigure(Box::new(w.config.clone())));
        let seconds = (0..900).filter(|_| {
            w.tick();
            w.at_originals()
        });
        let seconds = seconds.count();
        assert!(lifts.contains(&seconds) && !taken_back(&w), "{seconds} s\n{}", w.story());
        w.assert_clean();
    }
}

#[test]
fn what_no_longer_helps_goes_back_even_after_a_restart() {
    for restarts in [false, true] {
        let (mut w, _) = kept();
        if restarts {
            w.stop(true);
            w.crash();
        }
        // The writer now waits for its device, and hardly for a CPU.
        w.host.guests.get_mut(&guest_id("writer")).unwrap().device = 50.0;
        w.seconds(400);
        let first = w.decisions().next().unwrap();
        assert!(first.outcome.starts_with("reverted on probation: ") && taken_back(&w), "{}", w.story());
        w.assert_clean();
    }
}

#[test]
fn what_was_for_a_guest_that_rests_goes_back() {
    let (mut w, _) = kept();
    w.host.set_load(guest_id("writer"), Load::Idle);
    w.seconds(30);
    assert!(w.at_originals() && w.story().contains("no longer work"), "{}", w.story());
    w.assert_clean();
}

#[test]
fn a_lift_ends_with_a_pause_or_a_restart() {
    let ends: [fn(&mut World); 2] = [|w| drop(w.command(Command::Pause)), |w| w.stop(true)];
    for end in ends {
        let (mut w, _) = lifted();
        end(&mut w);
        let changes = &w.decisions().next().unwrap().changes;
        assert!(changes.iter().all(|it| w.host.guests[&it.guest].knobs[&it.knob] == it.to), "{}", w.story());
        w.assert_clean();
    }
}

#[test]
fn every_way_out_of_a_lift_leaves_the_originals() {
    let ways: [fn(&mut World); 6] = [
        World::crash,
        |w| w.stop(false),
        |w| w.restore(None),
        |w| w.revert_kept(0),
        |w| drop(w.command(Command::PauseAndRestore)),
        |w| {
            for guest in w.host.guests.values_mut() {
                guest.meta = GuestMeta { excluded: true, ..GuestMeta::clone(&guest.meta) }.into();
            }
        },
    ];
    for (n, way) in ways.into_iter().enumerate() {
        let (mut w, _) = lifted();
        way(&mut w);
        w.seconds(5);
        assert!(w.at_originals() && w.holds_nothing(), "way {n}: {}\n{}", w.differences(), w.story());
        w.assert_clean();
    }
}

#[test]
fn the_admins_change_during_a_lift_stays_and_a_paused_guest_waits() {
    let (mut w, b) = lifted();
    let (a, own) = (guest_id("burner-a"), KnobValue::Cpus(CpuSet::one(0)));
    w.admin_sets(a, vcpu(0), own.clone());
    w.host.guests.get_mut(&b).unwrap().state = GuestState::Paused;
    w.seconds(4);
    let pin = |w: &World| w.host.guests[&b].knobs[&vcpu(0)].to_string();
    assert_eq!((&w.host.guests[&a].knobs[&vcpu(0)], pin(&w).as_str()), (&own, "0-1"), "{}", w.story());
    w.host.guests.get_mut(&b).unwrap().state = GuestState::Running;
    w.seconds(1);
    assert_eq!(pin(&w), "1", "{}", w.story());
    w.assert_clean();
}

#[test]
fn nothing_goes_back_by_itself_while_control_is_paused() {
    let ends: [&dyn Fn(&mut World); 2] = [&|w| drop(w.command(Command::Pause)), &|w| w.stop(true)];
    for (n, end) in ends.into_iter().enumerate() {
        let (mut w, b) = kept();
        end(&mut w);
        let writes = w.writes;
        starve(&mut w, b);
        w.seconds(70);
        assert!(w.writes == writes && w.count(Verdict::Kept) > 0, "end {n}\n{}", w.story());
        w.assert_clean();
    }
}

#[test]
fn a_guest_is_not_judged_by_what_it_did_while_it_hung() {
    let (mut w, b) = kept();
    w.seconds(16);
    // Its qemu hangs for ten seconds and then recovers.
    starve(&mut w, b);
    w.host.guests.get_mut(&b).unwrap().unresponsive = true;
    w.seconds(10);
    let guest = w.host.guests.get_mut(&b).unwrap();
    (guest.luck, guest.unresponsive) = (1.0, false);
    w.seconds(40);
    assert!(!taken_back(&w), "{}", w.story());
    w.assert_clean();
}

#[test]
fn what_the_admin_has_taken_out_of_probation_goes_back() {
    let (mut w, b) = kept();
    let (own, pin) =
        (KnobValue::Cpus(CpuSet::one(0)), |w: &World, n| w.host.guests[&b].knobs[&vcpu(n)].clone());
    assert_eq!(pin(&w, 1).to_string(), "1");
    w.admin_sets(b, vcpu(0), own.clone());
    w.seconds(3);
    assert_eq!((pin(&w, 0), pin(&w, 1).to_string().as_str()), (own, "0-1"), "{}", w.story());
    w.assert_clean();
}

#[test]
fn a_larger_key_takes_effect_at_the_reload() {
    let (mut w, _) = kept();
    for percent in [0.01, 3.0] {
        w.config.trial.probation_pct = percent;
        w.command(Command::Reconfigure(Box::new(w.config.clone())));
        assert_eq!((0..400).any(|_| (w.tick(), w.at_originals()).1), percent > 1.0, "{}", w.story());
    }
}

/// The journal still calls the decision from before the reboot kept.
#[test]
fn a_decision_whose_guests_have_rebooted_is_not_on_probation_with_the_next() {
    let (mut w, _) = kept();
    let fresh = World::pinned_neighbours().0.host.guests;
    for (id, guest) in &mut w.host.guests {
        (guest.knobs, guest.holdings) = (fresh[id].knobs.clone(), fresh[id].holdings.clone());
        guest.pid += 1000;
    }
    w.seconds(120);
    assert_eq!(w.count(Verdict::Kept), 2, "{}", w.story());
    w.crash();
    w.seconds(20);
    w.host.set_load(guest_id("writer"), Load::Idle);
    w.seconds(40);
    let verdicts: Vec<Verdict> = w.decisions().map(|it| it.verdict).collect();
    assert!(w.at_originals() && verdicts == [Verdict::Kept, Verdict::Reverted], "{}", w.story());
}

/// The burner stays above its floor, so nothing alarms, and checks are too rare to find it.
#[test]
fn a_change_that_an_owed_guest_pays_for_goes_without_a_check() {
    for (luck, goes) in [(1.0, false), (0.85, true)] {
        let (mut w, b) = kept();
        w.config.trial.probation_pct = 0.01;
        w.command(Command::Reconfigure(Box::new(w.config.clone())));
        w.host.guests.get_mut(&b).unwrap().luck = luck;
        w.seconds(900);
        assert_eq!(w.story().contains("reverted on probation: it costs"), goes, "{}", w.story());
        w.assert_clean();
    }
}
