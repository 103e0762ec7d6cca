//! Changes whose true effect is known, under loads with phases: which are kept, and how soon one that turns harmful goes.

use super::hosts::{self, Shape};
use super::world::World;
use super::world::host::{Changes, Constants, Draw, Load};
use std::collections::BTreeSet;
use std::ops::Range;
use trimtab_tuner::decision::{DecisionId, Verdict};

/// The time in which a harmful change has to go.
const UNDONE_S: u32 = 15 * 60;

/// Four burners with room to spare on two nodes. Remote memory costs nothing, so pins change only what `set_effect` says.
pub(crate) fn two_nodes(seed: u64, effect: f64) -> World {
    let constants = Constants { has_pmu: true, remote_memory: 0.0, ..Constants::drawn(&mut Draw(seed)) };
    let mut w = Shape { nodes: 2, ..Shape::flat(16) }.host(constants, seed);
    // A layout has neither a trial nor a probation.
    w.without_layouts();
    for node in [0, 1, 0, 1] {
        let id = hosts::start(&mut w, Load::Burner, 2);
        hosts::guest(&mut w, id).memory = [(node, 1 << 30)].into();
    }
    set_effect(&mut w, effect);
    w
}

fn set_effect(w: &mut World, effect: f64) {
    w.host.guests.values_mut().for_each(|guest| guest.program.traits.confined = 1.0 + effect);
}

fn in_force(w: &World) -> BTreeSet<DecisionId> {
    w.decisions().filter(|it| it.verdict.is_in_force()).map(|it| it.id).collect()
}

/// The trials of an hour on each host, and how many of them were kept, for however short a time.
fn kept(seeds: Range<u64>, effect: f64) -> (usize, usize) {
    let (mut trials, mut kept) = (0, 0);
    for seed in seeds {
        let mut w = two_nodes(seed, effect);
        hosts::give_phases(
            &mut w,
            [Changes::Pace, Changes::Idling][seed as usize % 2],
            &mut Draw(seed).fork(),
        );
        let mut ever = BTreeSet::new();
        for _ in 0..3600 {
            w.tick();
            ever.extend(in_force(&w));
        }
        w.assert_clean();
        trials += w.decisions().filter(|it| it.verdict != Verdict::Pending).count();
        kept += ever.len();
    }
    eprintln!("effect {effect:+.2}: {kept} of {trials} trials kept");
    assert!(trials > 0, "nothing was tried");
    (trials, kept)
}

/// So few trials cannot show 2 % or 0.5 %, which are the bounds of the full run.
#[test]
fn useless_and_harmful_changes_are_hardly_ever_kept() {
    assert!(kept(0..4, 0.0).1 <= 1);
    assert_eq!(kept(0..4, -0.05).1, 0);
}

#[test]
#[ignore = "only a part of cargo xtask bench hosts"]
fn many_useless_and_harmful_changes() {
    let counts = [0.0, -0.05].map(|effect| kept(hosts::seeds(2), effect));
    hosts::print(&counts.map(|(trials, kept)| 100.0 * kept as f64 / trials as f64));
}

/// Pins gain 25 % for half an hour or more, and then cost 20 %. Returns the seconds until those that had been kept are
/// reverted, at most an hour; `None` if none was in force.
fn seconds_of_harm(seed: u64) -> Option<u32> {
    let (mut w, mut draw) = (two_nodes(seed, 0.25), Draw(seed).fork());
    hosts::give_phases(&mut w, [Changes::Pace, Changes::Pauses][seed as usize % 2], &mut draw);
    w.seconds(draw.between(1800.0, 3600.0) as u32);
    let harmful = in_force(&w);
    set_effect(&mut w, -0.2);
    let mut seconds = 0;
    while seconds < 3600 && !in_force(&w).is_disjoint(&harmful) {
        w.tick();
        seconds += 1;
    }
    w.assert_clean();
    (!harmful.is_empty()).then_some(seconds)
}

/// The percentage that is undone in time, and the median of the seconds.
fn undone(seeds: Range<u64>) -> [f64; 2] {
    let all: Vec<u32> = seeds.clone().filter_map(seconds_of_harm).collect();
    assert!(2 * all.len() > seeds.count(), "a gain of 25 % was kept on only {} hosts", all.len());
    [
        hosts::mean(all.iter().map(|seconds| 100.0 * f64::from(*seconds <= UNDONE_S))),
        hosts::quantile(all.into_iter().map(f64::from), 0.5),
    ]
}

#[test]
fn a_kept_change_that_begins_to_cost_is_undone() {
    let [in_time, median] = undone(0..4);
    assert!(in_time >= 95.0, "{in_time} % in time, the median after {median} s");
}

#[test]
#[ignore = "only a part of cargo xtask bench hosts"]
fn many_changes_that_begin_to_cost() {
    hosts::print(&undone(hosts::seeds(5)));
}
