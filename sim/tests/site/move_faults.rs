//! A fault at any moment of a move. The guest never runs twice, is never lost or set back, and nothing is left of the move. Once the
//! fault is over, it gets to its target.

use crate::common::{
    SETTLED_MS, SOURCE, TARGET, activity, begin_move, pair, restart, run_some_steps, run_up_to, start,
};
use rand::RngExt;
use rand::seq::SliceRandom;
use trimtab_base::units::GuestId;
use trimtab_cluster::controller::Request;
use trimtab_cluster::domain::Activity;
use trimtab_cluster::migration::Disks;
use trimtab_cluster::state::MoveState;
use trimtab_cluster::summary::Admission;
use trimtab_sim::{Break, Guest, Site};

/// Long enough for a daemon to lose its peer, too short for libvirt to give up its connection.
const BROKEN_MS: u64 = 10_000;
/// About as many steps as a whole move has, and as follow the pause of its guest.
const STEPS: (u64, u64) = (50, 20);

/// A move that has got to some point. Every other one copies disks, and half are hit while their guest stands still.
fn under_way(seed: u64, prepare: impl FnOnce(&mut Site)) -> (Site, GuestId) {
    let (mut site, id) = pair(seed);
    if seed.is_multiple_of(2) {
        site.hosts.iter_mut().for_each(|host| host.settings.cluster.disks = Disks::Copied);
    }
    site.warm_up();
    prepare(&mut site);
    begin_move(&mut site);
    if site.random.random_bool(0.5) {
        run_some_steps(&mut site, STEPS.0);
    } else {
        site.step_until(60_000, |site| site.place_of(id).is_none());
        run_some_steps(&mut site, STEPS.1);
    }
    (site, id)
}

fn ends_well(site: &mut Site, id: GuestId) {
    site.settle(SETTLED_MS);
    assert!(site.place_of(id).is_some(), "it runs nowhere");
    assert_eq!(site.hosts.iter().filter(|host| host.domain(id).is_some()).count(), 1);
    let defined: Vec<_> = (0..site.hosts.len()).filter(|at| site.hosts[*at].defined.contains(&id)).collect();
    assert_eq!(defined, Vec::from_iter(site.place_of(id)), "it is defined where it runs");
    site.admit(SOURCE, Admission::Evacuating);
    assert!(site.run_until(600_000, |site| site.place_of(id) == Some(TARGET)), "{:?}", site.view(SOURCE));
    site.settle(SETTLED_MS);
}

/// Plays a fault that strikes during the move, and is over when it returns.
fn during(fault: impl Fn(&mut Site, GuestId)) -> impl Fn(u64) {
    move |seed| {
        let (mut site, id) = under_way(seed, |_| {});
        fault(&mut site, id);
        ends_well(&mut site, id);
    }
}

/// Plays a fault that is there before the move, until that has been settled.
fn throughout(fault: impl Fn(&mut Site)) -> impl Fn(u64) {
    move |seed| {
        let (mut site, id) = under_way(seed, &fault);
        site.run_for(BROKEN_MS);
        (site.network.loss, site.network.delay_ms) = (0.0, 0);
        ends_well(&mut site, id);
    }
}

fn for_a_while(site: &mut Site, ms: u64, fault: impl FnOnce(&mut Site)) {
    fault(site);
    site.run_for(ms);
    site.network.mend();
    site.network.loss = 0.0;
}

fn without_libvirt(site: &mut Site, host: usize, kill: fn(&mut Site, usize)) {
    kill(site, host);
    run_up_to(site, 5_000);
    site.start_libvirt(host);
}

fn stop(site: &mut Site, host: usize) {
    site.stop_daemon(host);
    assert!(site.run_until(10_100, |site| !site.hosts[host].has_daemon()));
    run_up_to(site, 5_000);
    site.start_daemon(host);
}

fn freeze(site: &mut Site, host: usize) {
    let ms = site.random.random_range(1_000..40_000);
    site.freeze_daemon(host, ms);
    site.run_for(ms);
}

/// Whether the target's copy, if any, is still being received.
fn is_incomplete(site: &Site, id: GuestId) -> bool {
    activity(site, TARGET, id).is_none_or(|it| it == Activity::PausedByMigration)
}

/// One fault of each kind, in any order, so close together that they overlap.
fn everything(site: &mut Site, _: GuestId) {
    let mut faults: [fn(&mut Site); 5] = [
        |site| site.network.cut(TARGET),
        |site| site.kill_libvirt(SOURCE),
        |site| site.kill_libvirt(TARGET),
        |site| site.kill_daemon(SOURCE),
        |site| site.kill_daemon(TARGET),
    ];
    let mut cures: [fn(&mut Site); 5] = [
        |site| site.network.mend(),
        |site| site.start_libvirt(SOURCE),
        |site| site.start_libvirt(TARGET),
        |site| site.start_daemon(SOURCE),
        |site| site.start_daemon(TARGET),
    ];
    faults.shuffle(&mut site.random);
    cures.shuffle(&mut site.random);
    for (fault, cure) in faults.iter().zip(&cures) {
        fault(site);
        run_some_steps(site, 6);
        cure(site);
        run_some_steps(site, 6);
    }
    for cure in cures {
        run_up_to(site, 10_000);
        cure(site);
    }
}

