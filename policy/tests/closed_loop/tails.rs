//! Jobs that send packets, services that are busy, and jobs whose stages change, all without any mark.

use super::hosts::{self, Shape};
use super::world::host::{Constants, Draw, Load, Truth};
use super::world::{QUOTA, SHARES, World, vcpu};
use trimtab_base::units::GuestId;
use trimtab_tuner::control::gang::{NO_LIMIT, RESERVATION};
use trimtab_tuner::decision::{Mode, Verdict};
use trimtab_tuner::engine::Command;
use trimtab_tuner::knob::{Knob, KnobValue};
use trimtab_tuner::sample::GuestMeta;

/// A job and a batch guest, each as wide as the host.
fn job_and_batch(cpus: u32, seed: u64) -> (World, GuestId) {
    let mut w = Shape::flat(cpus).host(Constants::drawn(&mut Draw(seed)), seed);
    let [job, _] = [Load::Ranks, Load::Burner].map(|load| hosts::start(&mut w, load, cpus));
    (w, job)
}

fn is_set(w: &World, guest: GuestId, knob: Knob) -> bool {
    w.host.guests[&guest].knobs[&knob].number() != Some(NO_LIMIT)
}

/// Runs until the knob limits the guest, and returns the seconds that this took.
#[track_caller]
fn until_set(w: &mut World, guest: GuestId, knob: Knob) -> u32 {
    let seconds = (0..300).find(|_| {
        w.tick();
        is_set(w, guest, knob)
    });
    seconds.unwrap_or_else(|| panic!("no {knob}\n{}", w.story()))
}

/// What the guests do meanwhile. Nobody but the job, which is the first, may have a longer tail.
#[track_caller]
fn harmless(w: &mut World, seconds: u32) -> Vec<Truth> {
    let done = hosts::during(w, |w| w.seconds(seconds));
    let is_harmed = done.iter().any(|it| it.is_harmed()) || done[1..].iter().any(|it| it.has_longer_tail());
    assert!(!is_harmed, "{done:?}\n{}", w.story());
    w.assert_clean();
    done
}

#[test]
fn a_job_that_logs_gains_beside_a_light_or_a_busy_service() {
    for (seed, cpus) in [(0, 2), (1, 2), (2, 4), (3, 16)] {
        for is_busy in [false, true] {
            let (mut w, job) = job_and_batch(cpus, seed);
            if is_busy {
                hosts::start_busy_service(&mut w, cpus / 2);
            } else {
                hosts::start_service(&mut w, 50.0);
            }
            let done = harmless(&mut w, 600);
            assert!(done[0].gain() > 0.5, "{seed}, busy {is_busy}: {done:?}\n{}", w.story());
            let unsuited = (job, if is_busy { QUOTA } else { RESERVATION });
            let kept = w.decisions().filter(|it| it.verdict == Verdict::Kept && it.recipe == "take-turns");
            assert!(cpus > 2 || kept.flat_map(|it| &it.changes).all(|step| step.key() != unsuited));
        }
    }
}

#[test]
fn a_job_that_answers_requests_itself_gets_short_turns() {
    let (mut w, job) = job_and_batch(2, 1);
    hosts::guest(&mut w, job).program.is_asked = true;
    let done = harmless(&mut w, 300)[0];
    assert!(
        done.gain() > 0.5 && done.tails[0] < (1.0 + done.gain()) * done.tails[1],
        "{done:?}\n{}",
        w.story()
    );
    assert!(w.decisions().flat_map(|it| &it.changes).all(|step| step.knob == RESERVATION), "{}", w.story());
}

#[test]
fn a_silent_job_goes_over_to_short_turns_when_a_busy_service_comes() {
    let (mut w, job) = job_and_batch(2, 1);
    w.host.jobs_log = false;
    w.seconds(90);
    until_set(&mut w, job, QUOTA);
    hosts::start_busy_service(&mut w, 1);
    w.seconds(12);
    assert!(!is_set(&w, job, QUOTA), "{}", w.story());
    assert!(harmless(&mut w, 300)[0].gain() > 0.5, "{}", w.story());
}

