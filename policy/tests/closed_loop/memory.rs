//! Memory that guests do not use: lent to a host that is short of it, and back at the first sign of need.

use super::world::host::Load;
use super::world::ram::Ram;
use super::world::{Priorities, World};
use trimtab_base::units::GuestId;
use trimtab_tuner::config::MemoryConfig;
use trimtab_tuner::control::memory::KNOB;
use trimtab_tuner::decision::{Mode, Verdict};
use trimtab_tuner::engine::Command;
use trimtab_tuner::identify::Bottleneck;
use trimtab_tuner::knob::{KnobValue, Name};
use trimtab_tuner::rules::{Rule, Rules};

const MIB: u64 = 1 << 10;

/// Three guests of 256 MiB: one is idle, one works in 120 MiB, one reads 100 MiB of files again and again.
fn three(take_below_pct: f64) -> (World, [GuestId; 3]) {
    let mut w = World::new(4, Priorities::CgroupV1, Mode::Enforce, 1);
    w.host.mem_total_kib = Some(1024 * MIB);
    let rams = [("idle", 0, 0), ("works", 120, 0), ("reads", 0, 100)];
    let ids = rams.map(|(name, used, files)| {
        let id = w.guest(name, Load::Idle, 1, 1024);
        w.give_ram(id, Ram::new(256, used, files));
        id
    });
    w.config.memory = MemoryConfig { reclaim: true, take_below_pct };
    let config = Box::new(w.config.clone());
    w.command(Command::Reconfigure(config));
    (w, ids)
}

fn ram(w: &mut World, id: GuestId) -> &mut Ram {
    w.host.guests.get_mut(&id).unwrap().ram.as_mut().unwrap()
}

/// MiB that the guests have lent.
fn lent(w: &mut World, ids: [GuestId; 3]) -> u64 {
    ids.into_iter().map(|id| (256 * MIB - ram(w, id).left()) / MIB).sum()
}

#[test]
fn what_nobody_uses_is_lent_and_nobody_gets_slower() {
    let (mut w, ids) = three(100.0);
    w.seconds(60);
    assert!(lent(&mut w, ids) >= 200, "{} MiB\n{}", lent(&mut w, ids), w.story());
    assert_eq!(w.count(Verdict::Accepted), 1, "{}", w.story());
    w.seconds(600);
    assert!(ids.iter().all(|&id| ram(&mut w, id).speed() == 1.0 && ram(&mut w, id).read == 0));
    assert_eq!(w.decisions().count(), 1, "{}", w.story());
    w.assert_clean();
    w.stop(true);
    assert!(w.at_originals() && w.holds_nothing(), "{}", w.differences());
}

#[test]
fn a_guest_that_works_lends_nothing() {
    let (mut w, [idle, works, _]) = three(100.0);
    w.host.set_load(works, Load::Burner);
    w.seconds(60);
    assert!(ram(&mut w, idle).left() < 150 * MIB && ram(&mut w, works).left() == 256 * MIB, "{}", w.story());
    w.host.set_load(idle, Load::Burner);
    w.seconds(20);
    assert_eq!(ram(&mut w, idle).left(), 256 * MIB, "{}", w.story());
    w.assert_clean();
}

#[test]
fn a_burst_gets_everything_back_at_once_and_is_not_tuned_for_longer_each_time() {
    let (mut w, ids) = three(100.0);
    let mut rests = Vec::new();
    for _ in 0..4 {
        let start = w.host.now_ns;
        while ram(&mut w, ids[0]).left() > 150 * MIB {
            w.seconds(1);
            assert!(w.host.now_ns - start < 2_000_000_000_000, "{}", w.story());
        }
        rests.push((w.host.now_ns - start) / 1_000_000_000);
        ram(&mut w, ids[0]).used = 120 * MIB;
        w.seconds(5);
        assert_eq!(ram(&mut w, ids[0]).left(), 256 * MIB, "{}", w.story());
        ram(&mut w, ids[0]).used = 0;
    }
    assert!(rests[1] >= 60 && rests[2] >= 120 && rests[3] >= 240, "{rests:?}\n{}", w.story());
    w.assert_clean();
}

