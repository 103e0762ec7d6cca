//! Moves that are refused, take long or cost too much, and what is avoided after them.

use crate::common::{
    SETTLED_MS, SOURCE, TARGET, activity, begin_move, end_of_move, filled, pair, places, restart, run_up_to,
    start,
};
use trimtab_base::units::GuestId;
use trimtab_cluster::controller::{Request, Response};
use trimtab_cluster::domain::Activity;
use trimtab_cluster::migration::Disks;
use trimtab_cluster::plan;
use trimtab_cluster::state::MoveState;
use trimtab_cluster::summary::Admission;
use trimtab_sim::{Guest, Site};

/// A move that has just begun.
fn begun(seed: u64, prepare: impl FnOnce(&mut Site, GuestId)) -> (Site, GuestId) {
    let (mut site, id) = pair(seed);
    prepare(&mut site, id);
    site.warm_up();
    begin_move(&mut site);
    (site, id)
}

/// A move whose copy would take a quarter of an hour, and has a deadline of 20 s.
fn crawling(seed: u64) -> (Site, GuestId) {
    let (mut site, id) = begun(seed, |site, _| {
        (site.hosts[SOURCE].mib_per_s, site.hosts[SOURCE].settings.cluster.deadline_s_per_gib) = (1.0, 10);
    });
    assert!(site.step_until(5_000, |site| site.hosts[TARGET].domain(id).is_some()));
    run_up_to(&mut site, 5_000);
    (site, id)
}

/// Checks that the move ends in time and for this reason, and leaves nothing behind.
fn stays(site: &mut Site, id: GuestId, limit_ms: u64, reason: &str) {
    let state = end_of_move(site, limit_ms);
    assert!(matches!(&state, MoveState::Stayed(why) if why.contains(reason)), "{state}");
    site.settle(SETTLED_MS);
    assert!(activity(site, SOURCE, id).is_some() && activity(site, TARGET, id).is_none());
}

faults! {
    a_late_move_is_given_up: |seed| {
        let (mut site, id) = crawling(seed);
        stays(&mut site, id, 22_000, "deadline of 20 s");
    };
    a_move_keeps_its_deadline_when_its_daemon_is_killed: |seed| {
        let (mut site, id) = crawling(seed);
        restart(&mut site, SOURCE);
        assert!(site.run_until(25_000, |site| site.hosts[TARGET].domain(id).is_none()));
        stays(&mut site, id, 70_000, "deadline of 20 s");
    };
    a_guest_that_is_throttled_too_much_runs_on: |seed| {
        let (mut site, id) = crawling(seed);
        site.edit_guest(SOURCE, id, |guest| guest.throttle_percent = 90).unwrap();
        stays(&mut site, id, 3_000, "max_throttle_percent");
    };
    a_guest_that_is_paused_while_it_is_copied_stays: |seed| {
        let (mut site, id) = crawling(seed);
        site.pause_guest(SOURCE, id).unwrap();
        stays(&mut site, id, 3_000, "given up: it was paused");
        assert_eq!(activity(&site, SOURCE, id), Some(Activity::PausedByUser));
    };
    a_cancelled_move_ends_at_once: |seed| {
        let (mut site, id) = crawling(seed);
        assert!(matches!(site.call(SOURCE, Request::Cancel(Some("g".to_owned()))), Response::Ids(ids) if ids.len() == 1));
        stays(&mut site, id, 1_500, "cancelled");
    };
    a_target_that_is_slow_keeps_its_promise_and_gets_the_guest: |seed| {
        let (mut site, id) = begun(seed, |site, _| (site.hosts[TARGET].qemu_start_ms, site.hosts[TARGET].check_ms) = (30_000, 4_000));
        assert!(site.run_until(10_000, |site| site.hosts[SOURCE].tally.migrations == 1));
        let is_expected = |site: &Site| site.hosts[TARGET].controller().unwrap().expects("g");
        site.run_until(60_000, |site| !is_expected(site));
        assert_eq!(site.place_of(id), Some(TARGET));
    };
    room_for_one_guest_is_promised_to_one_source: |seed| {
        let (mut site, ids) = filled(&[(16, &[10]), (16, &[10]), (16, &[])], seed);
        site.hosts[2].qemu_start_ms = 300 + seed * 100;
        site.warm_up();
        site.admit(0, Admission::Evacuating);
        site.admit(1, Admission::Evacuating);
        assert!(site.run_until(120_000, |site| ids.iter().any(|id| site.place_of(*id) == Some(2))));
        site.run_for(25_000);
        assert_eq!(places(&site, &ids).iter().filter(|host| **host == 2).count(), 1);
    };
}

