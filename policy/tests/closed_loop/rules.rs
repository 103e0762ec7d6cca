//! The admin's rules apply without a trial, only in `enforce` mode, and only while their conditions hold.

use super::world::host::{DISK, Load};
use super::world::{PRIORITY, Priorities, QUOTA, SHARES, World};
use trimtab_base::units::GuestId;
use trimtab_tuner::control::gang::NO_LIMIT;
use trimtab_tuner::decision::Mode;
use trimtab_tuner::engine::Command;
use trimtab_tuner::knob::{KnobValue, Name};
use trimtab_tuner::rules::{Rule, Rules};
use trimtab_tuner::tuners::Tuner;

/// Backups may use half a CPU and 5 MB/s while a database works.
fn yields() -> Rules {
    let rule = Rule {
        watch: Some("db*".parse().unwrap()),
        when: vec!["cpu_cores > 0.5".parse().unwrap()],
        for_s: 5,
        guests: "backup*".parse().unwrap(),
        cpu_max: Some(0.5),
        disk_mb_per_s: Some(5.0),
        ..Rule::default()
    };
    [(Name::new("backups-yield"), rule)].into()
}

fn host(mode: Mode) -> (World, GuestId, GuestId) {
    let mut w = World::new(4, Priorities::CgroupV1, mode, 1);
    let db = w.guest("db1", Load::Idle, 1, 1024);
    let backup = w.guest("backup1", Load::Burner, 1, 1024);
    w.set_rules(&yields(), &[QUOTA, DISK]);
    w.seconds(10);
    (w, db, backup)
}

/// sched_ext's lavd ignores weights, so Trimtab must not claim to have set one.
#[test]
fn a_weight_that_nobody_heeds_is_not_held() {
    let mut w = World::new(2, Priorities::CgroupV2, Mode::Enforce, 1);
    let [batch, _] = ["batch", "other"].map(|name| w.guest(name, Load::Burner, 2, 1024));
    w.host.tuners = vec![Tuner::Scheduler("lavd".to_owned())];
    let rule = Rule { guests: "batch".parse().unwrap(), weight: Some(4096), ..Rule::default() };
    w.set_rules(&[(Name::new("first"), rule)].into(), &[SHARES]);
    w.seconds(60);
    assert_eq!(w.host.guests[&batch].knobs[&SHARES], KnobValue::Number(100), "{}", w.story());
    let says = |note: &String| note.starts_with("rule first cannot hold cpu.shares of batch at 400");
    assert!(w.notes.iter().any(says), "{}", w.story());
    let not_tuned = w.engine.not_tuned(batch).unwrap();
    assert!(not_tuned.contains("priority: the scheduler lavd ignores weights"), "{not_tuned}");
    w.host.tuners.clear();
    w.seconds(5);
    assert_eq!(w.host.guests[&batch].knobs[&SHARES], KnobValue::Number(400), "{}", w.story());
}

fn quota(w: &World, guest: GuestId) -> i64 {
    w.host.guests[&guest].knobs[&QUOTA].number().unwrap()
}

#[test]
fn backups_yield_while_a_database_works() {
    let (mut w, db, backup) = host(Mode::Enforce);
    assert_eq!((quota(&w, backup), w.writes), (NO_LIMIT, 0));
    w.host.set_load(db, Load::Burner);
    w.seconds(4);
    assert_eq!(quota(&w, backup), NO_LIMIT, "not for long enough yet");
    w.seconds(4);
    assert_eq!((quota(&w, backup), quota(&w, db), w.writes), (50_000, NO_LIMIT, 2), "{}", w.story());
    assert!(w.measure(backup, 5).1 < 0.55);
    let mut other = yields();
    other.values_mut().for_each(|rule| rule.cpu_max = Some(0.4));
    w.set_rules(&other, &[QUOTA, DISK]);
    w.seconds(2);
    let line = "by rule backups-yield, cpu.quota of backup1 is now 40000";
    assert!(quota(&w, backup) == 40_000 && w.notes.iter().any(|note| note == line), "{}", w.story());
    let restored = w.command(Command::Restore(Some(backup))).join("\n");
    assert!(restored.contains("if these rules still hold: backups-yield"), "{restored}");
    let not_tuned = w.engine.not_tuned(backup).unwrap();
    assert!(not_tuned.contains("gang: rule backups-yield holds cpu.quota"), "{not_tuned}");
    w.host.set_load(db, Load::Idle);
    w.seconds(9);
    assert!(w.at_originals() && w.holds_nothing(), "{}\n{}", w.differences(), w.story());
    let line = "rule backups-yield holds for backup1 (cpu_cores > 0.5 on db*)";
    assert!(w.notes.iter().any(|note| note == line), "{}", w.story());
    assert!(w.notes.iter().any(|note| note == "rule backups-yield no longer holds for backup1"));
    w.assert_clean();
}

