//! The gain that Trimtab reports for each guest against the true one, and the time for which it lifts kept changes.

use super::hosts::{self, Shape};
use super::hours::random_host;
use super::verdicts::two_nodes;
use super::world::World;
use super::world::host::{Constants, Draw, Load};
use std::ops::Range;
use trimtab_tuner::decision::{Step, Verdict};
use trimtab_tuner::gain::Gain;

/// Whether the interval contains a gain, which is computed to a tenth of a percent.
fn contains(gain: &Gain, real: f64) -> bool {
    (gain.low - 1e-3..=gain.high + 1e-3).contains(&real)
}

/// The reported and the true gain of each guest of a random host that has one.
fn gains(seed: u64, seconds: u32) -> Vec<(Gain, f64)> {
    let mut w = random_host(seed);
    let mut history = Vec::new();
    for _ in 0..seconds {
        w.tick();
        history.push((w.engine.host().wall.0, hosts::truths(&w)));
    }
    let each = w.host.guests.iter().enumerate().filter_map(|(n, (id, guest))| {
        let gain = w.engine.host().guests[id].gain?;
        let (_, then) = history.iter().find(|(wall, _)| *wall >= gain.since)?;
        let real = guest.program.truth.since(then[n]).gain();
        if !contains(&gain, real) {
            let Gain { mean, low, high, .. } = gain;
            eprintln!(
                "host {seed}: {} gains {real:+.3}, not {mean:+.3} ({low:+.3} to {high:+.3})",
                guest.name
            );
        }
        Some((gain, real))
    });
    each.collect()
}

/// The percentage of the intervals that contain the true gain, and their median width in percentage points.
fn intervals(seeds: Range<u64>, seconds: u32) -> [f64; 2] {
    let all: Vec<(Gain, f64)> = seeds.flat_map(|seed| gains(seed, seconds)).collect();
    assert!(!all.is_empty(), "no guest has a gain");
    [
        hosts::mean(all.iter().map(|(gain, real)| 100.0 * f64::from(contains(gain, *real)))),
        hosts::quantile(all.iter().map(|(gain, _)| 100.0 * (gain.high - gain.low)), 0.5),
    ]
}

#[test]
fn the_reported_interval_contains_the_true_gain() {
    let [right, width] = intervals(0..8, 1800);
    assert!(right >= 80.0, "{right:.0} % of the intervals are right, and {width:.0} points wide");
}

#[test]
#[ignore = "only a part of cargo xtask bench hosts"]
fn many_reported_gains() {
    hosts::print(&intervals(hosts::seeds(5), 2 * 3600));
}

/// A steady host with one thing to mend: a writer, a gang, or guests away from their nodes.
fn steady_host(seed: u64) -> World {
    let mut w = Shape::flat(2).host(Constants::drawn(&mut Draw(seed)), seed);
    match seed % 3 {
        0 => {
            hosts::start_demo_writer(&mut w, Some(2048));
            hosts::start_with(&mut w, Load::Burner, 2, hosts::independent())
        }
        1 => hosts::start_with(&mut w, Load::Ranks, 2, hosts::gang()),
        _ => return two_nodes(seed, 0.25),
    };
    hosts::start_with(&mut w, Load::Burner, 2, hosts::independent());
    w
}

/// The percentage of their time in which kept changes are lifted, by the guests' knobs. Trials do not count.
fn lifted(seeds: Range<u64>, seconds: u32) -> f64 {
    let (mut kept, mut lifted) = (0, 0);
    for seed in seeds {
        let mut w = steady_host(seed);
        for _ in 0..seconds {
            w.tick();
            if w.count(Verdict::Pending) > 0 {
                continue;
            }
            let is_back = |step: &Step| w.host.guests[&step.guest].knobs[&step.knob] == step.from;
            for decision in w.decisions().filter(|it| it.verdict.is_in_force()) {
                kept += 1;
                lifted += u32::from(decision.changes.iter().all(is_back));
            }
        }
        w.assert_clean();
    }
    100.0 * f64::from(lifted) / f64::from(kept)
}

#[test]
fn kept_changes_are_lifted_but_seldom() {
    let lifted = lifted(0..3, 2 * 3600);
    assert!(lifted > 0.0 && lifted <= 3.0, "{lifted:.2} %");
}

#[test]
#[ignore = "only a part of cargo xtask bench hosts"]
fn many_lifted_changes() {
    hosts::print(&[lifted(hosts::seeds(20), 6 * 3600)]);
}
