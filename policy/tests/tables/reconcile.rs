//! The life of a held knob, from the first wish until it has its original again.

use super::rig::{Fault, Rig, values, wish};
use super::setting::id;
use std::collections::BTreeMap;
use trimtab_base::units::MonoNs;
use trimtab_tuner::decision::{Holdings, Outcome};
use trimtab_tuner::host::Guest;
use trimtab_tuner::knob::KnobValue::Number;
use trimtab_tuner::knob::cpu::SHARES;
use trimtab_tuner::reconcile::Lifetime::{Block, Daemon, Lasting};
use trimtab_tuner::reconcile::{Access, Knobs, Reconciler, Wanted};

const ORIGINAL: &str = "cpu.shares=1024";
const TWICE: &str = "cpu.shares=2048";
const FOURFOLD: &str = "cpu.shares=4096";

fn raised() -> Rig {
    let mut rig = Rig::new(ORIGINAL);
    rig.want("priority", &[(Lasting, TWICE)]);
    assert_eq!(rig.write(), TWICE);
    rig
}

#[test]
fn the_newest_wish_wins_and_what_nobody_wants_goes_back() {
    let mut rig = raised();
    assert_eq!(rig.write(), "", "there is no difference");
    rig.want("priority", &[(Lasting, TWICE), (Block, FOURFOLD)]);
    assert_eq!(rig.write(), FOURFOLD);
    rig.want("priority", &[(Lasting, TWICE)]);
    assert_eq!(rig.write(), TWICE);
    rig.want_nothing();
    assert_eq!(rig.write(), ORIGINAL);
    assert!(rig.is_clean(ORIGINAL));
}

#[test]
fn the_record_says_what_outlasts_the_daemon() {
    let table = [
        (vec![(Block, TWICE)], 1024),
        (vec![(Daemon, TWICE)], 1024),
        (vec![(Lasting, TWICE)], 2048),
        (vec![(Lasting, TWICE), (Block, FOURFOLD)], 2048),
    ];
    for (decisions, lasting) in table {
        let mut rig = Rig::new(ORIGINAL);
        rig.want("priority", &decisions);
        rig.write();
        let entry = &rig.record.knobs[&SHARES];
        assert_eq!((&entry.original, entry.lasting()), (&Number(1024), &Number(lasting)), "{decisions:?}");
    }
}

#[test]
fn a_guest_that_has_not_been_read_is_not_written() {
    let mut rig = Rig::unread(values(ORIGINAL), Holdings::default());
    rig.want("priority", &[(Lasting, TWICE)]);
    assert_eq!((rig.write().as_str(), rig.knobs().is_known()), ("", false));
    rig.read();
    assert_eq!(rig.write(), TWICE);
}

#[test]
fn a_guest_takes_only_the_writes_that_its_state_allows() {
    for (access, forward, back) in
        [(Access::None, "", ""), (Access::BackOnly, "", ORIGINAL), (Access::Full, FOURFOLD, ORIGINAL)]
    {
        let mut rig = raised();
        rig.knobs().set_access(access);
        rig.want("priority", &[(Lasting, TWICE), (Block, FOURFOLD)]);
        assert_eq!(rig.write(), forward, "{access:?}");
        rig.want_nothing();
        assert_eq!(rig.write(), back, "{access:?}");
    }
}

#[test]
fn a_refused_write_is_repeated_ever_more_rarely() {
    let mut rig = raised();
    rig.want_nothing();
    for pause_ms in [1_000, 2_000, 4_000] {
        assert_eq!(rig.write_with(&[(SHARES, Fault::Refused)]), ORIGINAL);
        let next = rig.now.after_ms(pause_ms);
        assert_eq!(rig.reconciler.next_timeout(&rig.guests, rig.now), Some(next));
        rig.now = next;
    }
    assert_eq!(rig.write(), ORIGINAL);
    assert!(rig.is_clean(ORIGINAL));
}

