//! The model's predictions for situations with a known answer.

use super::setting::{Does, Priorities, Setting, id, plans};
use trimtab_base::topology::{CpuSet, Topology};
use trimtab_tuner::control::FAMILIES;
use trimtab_tuner::control::placement::vcpu;
use trimtab_tuner::control::priority::SHARES;
use trimtab_tuner::decision::Step;
use trimtab_tuner::host::Host;
use trimtab_tuner::identify::{Finding, GuestRole};
use trimtab_tuner::knob::{Knob, KnobValue};
use trimtab_tuner::model::{Baseline, Prediction};
use trimtab_tuner::objective::Term;

fn of(host: &Host, recipe: &str) -> Prediction {
    let plan = FAMILIES.iter().flat_map(|family| plans(family, host)).find(|plan| plan.recipe == recipe);
    Baseline::of(host).predict(host, &plan.unwrap().steps).unwrap()
}

fn term<'a>(p: &'a Prediction, name: &str) -> &'a Term {
    p.score.term(id(name)).unwrap()
}

/// The prediction for a change of one knob.
fn turned(host: &Host, name: &str, knob: Knob, to: KnobValue) -> Prediction {
    let (guest, from) = (id(name), host.guests[&id(name)].knobs.values[&knob].clone());
    let change = Step { guest, guest_name: name.to_owned(), knob, from, to };
    Baseline::of(host).predict(host, &[change]).unwrap()
}

/// Lost time of the writer relative to untouched, as fitted to real hosts.
fn lost(host: &Host, then: &Prediction) -> f64 {
    let lost = |speed: f64| 1.0 / speed - 1.0;
    lost(term(then, "w").speed) / lost(host.score.term(id("w")).unwrap().speed)
}

fn equals() -> Setting {
    let host = Setting::flat(2).guest("w", 1024, Does::Writes(0.25));
    host.guest("a", 1024, Does::Burns(2, 0.4)).guest("b", 1024, Does::Burns(2, 0.4))
}

#[test]
fn no_change_changes_nothing() {
    let host = equals().host();
    let same = Baseline::of(&host).predict(&host, &[]).unwrap();
    assert!(same.gain(&host.score).abs() < 1e-12 && same.harmed(&host.score).count() == 0);
    for t in &host.score.terms {
        let then = same.score.term(t.guest).unwrap();
        assert!((then.speed - t.speed).abs() < 1e-9 && (then.run - t.run).abs() < 1e-9);
    }
}

#[test]
fn the_writer_loses_what_the_document_says() {
    let host = equals().host();
    for (shares, documented) in [(2048, 0.6), (4096, 0.4), (8192, 0.3), (16_384, 0.25), (65_536, 0.21)] {
        let is = lost(&host, &turned(&host, "w", SHARES, KnobValue::Number(shares)));
        assert!((is - documented).abs() < 0.06, "{shares} shares: {is:.2}, {documented} in the document");
    }
    let (one, alone) = (lost(&host, &of(&host, "pin-one")), lost(&host, &of(&host, "isolate-io")));
    assert!((alone - 0.13).abs() < 0.06, "{alone:.2}");
    // How far the burners leave its CPU depends on the loads: between here and the document's 0.6.
    assert!((0.3..0.65).contains(&one), "{one:.2}");
}

#[test]
fn burners_share_by_weight_what_is_left_to_them() {
    let burners =
        Setting::flat(2).guest("a", 1024, Does::Burns(2, 0.5)).guest("b", 1024, Does::Burns(2, 0.5));
    let host = burners.host();
    let then = turned(&host, "a", SHARES, KnobValue::Number(3072));
    let runs = ["a", "b"].map(|name| term(&then, name).run);
    assert!((runs[0] - 1.5).abs() < 1e-6 && (runs[1] - 0.5).abs() < 1e-6, "{runs:?}");
    assert_eq!(then.harmed(&host.score).collect::<Vec<_>>(), [id("b")], "0.9 of a CPU is its floor");
    assert!((then.missing() - 0.4).abs() < 1e-6);
    let both = turned(&host, "a", vcpu(0), KnobValue::Cpus(CpuSet::one(0)));
    assert!((term(&both, "a").run - 1.0).abs() < 1e-6, "a pin that leaves its share takes nothing");
}

#[test]
fn what_a_crowd_costs_is_gone_with_cores_of_ones_own() {
    let crowd = |cpus| {
        Setting::flat(cpus).guest("a", 1024, Does::Burns(2, 0.5)).guest("b", 1024, Does::Burns(2, 0.5)).host()
    };
    let host = crowd(8);
    let then = of(&host, "pin-all");
    assert!(term(&then, "a").speed > 0.95 && then.gain(&host.score) > 0.9, "{}", then.score);
    let pinned = turned(&host, "a", vcpu(0), KnobValue::Cpus(CpuSet::one(0)));
    assert!(pinned.gain(&host.score) < 0.4, "one pin is no core of its own: {}", pinned.score);
    let full = crowd(2);
    let pinned = turned(&full, "a", vcpu(0), KnobValue::Cpus(CpuSet::one(0)));
    assert!(pinned.gain(&full.score).abs() < 0.01, "without room there is nothing to gain: {}", pinned.score);
}

#[test]
fn guests_of_which_nothing_is_known_count_as_burners() {
    let beside = |found: Finding| {
        let host =
            Setting::flat(2).guest("a", 1024, Does::Burns(2, 0.5)).guest("u", 1024, Does::Burns(2, 0.5));
        let mut host = host.host();
        host.guests.get_mut(&id("u")).unwrap().finding = found;
        let then = turned(&host, "a", SHARES, KnobValue::Number(3072));
        assert!(then.score.term(id("u")).is_none(), "it has no speed to be scored by");
        term(&then, "a").run
    };
    assert!((beside(Finding::default()) - 1.5).abs() < 1e-6, "as beside a burner");
    let idle = Finding { role: GuestRole::Idle, ..Finding::default() };
    assert!((beside(idle) - 1.0).abs() < 1e-6, "nothing is to be had from an idle one");
}

#[test]
fn a_step_of_nice_is_worth_a_quarter() {
    let host = Setting::new(Topology::flat(2), Priorities::Nice);
    let host = host.guest("a", 2048, Does::Burns(2, 0.5)).guest("b", 1024, Does::Burns(2, 0.5));
    let host = host.host();
    let then = of(&host, "nice-by-weight");
    let ratio = term(&then, "a").run / term(&then, "b").run;
    assert!((ratio - 1.25f64.powi(3)).abs() < 1e-6 && then.gain(&host.score) > 0.05, "{}", then.score);
}
