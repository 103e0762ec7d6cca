//! Moves that end with a host that is silent or gone, or with a guest that is.

use crate::common::{
    SETTLED_MS, SOURCE, TARGET, activity, begin_move, end_of_move, pair, restart, run_some_steps, run_up_to,
};
use trimtab_base::units::GuestId;
use trimtab_cluster::command::ClusterCommand;
use trimtab_cluster::controller::{CommandError, Request, Response};
use trimtab_cluster::domain::Activity;
use trimtab_cluster::state::{MoveState, Stage};
use trimtab_cluster::summary::Admission;
use trimtab_sim::{Break, Site};

/// A move whose target has just completed its copy.
fn copied(seed: u64, broken: Option<Break>) -> (Site, GuestId) {
    let (mut site, id) = pair(seed);
    site.at_finish = broken;
    site.warm_up();
    begin_move(&mut site);
    assert!(site.step_until(60_000, |site| activity(site, TARGET, id) == Some(Activity::PausedByUser)));
    (site, id)
}

fn wait_for_doubt(site: &mut Site, host: usize) {
    let is_in_doubt = |site: &Site| {
        site.view(host).expect("its daemon runs").moves[0].state == MoveState::Open(Stage::InDoubt)
    };
    assert!(site.run_until(60_000, is_in_doubt), "{:?}", site.view(host));
}

fn adopt(site: &mut Site, host: usize) -> Response {
    site.call(host, Request::Adopt("g".to_owned()))
}

fn is_conflict(response: &Response, text: &str) -> bool {
    matches!(response, Response::Refused(CommandError::Conflict(why)) if why.contains(text))
}

faults! {
    a_copy_waits_for_a_source_that_has_crashed_until_it_is_adopted: |seed| {
        let (mut site, id) = copied(seed, None);
        assert!(is_conflict(&adopt(&mut site, TARGET), "is not in doubt"));
        site.crash(SOURCE);
        wait_for_doubt(&mut site, TARGET);
        run_up_to(&mut site, 60_000);
        assert_eq!(activity(&site, TARGET, id), Some(Activity::PausedByUser));
        assert!(is_conflict(&site.call(TARGET, Request::Command(ClusterCommand::Leave)), "on its way"));
        assert!(matches!(adopt(&mut site, TARGET), Response::Text(_)));
        site.settle(10_000);
        assert_eq!((site.place_of(id), &site.hosts[TARGET].disk.moves[0].state), (Some(TARGET), &MoveState::Moved));
    };
    only_a_host_that_has_a_copy_adopts_it: |seed| {
        let (mut site, id) = copied(seed, None);
        site.kill_daemon(TARGET);
        wait_for_doubt(&mut site, SOURCE);
        assert!(is_conflict(&adopt(&mut site, SOURCE), "has no copy"));
        // It answers again, though not about its guests.
        site.kill_bridge(TARGET);
        restart(&mut site, TARGET);
        run_up_to(&mut site, 10_000);
        site.start_libvirt(TARGET);
        site.settle(SETTLED_MS);
        let doubts = site.hosts[SOURCE].disk.notes.iter().filter(|note| note.contains("is in doubt"));
        assert_eq!((site.place_of(id), doubts.count()), (Some(TARGET), 1));
    };
    a_source_that_is_alone_with_a_paused_copy_adopts_it: |seed| {
        let (mut site, id) = copied(seed, Some(Break::Kill));
        site.crash(TARGET);
        wait_for_doubt(&mut site, SOURCE);
        assert_eq!(activity(&site, SOURCE, id), Some(Activity::PausedByMigration));
        assert!(matches!(adopt(&mut site, SOURCE), Response::Text(_)));
        assert!(site.run_until(10_000, |site| site.place_of(id) == Some(SOURCE)));
    };
    a_copy_that_is_older_than_its_disks_never_runs: |seed| {
        // The last answer is lost, the guest runs on, and its host goes down before the daemons can talk.
        let (mut site, id) = copied(seed, Some(Break::Reply));
        site.network.cut(TARGET);
        wait_for_doubt(&mut site, SOURCE);
        assert_eq!(site.place_of(id), Some(SOURCE));
        if seed.is_multiple_of(2) {
            site.destroy_guest(SOURCE, id).unwrap();
        } else {
            site.crash(SOURCE);
            site.boot(SOURCE);
        }
        site.network.mend();
        site.settle(SETTLED_MS);
        assert_eq!((activity(&site, TARGET, id), &site.hosts[TARGET].disk.moves[0].state), (None, &MoveState::DidNotCome));
    };
    a_failed_move_leaves_the_admins_definition_on_the_target: |seed| {
        let (mut site, id) = pair(seed);
        site.hosts[TARGET].defined.insert(id);
        site.warm_up();
        begin_move(&mut site);
        assert!(site.step_until(60_000, |site| site.hosts[TARGET].domain(id).is_some()));
        run_up_to(&mut site, 500);
        site.destroy_guest(TARGET, id).unwrap();
        site.run_for(10_000);
        assert_eq!((site.place_of(id), site.hosts[TARGET].defined.len()), (Some(SOURCE), 1));
    };
    a_definition_goes_even_if_the_targets_daemon_never_saw_it_come: |seed| {
        let (mut site, id) = pair(seed);
        site.warm_up();
        site.at_finish = Some(Break::Reply);
        begin_move(&mut site);
        assert!(site.step_until(60_000, |site| site.hosts[TARGET].domain(id).is_some()));
        site.kill_daemon(TARGET);
        assert!(site.step_until(60_000, |site| site.hosts[TARGET].defined.contains(&id)));
        site.crash(TARGET);
        site.admit(SOURCE, Admission::Open);
        site.boot(TARGET);
        site.settle(SETTLED_MS);
        assert_eq!((site.place_of(id), site.hosts[TARGET].defined.len()), (Some(SOURCE), 0));
    };
    a_guest_is_shut_down_on_its_way: |seed| {
        let (mut site, id) = pair(seed);
        site.warm_up();
        begin_move(&mut site);
        run_some_steps(&mut site, 25);
        if site.place_of(id) == Some(SOURCE) {
            site.destroy_guest(SOURCE, id).unwrap();
            site.settle(SETTLED_MS);
            assert_eq!(activity(&site, TARGET, id), None);
        }
    };
    a_target_that_has_not_noticed_its_paused_guest_learns_of_it_from_the_source: |seed| {
        let (mut site, id) = pair(seed);
        site.hosts[TARGET].misses_marks = true;
        site.warm_up();
        begin_move(&mut site);
        assert_eq!((end_of_move(&mut site, 5_000), site.place_of(id)), (MoveState::Moved, Some(TARGET)));
        site.settle(5_000);
    };
}
