//! Which guests move while the load changes.

use crate::members::met;
use crate::parts::waves;
use crate::sim::guests::Guests;
use crate::sim::{S, World};

#[test]
fn waves_of_load_are_met_with_few_moves() {
    met(&waves(60, 2));
}

/// Two hosts of this size with two guests each; `wants` gives what those that began on a host want, by the second.
fn two(cores: f64, minutes: u64, wants: impl Fn(usize, u64) -> f64) -> Guests {
    let mut world = World::new(2, 0.0, 300.0, 1);
    let mut guests = Guests::new(cores, 64 << 10);
    [0, 0, 1, 1].into_iter().for_each(|host| guests.add(host, 0.0, 8 << 10));
    for second in (0..minutes * 60).step_by(10) {
        for (number, guest) in guests.all.iter_mut().enumerate() {
            guest.wants = wants(number / 2, second);
        }
        guests.run_until(&mut world, (second + 10) * S);
    }
    guests
}

#[test]
fn one_sample_decides_nothing() {
    // Whose turn it is wants all of its host and more; in the mean nothing is short.
    for cores in [8.0, 10.0, 12.0] {
        let turns = |host: usize, second: u64| if (second / 30) % 2 == host as u64 { 6.0 } else { 0.0 };
        assert_eq!(two(cores, 60, turns).moved, 0, "{cores} cores");
    }
}

#[test]
fn a_boot_that_is_still_in_the_window_moves_nobody() {
    let boot = |host: usize, second: u64| if host == 0 && second < 140 { 12.0 } else { 0.1 };
    assert_eq!(two(8.0, 30, boot).moved, 0);
}

#[test]
fn nothing_moves_where_nothing_is_to_be_gained() {
    assert_eq!(two(8.0, 30, |_, _| 5.0).moved, 0, "both are full");
    assert_eq!(two(8.0, 30, |_, _| 0.1).moved, 0, "both are idle");
    assert_eq!(two(8.0, 30, |host, _| if host == 0 { 4.0 } else { 0.0 }).moved, 0, "one just fills its host");
}

#[test]
fn a_full_host_gives_one_guest_away_and_then_all_is_quiet() {
    let guests = two(8.0, 30, |host, _| if host == 0 { 6.0 } else { 0.5 });
    assert_eq!((guests.moved, guests.wanted(2)), (1, vec![6.0, 7.0]));
}
