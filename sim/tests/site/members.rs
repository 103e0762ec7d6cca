//! Who is alive: hosts that come, die, come back, and are cut off.

use crate::parts::{Row, many, three};
use crate::sim::{S, World};

/// Fails with the rows that miss their bound.
pub(crate) fn met(rows: &[Row]) {
    let missed: Vec<_> = rows.iter().filter(|row| !row.pass).collect();
    assert!(!rows.is_empty() && missed.is_empty(), "{missed:#?}");
}

#[test]
fn a_hundred_hosts_hear_of_a_death() {
    met(&many(100));
}

#[test]
fn three_hosts_lose_nobody() {
    met(&(1..=4).flat_map(|seed| three(1, seed)).collect::<Vec<_>>());
}

/// Seconds until `done`, at most 60.
fn seconds(world: &mut World, done: impl Fn(&World) -> bool) -> f64 {
    let begin = world.now;
    while !done(world) && world.now.secs_since(begin) < 60.0 {
        world.run_until(world.now.0 + S / 10);
    }
    world.now.secs_since(begin)
}

#[test]
fn a_host_that_dies_or_is_cut_off_is_missed_and_back_soon() {
    for seed in 1..=10 {
        let mut world = World::new(3, 0.0, 300.0, seed);
        let all = |world: &World| (0..3).all(|host| world.sees(host) == 2);
        let two = |world: &World| (0..2).all(|host| world.sees(host) == 1);
        let joined = seconds(&mut world, all);
        assert!(joined <= 2.0, "seed {seed}: together after {joined} s");
        world.run_until(world.now.0 + 30 * S);
        world.set_dead(2, true);
        let missed = seconds(&mut world, two);
        assert!(missed <= 10.0, "seed {seed}: death known after {missed} s");
        world.set_dead(2, false);
        let back = seconds(&mut world, all);
        assert!(back <= 2.0, "seed {seed}: back after {back} s");
        world.run_until(world.now.0 + 30 * S);
        world.cut.insert(2);
        world.run_until(world.now.0 + 60 * S);
        assert!(two(&world) && world.sees(2) == 0, "seed {seed}");
        world.cut.clear();
        let whole = seconds(&mut world, all);
        assert!(whole <= 10.0, "seed {seed}: whole again after {whole} s");
        assert_eq!(world.hosts[0].node.own().rejoins + world.hosts[1].node.own().rejoins, 0, "seed {seed}");
    }
}

#[test]
fn a_restarted_daemon_is_taken_for_the_new_one_at_once() {
    let mut world = World::new(3, 0.0, 300.0, 1);
    world.run_until(10 * S);
    world.set_dead(1, true);
    world.run_until(10 * S + S / 2);
    world.set_dead(1, false);
    world.run_until(12 * S);
    assert!((0..3).all(|host| world.sees(host) == 2));
    let boots = |host: usize| world.hosts[host].node.peers().map(|(peer, _)| peer.boot).max().unwrap();
    assert_eq!((boots(0), boots(2)), (2, 2));
}

#[test]
fn who_leaves_is_gone_at_once() {
    let mut world = World::new(3, 0.0, 300.0, 1);
    world.run_until(10 * S);
    let now = world.now;
    world.hosts[0].node.leave(now);
    world.follow(0);
    world.set_dead(0, true);
    world.run_until(11 * S);
    assert_eq!((world.sees(1), world.sees(2)), (1, 1));
}