/// The balloon does not follow while the guest needs its memory.
#[test]
fn a_step_that_was_refused_is_not_tried_again_on_a_guest_that_needs_its_memory() {
    let (mut w, ids) = three(100.0);
    while ram(&mut w, ids[0]).left() > 190 * MIB {
        w.seconds(1);
    }
    w.refuse.insert((ids[0], KNOB));
    while !w.notes.iter().any(|note| note.contains("could not be set")) {
        w.seconds(1);
    }
    ram(&mut w, ids[0]).used = 180 * MIB;
    w.seconds(1);
    w.refuse.clear();
    let writes = w.writes;
    w.seconds(6);
    assert_eq!((ram(&mut w, ids[0]).left(), w.writes - writes), (256 * MIB, 1), "{}", w.story());
    w.assert_clean();
}

#[test]
fn files_that_are_read_from_the_disk_again_are_a_sign_too() {
    let (mut w, ids) = three(100.0);
    w.seconds(60);
    assert!(ram(&mut w, ids[0]).left() < 150 * MIB);
    ram(&mut w, ids[0]).files = 190 * MIB;
    let lacks = |w: &World| w.engine.host().guests[&ids[0]].finding.bottleneck == Bottleneck::Memory;
    assert!(
        (0..6).fold(false, |seen, _| {
            w.seconds(1);
            seen || lacks(&w)
        }),
        "{}",
        w.story()
    );
    assert!(ram(&mut w, ids[0]).speed() == 1.0, "{}", w.story());
    w.assert_clean();
}

#[test]
fn nothing_is_taken_without_need_or_unseen() {
    // The host has 156 MiB of 1024 available.
    let (mut w, _) = three(10.0);
    w.seconds(120);
    assert_eq!(w.writes, 0, "{}", w.story());
    let (mut w, ids) = three(20.0);
    w.seconds(120);
    let some = lent(&mut w, ids);
    assert!((40..160).contains(&some), "{some} MiB\n{}", w.story());
    // A guest with stale statistics gets its memory back, since a shortage would go unnoticed.
    ram(&mut w, ids[0]).is_mute = true;
    w.seconds(40);
    assert_eq!(ram(&mut w, ids[0]).left(), 256 * MIB, "{}", w.story());
    w.assert_clean();
}

#[test]
fn a_rule_keeps_memory_and_a_guest_that_lacks_some_gets_more() {
    let (mut w, ids) = three(100.0);
    let rule = Rule { guests: "idle".parse().unwrap(), memory_min_mib: Some(200), ..Rule::default() };
    w.set_rules(&Rules::from([(Name::new("keeps"), rule)]), &[]);
    w.seconds(90);
    assert_eq!(ram(&mut w, ids[0]).left(), 200 * MIB, "{}", w.story());
    // The admin has ballooned another guest to half its maximum.
    let (mut w, ids) = three(1.0);
    w.seconds(6);
    w.admin_sets(ids[1], KNOB, KnobValue::Number(170 << 10));
    w.seconds(6);
    w.restore(None);
    w.seconds(80);
    let guest = ram(&mut w, ids[1]);
    (guest.used, guest.files) = (100 * MIB, 60 * MIB);
    guest.swaps = true;
    w.seconds(8);
    assert_eq!(ram(&mut w, ids[1]).left(), 256 * MIB, "{}", w.story());
    w.assert_clean();
}

#[test]
fn locked_memory_is_left_alone_with_a_reason() {
    let (mut w, [locked, other, _]) = three(100.0);
    ram(&mut w, locked).is_locked = true;
    w.seconds(60);
    assert_eq!(ram(&mut w, locked).left(), 256 * MIB);
    assert!(ram(&mut w, other).left() < 256 * MIB, "{}", w.story());
    let why = w.engine.not_tuned(locked).unwrap_or_default();
    assert!(why.starts_with("memory: ") && why.contains("locked"), "{why}");
    assert_eq!(w.engine.not_tuned(other), None);

    w.config.memory.reclaim = false;
    w.command(Command::Reconfigure(Box::new(w.config.clone())));
    assert_eq!(w.engine.not_tuned(locked), None, "no guest is expected to lend");
}
