//! Sixty guests under the default configuration: the gain of a host of 128 threads, and that of a single victim.

use super::hosts::{self, Shape};
use super::world::host::{Changes, Constants, Draw, Load, Truth};
use super::world::{SHARES, World};
use std::ops::Range;
use std::sync::Arc;
use trimtab_base::topology::{Cpu, CpuSet};
use trimtab_base::units::GuestId;

const SHAPE: Shape = Shape { cpus: 128, threads_per_core: 2, cores_per_cache: 8, nodes: 2 };
/// Trimtab's time until the measurement begins.
const TUNING_S: u32 = 15 * 60;
/// The static settings are measured with the loads of one in this many seconds.
const STRIDE_S: u32 = 30;

/// 30 burners and 30 writers without metadata, each with its memory on one node.
pub(crate) fn sixty(seed: u64) -> World {
    let draw = &mut Draw(seed);
    let mut w = SHAPE.host(Constants::drawn(draw), seed);
    for _ in 0..30 {
        for (load, sizes) in [(Load::Burner, [2, 4, 4, 8, 16]), (Load::Writer, [1, 2, 2, 4, 8])] {
            let id = hosts::start(&mut w, load, draw.of(&sizes));
            hosts::vary(&mut w, id, draw);
        }
    }
    w
}

/// A setting that an admin could make once.
#[derive(Clone, Copy, Debug)]
struct Static {
    at_home: bool,
    /// The writers' shares, where others have 100.
    shares: i64,
    /// The cores of each node that run only the writers' service threads, and whether their vCPUs join those.
    io_cores: u32,
    with_vcpus: bool,
}

impl Static {
    fn all() -> Vec<Self> {
        let cores = [(0, false), (2, false), (4, false), (2, true), (4, true), (6, true)];
        let mut all = Vec::new();
        for at_home in [false, true] {
            for shares in [100, 200, 400, 1600] {
                all.extend(cores.map(|(io_cores, with_vcpus)| Self {
                    at_home,
                    shares,
                    io_cores,
                    with_vcpus,
                }));
            }
        }
        all
    }

    fn apply(self, w: &mut World, guests: &[(GuestId, Load)]) {
        let topology = Arc::clone(&w.host.topology);
        let those = |is: &dyn Fn(&Cpu) -> bool| -> CpuSet {
            topology.cpus.iter().filter(|cpu| is(cpu)).map(|cpu| cpu.cpu).collect()
        };
        let io = those(&|cpu| cpu.core % (SHAPE.cpus / SHAPE.threads_per_core / SHAPE.nodes) < self.io_cores);
        for &(id, load) in guests {
            let home = those(&|cpu| !self.at_home || w.host.guests[&id].memory.contains_key(&cpu.node));
            let is_writer = load == Load::Writer;
            hosts::set(w, id, SHARES, if is_writer { self.shares } else { 100 });
            hosts::pin(w, id, |role| {
                let serves = is_writer && self.io_cores > 0 && (self.with_vcpus || role.is_service());
                if serves { home.and(&io) } else { home.minus(&io) }
            });
        }
    }
}

struct Gains {
    tuned: f64,
    /// Of the best static setting that harms nobody.
    best: f64,
    /// The guests that Trimtab has harmed.
    harmed: usize,
}

/// What happens in `strides` after the tuning.
fn gains(seed: u64, has_phases: bool, has_perf: bool, strides: u32) -> Gains {
    let (mut w, mut by_hand) = (sixty(seed), sixty(seed));
    let guests: Vec<(GuestId, Load)> = w.host.guests.iter().map(|(id, guest)| (*id, guest.load)).collect();
    if has_phases {
        hosts::give_phases(&mut w, Changes::Idling, &mut Draw(seed).fork());
    }
    if !has_perf {
        hosts::deny_perf(&mut w);
    }
    by_hand.pass(1);
    w.seconds(TUNING_S);
    let mut statics: Vec<_> = Static::all().into_iter().map(|it| (it, vec![Truth::default(); 60])).collect();
    let tuned = hosts::during(&mut w, |w| {
        for _ in 0..strides {
            w.seconds(STRIDE_S);
            for (twin, guest) in by_hand.host.guests.values_mut().zip(w.host.guests.values()) {
                (twin.load, twin.program.pauses) = (guest.load, guest.program.pauses);
            }
            for (setting, sums) in &mut statics {
                setting.apply(&mut by_hand, &guests);
                by_hand.pass(1);
                // Long enough that noise does not pass for harm.
                let done = hosts::during(&mut by_hand, |w| w.pass(STRIDE_S));
                sums.iter_mut().zip(done).for_each(|(sum, done)| *sum = sum.plus(done));
            }
        }
    });
    w.assert_clean();
    let harmless = statics.iter().filter(|(_, truths)| !truths.iter().any(|it| it.is_harmed()));
    let gains = harmless.map(|(setting, truths)| (hosts::host_gain(&w, truths), setting));
    let without_cores = gains.clone().filter(|(_, it)| it.io_cores == 0).map(|it| it.0).fold(0.0, f64::max);
    let (best, setting) = gains.max_by(|a, b| a.0.total_cmp(&b.0)).unwrap();
    let gain = hosts::host_gain(&w, &tuned);
    let harmed = tuned.iter().filter(|it| it.is_harmed()).count();
    eprintln!(
        "host {seed}, phases {has_phases}: {gain:+.3} and {harmed} harmed; {best:+.3} with {setting:?}"
    );
    eprintln!("  {without_cores:+.3} without cores for I/O");
    Gains { tuned: gain, best, harmed }
}

