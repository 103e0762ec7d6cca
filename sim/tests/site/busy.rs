//! Large guests that change their memory: whether they arrive, how long they are paused, and whether the plan has said so.

use crate::common::{
    SETTLED_MS, SOURCE, TARGET, activity, begin_move, end_of_move, restart, run_up_to, start,
};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use trimtab_base::units::GuestId;
use trimtab_cluster::config::ClusterMode;
use trimtab_cluster::controller::Request;
use trimtab_cluster::domain::Activity;
use trimtab_cluster::migration::Disks;
use trimtab_cluster::state::MoveState;
use trimtab_sim::{Guest, Site};

/// TCP's payload on a link of 10 Gbit/s.
const TEN_GBIT: f64 = 1_122.0;
const DAY_MS: u64 = 86_400_000;

/// Two large hosts with this link, and a guest on the first. Their daemons have yet to start.
fn hosts(seed: u64, gbit: f64, max_pause_s: u32, guest: Guest) -> (Site, GuestId) {
    let mut site = Site::new(2, seed);
    for host in &mut site.hosts {
        (host.cores, host.memory_mib, host.settings.cluster.max_pause_s) = (256, 2 << 20, max_pause_s);
        (host.mib_per_s, host.link_mbit_per_s) = (TEN_GBIT * gbit / 10.0, Some(gbit * 1e3));
        host.has_old_qemu = seed.is_multiple_of(2);
    }
    let id = start(&mut site, SOURCE, guest);
    (site, id)
}

/// A guest that changes its memory ten times as fast as the link carries it, and has just been paused for half a minute.
fn paused(seed: u64) -> (Site, GuestId) {
    let guest = Guest { dirty_mib_per_s: 10.0 * TEN_GBIT, ..Guest::new("g", 112.0, 32 << 10) };
    let (mut site, id) = hosts(seed, 10.0, 80, guest);
    site.hosts[SOURCE].settings.cluster.max_throttle_s = 20;
    site.warm_up();
    begin_move(&mut site);
    assert!(site.step_until(600_000, |site| activity(site, SOURCE, id) != Some(Activity::Running)));
    assert!(site.hosts[SOURCE].has_noted("is paused for about"));
    (site, id)
}

/// A guest that sends over 64 GiB before it arrives, with any qemu at either end.
fn sending_much(seed: u64, gib: u64, disks_mib: u64) -> (Site, GuestId) {
    let guest = Guest { dirty_mib_per_s: 1.2 * TEN_GBIT, disks_mib, ..Guest::new("g", 8.0, gib << 10) };
    let (mut site, id) = hosts(seed, 10.0, 0, guest);
    site.hosts[TARGET].has_old_qemu = seed.is_multiple_of(3);
    for settings in site.hosts.iter_mut().map(|host| &mut host.settings.cluster) {
        (settings.disks, settings.streams, settings.max_throttle_s) = (Disks::Copied, seed as u32 % 3, 3_000);
    }
    site.warm_up();
    begin_move(&mut site);
    (site, id)
}

faults! {
    qemu_encrypts_only_what_is_safe: |seed| {
        for (gib, disks_mib, calls) in [(24, 0, 2), (70, 0, 1), (24, 5, 1), (70, 5, 0)] {
            let (mut site, _) = sending_much(seed, gib, disks_mib);
            let state = end_of_move(&mut site, DAY_MS).to_string();
            assert!(state.contains(if disks_mib == 0 { "moved" } else { "cluster.encrypt" }), "{state}");
            assert_eq!(site.hosts[SOURCE].tally.migrations, calls, "{gib} GiB, {disks_mib} MiB of disks");
        }
    };
    a_restarted_daemon_holds_qemu_to_that_too: |seed| {
        let (mut site, id) = sending_much(seed, 24, 0);
        site.run_for(5_000);
        run_up_to(&mut site, 15_000);
        restart(&mut site, SOURCE);
        assert!(site.run_until(1_000_000, |site| site.place_of(id) == Some(TARGET)));
    };
    a_paused_guest_arrives_when_it_was_announced: |seed| {
        let (mut site, id) = paused(seed);
        let since = site.now();
        assert_eq!((end_of_move(&mut site, 60_000), site.place_of(id)), (MoveState::Moved, Some(TARGET)));
        let ratio = site.now().secs_since(since) / site.hosts[SOURCE].disk.moves[0].expected_downtime_s.unwrap();
        assert!((0.7..1.3).contains(&ratio), "{ratio}");
    };
    a_paused_guest_runs_again_if_libvirt_takes_the_pause_for_a_users: |seed| {
        let (mut site, id) = paused(seed);
        site.destroy_guest(TARGET, id).unwrap();
        assert!(site.step_until(10_000, |site| site.place_of(id) == Some(SOURCE)));
        site.pause_guest(SOURCE, id).unwrap();
        site.kill_daemon(TARGET);
        assert!(site.run_until(10_000, |site| site.place_of(id) == Some(SOURCE)));
    };
    a_paused_guest_runs_again_within_its_limit_whatever_fails: |seed| {
        let (mut site, id) = paused(seed);
        let since = site.now();
        run_up_to(&mut site, 10_000);
        site.hosts[SOURCE].mib_per_s = 10.0;
        match seed % 5 {
            0 => site.network.cut(TARGET),
            1 => restart(&mut site, SOURCE),
            2 => drop(site.call(SOURCE, Request::Cancel(None))),
            3 => site.destroy_guest(TARGET, id).unwrap(),
            _ => {}
        }
        assert!(site.step_until(80_000 - site.now().ms_since(since), |site| site.place_of(id) == Some(SOURCE)));
        site.network.mend();
        end_of_move(&mut site, SETTLED_MS);
        site.run_for(200_000);
        assert_eq!(site.hosts[SOURCE].tally.migrations, 1, "it is not paused again and again");
    };
}

