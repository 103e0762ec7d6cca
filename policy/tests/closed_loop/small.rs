//! The random hosts without their marks and with a light or a busy service on most: the gain against static settings, and who is harmed.

use super::hosts;
use super::hours::random_host;
use super::world::host::{Draw, Load, Truth};
use super::world::{Priorities, QUOTA, SHARES, World};
use std::ops::Range;
use trimtab_base::topology::CpuSet;
use trimtab_base::units::GuestId;
use trimtab_tuner::control::priority::NICE;
use trimtab_tuner::sample::GuestMeta;

pub(crate) fn unmarked(seed: u64, has_perf: bool) -> World {
    let mut w = random_host(seed);
    for guest in w.host.guests.values_mut() {
        guest.meta = GuestMeta { weight: guest.meta.weight, ..GuestMeta::default() }.into();
    }
    if seed % 2 == 1 {
        hosts::start_service(&mut w, Draw(seed).log_between(5.0, 300.0));
    } else if seed % 4 == 2 {
        hosts::start_busy_service(&mut w, 1);
    }
    if !has_perf {
        hosts::deny_perf(&mut w);
    }
    w
}

/// A setting that an admin could make once, who knows which guests spin.
#[derive(Clone, Copy, Debug)]
struct Static {
    at_home: bool,
    by_weight: bool,
    /// The factor on the shares of writers and services.
    boost: f64,
    /// Whether those have a quarter of the cores to themselves.
    io_cores: bool,
    turns: bool,
}

impl Static {
    fn all() -> impl Iterator<Item = Self> {
        (0..48).map(|n: usize| {
            let [at_home, by_weight, io_cores, turns] = [1, 2, 4, 8].map(|bit| n & bit > 0);
            Self { at_home, by_weight, io_cores, turns, boost: [1.0, 2.0, 8.0][n / 16] }
        })
    }

    fn apply(self, w: &mut World, loads: &[(GuestId, Load)]) {
        let (topology, domain) = (w.host.topology.clone(), w.host.domain);
        let weight = |w: &World, id| f64::from(w.host.guests[id].meta.weight.unwrap_or(1024)) / 1024.0;
        let computing: f64 = loads.iter().filter(|it| it.1 != Load::Writer).map(|it| weight(w, &it.0)).sum();
        for (id, load) in loads {
            let (is_writer, has_turns) =
                (*load == Load::Writer, self.turns && *load == Load::Ranks && domain != Priorities::Nice);
            let times = if self.by_weight { weight(w, id) } else { 1.0 }
                * if is_writer {
                    self.boost
                } else if has_turns {
                    8.0
                } else {
                    1.0
                };
            match domain {
                Priorities::CgroupV1 => hosts::set(w, *id, SHARES, (1024.0 * times) as i64),
                Priorities::CgroupV2 => hosts::set(w, *id, SHARES, (100.0 * times) as i64),
                Priorities::Nice => hosts::set(w, *id, NICE, (16.0 / times).log(1.25) as i64),
            }
            if has_turns {
                hosts::set(
                    w,
                    *id,
                    QUOTA,
                    (95_000.0 * topology.cpus.len() as f64 * weight(w, id) / computing) as i64,
                );
            }
            let memory = &w.host.guests[id].memory;
            let near = topology
                .cpus
                .iter()
                .filter(|it| !self.at_home || memory.is_empty() || memory.contains_key(&it.node));
            let cpus: CpuSet = near
                .filter(|it| !self.io_cores || (it.core % 4 == 0) == is_writer)
                .map(|it| it.cpu)
                .collect();
            hosts::pin(w, *id, |_| cpus.clone());
        }
    }
}

/// The host's gain in an hour with the best static setting that harms nobody.
fn best_static(seed: u64) -> f64 {
    let gain = |setting: Static| {
        let mut w = unmarked(seed, true);
        let loads: Vec<_> = w.host.guests.iter().map(|(id, guest)| (*id, guest.load)).collect();
        w.pass(1);
        setting.apply(&mut w, &loads);
        let done = hosts::during(&mut w, |w| w.pass(3600));
        (!done.iter().any(|it| it.is_harmed())).then(|| (hosts::host_gain(&w, &done), setting))
    };
    let (best, setting) = Static::all().filter_map(gain).max_by(|a, b| a.0.total_cmp(&b.0)).unwrap();
    eprintln!("host {seed}: {best:+.3} with {setting:?}");
    best
}

