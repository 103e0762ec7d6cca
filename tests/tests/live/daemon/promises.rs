//! The daemon's guarantees: every change is permitted, has a recorded reason and can be undone.

use super::stage::{Ask, NONE, Shown, quick};
use std::collections::BTreeMap;
use trimtab_tests::promise_eq;
use trimtab_tests::trimtab::{Decision, Trimtab};

/// Knob values of all guests: `writer cpu.shares` and so on.
type Values = BTreeMap<String, String>;

fn values(shown: &[Shown]) -> Values {
    let one = |guest: &Shown| {
        let name = guest.name.clone();
        guest.knobs.clone().into_iter().map(move |(knob, value)| (format!("{name} {knob}"), value))
    };
    shown.iter().flat_map(one).collect()
}

fn kept(trimtab: &Trimtab, after: u64) -> Decision {
    trimtab.decision("a kept decision", |d| d.verdict == "kept" && d.id > after)
}

#[test]
fn live_observe_and_advise_change_nothing() {
    let stage = stage!();
    stage.crowd();
    let (pulse, untouched) = (stage.pulse(), stage.knobs());
    let trimtab = stage.daemon(&quick("observe"));
    trimtab.until("three guests", |status| status.guests == 3);
    // Long enough for a decision, as the next mode shows.
    trimtab.ticks(20);
    trimtab.until("an objective", |status| status.mode == "observe" && status.objective.is_some());
    let whole = |guest: &Shown| guest.cpu_cores.is_some() && !guest.knobs.is_empty();
    trimtab.until_shown("figures and knobs", |shown| shown.iter().all(whole));
    assert_eq!(trimtab.decisions().unwrap(), []);
    promise_eq!(stage.unlike(&untouched), NONE);

    trimtab.ctl(&["mode", "advise"]).unwrap();
    let advised = trimtab.decision("advice", |_| true);
    trimtab.ticks(12);
    let all = trimtab.decisions().unwrap();
    assert!(all.iter().all(|decision| decision.verdict == "advised"), "{all:#?}");
    promise_eq!(stage.unlike(&untouched), NONE);
    assert!(trimtab.shown().iter().all(|guest| guest.originals.is_empty()));
    let story = trimtab.ctl(&["explain", &advised.id.to_string()]).unwrap();
    assert!(story.contains("Would do") && story.contains("nothing was changed"), "{story}");
    let error = trimtab.refused(&["revert", &advised.id.to_string()]);
    assert!(error.contains("advised"), "{error}");
    assert!(!trimtab.log().contains(": done"), "{}", trimtab.log());
    pulse.beats();
    trimtab.stop().unwrap();
    promise_eq!(stage.unlike(&untouched), NONE);
}

#[test]
fn loaded_every_change_is_on_record_and_can_be_reverted() {
    let stage = stage!(["io", "cpu:2", "cpu:2"]);
    stage.crowd();
    let (pulse, untouched) = (stage.pulse(), stage.knobs());
    let trimtab = stage.daemon(&quick("observe"));
    trimtab.until("three guests", |status| status.guests == 3);
    // Five vCPU pins, plus nine knobs per guest: emulator, iothread, shares, quota, two limits each for disk and card, vCPU count.
    let before = values(&trimtab.until_shown("every knob", |shown| values(shown).len() == 1 + 2 + 2 + 3 * 9));

    trimtab.ctl(&["mode", "enforce"]).unwrap();
    let first = kept(&trimtab, 0);
    trimtab.quiet();
    assert_ne!(stage.knobs(), untouched);

    // Replaying the journal over the initial values must give the current ones: no change is unrecorded.
    let on_record = trimtab.decisions().unwrap();
    let mut expected = before;
    for decision in on_record.iter().rev().filter(|decision| decision.verdict == "kept") {
        for change in &decision.changes {
            let was = expected.insert(format!("{} {}", change.guest, change.knob), change.to.clone());
            assert_eq!(was.as_ref(), Some(&change.from), "{decision:?}");
        }
    }
    trimtab.until_shown("what is on record", |shown| values(shown) == expected);

    // A decision records its reason, expected gain and outcome.
    assert!(!first.why.is_empty() && first.expected != 0.0, "{first:?}");
    assert!(first.before.is_some() && first.after.is_some() && !first.outcome.is_empty(), "{first:?}");
    let story = trimtab.ctl(&["explain", &first.id.to_string()]).unwrap();
    let parts = [
        first.why.split(' ').next().unwrap(),
        "EXPECTED",
        "Changed:",
        "Expected:",
        "Measured:",
        "Verdict: kept",
        "trimtabctl revert",
    ];
    assert!(parts.iter().all(|part| story.contains(part)), "{story}");

    // Reverting each decision, newest first, restores the initial state and leaves nothing to undo.
    for decision in on_record.iter().filter(|decision| decision.verdict == "kept") {
        let said = trimtab.ctl(&["revert", &decision.id.to_string()]).unwrap();
        assert!(decision.changes.iter().all(|change| said.contains(&change.knob)), "{said}");
        let reverted =
            trimtab.decision("the reverted one", |d| d.id == decision.id && d.verdict == "reverted");
        assert!(reverted.outcome.contains("by command"), "{reverted:?}");
    }
    promise_eq!(stage.unlike(&untouched), NONE);
    let error = trimtab.refused(&["revert", &first.id.to_string()]);
    assert!(error.contains("reverted"), "{error}");
    let error = trimtab.refused(&["revert", "999999"]);
    assert!(error.contains("no decision 999999"), "{error}");
    pulse.beats();
    trimtab.stop().unwrap();
}

#[test]
fn live_restore_names_what_cannot_go_back_yet() {
    let stage = stage!();
    let (pulse, untouched) = (stage.pulse(), stage.knobs());
    let trimtab = stage.holds("");
    let (hung, others) = (&stage.burners[0], [&stage.writer, &stage.burners[1]]);
    hung.stop().unwrap();
    let error = trimtab.refused(&["restore", "--all"]);
    assert!(error.contains("of burner1 (") && error.contains("exit status: 6"), "{error}");
    assert!(!error.contains("of writer (") && !error.contains("of burner2 ("), "{error}");
    let mut of_others = untouched.clone();
    of_others.retain(|what, _| !what.starts_with("burner1"));
    promise_eq!(stage.knobs_of(&others), of_others);
    hung.cont().unwrap();
    trimtab.restore().unwrap();
    promise_eq!(stage.unlike(&untouched), NONE);
    pulse.beats();
    trimtab.stop().unwrap();
}