#[test]
fn an_unanswered_write_is_nobody_elses_change_and_goes_back() {
    for fault in [Fault::Lost, Fault::Unanswered] {
        for (is_read, restarts) in [(false, false), (true, false), (true, true)] {
            let mut rig = raised();
            rig.want("priority", &[(Lasting, TWICE), (Block, FOURFOLD)]);
            rig.write_with(&[(SHARES, fault)]);
            if restarts {
                rig = Rig::unread(rig.live, rig.record);
            }
            assert!(!is_read || rig.read().is_empty(), "{fault:?}");
            rig.want_nothing();
            rig.write();
            // Without a reading, the first attempt may start from the wrong value.
            assert!(rig.read().is_empty(), "{fault:?}");
            rig.wait();
            rig.write();
            assert!(rig.is_clean(ORIGINAL), "{fault:?}, read {is_read}, restarts {restarts}");
        }
    }
}

#[test]
fn a_daemon_may_die_on_either_side_of_a_write() {
    // The record has to name a third value while one trial value replaces another.
    for found in [TWICE, FOURFOLD] {
        let mut rig = Rig::new(ORIGINAL);
        rig.want("priority", &[(Block, TWICE)]);
        rig.write();
        rig.want("priority", &[(Block, TWICE), (Block, FOURFOLD)]);
        let mut next = Rig::unread(values(found), rig.begin().unwrap().save.unwrap());
        assert!(next.read().is_empty(), "{found}");
        assert_eq!(next.write(), ORIGINAL);
        assert!(next.is_clean(ORIGINAL), "{found}");
    }
}

#[test]
fn the_admins_value_stays() {
    for restarts in [false, true] {
        let mut rig = raised();
        rig.change("cpu.shares=500");
        if restarts {
            rig = Rig::unread(rig.live, rig.record);
        }
        assert_eq!(rig.read(), ["cpu.shares was set to 500 by somebody else (Trimtab had set 2048)"]);
        rig.want_nothing();
        assert_eq!(rig.write(), "");
        assert!(rig.is_clean("cpu.shares=500"), "restarts {restarts}");
    }
}

#[test]
fn a_record_that_has_vanished_is_saved_again() {
    let mut rig = raised();
    let record = std::mem::take(&mut rig.record);
    rig.read();
    assert_eq!((rig.write().as_str(), &rig.record), ("", &record));
}

#[test]
fn an_unplugged_vcpu_blocks_nothing_and_is_restored_when_it_returns() {
    let both = "vcpu0.affinity=0-3 vcpu1.affinity=0-3";
    let mut rig = Rig::new(both);
    rig.want("placement", &[(Lasting, "vcpu0.affinity=0 vcpu1.affinity=1")]);
    rig.write();
    rig.live = values("vcpu0.affinity=0");
    rig.read();
    rig.want_nothing();
    assert_eq!(rig.write(), "vcpu0.affinity=0-3");
    rig.change("vcpu1.affinity=1");
    assert!(rig.read().is_empty());
    assert_eq!(rig.write(), "vcpu1.affinity=0-3");
    assert!(rig.is_clean(both));
}

#[test]
fn guests_are_written_in_the_order_of_the_wishes_and_restored_in_reverse() {
    let (mut guests, mut wanted) = (BTreeMap::new(), Wanted::default());
    for (rank, name) in (1..).zip(["b", "c", "a"]) {
        let mut knobs = Knobs::untouched(values(ORIGINAL));
        knobs.set_access(Access::Full);
        guests.insert(id(name), Guest { id: id(name), name: name.to_owned(), knobs, ..Guest::default() });
        wish(&mut wanted, id(name), "priority", rank, (Block, TWICE));
    }
    let (mut reconciler, now) = (Reconciler::default(), MonoNs(0));
    for (wanted, expected) in [(wanted, "bca"), (Wanted::default(), "acb")] {
        reconciler.want(&mut guests, &wanted);
        let mut order = String::new();
        while let [batch] = &reconciler.next_batches(&mut guests, now)[..] {
            order.extend(batch.steps.iter().map(|step| step.guest_name.as_str()));
            reconciler.written(&mut guests, now, batch, true, &vec![Outcome::Done; batch.steps.len()]);
        }
        assert_eq!(order, expected);
    }
}