#[test]
fn without_short_turns_a_busy_service_is_not_stalled_even_for_a_trial() {
    let (mut w, job) = job_and_batch(2, 1);
    (w.host.jobs_log, w.host.has_helper) = (false, false);
    hosts::start_busy_service(&mut w, 1);
    harmless(&mut w, 120);
    let why = w.engine.why_nothing(job).unwrap();
    assert!(w.writes == 0 && why.contains("would stall g002"), "{why}\n{}", w.story());
}

#[test]
fn a_change_that_keeps_the_mean_wait_and_lengthens_the_tail_is_reverted() {
    let (mut w, _) = job_and_batch(2, 1);
    let service = hosts::start_busy_service(&mut w, 1);
    hosts::guest(&mut w, service).program.turns_stall_longer = 12.0;
    w.seconds(60);
    let is_guarded = w.decisions().any(|it| it.outcome.contains("slowest tenth of the waits of g002"));
    assert!(is_guarded && w.count(Verdict::Kept) == 0, "{}", w.story());
}

#[test]
fn a_latency_target_guards_a_silent_guest_and_allows_what_stays_below_it() {
    for (target_ms, is_kept) in [(5.0, false), (100.0, true)] {
        let (mut w, job) = job_and_batch(2, 1);
        let meta = GuestMeta { latency_target_ms: Some(target_ms), ..GuestMeta::default() };
        let guarded = hosts::start_with(&mut w, Load::Burner, 1, meta);
        hosts::guest(&mut w, guarded).program.turns_stall_longer = 12.0;
        w.seconds(60);
        let has_turns = w.decisions().any(|it| it.guest == job && it.verdict == Verdict::Kept);
        assert_eq!(has_turns, is_kept, "{target_ms} ms: {}", w.story());
    }
}

#[test]
fn a_busy_service_loses_its_shares_with_the_turns_that_they_make_up_for() {
    let (mut w, job) = job_and_batch(2, 1);
    let service = hosts::start_busy_service(&mut w, 1);
    w.seconds(60);
    until_set(&mut w, job, RESERVATION);
    let shares = |w: &World| w.host.guests[&service].knobs[&SHARES].number();
    assert!(shares(&w) > Some(100), "{}", w.story());
    w.host.set_load(job, Load::Burner);
    w.seconds(300);
    assert!(!is_set(&w, job, RESERVATION) && shares(&w) == Some(100), "{}", w.story());
}

#[test]
fn a_reservation_that_the_helper_has_lost_returns_unless_a_vcpu_was_pinned() {
    for is_pinned in [false, true] {
        let (mut w, job) = job_and_batch(2, 1);
        hosts::start_busy_service(&mut w, 1);
        w.seconds(60);
        until_set(&mut w, job, RESERVATION);
        hosts::set(&mut w, job, RESERVATION, NO_LIMIT);
        if is_pinned {
            w.admin_sets(job, vcpu(0), KnobValue::Cpus([0].into_iter().collect()));
        }
        w.seconds(10);
        let knobs = &w.engine.host().guests[&job].knobs;
        assert_eq!([is_set(&w, job, RESERVATION), knobs.holds_any()], [!is_pinned; 2], "{}", w.story());
        assert_eq!((w.overrides(), w.holds_nothing()), (usize::from(is_pinned), is_pinned), "{}", w.story());
    }
}

#[test]
fn a_job_with_short_stages_has_turns_in_those_that_spin() {
    for seed in 0..4 {
        let (mut w, job) = job_and_batch(2, seed);
        hosts::start_service(&mut w, 50.0);
        let mut stages = [Truth::default(); 2];
        for round in 0..8 {
            for (sum, load) in stages.iter_mut().zip([Load::Ranks, Load::Burner]) {
                hosts::guest(&mut w, job).load = load;
                let done = hosts::during(&mut w, |w| w.seconds(25))[0];
                *sum = if round < 2 { *sum } else { sum.plus(done) };
            }
        }
        assert!(stages[0].gain() > 0.5 && !stages[1].is_harmed(), "{seed}: {stages:?}\n{}", w.story());
        w.assert_clean();
    }
}