#[test]
fn a_rule_never_loosens_a_limit_of_the_admins() {
    for (own, then) in [(20_000, 20_000), (80_000, 50_000)] {
        let mut w = World::new(4, Priorities::CgroupV1, Mode::Enforce, 1);
        w.guest("db1", Load::Burner, 1, 1024);
        let backup = w.guest("backup1", Load::Burner, 1, 1024);
        w.set_rules(&yields(), &[QUOTA, DISK]);
        let knobs = &mut w.host.guests.get_mut(&backup).unwrap().knobs;
        knobs.insert(QUOTA, KnobValue::Number(own));
        knobs.insert(DISK, KnobValue::Number(1_000_000));
        w.seconds(20);
        let disk = w.host.guests[&backup].knobs[&DISK].number();
        assert_eq!((quota(&w, backup), disk), (then, Some(1_000_000)), "{}", w.story());
    }
}

#[test]
fn a_load_that_flickers_turns_nothing() {
    let (mut w, db, backup) = host(Mode::Enforce);
    for second in 0..60 {
        w.host.set_load(db, if second % 2 == 0 { Load::Burner } else { Load::Idle });
        w.seconds(1);
    }
    assert_eq!((quota(&w, backup), w.writes), (NO_LIMIT, 0));
}

#[test]
fn only_in_enforce_and_not_against_the_guests_own_word() {
    let (mut w, db, _) = host(Mode::Advise);
    w.host.set_load(db, Load::Burner);
    w.seconds(20);
    assert_eq!(w.writes, 0);
    w.command(Command::SetMode(Mode::Enforce));
    w.seconds(2);
    assert_eq!(w.writes, 2, "it has held for long enough: {}", w.story());
    w.command(Command::SetMode(Mode::Observe));
    assert!(w.at_originals() && w.holds_nothing(), "{}", w.differences());
    w.assert_clean();
}

#[test]
fn what_a_rule_holds_ends_with_the_daemon() {
    let held = || {
        let (mut w, db, backup) = host(Mode::Enforce);
        w.host.set_load(db, Load::Burner);
        w.seconds(10);
        assert_eq!(quota(&w, backup), 50_000, "{}", w.story());
        w
    };
    let mut w = held();
    w.stop(true);
    assert!(w.at_originals() && w.holds_nothing(), "{}", w.differences());
    // The daemon is killed, and the rule is removed before the next one starts.
    let mut w = held();
    w.set_rules(&Rules::new(), &[]);
    w.crash();
    w.seconds(3);
    assert!(w.at_originals() && w.holds_nothing(), "{}", w.differences());
    w.assert_clean();
}

#[test]
fn the_admins_hand_comes_before_the_admins_rules() {
    let (mut w, db, backup) = host(Mode::Enforce);
    let mut rules = yields();
    rules.values_mut().for_each(|rule| rule.disk_mb_per_s = None);
    w.set_rules(&rules, &[QUOTA]);
    w.host.set_load(db, Load::Burner);
    w.seconds(10);
    w.admin_sets(backup, QUOTA, KnobValue::Number(150_000));
    w.seconds(90);
    assert_eq!(quota(&w, backup), 150_000, "{}", w.story());
    // `restore` warns that the rule will set the knob again.
    let restored = w.command(Command::Restore(Some(backup))).join("\n");
    assert!(restored.contains("if these rules still hold: backups-yield"), "{restored}");
    w.assert_clean();
}

#[test]
fn what_is_refused_is_tried_again_ever_more_rarely() {
    let (mut w, db, backup) = host(Mode::Enforce);
    w.refuse.insert((backup, QUOTA));
    w.host.set_load(db, Load::Burner);
    w.seconds(60);
    let said = w.notes.iter().filter(|note| note.contains("cpu.quota of backup1 could not be set to 50000"));
    assert_eq!(said.count(), 1, "{}", w.story());
    w.refuse.clear();
    w.seconds(70);
    assert_eq!(quota(&w, backup), 50_000, "{}", w.story());
    w.assert_clean();
}

#[test]
fn a_weight_by_rule_counts_and_families_work_inside_it() {
    let (mut w, writer, a, _) = World::neighbours(1024, Mode::Enforce, 1);
    let rule = Rule { guests: "writer".parse().unwrap(), weight: Some(2048), ..Rule::default() };
    w.set_rules(&[(Name::new("heavy"), rule)].into(), &[SHARES]);
    w.seconds(3);
    assert_eq!(w.engine.host().guests[&writer].weight(), 2048);
    assert_eq!(w.host.guests[&writer].knobs[&SHARES], KnobValue::Number(2048));
    w.seconds(60);
    assert_eq!(w.host.guests[&writer].knobs[&SHARES], KnobValue::Number(2048), "{}", w.story());
    assert!(w.decisions().flat_map(|d| &d.changes).all(|c| (c.guest, c.knob) != (writer, SHARES)));
    assert!(w.decisions().count() > 0, "its placement is still Trimtab's");

    let exclude = Rule { guests: "burner-a".parse().unwrap(), exclude: vec![PRIORITY], ..Rule::default() };
    w.set_rules(&[(Name::new("spare"), exclude)].into(), &[]);
    w.seconds(2);
    assert_eq!(w.host.guests[&writer].knobs[&SHARES], KnobValue::Number(1024), "{}", w.story());
    assert_eq!(w.host.guests[&a].knobs[&SHARES], KnobValue::Number(1024));
    assert_eq!(w.engine.not_tuned(a).as_deref(), Some("priority: excluded by rule spare"));
    w.assert_clean();
}
