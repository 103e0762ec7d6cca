//! Jobs, batch guests and weights on hosts where nobody has said whose vCPUs spin.

use super::hosts::{self, Shape};
use super::world::host::{Constants, Draw, Load};
use super::world::ram::Ram;
use super::world::{QUOTA, SHARES, World};
use std::ops::Range;
use trimtab_tuner::decision::Verdict;
use trimtab_tuner::sample::GuestMeta;

/// Guests with these loads, each as wide as the host.
fn wide(cpus: u32, loads: [Load; 2], constants: Constants, has_perf: bool) -> World {
    let mut w = Shape::flat(cpus).host(constants, 1);
    for load in loads {
        hosts::start(&mut w, load, cpus);
    }
    if !has_perf {
        hosts::deny_perf(&mut w);
    }
    w
}

/// A job's mean gain beside a batch guest, over that of the best shares and quota that harm neither.
fn of_best(seeds: Range<u64>, cpus: u32, idle_vcpus: u32, has_perf: bool) -> f64 {
    let (mut tuned, mut best) = (0.0, 0.0);
    for seed in seeds {
        let (at, loads) =
            if seed % 2 == 0 { (0, [Load::Ranks, Load::Burner]) } else { (1, [Load::Burner, Load::Ranks]) };
        let [mut w, mut by_hand] =
            [(); 2].map(|()| wide(cpus, loads, Constants::drawn(&mut Draw(seed)), has_perf));
        let job = *w.host.guests.keys().nth(at).unwrap();
        for w in [&mut w, &mut by_hand] {
            hosts::guest(w, job).program.idle_vcpus = idle_vcpus;
        }
        let done = hosts::during(&mut w, |w| w.seconds(900));
        assert!(!done.iter().any(|it| it.is_harmed()), "host {seed}: {done:?}\n{}", w.story());
        w.assert_clean();
        tuned += (done[at].work - done[at].untouched) / done[at].seconds;
        by_hand.pass(1);
        let gain = |pct: i64| {
            hosts::set(&mut by_hand, job, SHARES, 10_000);
            hosts::set(&mut by_hand, job, QUOTA, pct * 500 * i64::from(cpus));
            by_hand.pass(1);
            let done = hosts::during(&mut by_hand, |w| w.pass(60));
            (!done.iter().any(|it| it.is_harmed()))
                .then(|| (done[at].work - done[at].untouched) / done[at].seconds)
        };
        best += [85, 90, 95, 100].into_iter().filter_map(gain).fold(0.0, f64::max);
    }
    tuned / best
}

#[test]
fn jobs_of_any_width_take_turns() {
    for (cpus, idle_vcpus) in [(2, 0), (8, 0), (16, 1), (32, 0), (64, 0)] {
        let part = of_best(0..4, cpus, idle_vcpus, true);
        assert!(part >= 0.7, "{cpus} vCPUs, {idle_vcpus} of them idle: {part}");
    }
}

#[test]
fn without_perf_events_turns_are_tried_all_the_same() {
    let mut w =
        wide(2, [Load::Ranks, Load::Burner], Constants { turn_gap: 0.015, ..Constants::default() }, false);
    let done = hosts::during(&mut w, |w| w.seconds(600));
    assert!(done[0].gain() > 0.5 && !done[1].is_harmed(), "{done:?}\n{}", w.story());
    let kept = w.decisions().find(|it| it.verdict == Verdict::Kept).unwrap();
    assert!(kept.outcome.ends_with("was not measured") && !kept.outcome.contains('+'), "{}", kept.outcome);
    assert!(kept.guests.iter().all(|it| it.after.unwrap() < 1.1 * it.before), "{:?}", kept.guests);
}

#[test]
#[ignore = "only a part of cargo xtask bench hosts"]
fn many_jobs_of_32_vcpus() {
    hosts::print(&[true, false].map(|has_perf| of_best(hosts::seeds(10), 32, 0, has_perf)));
}

#[test]
fn batch_guests_are_found_out_and_left_alone() {
    for (cpus, trials) in [(2, 0), (32, 2)] {
        let mut w = wide(cpus, [Load::Burner; 2], Constants::default(), true);
        let done = hosts::during(&mut w, |w| w.seconds(1800));
        assert!(w.decisions().count() <= trials && w.at_originals(), "{cpus}: {}", w.story());
        assert!(done.iter().all(|it| it.gain() > -0.005), "{cpus}: {done:?}");
    }
}

