//! No guest moves when there is nothing to gain.

use std::time::{Duration, Instant};
use trimtab_tests::outcome::can_migrate;
use trimtab_tests::scenario::balance::later_moves;
use trimtab_tests::scenario::moves::{SHARED, moving};
use trimtab_tests::{Guest, GuestSpec, Site};

/// Duration of the observation.
const WATCH: Duration = Duration::from_secs(600);
/// Interval at which the load switches hosts.
const TURN: Duration = Duration::from_secs(30);
/// Uses the shortest allowed planning window, which makes trimtabd most eager to move guests.
const CONFIG: &str = "mode = 'enforce'\nwindow_s = 60\n";

/// Two hosts that share one CPU, with two guests each.
fn start(cpu: u32, loads: [&str; 2]) -> (Site, [Vec<Guest>; 2]) {
    let site = Site::of(2).cpus(&[cpu]).cluster(&[SHARED, CONFIG].concat()).start().unwrap();
    let guests = [0, 1].map(|at| {
        let spec = |n| GuestSpec { name: format!("guest{}{n}", at + 1), max_vcpus: 1, ..moving(loads[at]) };
        site.host(at).guests(&[spec(1), spec(2)]).unwrap()
    });
    (site, guests)
}

#[test]
fn long_no_guest_moves_between_idle_full_or_alternating_hosts() {
    if !can_migrate() {
        return;
    }
    let (idle, _) = start(0, ["idle"; 2]);
    // Only one host is busy at a time, so sharing a CPU does no harm.
    let (alternating, guests) = start(1, ["cpu:1", "idle"]);
    // Both hosts are overloaded anyway, so it does not matter that each gets only half the CPU.
    let (full, _) = start(0, ["cpu:1"; 2]);
    let begin = Instant::now();
    for turn in (1..).take_while(|turn| TURN * *turn <= WATCH) {
        std::thread::sleep((TURN * turn).saturating_sub(begin.elapsed()));
        for (at, guests) in (0..).zip(&guests) {
            let load = if (turn + at).is_multiple_of(2) { "cpu:1" } else { "idle" };
            guests.iter().for_each(|guest| guest.load(load).unwrap());
        }
    }
    for (name, site) in [("full", full), ("idle", idle), ("alternating", alternating)] {
        let moves: Vec<_> = site.daemons.iter().flat_map(|daemon| daemon.moves().unwrap()).collect();
        assert!(moves.is_empty(), "{name}: {moves:#?}");
        site.down().unwrap();
    }
}

#[test]
fn long_no_guest_moves_once_the_hosts_are_balanced() {
    if can_migrate() {
        assert_eq!(later_moves(WATCH).unwrap(), 0);
    }
}
