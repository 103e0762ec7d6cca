//! Whom a host wakes, and what it remembers of being off.

use std::ops::Range;
use trimtab_base::units::{MonoNs, UnixMs};
use trimtab_cluster::peer::HostId;
use trimtab_cluster::plan::{Constraints, Guest, Host};
use trimtab_cluster::power::{PowerConfig, PowerNotice, Record, Seen, Size, Sleep, Sleeper, Survey, Waker};

fn at(s: u64) -> MonoNs {
    MonoNs(0).after_ms(s * 1000)
}

#[test]
fn a_request_wakes_as_many_hosts_as_it_needs_or_none() {
    let sleeper = Sleeper { size: Size { cores: 8.0, memory_mib: 10_000.0 }, ..Sleeper::default() };
    let all = Survey::new([].into(), (0..3).map(|id| (HostId(id), &sleeper)).collect());
    for (memory_mib, count, woken) in [(100.0, 2, 1), (100.0, 3, 2), (100.0, 7, 0), (9_500.0, 1, 0)] {
        let mut waker = Waker::default();
        let is_enough = waker.call_for(MonoNs(0), &all, Size { cores: 4.0, memory_mib }, count);
        assert_eq!((is_enough, waker.calls().len()), (woken > 0, woken));
    }
}

#[test]
fn an_evacuee_without_a_place_wakes_a_few_hosts_that_might_take_it() {
    let size = Size { cores: 8.0, memory_mib: 10_000.0 };
    let sleepers =
        ["a", "b", "c", "d"].map(|name| Sleeper { name: name.to_owned(), size, ..Sleeper::default() });
    let all = Survey::new([].into(), (0..).map(HostId).zip(&sleepers).collect());
    let woken = |memory_mib, rules: Constraints, has_no_place, seconds| {
        let (mut waker, guests) = (Waker::default(), [Guest { rules, ..Guest::new("g", 1.0, memory_mib) }]);
        (0..seconds).for_each(|s| waker.call_for_evacuees(at(s), &all, &guests, |_| has_no_place));
        waker.calls().keys().map(|id| sleepers[id.0 as usize].name.as_str()).collect::<String>()
    };
    let free = Constraints::default;
    assert_eq!(woken(100, free(), true, 60), "a");
    assert_eq!(woken(100, free(), true, 9_000), "abc");
    assert_eq!(woken(100, Constraints { only: vec!["d".to_owned()], ..free() }, true, 9_000), "d");
    assert_eq!(woken(100, Constraints { stay: true, ..free() }, true, 9_000), "");
    assert_eq!(woken(9_500, free(), true, 9_000) + &woken(100, free(), false, 9_000), "");
}

/// Runs the first of `hosts` idle hosts while one more is off, and counts its signals.
fn signals(waker: &mut Waker, seconds: Range<u64>, hosts: u64, reserve_hosts: u32) -> usize {
    let config = PowerConfig { reserve_hosts, ..PowerConfig::default() };
    let (idle, sleeper) = (Host::new(String::new(), Some(8.0), Some(1_000), Vec::new()), Sleeper::default());
    let step = |s| {
        let notice = PowerNotice { calls: waker.calls(), ..PowerNotice::default() };
        let up = (0..hosts).map(|id| (HostId(id), Seen { summary: Some(&idle.summary), notice: &notice }));
        let all = Survey::new(up.collect(), [(HostId(9), &sleeper)].into());
        waker.step(at(s), &config, &all, HostId(0)).len()
    };
    seconds.map(step).sum()
}

#[test]
fn a_host_that_did_not_wake_is_tried_again_when_no_other_is_left() {
    let waker = &mut Waker::default();
    assert!(signals(waker, 0..1_000, 2, 3) > 0 && waker.calls()[&HostId(9)].has_failed);
    assert_eq!(signals(waker, 1_000..5_000, 2, 0), 0);
    assert_eq!(signals(waker, 5_000..6_000, 2, 3), 2);
}

#[test]
fn a_host_that_was_cut_off_does_not_blame_the_sleepers() {
    for cut_s in [900, 1_000] {
        let waker = &mut Waker::default();
        assert!(signals(waker, 0..cut_s, 1, 0) > 0);
        signals(waker, cut_s..1_200, 3, 0);
        assert!(waker.calls().values().all(|call| !call.has_failed), "{cut_s}");
    }
}

#[test]
fn other_hosts_run_the_wake_command_only_if_the_caller_has_none() {
    let (sleeper, with) =
        (Sleeper::default(), PowerConfig { wake_command: vec![String::new()], ..PowerConfig::default() });
    for (callers, others_run_it) in [(with.clone(), false), (PowerConfig::default(), true)] {
        let mut caller = Waker::default();
        caller.call(at(0), HostId(9), &sleeper, None);
        caller.step(at(0), &callers, &Survey::default(), HostId(0));
        let notice = PowerNotice { calls: caller.calls(), ..PowerNotice::default() };
        let up = [(HostId(0), Seen { summary: None, notice: &notice })];
        let all = Survey::new(up.into(), [(HostId(9), &sleeper)].into());
        assert_eq!(Waker::default().step(at(1), &with, &all, HostId(1)), [(&sleeper, others_run_it)]);
    }
}

#[test]
fn a_restart_just_after_the_boot_does_not_overrule_a_person() {
    let off = Record { off: Some(Sleeper::default()), ..Record::default() };
    let booted = Sleep::new(UnixMs(0), off, true).record;
    let restarted = Sleep::new(UnixMs(0), booted, false).record;
    assert_eq!((restarted.off, restarted.held_until), (None, UnixMs(86_400_000)));
}