#[test]
fn a_guest_that_may_not_come_stays_as_it_was() {
    let (mut site, id) = begun(1, |_, _| {});
    // Another service takes the room between the plan and the request for it.
    assert_eq!(site.call(TARGET, Request::Reserve(plan::Guest::new("nodes", 1.0, 14 << 10))), Response::Done);
    start(&mut site, TARGET, Guest::new("filler", 0.1, 2 << 10));
    site.freeze_daemon(SOURCE, 1_500);
    stays(&mut site, id, 3_000, "no room there");
    assert_eq!((site.hosts[SOURCE].tally.migrations, site.hosts[SOURCE].tally.read_again), (0, 1));
}

#[test]
fn only_an_evacuation_makes_the_writes_of_a_guest_wait_that_outruns_its_copy() {
    for may_throttle in [true, false] {
        let (mut site, id) = begun(1, |site, id| {
            site.hosts.iter_mut().for_each(|host| host.settings.cluster.disks = Disks::Copied);
            site.hosts[SOURCE].settings.cluster.max_throttle_percent = if may_throttle { 80 } else { 0 };
            site.edit_guest(SOURCE, id, |guest| guest.outruns_copy = true).unwrap();
        });
        if may_throttle {
            assert_eq!(
                (end_of_move(&mut site, 40_000), site.hosts[SOURCE].tally.migrations),
                (MoveState::Moved, 2)
            );
            // The target follows the move through both attempts.
            let expected_s = site.hosts[SOURCE].disk.moves[0].expected_s;
            assert_eq!(site.hosts[TARGET].disk.moves[0].expected_s, expected_s);
        } else {
            stays(&mut site, id, 40_000, "must not be slowed");
        }
    }
}

/// The seconds between the beginnings of the source's moves.
fn pauses_s(site: &Site) -> Vec<i64> {
    site.hosts[SOURCE].disk.moves.windows(2).map(|two| (two[1].began.0 - two[0].began.0) / 1000).collect()
}

#[test]
fn a_guest_whose_move_fails_is_left_alone_for_twice_as_long_each_time() {
    let (mut site, _) = begun(1, |site, _| site.hosts[TARGET].refuses = ["g".to_owned()].into());
    site.run_for(500_000);
    let pauses = pauses_s(&site);
    assert!(matches!(pauses[..], [60..=75, 120..=135, 240..=255]), "{pauses:?}");
}

#[test]
fn a_target_is_not_blamed_for_a_guest_that_is_paused_or_being_backed_up() {
    for is_paused in [true, false] {
        let (mut site, ids) = filled(&[(16, &[4, 1]), (16, &[])], 1);
        match is_paused {
            true => site.pause_guest(SOURCE, ids[0]).unwrap(),
            false => site.hosts[SOURCE].domain_mut(ids[0]).unwrap().has_backup_job = true,
        }
        site.warm_up();
        site.admit(SOURCE, Admission::Evacuating);
        assert!(
            site.run_until(9_000, |site| site.place_of(ids[1]) == Some(TARGET)),
            "{:?}",
            site.hosts[SOURCE].disk
        );
        assert!(matches!(site.hosts[SOURCE].disk.moves[0].state, MoveState::Stayed(_)));
    }
}

#[test]
fn a_cpu_model_that_has_refused_a_guest_is_avoided_at_once_and_for_good() {
    let (mut site, id) = begun(1, |site, id| {
        site.hosts[TARGET].cpu_model = 7;
        site.edit_guest(SOURCE, id, |guest| guest.cpu_model = Some(0)).unwrap();
    });
    site.run_for(600_000);
    let view = site.view(SOURCE).unwrap();
    assert_eq!(
        view.evacuation.unwrap().remaining,
        [("g".to_owned(), "guest CPU doesn't match specification".to_owned())]
    );
    assert!(view.plan.rejected[0].why.contains("other CPU model"), "{:?}", view.plan);
    assert_eq!((site.hosts[SOURCE].tally.migrations, site.place_of(id)), (1, Some(SOURCE)));
}
