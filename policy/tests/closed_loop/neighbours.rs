//! The noisy neighbour: an O_DIRECT writer and two burners on two CPUs.

use super::world::{World, vcpu};
use std::sync::Arc;
use trimtab_base::topology::CpuSet;
use trimtab_tuner::config::PolicyConfig;
use trimtab_tuner::control::placement;
use trimtab_tuner::control::priority::SHARES;
use trimtab_tuner::decision::{Mode, Verdict};
use trimtab_tuner::engine::Command;
use trimtab_tuner::knob::KnobValue;

#[test]
fn heavier_writer_gets_better_within_30_s() {
    let (mut w, writer, a, b) = World::neighbours(2048, Mode::Enforce, 1);
    let before = w.measure(writer, 5).0;
    w.seconds(25);
    assert!(w.count(Verdict::Kept) >= 1, "{}", w.story());
    let after = w.measure(writer, 10).0;
    assert!(after >= 1.4 * before, "{before:.3e} -> {after:.3e}\n{}", w.story());
    let (ca, cb) = (w.measure(a, 5).1, w.measure(b, 5).1);
    assert!(ca >= 0.45 && cb >= 0.45, "burners fell to {ca:.2} and {cb:.2}\n{}", w.story());
    w.assert_clean();
}

#[test]
fn a_writer_whose_statistics_are_rare_is_measured_long_enough() {
    for seed in 1..=4 {
        let (mut w, ..) = World::neighbours(2048, Mode::Enforce, seed);
        w.sensing = |tick, sample| {
            for guest in sample.guests.values_mut().filter(|_| !tick.is_multiple_of(3)) {
                guest.stats_at = None;
            }
        };
        w.seconds(70);
        let first = w.decisions().find(|d| d.verdict != Verdict::Pending);
        assert!(first.is_some_and(|d| d.verdict == Verdict::Kept), "{seed}: {}", w.story());
    }
}

#[test]
fn equal_weights_keep_the_floor() {
    let (mut w, writer, a, b) = World::neighbours(1024, Mode::Enforce, 1);
    w.seconds(600);
    let rates = [writer, a, b].map(|g| w.host.guests[&g].cpu_ns() as f64 / 600e9);
    assert!(rates[1] >= 0.95 * 2.0 / 3.0 && rates[2] >= 0.95 * 2.0 / 3.0, "{rates:?}\n{}", w.story());
    w.assert_clean();
}

#[test]
fn observe_and_advise_change_nothing() {
    for mode in [Mode::Observe, Mode::Advise] {
        let (mut w, ..) = World::neighbours(2048, mode, 3);
        w.seconds(60);
        w.assert_clean();
        assert_eq!(w.writes, 0);
        assert_eq!(w.count(Verdict::Advised), usize::from(mode == Mode::Advise), "{}", w.story());
    }
}

#[test]
fn a_reload_changes_the_mode_only_if_the_file_does() {
    let (mut w, ..) = World::neighbours(2048, Mode::Observe, 1);
    let file = |mode| Command::Reconfigure(Box::new(PolicyConfig { mode, ..PolicyConfig::default() }));
    w.command(Command::SetMode(Mode::Enforce));
    w.command(file(Mode::Observe));
    assert_eq!(w.engine.host().config.mode, Mode::Enforce);
    w.command(file(Mode::Advise));
    assert_eq!(w.engine.host().config.mode, Mode::Advise);
    w.command(Command::SetMode(Mode::Enforce));
    w.command(file(Mode::Observe));
    assert_eq!(w.engine.host().config.mode, Mode::Observe);
}

#[test]
fn restore_puts_everything_back() {
    let (mut w, writer, ..) = World::neighbours(2048, Mode::Enforce, 1);
    w.seconds(40);
    assert!(!w.at_originals() && !w.holds_nothing());
    let lines = w.command(Command::Restore(Some(writer)));
    assert!(lines.iter().any(|l| l.starts_with("vcpu0.affinity of writer: 0 -> 0-1")), "{lines:?}");
    w.command(Command::Restore(None));
    assert!(w.at_originals() && w.holds_nothing(), "{}", w.story());
    w.assert_clean();
}

#[test]
fn what_is_restored_is_reverted_in_the_journal() {
    for crash in [false, true] {
        let (mut w, writer, ..) = World::neighbours(2048, Mode::Enforce, 1);
        w.seconds(40);
        assert!(w.count(Verdict::Kept) > 0, "{}", w.story());
        if crash {
            w.crash();
            w.seconds(3);
        }
        w.command(Command::Restore(Some(writer)));
        let kept: Vec<_> = w.decisions().filter(|d| d.verdict == Verdict::Kept).collect();
        assert!(
            kept.iter().all(|d| d.outcome.ends_with("; the knobs of writer were restored by command")),
            "those that turned knobs of others too stand\n{}",
            w.story()
        );
        w.command(Command::Restore(None));
        assert_eq!(w.count(Verdict::Kept), 0, "{}", w.story());
        let said = |d: &&trimtab_tuner::decision::Decision| {
            d.outcome.starts_with("reverted: restored by command; before that, kept: ") && d.closed.is_some()
        };
        assert!(w.decisions().any(|d| said(&d)), "{}", w.story());
        w.assert_clean();
    }
}

