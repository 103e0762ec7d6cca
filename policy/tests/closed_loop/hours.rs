//! Random hosts of 2 to 32 CPUs whose loads have phases, for hours: who gains, who is harmed, and how often knobs turn.
//!
//! `cargo xtask bench hosts` runs the full set; the tests run a small one.

use super::hosts::{self, Shape};
use super::world::host::{Changes, Constants, Draw, Load};
use super::world::{Priorities, World};
use std::ops::Range;
use trimtab_tuner::sample::GuestMeta;

/// A host with 2 to 8 guests, whose vCPUs are 0.75 to 3 times its CPUs.
pub(crate) fn random_host(seed: u64) -> World {
    let draw = &mut Draw(seed);
    let cpus = draw.of(&[2, 2, 4, 4, 8, 16, 32]);
    let shape = Shape {
        cpus,
        threads_per_core: if cpus >= 4 { draw.of(&[1, 2]) } else { 1 },
        cores_per_cache: draw.of(&[4, 8, 16]),
        nodes: if cpus >= 16 { draw.of(&[1, 2]) } else { 1 },
    };
    let mut w = shape.host(Constants::drawn(draw), seed);
    w.host.domain =
        draw.of(&[Priorities::CgroupV1, Priorities::CgroupV2, Priorities::CgroupV2, Priorities::Nice]);
    w.host.shared_disk = draw.chance(0.5).then(|| draw.log_between(20e6, 2e9));
    let guests = draw.of(&[2, 3, 4, 5, 6, 7, 8]);
    let size = f64::from(cpus) * draw.between(0.75, 3.0) / f64::from(guests);
    let has_weights = draw.chance(0.5);
    for _ in 0..guests {
        let load = draw.of(&[[Load::Writer; 3].as_slice(), &[Load::Burner; 3], &[Load::Ranks]].concat());
        let least = if load == Load::Ranks { 2 } else { 1 };
        let vcpus = ((size * draw.log_between(0.5, 2.0)).round() as u32).clamp(least, cpus);
        let is_marked = draw.chance(0.3);
        let mut meta = if is_marked && load == Load::Ranks { hosts::gang() } else { GuestMeta::default() };
        meta.independent = is_marked && load == Load::Burner;
        meta.weight = has_weights.then(|| draw.of(&[256, 1024, 2048]));
        let id = hosts::start_with(&mut w, load, vcpus, meta);
        hosts::vary(&mut w, id, draw);
    }
    hosts::give_phases(&mut w, Changes::Idling, draw);
    w
}

struct HostResult {
    /// The guests' work over that untouched.
    done: f64,
    guests: usize,
    harmed: usize,
    writes_per_h: f64,
}

fn simulate(seed: u64, seconds: u32) -> HostResult {
    let mut w = random_host(seed);
    let truths = hosts::during(&mut w, |w| w.seconds(seconds));
    let harmed = w.host.guests.values().filter(|guest| guest.program.truth.is_harmed());
    let harmed =
        harmed.inspect(|it| eprintln!("host {seed}: {} {:?} {:.0?}", it.name, it.load, it.program.truth));
    let result = HostResult {
        done: 1.0 + hosts::host_gain(&w, &truths),
        guests: truths.len(),
        harmed: harmed.count(),
        writes_per_h: w.writes as f64 * 3600.0 / f64::from(seconds),
    };
    if result.harmed > 0 {
        eprintln!("{}", w.story());
    }
    w.stop(false);
    assert!(w.lint.violations.is_empty(), "host {seed}: {}", w.lint.violations.join("\n"));
    assert!(w.at_originals(), "host {seed}: {}", w.differences());
    result
}

/// The percentage of guests that are harmed, the 1st percentile and the mean of the hosts' work over that untouched, and
/// the writes per host and hour.
fn figures(seeds: Range<u64>, seconds: u32) -> [f64; 4] {
    let came: Vec<HostResult> = seeds.map(|seed| simulate(seed, seconds)).collect();
    let count = |of: fn(&HostResult) -> usize| came.iter().map(of).sum::<usize>() as f64;
    [
        100.0 * count(|it| it.harmed) / count(|it| it.guests),
        hosts::quantile(came.iter().map(|it| it.done), 0.01),
        hosts::mean(came.iter().map(|it| it.done)),
        hosts::mean(came.iter().map(|it| it.writes_per_h)),
    ]
}

/// The bounds in docs/figures.toml are for the full set; a small one varies more.
#[test]
fn an_hour_of_a_few_hosts() {
    let all @ [harmed, least, mean, _] = figures(0..8, 3600);
    assert!(harmed == 0.0 && least > 0.97 && mean > 1.0, "{all:?}");
}

#[test]
#[ignore = "only a part of cargo xtask bench hosts"]
fn six_hours_of_many_hosts() {
    hosts::print(&figures(hosts::seeds(1), 6 * 3600));
}

/// Without a PMU, both vCPUs of a burner keep their CPU time on the two threads of one core, and do less.
#[test]
fn pins_do_not_crowd_a_guest_onto_one_core() {
    assert_eq!(simulate(1_000_014, 6 * 3600).harmed, 0);
}

/// Whenever the host is crowded, a light writer has more than its entitlement and pays; in between it has less.
#[test]
fn losses_that_are_each_allowed_do_not_add_up() {
    assert_eq!(simulate(2_000_108, 6 * 3600).harmed, 0);
}

/// The heavier writer gains a little by each trial, and the disk delivers a third less.
#[test]
fn trials_of_limits_that_waste_the_disk_are_short() {
    assert_eq!(simulate(2_000_148, 6 * 3600).harmed, 0);
}