#[test]
fn a_batch_guest_that_goes_over_to_a_job_gets_turns() {
    for cpus in [2, 32] {
        let mut w = wide(cpus, [Load::Burner; 2], Constants::default(), true);
        w.seconds(200);
        w.host.guests.values_mut().next().unwrap().load = Load::Ranks;
        w.seconds(300);
        let job = hosts::during(&mut w, |w| w.seconds(100))[0];
        assert!(job.work > 0.25 * job.seconds, "{cpus}: {job:?}\n{}", w.story());
    }
}

#[test]
fn a_job_in_huge_pages_gets_turns_unless_its_memory_is_locked() {
    for is_locked in [false, true] {
        let mut w = wide(2, [Load::Ranks, Load::Burner], Constants::default(), true);
        let (id, mut ram) = (*w.host.guests.keys().next().unwrap(), Ram::new(256, 100, 0));
        (ram.is_reserved, ram.is_locked) = (true, is_locked);
        w.give_ram(id, ram);
        w.seconds(300);
        let mut steps = w.decisions().flat_map(|it| &it.changes);
        assert_eq!(steps.any(|it| (it.guest, it.knob) == (id, QUOTA)), !is_locked, "{}", w.story());
    }
}

#[test]
fn a_verdict_names_the_true_gain_of_a_job_and_none_for_its_neighbour() {
    let mut w = wide(2, [Load::Ranks, Load::Burner], Constants::default(), true);
    w.seconds(60);
    let done = hosts::during(&mut w, |w| w.seconds(30));
    let kept = w.decisions().find(|it| it.verdict == Verdict::Kept).unwrap();
    for (said, done) in kept.guests.iter().zip(done) {
        let off = said.after.unwrap() / said.before / (1.0 + done.gain()) - 1.0;
        assert!(off.abs() < 0.1, "{said:?} for {done:?}");
    }
}

#[test]
fn a_job_in_turns_is_shown_at_its_true_speed_or_at_none() {
    for has_perf in [true, false] {
        let mut w = wide(2, [Load::Ranks, Load::Burner], Constants::default(), has_perf);
        w.seconds(80);
        let done = hosts::during(&mut w, |w| w.seconds(10))[0];
        let job = w.engine.host().present().next().unwrap();
        let error = job.shown_speed().map(|shown| shown - done.work / done.seconds);
        assert_eq!(error.map(|it| it.abs() < 0.1), has_perf.then_some(true), "{error:?}\n{}", w.story());
        assert_eq!(job.gain.unwrap().range_only, !has_perf, "{:?}", job.gain);
    }
}

#[test]
fn a_weight_takes_effect_beside_batch_guests_and_stalls_no_job() {
    for (load, has_perf) in [(Load::Burner, true), (Load::Ranks, true), (Load::Ranks, false)] {
        let mut w = wide(2, [load, Load::Burner], Constants::default(), has_perf);
        hosts::start_with(&mut w, Load::Burner, 1, GuestMeta { weight: Some(2048), ..GuestMeta::default() });
        let done = hosts::during(&mut w, |w| w.seconds(600));
        let is_right = (load == Load::Ranks || done[2].gain() > 0.3) && !done.iter().any(|it| it.is_harmed());
        assert!(is_right, "{load:?}, perf {has_perf}: {done:?}\n{}", w.story());
    }
}

#[test]
fn a_database_that_is_short_of_cpu_time_is_not_judged_by_its_bursts_of_writes() {
    let mut w = wide(2, [Load::Burner; 2], Constants::default(), true);
    hosts::start_with(&mut w, Load::Burner, 1, GuestMeta { weight: Some(2048), ..GuestMeta::default() });
    w.sensing = |tick, sample| {
        let disk = &mut sample.guests.values_mut().last().unwrap().blocks[0];
        (disk.wr_reqs, disk.wr_bytes) = (Some(100 * tick), Some(400_000 * tick + tick / 11 * 17_000_000));
        (disk.wr_time_ns, disk.rd_time_ns) = (Some(40_000_000 * tick), Some(0));
    };
    let done = hosts::during(&mut w, |w| w.seconds(300));
    assert!(w.engine.host().guests.values().last().unwrap().finding.role.does_io());
    assert!(done[2].gain() > 0.3, "{done:?}\n{}", w.story());
}
