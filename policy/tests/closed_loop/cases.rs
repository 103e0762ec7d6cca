//! Loads whose counters mislead: spinning ranks, a sender with a log, shared caches and cores, a disk that is not full.

use super::hosts::{self, Shape};
use super::world::World;
use super::world::host::{Constants, Draw, Load, Traits};
use trimtab_base::units::GuestId;
use trimtab_tuner::control::disk;
use trimtab_tuner::decision::Mode;
use trimtab_tuner::engine::Command;
use trimtab_tuner::identify::Bottleneck;
use trimtab_tuner::sample::GuestMeta;

const SMT: Shape = Shape { threads_per_core: 2, ..Shape::flat(64) };

fn host(shape: Shape, seed: u64) -> World {
    shape.host(Constants { has_pmu: true, ..Constants::drawn(&mut Draw(seed)) }, seed)
}

fn set_mode(w: &mut World, mode: Mode) {
    w.config.mode = mode;
    w.command(Command::Reconfigure(Box::new(w.config.clone())));
}

#[test]
fn spinning_ranks_are_not_stalled_for_a_neighbour() {
    let cases =
        [(2, 0, 1), (2, 1, 0), (2, 1, 1), (2, 2, 0), (4, 1, 0), (4, 2, 0), (4, 1, 1), (8, 2, 0), (8, 4, 0)];
    for (seed, (cpus, writers, burners)) in (0..).zip(cases) {
        for job in [None, Some("job".to_owned())] {
            let mut w = host(Shape::flat(cpus), seed);
            hosts::start_with(&mut w, Load::Ranks, cpus, GuestMeta { job, ..GuestMeta::default() });
            for _ in 0..writers {
                hosts::start_demo_writer(&mut w, None);
            }
            for _ in 0..burners {
                hosts::start(&mut w, Load::Burner, 2);
            }
            let job = hosts::during(&mut w, |w| w.seconds(900))[0];
            assert!(
                !job.is_harmed(),
                "{cpus} CPUs, {writers} writers, {burners} burners: {job:?}\n{}",
                w.story()
            );
            w.assert_clean();
        }
    }
}

#[test]
fn the_floor_of_a_large_guest_has_what_small_ones_do_not_use() {
    let mut w = host(Shape { cpus: 128, ..SMT }, 1);
    set_mode(&mut w, Mode::Observe);
    let large = hosts::start(&mut w, Load::Ranks, 64);
    for _ in 0..59 {
        hosts::start(&mut w, Load::Writer, 1);
    }
    w.seconds(10);
    let term = w.engine.host().score.term(large).unwrap();
    assert!(term.floor > 0.85 * 64.0, "{term:?}");
}

#[test]
fn a_log_does_not_hide_the_gain_of_a_sender() {
    let gain = |logs| {
        hosts::mean((0..4).map(|seed| {
            let mut w = host(Shape::flat(2), seed);
            let sender = hosts::start_demo_writer(&mut w, Some(2048));
            let traits = &mut hosts::guest(&mut w, sender).program.traits;
            (traits.sends, traits.logs) = (true, logs);
            hosts::start_with(&mut w, Load::Burner, 2, hosts::independent());
            hosts::start_with(&mut w, Load::Burner, 2, hosts::independent());
            w.seconds(300);
            hosts::during(&mut w, |w| w.seconds(300))[0].gain()
        }))
    };
    let (without, with) = (gain(false), gain(true));
    assert!(without > 0.3 && with > 0.9 * without, "{with:+.2} with a log, {without:+.2} without");
}

#[test]
fn a_victim_of_a_streaming_neighbour_is_named_and_gets_a_cache_of_its_own() {
    let mut w = host(SMT, 1);
    let victim = hosts::start(&mut w, Load::Burner, 4);
    let stream = hosts::start(&mut w, Load::Idle, 4);
    hosts::guest(&mut w, victim).program.traits = Traits { sensitivity: 1.5, ipc: 2.0, ..Traits::default() };
    hosts::guest(&mut w, stream).program.traits =
        Traits { pressure: 16.0, misses: 0.02, ..Traits::default() };
    w.seconds(300);
    w.host.set_load(stream, Load::Burner);
    let mut is_named = false;
    for _ in 0..600 {
        w.tick();
        is_named |= w.engine.host().guests[&victim].finding.bottleneck == Bottleneck::Cache;
    }
    assert!(is_named, "{:?}", w.engine.host().guests[&victim].finding);
    let done = hosts::during(&mut w, |w| w.seconds(600));
    assert!(done[0].untouched < 0.55 * done[0].seconds, "the neighbour halves its speed: {done:?}");
    assert!(done[0].work > 0.9 * done[0].seconds && !done[1].is_harmed(), "{done:?}\n{}", w.story());
    w.assert_clean();
}

#[test]
fn shared_cores_count_in_the_speed() {
    let mut w = SMT.host(Constants::default(), 1);
    set_mode(&mut w, Mode::Observe);
    let guests = [(); 8].map(|()| hosts::start(&mut w, Load::Burner, 8));
    let done = hosts::during(&mut w, |w| w.seconds(60))[0];
    let (real, shown) = (done.work / done.seconds, w.engine.host().guests[&guests[0]].finding.speed.unwrap());
    assert!(real < 0.65 && (shown - real).abs() < 0.1, "{real:.2} is shown as {shown:.2}");
}

/// Gives the guest's requests the latency that allows this rate.
fn allow(w: &mut World, id: GuestId, bytes_per_s: f64) {
    let (it, request_s) = (hosts::guest(w, id), 65_536.0 / bytes_per_s);
    it.program.traits.request_bytes = 65_536;
    (it.cost, it.device) = (0.15 * request_s / 50e-6, 0.85 * request_s / 200e-6);
}

#[test]
fn nobody_is_held_back_on_a_disk_that_is_not_full() {
    // Each guest is bound by the latency of its own requests: about 100 MB/s, and 140 or 1,500 MB/s.
    for (seed, first) in (0..).zip([140e6, 140e6, 140e6, 1500e6]) {
        let mut w = host(Shape::flat(16), seed);
        w.host.shared_disk = Some(1e12);
        let [slow, fast] = [(); 2].map(|()| hosts::start(&mut w, Load::Writer, 1));
        allow(&mut w, fast, first);
        // The slow one warms up, which looks like a gain of whatever is tried meanwhile.
        for second in 0..120 {
            allow(&mut w, slow, 90e6 + 1e6 * f64::from(second.min(20)));
            w.tick();
        }
        allow(&mut w, fast, 1500e6);
        let done = hosts::during(&mut w, |w| w.seconds(1800));
        assert!(done.iter().all(|it| it.gain() >= -0.05), "{done:?}\n{}", w.story());
        w.assert_clean();
    }
}

#[test]
fn a_trial_of_disk_limits_ends_when_a_limited_guests_load_grows() {
    let mut w = host(Shape::flat(16), 0);
    w.host.shared_disk = Some(1e12);
    let [slow, fast] = [(); 2].map(|()| hosts::start(&mut w, Load::Writer, 1));
    allow(&mut w, slow, 90e6);
    allow(&mut w, fast, 140e6);
    for _ in 0..60 {
        if w.decisions().all(|it| it.knob != disk::FAMILY.name) {
            w.tick();
        }
    }
    w.seconds(4);
    allow(&mut w, fast, 1500e6);
    w.seconds(10);
    let first = w.decisions().find(|it| it.knob == disk::FAMILY.name).unwrap();
    assert!(first.outcome.starts_with("reverted: the limits hold the guests far below"), "{}", w.story());
}
