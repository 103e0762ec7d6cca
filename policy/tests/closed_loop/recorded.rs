//! Replays of a running engine. The tape compares the findings of every tick; the other scenarios have one running, too.

use super::world::{Tape, World};
use trimtab_tuner::decision::{Decision, Mode, Verdict};

fn what(decision: &Decision) -> impl PartialEq + std::fmt::Debug + use<> {
    (decision.time, decision.guest, decision.recipe.clone(), decision.changes.clone(), decision.why.clone())
}

#[test]
fn a_recording_may_begin_in_any_phase_of_a_trial() {
    for begin in (1..25).step_by(3) {
        let (mut w, ..) = World::neighbours(2048, Mode::Enforce, 1);
        w.seconds(begin);
        w.tape = Some(Tape::new(&w.engine));
        w.seconds(40 - begin);
        assert!(w.count(Verdict::Kept) > 0, "{}", w.story());
        assert_eq!(w.tape.unwrap().ticks, 40 - begin as usize);
    }
}

#[test]
fn what_would_be_tried_is_what_enforce_tries_first() {
    let run = |mode| {
        let (mut w, ..) = World::neighbours(2048, mode, 1);
        w.seconds(2);
        w.tape = Some(Tape::new(&w.engine));
        w.seconds(60);
        w
    };
    let (enforced, observed) = (run(Mode::Enforce), run(Mode::Observe));
    let first = what(enforced.decisions().next().unwrap());
    assert_eq!(what(&enforced.tape.as_ref().unwrap().would_try[0]), first);
    assert_eq!(observed.writes, 0);
    let would_try = observed.tape.unwrap().would_try;
    assert_eq!(what(&would_try[0]), first);
    assert_eq!(would_try.iter().filter(|it| it.recipe == would_try[0].recipe).count(), 1, "said once");
}