#[test]
fn a_guest_whose_disks_are_copied_is_not_paused() {
    let guest = Guest { dirty_mib_per_s: 10.0 * TEN_GBIT, disks_mib: 5, ..Guest::new("g", 8.0, 16 << 10) };
    let (mut site, _) = hosts(1, 10.0, 600, guest);
    site.hosts.iter_mut().for_each(|host| host.settings.cluster.disks = Disks::Copied);
    // It sends more than qemu may encrypt.
    site.hosts.iter_mut().for_each(|host| host.settings.cluster.encrypt = false);
    site.warm_up();
    begin_move(&mut site);
    assert!(end_of_move(&mut site, DAY_MS).to_string().contains("max_throttle"));
}

#[test]
fn only_an_evacuation_pauses_a_guest() {
    let mut guest = Guest { dirty_mib_per_s: 10.0 * TEN_GBIT, ..Guest::new("g", 8.0, 16 << 10) };
    guest.rules.apart = Some("db".to_owned());
    let mut other = Guest { rules: guest.rules.clone(), ..Guest::new("other", 1.0, 1024) };
    other.rules.stay = true;
    let (mut site, _) = hosts(1, 10.0, 600, guest);
    start(&mut site, SOURCE, other);
    site.hosts[SOURCE].settings.cluster.mode = ClusterMode::Enforce;
    let state = end_of_move(&mut site, 3_000_000).to_string();
    assert!(state.contains("max_throttle") && !site.hosts[SOURCE].has_noted("paused"), "{state}");
}

/// Of 200 guests whose cores each dirty up to `spread` times more or less than 100 MiB/s: for how many the plan is right about whether
/// they arrive, and how many do.
fn forecasts(spread: f64) -> (u32, u32) {
    let (mut right, mut arrived) = (0, 0);
    for seed in 0..200 {
        let mut random = StdRng::seed_from_u64(seed);
        let mut between = |low: f64, high: f64| random.random_range(low.ln()..high.ln()).exp();
        let cores = between(8.0, 128.0).round();
        let (gib, dirty_mib_per_s) =
            ((cores * between(1.0, 16.0)).min(1024.0), cores * between(100.0 / spread, 100.0 * spread));
        let guest = Guest { dirty_mib_per_s, ..Guest::new("g", cores, (gib as u64) << 10) };
        let (gbit, pause_s) = ([10.0, 100.0][seed as usize / 2 % 2], [0, 300][seed as usize / 4 % 2]);
        let (mut site, _) = hosts(seed, gbit, pause_s, guest);
        site.run_for(60_000);
        let said = site.view(SOURCE).expect("it runs").plan.rejected[0].why.clone();
        begin_move(&mut site);
        let state = end_of_move(&mut site, DAY_MS);
        arrived += u32::from(state == MoveState::Moved);
        if said.contains("not arrive") == (state == MoveState::Moved) {
            println!(
                "{seed}: {cores} cores, {dirty_mib_per_s:.0} MiB/s, {gib:.0} GiB, {gbit} Gbit/s, {pause_s} s: {state}"
            );
        } else {
            right += 1;
        }
    }
    println!(
        "within a factor of {spread}: the plan is right about {right} of 200 guests, and {arrived} arrive"
    );
    (right, arrived)
}

#[test]
fn the_plan_says_whether_a_large_guest_arrives() {
    let (right, arrived) = forecasts(1.2);
    assert!(right >= 190 && (100..180).contains(&arrived), "{right} right, {arrived} arrived");
}

#[test]
fn the_plan_is_mostly_right_about_guests_that_are_far_from_the_assumed_dirty_rate() {
    assert!(forecasts(10.0).0 >= 140);
}
