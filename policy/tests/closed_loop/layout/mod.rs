//! Layouts on simulated HPC hosts, with the default configuration and no marks. `cargo xtask bench hosts` runs the full sets.

mod cases;
mod checker;
pub(crate) mod hosts;
mod search;

use crate::hosts::{Shape, deny_perf, during, guest, mean, pin, print, seeds, start};
use crate::world::World;
use crate::world::host::{Changes, Constants, Draw, Load, Phases, Traits, Truth};
use hosts::Site;
use std::ops::Range;
use trimtab_tuner::engine::Command;

impl World {
    /// Leaves the placement to the recipes that have trials.
    pub(crate) fn without_layouts(&mut self) {
        self.config.placement.layout = false;
        self.command(Command::Reconfigure(Box::new(self.config.clone())));
    }
}

/// The gain of all vCPUs' work.
fn gain(w: &World, truths: &[Truth]) -> f64 {
    let sum = |of: fn(&Truth) -> f64| {
        w.host.guests.values().zip(truths).map(|(it, truth)| f64::from(it.vcpus) * of(truth)).sum::<f64>()
    };
    sum(|it| it.work) / sum(|it| it.untouched) - 1.0
}

fn is_harmed(truth: &Truth) -> bool {
    truth.gain() < -0.03
}

fn harmed_pct<'a>(truths: impl IntoIterator<Item = &'a Truth>) -> f64 {
    100.0 * mean(truths.into_iter().map(|it| f64::from(is_harmed(it))))
}

/// The gains of Trimtab and of the best layout in the tenth minute of a steady host, and what the guests do under Trimtab.
fn steady(seed: u64) -> (f64, f64, Vec<Truth>) {
    let Site { mut w, shape, .. } = Site::random(seed);
    w.seconds(540);
    let tuned = during(&mut w, |w| w.seconds(60));
    w.assert_clean();
    let mut twin = Site::random(seed).w;
    twin.pass(1);
    let untouched = twin.large.as_ref().unwrap().untouched_speeds();
    search::pin(&mut twin, &untouched);
    twin.pass(539);
    let best = during(&mut twin, |w| w.pass(60));
    let found = if best.iter().any(is_harmed) { 0.0 } else { gain(&twin, &best).max(0.0) };
    let own = gain(&w, &tuned);
    eprintln!("host {seed}, {shape:?}: {own:.3} of {found:.3}");
    (own, found, tuned)
}

/// Trimtab's part of the best layouts' gain, its mean gain in percent, and the percentage of guests that it harms.
fn steady_figures(seeds: Range<u64>) -> [f64; 3] {
    let all: Vec<_> = seeds.map(steady).collect();
    let (own, best) = all.iter().fold((0.0, 0.0), |sum, it| (sum.0 + it.0, sum.1 + it.1));
    [own / best, 100.0 * own / all.len() as f64, harmed_pct(all.iter().flat_map(|it| &it.2))]
}

/// What each guest does in its life on a host where all have phases, and one comes or goes every two minutes.
fn changing(seed: u64, minutes: u32) -> Vec<Truth> {
    let (mut site, mut lives) = (Site::random(seed), Vec::new());
    crate::hosts::give_phases(&mut site.w, Changes::Idling, &mut site.draw);
    site.w.seconds(120);
    for _ in 1..minutes / 2 {
        if let Some(id) = site.start() {
            let it = guest(&mut site.w, id);
            it.program.phases = Some(Phases::new(it.load, Changes::Idling, site.draw.fork()));
        } else {
            let id = site.draw.of(&site.w.host.guests.keys().copied().collect::<Vec<_>>());
            lives.push((guest(&mut site.w, id).name.clone(), guest(&mut site.w, id).program.truth));
            site.w.host.stop(id);
        }
        site.w.seconds(120);
    }
    let w = &mut site.w;
    lives.extend(w.host.guests.values().map(|it| (it.name.clone(), it.program.truth)));
    for (name, truth) in lives.iter().filter(|(_, it)| is_harmed(it)) {
        eprintln!("host {seed}, {:?}: {name} {truth:.0?}", site.shape);
    }
    w.stop(false);
    assert!(w.lint.violations.is_empty() && w.at_originals(), "host {seed}: {:?}", w.lint.violations.first());
    lives.into_iter().map(|(_, truth)| truth).collect()
}