#[test]
fn turns_that_have_proved_themselves_return_with_their_load_without_a_trial() {
    let interruptions: [fn(&mut World, GuestId, bool); 2] = [
        |w, job, is_over| w.host.set_load(job, if is_over { Load::Ranks } else { Load::Idle }),
        |w, _, is_over| _ = w.command(Command::SetMode(if is_over { Mode::Enforce } else { Mode::Observe })),
    ];
    for interrupt in interruptions {
        let (mut w, job) = job_and_batch(2, 1);
        w.seconds(60);
        interrupt(&mut w, job, false);
        w.seconds(120);
        assert!(w.at_originals(), "{}", w.story());
        interrupt(&mut w, job, true);
        let seconds = until_set(&mut w, job, QUOTA);
        let last = w.decisions().next_back().unwrap();
        assert!(seconds <= 15 && last.outcome.contains("proved itself"), "{seconds} s\n{}", w.story());
        w.assert_clean();
    }
}

#[test]
fn turns_are_tried_anew_if_the_admin_has_undone_them_or_a_neighbour_has_got_a_target() {
    let events: [fn(&mut World); 2] = [
        |w| w.revert_kept(0),
        |w| {
            w.command(Command::SetMode(Mode::Observe));
            let meta = GuestMeta { latency_target_ms: Some(400.0), ..GuestMeta::default() };
            w.host.guests.values_mut().last().unwrap().meta = meta.into();
            w.seconds(10);
            w.command(Command::SetMode(Mode::Enforce));
        },
    ];
    for event in events {
        let (mut w, job) = job_and_batch(2, 1);
        hosts::guest(&mut w, job).program.is_asked = true;
        w.seconds(60);
        event(&mut w);
        w.seconds(600);
        let outcomes = Vec::from_iter(w.decisions().map(|it| &it.outcome));
        assert!(outcomes.len() == 2 && outcomes[1].contains("pairs of blocks"), "{}", w.story());
    }
}

#[test]
fn a_reservation_yields_to_the_admins_limit_and_keeps_its_service_protected_during_a_backup() {
    let (mut w, job) = job_and_batch(2, 1);
    let service = hosts::start_busy_service(&mut w, 1);
    w.seconds(60);
    hosts::guest(&mut w, job).job_active = true;
    w.seconds(30);
    assert!(is_set(&w, job, RESERVATION) && w.host.guests[&service].knobs[&SHARES].number() > Some(100));
    hosts::guest(&mut w, job).job_active = false;
    // A guest whose vCPUs the admin has limited has no quota that Trimtab could set.
    hosts::guest(&mut w, job).knobs.remove(&QUOTA);
    w.seconds(10);
    assert!(!is_set(&w, job, RESERVATION) && w.holds_nothing(), "{}", w.story());
}

#[test]
fn a_quota_is_sized_by_what_the_turns_cost_the_neighbour() {
    let quotas = [0.0, 0.06].map(|turn_gap| {
        let mut w = Shape::flat(2).host(Constants { turn_gap, ..Constants::default() }, 1);
        w.host.jobs_log = false;
        let [job, _] = [Load::Ranks, Load::Burner].map(|load| hosts::start(&mut w, load, 2));
        w.seconds(200);
        let batch = harmless(&mut w, 100)[1];
        assert!(batch.gain() > -0.02, "{turn_gap}: {batch:?}\n{}", w.story());
        until_set(&mut w, job, QUOTA);
        w.host.guests[&job].knobs[&QUOTA].number().unwrap()
    });
    assert!(quotas[0] >= 95_000 && quotas[1] < 89_000, "{quotas:?}");
}
