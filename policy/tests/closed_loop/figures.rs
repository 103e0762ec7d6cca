//! Applications that report their own speed, truly or not.

use super::hosts::{self, Shape};
use super::world::World;
use super::world::host::{Constants, Load};
use trimtab_tuner::decision::Verdict;
use trimtab_tuner::sample::GuestMeta;

/// A host without perf events, on which a guest with this load reports, beside a batch guest of this weight.
fn host(load: Load, reports: fn(f64, f64) -> f64, weight: u32) -> World {
    let mut w = Shape::flat(2).host(Constants { turn_gap: 0.015, ..Constants::default() }, 1);
    hosts::deny_perf(&mut w);
    let id = hosts::start(&mut w, load, 2);
    hosts::guest(&mut w, id).program.reports = Some(reports);
    hosts::start_with(&mut w, Load::Burner, 2, GuestMeta { weight: Some(weight), ..hosts::independent() });
    w
}

#[test]
fn trials_and_gains_follow_the_figure() {
    let mut w = host(Load::Ranks, |speed, _| 100.0 * speed, 1024);
    let real = hosts::during(&mut w, |w| w.seconds(900))[0].gain();
    let gain = w.engine.host().guests.values().next().unwrap().gain.unwrap();
    assert!(real > 0.5 && (gain.mean - real).abs() < 0.15, "{gain:?} for {real}\n{}", w.story());
    assert!(w.decisions().any(|it| it.outcome.contains("by its own figure")), "{}", w.story());

    let mut w = host(Load::Burner, |speed, _| 100.0 * speed, 1024);
    w.seconds(300);
    assert!(w.count(Verdict::Reverted) > 0 && w.count(Verdict::Kept) == 0, "{}", w.story());
}

#[test]
fn a_false_figure_keeps_no_more_than_the_entitlement() {
    let mut w = host(Load::Burner, |_, cpus| cpus.powi(9), 3072);
    w.has_perf = true;
    w.seconds(120);
    let done = hosts::during(&mut w, |w| w.seconds(900))[0];
    assert!(done.work < 1.08 * done.entitled, "{done:?}\n{}", w.story());
}
