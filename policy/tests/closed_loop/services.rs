//! Guests that serve requests at their clients' rate, without any mark.

use super::hosts::{self, Shape};
use super::world::host::{Constants, Load, Truth};
use super::world::{PRIORITY, Priorities, World};
use trimtab_base::units::GuestId;
use trimtab_tuner::control::priority::SHARES;
use trimtab_tuner::identify::Bottleneck;
use trimtab_tuner::knob::Name;
use trimtab_tuner::rules::Rule;
use trimtab_tuner::sample::GuestMeta;

/// A service, and a guest of two vCPUs for each load, on two CPUs.
fn beside(clients_per_s: f64, loads: &[Load]) -> (World, GuestId, Vec<GuestId>) {
    let mut w = Shape::flat(2).host(Constants::default(), 1);
    w.is_long = false;
    let service = hosts::start_service(&mut w, clients_per_s);
    let others = loads.iter().map(|load| hosts::start(&mut w, *load, 2)).collect();
    (w, service, others)
}

#[track_caller]
fn harmless(w: &mut World, seconds: u32) -> Vec<Truth> {
    let done = hosts::during(w, |w| w.seconds(seconds));
    assert!(!done.iter().any(|it| it.is_harmed()), "{done:?}\n{}", w.story());
    w.assert_clean();
    done
}

#[test]
fn a_service_that_waits_has_a_bottleneck_and_is_helped_however_light_it_is() {
    for clients_per_s in [2.0, 40.0, 300.0] {
        let (mut w, service, _) = beside(clients_per_s, &[Load::Burner; 2]);
        w.seconds(11);
        assert_eq!(w.engine.host().guests[&service].finding.bottleneck, Bottleneck::Cpu, "{clients_per_s}");
        let done = harmless(&mut w, 300);
        assert!(done[0].gain() > 0.3, "{clients_per_s}: {done:?}\n{}", w.story());
    }
}

#[test]
fn a_service_that_does_not_wait_is_left_alone() {
    let (mut w, ..) = beside(40.0, &[Load::Idle]);
    w.seconds(120);
    assert_eq!(w.writes, 0, "{}", w.story());
}

#[test]
fn a_service_neither_suffers_by_turns_nor_blocks_them_whoever_comes_first() {
    for late in [None, Some((0, Load::Writer)), Some((1, Load::Ranks))] {
        let (mut w, service, others) = beside(40.0, &[Load::Ranks, Load::Burner]);
        if let Some((n, load)) = late {
            let id = [service, others[0]][n];
            w.host.set_load(id, Load::Idle);
            w.seconds(120);
            w.host.set_load(id, load);
        }
        let done = harmless(&mut w, 900);
        assert!(done[1].gain() > 0.5, "{late:?}: {done:?}\n{}", w.story());
        // A service that came first has shares of its own, which outlast a restart.
        w.stop(late.is_none_or(|(_, load)| load != Load::Ranks));
        assert!(w.at_originals(), "{late:?}: {}", w.differences());
    }
}

#[test]
fn a_service_is_protected_before_the_turns_begin() {
    let (mut w, service, others) = beside(40.0, &[Load::Ranks, Load::Burner]);
    w.seconds(200);
    let turns = w.decisions().find(|it| it.recipe.ends_with("-turns")).unwrap();
    let mut order: Vec<_> = turns.changes.iter().map(|step| step.guest).collect();
    order.dedup();
    assert_eq!(order, [service, others[0]], "{}", w.story());
}

#[test]
fn there_are_no_turns_beside_a_service_that_cannot_be_protected() {
    let (mut w, service, _) = beside(40.0, &[Load::Ranks, Load::Burner]);
    hosts::guest(&mut w, service).meta =
        GuestMeta { excluded_knobs: [PRIORITY].into(), ..GuestMeta::default() }.into();
    w.seconds(60);
    assert!(
        w.decisions().any(|it| it.outcome.starts_with("reverted: g000 answers more slowly")),
        "{}",
        w.story()
    );
}

#[test]
fn a_service_whose_shares_a_rule_holds_does_not_suffer_by_turns() {
    let speed = |has_turns: bool| {
        let (mut w, _, others) = beside(40.0, &[Load::Ranks, Load::Burner]);
        hosts::guest(&mut w, others[0]).meta =
            GuestMeta { excluded: !has_turns, ..GuestMeta::default() }.into();
        let rule = Rule { guests: "g000".parse().unwrap(), weight: Some(2048), ..Rule::default() };
        w.set_rules(&[(Name::new("first"), rule)].into(), &[SHARES]);
        1.0 + harmless(&mut w, 900)[0].gain()
    };
    let [with, without] = [true, false].map(speed);
    assert!(with >= 0.95 * without, "{with} against {without}");
}

