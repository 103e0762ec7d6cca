//! Holds the steady-state simulator to the live demos and to plain arithmetic. Knobs are set by hand; no engine runs.
//!
//! The ranges of the constants were fitted to these demos, so this shows consistency, and not that the simulator predicts anything.

use super::hosts::{self, Shape};
use super::hours::random_host;
use super::world::host::{Constants, DISK, Draw, Guest, Load, Truth};
use super::world::{QUOTA, SHARES, World};
use trimtab_base::topology::CpuSet;

/// The figures of docs/reference/PERFORMANCE.md, as they were when the ranges of the constants were chosen.
const NOISY_WRITER: f64 = 2.16;
const GANG_JOB: f64 = 2.19;
const GANG_NEIGHBOUR: f64 = 0.969;
const DISK_SUM: f64 = 1.0;

/// The median over random hosts of two CPUs, which must be within 25 % of the live figure.
#[track_caller]
fn assert_median(what: &str, live: f64, figure: impl Fn(&mut World) -> f64) {
    let host = |seed| figure(&mut Shape::flat(2).host(Constants::drawn(&mut Draw(seed)), seed));
    let [low, median, high] = [0.1, 0.5, 0.9].map(|part| hosts::quantile((0..101).map(host), part));
    eprintln!("{what}: {median:.2} ({low:.2} to {high:.2}), live {live:.2}");
    assert!((median / live - 1.0).abs() <= 0.25, "{what}: {median:.2}, live {live:.2}");
}

/// What the guests do once `turn` has turned their knobs.
fn after(w: &mut World, turn: impl FnOnce(&mut World)) -> Vec<Truth> {
    w.pass(1);
    turn(w);
    hosts::during(w, |w| w.pass(200))
}

#[test]
fn the_writer_gains_as_in_the_demo() {
    for (what, is_isolated) in [("isolated", true), ("boosted", false)] {
        assert_median(what, NOISY_WRITER, |w| {
            let writer = hosts::start_demo_writer(w, Some(2048));
            let burners = [(); 2].map(|()| hosts::start(w, Load::Burner, 2));
            let turn = |w: &mut World| {
                if is_isolated {
                    hosts::pin(w, writer, |_| CpuSet::one(0));
                    burners.into_iter().for_each(|id| hosts::pin(w, id, |_| CpuSet::one(1)));
                } else {
                    hosts::set(w, writer, SHARES, 1600);
                }
            };
            1.0 + after(w, turn)[0].gain()
        });
    }
}

#[test]
fn a_gang_and_its_neighbour_fare_as_in_the_demo() {
    for (what, live, n) in [("job", GANG_JOB, 0), ("neighbour", GANG_NEIGHBOUR, 1)] {
        assert_median(what, live, |w| {
            let job = hosts::start(w, Load::Ranks, 2);
            hosts::start(w, Load::Burner, 2);
            let turn = |w: &mut World| {
                hosts::set(w, job, SHARES, 800);
                hosts::set(w, job, QUOTA, 95_000);
            };
            1.0 + after(w, turn)[n].gain()
        });
    }
}

#[test]
fn limits_share_a_full_disk_as_in_the_demo() {
    let limited = |w: &mut World| {
        w.host.shared_disk = Some(40e6);
        let writers = [1024, 2048, 4096].map(|weight| hosts::start_demo_writer(w, Some(weight)));
        after(w, |w| {
            hosts::set(w, writers[0], DISK, 40_000_000 / 7);
            hosts::set(w, writers[1], DISK, 40_000_000 * 2 / 7);
        })
    };
    let sum = |done: &[Truth]| done.iter().fold(Truth::default(), |sum, it| sum.plus(*it));
    assert_median("sum", DISK_SUM, |w| 1.0 + sum(&limited(w)).gain());
    for (n, by_weight) in [1.0 / 7.0, 2.0 / 7.0, 4.0 / 7.0].into_iter().enumerate() {
        assert_median("share", by_weight, |w| {
            let done = limited(w);
            assert!((done[n].untouched / sum(&done).untouched - 1.0 / 3.0).abs() < 0.1, "{done:?}");
            done[n].work / sum(&done).work
        });
    }
}

#[test]
fn shares_quotas_and_affinities_divide_the_cpus() {
    let quiet = Constants { work_noise: 0.0, cpu_noise: 0.0, turn_gap: 0.0, ..Constants::default() };
    let mut w = Shape::flat(4).host(quiet, 1);
    let [a, b, c] = [4, 4, 1].map(|vcpus| hosts::start(&mut w, Load::Burner, vcpus));
    let assert_cpus = |w: &mut World, expected: [f64; 3]| {
        let done = hosts::during(w, |w| w.pass(1));
        let cpus = [done[0].work * 4.0, done[1].work * 4.0, done[2].work];
        assert!(
            cpus.iter().zip(expected).all(|(is, it)| (is - it).abs() < 1e-3),
            "{cpus:?}, not {expected:?}"
        );
        assert!((done[0].entitled * 4.0 - 1.5).abs() < 1e-3 && (done[0].untouched * 4.0 - 1.5).abs() < 1e-3);
    };
    assert_cpus(&mut w, [1.5, 1.5, 1.0]);
    hosts::set(&mut w, a, SHARES, 200);
    assert_cpus(&mut w, [2.0, 1.0, 1.0]);
    hosts::set(&mut w, a, QUOTA, 50_000);
    assert_cpus(&mut w, [0.5, 2.5, 1.0]);
    hosts::set(&mut w, a, QUOTA, -1);
    // Two affinities that overlap, of which neither is the fullest set.
    hosts::pin(&mut w, a, |_| "0-1".parse().unwrap());
    hosts::pin(&mut w, b, |_| "1-2".parse().unwrap());
    hosts::pin(&mut w, c, |_| "2".parse().unwrap());
    assert_cpus(&mut w, [1.5, 0.75, 0.75]);
}

#[test]
fn untouched_work_is_that_of_a_host_without_trimtab() {
    for seed in 0..8 {
        let (mut tuned, mut left) = (random_host(seed), random_host(seed));
        tuned.seconds(600);
        left.pass(600);
        for (tuned, left) in hosts::truths(&tuned).into_iter().zip(hosts::truths(&left)) {
            assert!((tuned.untouched - left.work).abs() < 1e-6, "host {seed}: {tuned:?}, {left:?}");
        }
        let run: u64 = left.host.guests.values().map(Guest::cpu_ns).sum();
        assert!(run as f64 <= 1.02 * 600e9 * left.host.topology.cpus.len() as f64, "host {seed}");
    }
}