faults! {
    none: |seed| {
        let (mut site, id) = under_way(seed, |_| {});
        ends_well(&mut site, id);
        let [source, target] = [SOURCE, TARGET].map(|host| site.hosts[host].disk.moves.clone());
        assert_eq!((source.len(), &source[0].state, &source[0].id), (1, &MoveState::Moved, &target[0].id));
        assert_eq!((target.len(), &target[0].state, target[0].expected_s), (1, &MoveState::Moved, source[0].expected_s));
        assert_eq!(source[0].disks_mib, if seed.is_multiple_of(2) { 5 } else { 0 });
        assert!(source[0].downtime_s.is_some_and(|it| it < 1.0), "{source:?}");
        assert!(site.hosts[TARGET].domain(id).is_some_and(|it| it.autostart));
    };
    source_killed: during(|site, _| restart(site, SOURCE));
    target_killed: during(|site, _| restart(site, TARGET));
    source_stopped: during(|site, _| stop(site, SOURCE));
    target_stopped: during(|site, _| stop(site, TARGET));
    source_frozen: during(|site, _| freeze(site, SOURCE));
    target_frozen: during(|site, _| freeze(site, TARGET));
    source_libvirtd: during(|site, _| without_libvirt(site, SOURCE, Site::kill_libvirt));
    target_libvirtd: during(|site, _| without_libvirt(site, TARGET, Site::kill_libvirt));
    source_bridge: during(|site, _| without_libvirt(site, SOURCE, Site::kill_bridge));
    target_bridge: during(|site, _| without_libvirt(site, TARGET, Site::kill_bridge));
    source_link: during(|site, _| site.kill_link(SOURCE));
    target_link: during(|site, _| site.kill_link(TARGET));
    target_qemu: during(|site, id| {
        if is_incomplete(site, id) {
            drop(site.destroy_guest(TARGET, id));
        }
    });
    target_crashes: during(|site, id| {
        if is_incomplete(site, id) {
            site.crash(TARGET);
            run_up_to(site, 60_000);
            site.boot(TARGET);
        }
    });
    cut: during(|site, _| for_a_while(site, BROKEN_MS, |site| site.network.cut(TARGET)));
    long_cut: during(|site, _| for_a_while(site, 5 * BROKEN_MS, |site| site.network.cut(TARGET)));
    source_deaf: during(|site, _| for_a_while(site, BROKEN_MS, |site| site.network.deafen(SOURCE, TARGET)));
    target_deaf: during(|site, _| for_a_while(site, BROKEN_MS, |site| site.network.deafen(TARGET, SOURCE)));
    loss: during(|site, _| for_a_while(site, BROKEN_MS, |site| site.network.loss = 0.3));
    slow: throughout(|site| site.network.delay_ms = 500);
    slow_libvirt: throughout(|site| site.hosts.iter_mut().for_each(|host| host.call_ms = 700));
    answer_lost: throughout(|site| site.at_finish = Some(Break::Reply));
    finish_late: throughout(|site| site.at_finish = Some(Break::Late));
    killed_at_finish: throughout(|site| site.at_finish = Some(Break::Kill));
    clocks: during(|site, _| {
        for host in &mut site.hosts {
            host.clock_ms = site.random.random_range(-3_600_000..3_600_000);
        }
    });
    target_full: during(|site, _| {
        let filler = start(site, TARGET, Guest::new("filler", 0.1, 16 << 10));
        site.run_for(BROKEN_MS);
        site.destroy_guest(TARGET, filler).unwrap();
    });
    by_hand: |seed| {
        let (mut site, id) = pair(seed);
        site.warm_up();
        begin_move(&mut site);
        run_some_steps(&mut site, 12);
        drop(site.migrate_by_hand(SOURCE, TARGET, id));
        ends_well(&mut site, id);
    };
    one_name: |seed| {
        let (mut site, id) = pair(seed);
        site.hosts[TARGET].name = site.hosts[SOURCE].name.clone();
        site.warm_up();
        site.admit(SOURCE, Admission::Evacuating);
        run_up_to(&mut site, 30_000);
        assert_eq!(site.hosts[SOURCE].disk.moves, []);
        site.hosts[TARGET].name = "renamed".to_owned();
        restart(&mut site, TARGET);
        ends_well(&mut site, id);
    };
    knobs_held: |seed| {
        let (mut site, id) = pair(seed);
        site.hosts[SOURCE].knobs_are_stuck = true;
        site.warm_up();
        begin_move(&mut site);
        run_up_to(&mut site, BROKEN_MS);
        assert_eq!(site.hosts[SOURCE].tally.migrations, 0);
        site.hosts[SOURCE].knobs_are_stuck = false;
        ends_well(&mut site, id);
    };
    cancelled_on_the_source: during(|site, _| drop(site.call(SOURCE, Request::Cancel(None))));
    cancelled_on_the_target: during(|site, _| drop(site.call(TARGET, Request::Cancel(None))));
    uncordoned: during(|site, _| site.admit(SOURCE, Admission::Open));
    everything_at_once: during(everything);
    everything_and_a_broken_finish: |seed| {
        let broken = [Break::Reply, Break::Late, Break::Kill][seed as usize % 3];
        let (mut site, id) = under_way(seed, |site| site.at_finish = Some(broken));
        everything(&mut site, id);
        ends_well(&mut site, id);
    };
}

#[test]
#[should_panic(expected = "g runs twice")]
fn the_simulator_finds_what_the_handover_prevents() {
    throughout(|site| site.at_finish = Some(Break::Runs))(0);
}