#[test]
fn what_the_admin_undid_is_not_done_again_soon() {
    let (mut w, ..) = World::neighbours(2048, Mode::Enforce, 1);
    w.seconds(30);
    let kept = w.decisions().rfind(|d| d.verdict == Verdict::Kept).unwrap().clone();
    w.command(Command::Revert(Box::new(kept.clone())));
    let again = |w: &World| {
        w.decisions()
            .filter(|d| d.id > kept.id && d.profile == kept.profile && d.recipe == kept.recipe)
            .count()
    };
    w.seconds(300);
    assert_eq!(again(&w), 0, "{}", w.story());
    w.crash();
    w.seconds(60);
    assert_eq!(again(&w), 0, "remembered across a restart\n{}", w.story());
    w.assert_clean();
}

#[test]
fn a_kept_decision_is_reverted_by_number() {
    let (mut w, ..) = World::neighbours(2048, Mode::Enforce, 1);
    w.seconds(30);
    let kept = w.decisions().rfind(|d| d.verdict == Verdict::Kept).unwrap().clone();
    w.command(Command::Pause);
    w.command(Command::Revert(Box::new(kept.clone())));
    assert_eq!(w.lint.decisions[&kept.id].verdict, Verdict::Reverted);
    for c in &kept.changes {
        assert_eq!(w.host.guests[&c.guest].knobs[&c.knob], c.from, "{}", w.story());
    }
    w.assert_clean();
}

/// Knob changes made while Trimtab is paused and restored do not affect what it does afterwards.
#[test]
fn aside_everything_is_as_before_and_anybody_may_turn_it() {
    let (mut w, writer, ..) = World::neighbours(2048, Mode::Enforce, 1);
    w.seconds(30);
    let kept = w.decisions().filter(|d| d.verdict == Verdict::Kept).count();
    assert!(kept > 0 && !w.at_originals(), "{}", w.story());
    w.command(Command::PauseAndRestore);
    w.seconds(3);
    assert!(w.at_originals() && w.holds_nothing(), "{}", w.story());
    let before = w.host.guests[&writer].knobs.clone();
    let one = KnobValue::Cpus(CpuSet::one(0));
    w.host.guests.get_mut(&writer).unwrap().knobs.insert(vcpu(0), one.clone());
    w.seconds(5);
    assert_eq!(w.host.guests[&writer].knobs[&vcpu(0)], one, "{}", w.story());
    w.host.guests.get_mut(&writer).unwrap().knobs = before;
    w.command(Command::Resume);
    w.seconds(40);
    assert!(w.engine.host().guests[&writer].knobs.overrides().is_empty(), "{}", w.story());
    assert!(!w.at_originals(), "nothing was learned from the pause: {}", w.story());
    w.assert_clean();
}

/// The steps of a decision are made one after the other, which may take seconds.
#[test]
fn half_done_no_decision_is_worse_than_none() {
    let (mut w, ..) = World::pinned_neighbours();
    w.seconds(40);
    let steps = w.decisions().next().unwrap().changes.clone();
    assert!(steps.len() > 2, "{}", w.story());
    let half_done = |made: usize| {
        let (mut w, writer, ..) = World::pinned_neighbours();
        for step in &steps[..made] {
            w.host.guests.get_mut(&step.guest).unwrap().knobs.insert(step.knob, step.to.clone());
        }
        w.pass(2);
        let before = w.host.guests[&writer].bytes;
        w.pass(10);
        (w.host.guests[&writer].bytes - before) as f64
    };
    let written: Vec<f64> = (0..=steps.len()).map(half_done).collect();
    assert!(written.iter().all(|bytes| *bytes >= 0.95 * written[0]), "{written:?} {steps:#?}");
}

/// The boost is kept while the writer is light. Then each of its requests takes more CPU time.
#[test]
fn a_kept_boost_is_fitted_to_the_writers_entitlement() {
    let (mut w, writer, a, b) = World::neighbours(1024, Mode::Enforce, 1);
    for guest in w.host.guests.values_mut() {
        Arc::make_mut(&mut guest.meta).excluded_knobs.insert(placement::FAMILY.name);
    }
    let shares_after = |w: &mut World, load, seconds| {
        let guest = w.host.guests.get_mut(&writer).unwrap();
        (guest.cost, guest.device) = load;
        w.seconds(seconds);
        w.host.guests[&writer].knobs[&SHARES].number().unwrap()
    };
    assert_eq!(shares_after(&mut w, (0.7, 1.3), 90), 2048, "{}", w.story());
    let fitted = shares_after(&mut w, (1.5, 1.0), 25);
    let burners = [a, b].map(|guest| w.measure(guest, 3).1);
    assert!((1025..2048).contains(&fitted), "{fitted}\n{}", w.story());
    assert!(burners.iter().all(|cpus| *cpus >= 0.95 * 2.0 / 3.0), "{burners:?}");
    w.assert_clean();
}