/// Trimtab's mean gain over that of the best static settings.
fn of_best(came: &[Gains]) -> f64 {
    hosts::mean(came.iter().map(|it| it.tuned)) / hosts::mean(came.iter().map(|it| it.best))
}

/// One host gets between 0.6 and 1.6 of it, so the bound of docs/figures.toml is for the mean of several.
#[test]
fn sixty_steady_guests_get_most_of_what_the_best_setting_gives() {
    let part = of_best(&[4, 5, 6].map(|seed| gains(seed, false, true, 4)));
    assert!(part >= 0.85, "{part}");
}

/// Its guests first go to their home nodes, one of which is fuller. Cores for I/O would come out of that node's share.
#[test]
fn guests_on_the_fuller_node_keep_what_they_are_entitled_to() {
    assert_eq!(gains(14, false, true, 6).harmed, 0);
}

/// One node has the memory of more guests than it has room for. Those left over would run only on the other one.
#[test]
fn nobody_is_pushed_away_from_a_full_home_node() {
    let Gains { tuned, harmed, .. } = gains(3_000_015, false, true, 6);
    assert!(harmed == 0 && tuned > 0.25, "{harmed} harmed for a gain of {tuned}");
}

/// As the loads change on the last three hosts, the largest guest pays for idle cores; writers outgrow their cores; pinned guests push
/// others from their node. One host's gain varies twofold with the moments at which its guests wake.
#[test]
fn sixty_guests_with_phases_get_about_half_of_it_and_pins_end_when_they_harm() {
    let came = [(2, 6), (3_000_001, 20), (3_000_006, 20), (3_000_030, 20)];
    let came = came.map(|(seed, strides)| gains(seed, true, true, strides));
    assert_eq!(came.each_ref().map(|it| it.harmed), [0; 4]);
    assert!(of_best(&came) >= 0.45, "{}", of_best(&came));
}

#[test]
#[ignore = "only a part of cargo xtask bench hosts"]
fn many_hosts_of_sixty_guests() {
    let came = [(false, true), (true, true), (false, false)].map(|(has_phases, has_perf)| {
        hosts::seeds(50).map(|seed| gains(seed, has_phases, has_perf, 20)).collect::<Vec<_>>()
    });
    let harmed = hosts::mean(came.iter().flatten().map(|it| 100.0 * it.harmed as f64 / 60.0));
    hosts::print(&came.iter().map(|it| of_best(it)).chain([harmed]).collect::<Vec<_>>());
}

/// The gain of a writer or a gang of two among independent burners of two vCPUs. There are two busy vCPUs for each CPU.
fn victim_gain(seed: u64, load: Load, cpus: u32, tuning_s: u32) -> f64 {
    let mut w = Shape::flat(cpus).host(Constants::drawn(&mut Draw(seed)), seed);
    match load {
        Load::Ranks => hosts::start_with(&mut w, load, 2, hosts::gang()),
        _ => hosts::start_demo_writer(&mut w, None),
    };
    for _ in u32::from(load == Load::Ranks)..cpus {
        hosts::start_with(&mut w, Load::Burner, 2, hosts::independent());
    }
    w.seconds(tuning_s);
    let gain = hosts::during(&mut w, |w| w.seconds(tuning_s / 3))[0].gain();
    w.assert_clean();
    gain
}

/// A victim's mean gain on 60 CPUs, over that on 4.
fn of_small(seeds: Range<u64>, load: Load, tuning_s: u32) -> f64 {
    let gain = |cpus| hosts::mean(seeds.clone().map(|seed| victim_gain(seed, load, cpus, tuning_s)));
    let (small, large) = (gain(4), gain(60));
    eprintln!("{load:?}: {small:+.3} on a small host, {large:+.3} on a large one");
    assert!(small > 0.1, "{load:?} gains only {small:.3} on a small host");
    large / small
}

#[test]
fn one_writer_among_sixty_gains_as_on_a_small_host() {
    let part = of_small(0..1, Load::Writer, 450);
    assert!(part >= 0.7, "{part}");
}

#[test]
fn one_gang_among_sixty_gains_as_on_a_small_host() {
    let part = of_small(0..1, Load::Ranks, 450);
    assert!(part >= 0.9, "{part}");
}

#[test]
#[ignore = "only a part of cargo xtask bench hosts"]
fn many_victims_among_sixty() {
    hosts::print(&[Load::Writer, Load::Ranks].map(|load| of_small(hosts::seeds(50), load, TUNING_S)));
}