/// Trimtab's mean gain in an hour, over that of each host's best static setting.
fn of_best(seeds: Range<u64>) -> [f64; 2] {
    let best = hosts::mean(seeds.clone().map(best_static));
    [true, false].map(|has_perf| hosts::mean(seeds.clone().map(|seed| tuned(seed, has_perf, 3600).0)) / best)
}

/// The host's gain, and what each guest has done.
fn tuned(seed: u64, has_perf: bool, seconds: u32) -> (f64, Vec<Truth>) {
    let mut w = unmarked(seed, has_perf);
    let done = hosts::during(&mut w, |w| w.seconds(seconds));
    w.assert_clean();
    for it in w.host.guests.values().filter(|it| it.program.truth.is_harmed()) {
        eprintln!(
            "host {seed}, perf {has_perf}: {} {:?} {:.1?}\n{}",
            it.name,
            it.load,
            it.program.truth,
            w.story()
        );
    }
    (hosts::host_gain(&w, &done), done)
}

/// The percentage of the guests that are harmed, with and without perf events.
fn harmed(seeds: Range<u64>, seconds: u32) -> [f64; 2] {
    [true, false].map(|has_perf| {
        let guests = seeds.clone().flat_map(|seed| tuned(seed, has_perf, seconds).1);
        hosts::mean(guests.map(|it| 100.0 * f64::from(it.is_harmed())))
    })
}

#[test]
fn nobody_is_harmed_on_a_few_unmarked_hosts() {
    assert_eq!(harmed(0..6, 3600), [0.0; 2]);
}

/// Shares by weight would leave a writer of low weight waiting, although it has less than it is entitled to.
#[test]
fn a_light_writer_does_not_pay_for_the_weights_of_others() {
    for seed in [16, 155] {
        assert!(!tuned(seed, true, 7200).1.iter().any(|it| it.is_harmed()), "host {seed}");
    }
}

/// Limits on the disk fail under one mix of loads after the other, and each trial halves what a light writer gets.
#[test]
fn a_writer_does_not_pay_for_the_same_trial_again_and_again() {
    for (seed, has_perf) in [(3_003_180, true), (3_004_162, false)] {
        assert!(!tuned(seed, has_perf, 7200).1.iter().any(|it| it.is_harmed()), "host {seed}");
    }
}

/// While one burner is idle, a layout could draw another one's memory to its node. That would cost it 15 % from then on.
#[test]
fn an_idle_guest_gets_no_new_neighbour_for_good() {
    assert!(!tuned(3_004_165, false, 7200).1.iter().any(|it| it.is_harmed()));
}

/// On these hosts the best static settings gain 0.05, 0.40 and 0.07, and single steps less than half of that.
#[test]
fn writers_are_helped_where_single_steps_fail() {
    for (seed, least) in [(4, 0.03), (16, 0.25), (20, 0.04)] {
        let (gain, _) = tuned(seed, true, 3600);
        assert!(gain > least, "host {seed}: {gain}");
    }
}

#[test]
#[ignore = "only a part of cargo xtask bench hosts"]
fn many_unmarked_gains() {
    hosts::print(&of_best(hosts::seeds(50)));
}

#[test]
#[ignore = "only a part of cargo xtask bench hosts"]
fn many_unmarked_hosts() {
    hosts::print(&harmed(hosts::seeds(2), 2 * 3600));
}

/// On this host, the last decision of a probation is reverted in the middle of a check.
#[test]
fn a_check_ends_with_its_decision() {
    assert!(!tuned(3_000_007, true, 7200).1.iter().any(|it| it.is_harmed()));
}

/// Heavy writers leave much of their entitlement unused. Two light burners are entitled to their part of that.
#[test]
fn light_burners_get_their_part_of_what_writers_leave() {
    assert!(!tuned(3_000_314, false, 7200).1.iter().any(|it| it.is_harmed()));
}

/// Untouched, a job of low weight has four times its entitlement. Turns within that would leave it less work.
#[test]
fn a_job_takes_no_turns_that_are_worse_than_what_it_has_untouched() {
    assert!(!tuned(7_000_588, true, 1800).1.iter().any(|truth| truth.is_harmed()));
}