#[test]
fn a_job_whose_shares_a_rule_holds_is_told_why_it_gets_no_turns() {
    let (mut w, _, others) = beside(40.0, &[Load::Ranks, Load::Burner]);
    let rule = Rule { guests: "g001".parse().unwrap(), weight: Some(1024), ..Rule::default() };
    w.set_rules(&[(Name::new("first"), rule)].into(), &[SHARES]);
    w.seconds(300);
    let why = w.engine.why_nothing(others[0]).unwrap();
    assert!(why.contains("rule first holds cpu.shares"), "{why}");
}

#[test]
fn a_service_that_begins_to_compute_loses_its_shares_within_seconds() {
    for first in [Load::Burner, Load::Ranks] {
        let (mut w, service, _) = beside(40.0, &[first, Load::Burner]);
        w.seconds(90);
        assert!(w.engine.host().guests[&service].knobs.holds_any(), "{}", w.story());
        w.host.set_load(service, Load::Burner);
        w.seconds(8);
        let cpus = w.measure(service, 5).1;
        assert!(cpus < 0.7, "{first:?}: {cpus}\n{}", w.story());
        let is_on_record =
            w.decisions().any(|it| it.outcome.starts_with("reverted: a guest that it favours"));
        assert_eq!(is_on_record, first == Load::Burner, "{}", w.story());
        w.assert_clean();
    }
}

#[test]
fn many_heartbeats_do_not_take_the_help_from_a_busier_service() {
    let (mut w, ..) = beside(700.0, &[Load::Burner; 2]);
    for _ in 0..20 {
        hosts::start_service(&mut w, 1.0);
    }
    assert!(harmless(&mut w, 120)[0].gain() > 0.2, "{}", w.story());
}

#[test]
fn a_count_of_requests_does_not_hide_the_gain_in_latency() {
    let (mut w, service, _) = beside(40.0, &[Load::Burner; 2]);
    hosts::guest(&mut w, service).program.reports = Some(|_, _| 40.0);
    assert!(harmless(&mut w, 300)[0].gain() > 0.3, "{}", w.story());
}

#[test]
fn nice_values_help_a_service_only_until_it_computes() {
    let mut w = Shape::flat(2).host(Constants::default(), 1);
    w.host.domain = Priorities::Nice;
    let service = hosts::start_service(&mut w, 40.0);
    for _ in 0..3 {
        hosts::start(&mut w, Load::Burner, 1);
    }
    assert!(harmless(&mut w, 300)[0].gain() > 0.2, "{}", w.story());
    w.host.set_load(service, Load::Burner);
    w.seconds(10);
    assert!(w.at_originals(), "{}\n{}", w.differences(), w.story());
}

#[test]
fn a_service_does_not_wait_for_a_plan_that_leaves_it_out() {
    for heavy in [1024, 16_384] {
        let (mut w, service, _) = beside(40.0, &[Load::Burner; 2]);
        w.host.shared_disk = Some(2e6);
        for weight in [heavy, 640] {
            let excluded_knobs = [PRIORITY].into();
            let meta = GuestMeta { weight: Some(weight), excluded_knobs, ..GuestMeta::default() };
            hosts::start_with(&mut w, Load::Writer, 1, meta);
        }
        w.seconds(30);
        assert_eq!(w.decisions().next().map(|it| it.guest), Some(service), "{}", w.story());
    }
}

#[test]
fn shares_that_were_abused_are_not_given_again_at_once() {
    let (mut w, service, _) = beside(40.0, &[Load::Burner; 2]);
    let is_favoured = |w: &World| w.engine.host().guests[&service].knobs.held(SHARES).is_some();
    w.seconds(90);
    let serving = w.host.guests[&service].load;
    w.host.set_load(service, Load::Burner);
    w.seconds(8);
    w.host.set_load(service, serving);
    for _ in 0..45 {
        w.seconds(1);
        assert!(!is_favoured(&w), "{}", w.story());
    }
    w.seconds(200);
    assert!(is_favoured(&w), "{}", w.story());
}