/// The percentage of guests that are harmed, and their mean gain in percent.
fn changing_figures(seeds: Range<u64>) -> [f64; 2] {
    let lives: Vec<Truth> = seeds.flat_map(|seed| changing(seed, 20)).collect();
    eprintln!("{} guests", lives.len());
    [harmed_pct(&lives), 100.0 * lives.into_iter().fold(Truth::default(), Truth::plus).gain()]
}

/// The bounds of the full sets need more hosts.
#[test]
fn a_few_hpc_hosts() {
    let (steady, changing) = (steady_figures(0..12), changing_figures(0..6));
    assert!(steady[0] > 0.65 && steady[2] == 0.0, "{steady:?}");
    assert!(changing[0] == 0.0 && changing[1] > 3.0, "{changing:?}");
}

#[test]
fn nobody_is_harmed_on_hosts_that_are_hard_to_lay_out() {
    for (seed, what) in [
        (201, "a layout ends on a crowded host"),
        (283, "a guest with two cells has its memory on four nodes"),
        (315, "memory is slow to follow while guests come and go"),
        (582, "a small job has memory on the node of a large one"),
        (3_002_168, "a layout ends because a newcomer would lose by any pins"),
    ] {
        assert!(!changing(seed, 20).iter().any(is_harmed), "{what}");
    }
}

#[test]
#[ignore = "only a part of cargo xtask bench hosts"]
fn many_steady_hpc_hosts() {
    print(&steady_figures(seeds(5)));
}

#[test]
#[ignore = "only a part of cargo xtask bench hosts"]
fn many_changing_hpc_hosts() {
    print(&changing_figures(seeds(5)));
}

/// The cache misses for each instruction of five writers on two sockets of four cores, in their third minute. `sockets` has a bit for
/// each writer that says where it is pinned; a division that harms a writer does not count.
fn writers_misses(seed: u64, is_spread: bool, sockets: Option<u32>, pass: fn(&mut World, u32)) -> f64 {
    let draw = &mut Draw(seed);
    let shape = Shape { cpus: 8, threads_per_core: 1, cores_per_cache: 4, nodes: 2 };
    let mut w = shape.host(Constants { has_pmu: true, ..Constants::drawn(draw) }, seed);
    if seed % 2 == 1 {
        deny_perf(&mut w);
    }
    let traits = Traits { sends: false, ..Traits::drawn(draw) };
    for n in 0..5 {
        let id = start(&mut w, Load::Writer, 1);
        let it = guest(&mut w, id);
        (it.cost, it.device, it.program.traits) = (7.7, 0.32, traits);
        it.memory = if is_spread { [(0, 1 << 29), (1, 1 << 29)].into() } else { [(n % 2, 1 << 30)].into() };
        if let Some(first) = sockets.map(|bits| (bits >> n & 1) * 4) {
            pin(&mut w, id, |_| (first..first + 4).collect());
        }
    }
    let [before, after] = [120, 60].map(|seconds| {
        pass(&mut w, seconds);
        let threads = w.host.sample(false).guests.into_values().flat_map(|it| it.threads);
        let counts = threads.filter_map(|it| it.perf?.llc_misses.zip(it.perf?.instructions));
        counts.fold((0.0, 0.0), |sum, it| (sum.0 + it.0, sum.1 + it.1))
    });
    if sockets.is_some() && w.host.guests.values().any(|it| is_harmed(&it.program.truth)) {
        return f64::MAX;
    }
    (after.0 - before.0) / (after.1 - before.1)
}

/// The part of the misses that Trimtab saves of what the best division saves: with each writer's memory on one node, and spread.
fn writers_figures(seeds: Range<u64>) -> [f64; 2] {
    [false, true].map(|is_spread| {
        let saved = seeds.clone().map(|seed| {
            let misses = |sockets, pass| writers_misses(seed, is_spread, sockets, pass);
            let best = (0..32).map(|sockets| misses(Some(sockets), World::pass)).fold(f64::MAX, f64::min);
            let untouched = misses(None, World::pass);
            (1.0 - misses(None, World::seconds) / untouched, 1.0 - best.min(untouched) / untouched)
        });
        let (own, best) = saved.fold((0.0, 0.0), |sum, it| (sum.0 + it.0, sum.1 + it.1));
        own / best
    })
}

#[test]
#[ignore = "only a part of cargo xtask bench hosts"]
fn many_hosts_of_five_writers() {
    print(&writers_figures(seeds(25)));
}
