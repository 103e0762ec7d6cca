//! Room is promised once, and forgotten when nobody wants it any more.

use proptest::prelude::*;
use trimtab_base::units::{GuestId, MonoNs};
use trimtab_cluster::node::{Node, Setup};
use trimtab_cluster::own::{GuestSnapshot, HostSnapshot};
use trimtab_cluster::peer::{HostId, Peer};
use trimtab_cluster::plan::{Constraints, Guest, Host};
use trimtab_cluster::promise::{Answer, MoveId, Needs, Promises, Question};
use trimtab_cluster::summary::Summary;
use trimtab_cluster::wire::Keys;

const TOTAL_MIB: u64 = 1000;
const NO_MEMORY: &str = "not enough memory (0.5 GiB asked for, 0.5 of 1.0 GiB promised, a tenth stays free; 0.2 GiB more would do, or \
    cluster.memory_factor = 1.12)";

fn at(s: u64) -> MonoNs {
    MonoNs(s * 1_000_000_000)
}

fn id(count: u32) -> MoveId {
    MoveId { host: HostId(1), boot: 1, count }
}

fn reserve(count: u32, memory_mib: u64, copy: bool) -> Question {
    let guest = Guest {
        name: count.to_string(),
        cores: 1.0,
        memory_mib,
        used_mib: None,
        disks_mib: 0,
        rules: Constraints { apart: (count == 7).then(|| "x".to_owned()), ..Constraints::default() },
        hold: None,
    };
    Question::Reserve(id(count), Needs { copy, expected_s: 1.0, ..Needs::new_guest(guest) })
}

fn host() -> Summary {
    Host::new("b".to_owned(), Some(64.0), Some(TOTAL_MIB), Vec::new()).summary
}

#[test]
fn the_same_question_gets_the_same_answer_until_the_promise_ends() {
    let (host, mut promises) = (host(), Promises::new(at(0)));
    let mut ask = |s, question| promises.answer(at(s), question, &host);
    let why = "its daemon has just started".to_owned();
    assert_eq!(ask(9, reserve(1, 500, true)), Answer::NotNow(id(1), why));
    assert_eq!(ask(10, reserve(1, 500, true)), Answer::Promised(id(1)));
    assert_eq!(ask(11, reserve(2, 500, false)), Answer::Refused(id(2), NO_MEMORY.to_owned()));
    let why = "another guest is on its way there".to_owned();
    assert_eq!(ask(11, reserve(3, 100, true)), Answer::NotNow(id(3), why));
    assert_eq!(ask(15, reserve(1, 500, true)), Answer::Promised(id(1)), "renewed");
    assert_eq!(ask(24, reserve(2, 500, false)), Answer::Refused(id(2), NO_MEMORY.to_owned()));
    assert_eq!(ask(25, reserve(2, 500, false)), Answer::Promised(id(2)));
    assert_eq!(ask(26, Question::Release(id(2))), Answer::Released(id(2)));
    assert_eq!(ask(26, reserve(7, 500, true)), Answer::Promised(id(7)));
    assert!(promises.with(&host).labels.len() == 1 && !promises.is_empty());
    promises.expire(at(36));
    assert!(promises.is_empty());
}

#[test]
fn the_room_of_a_guest_that_has_arrived_stays_taken_until_it_is_measured() {
    let own = Peer { host: HostId(0), boot: 1, rejoins: 0, address: ([10, 0, 0, 1], 7246).into() };
    let (name, keys, known) = ("b".to_owned(), Keys::new(&[7; 32], None), [].into());
    let mut node = Node::new(at(0), Setup { own, name, keys, known, window_s: 300.0, seed: [1; 32] });
    let empty = HostSnapshot { cores: Some(64.0), memory: host().memory, ..HostSnapshot::default() };
    node.observe(at(10), empty.clone());
    assert_eq!(node.promise(at(10), reserve(1, 500, true)), Answer::Promised(id(1)));
    let guest = GuestId([1; 16]);
    node.end_incoming(at(11), id(1), Some(guest));
    node.promise(at(11), Question::Release(id(1)));
    node.observe(at(11), empty.clone());
    assert_eq!(node.promise(at(11), reserve(2, 500, true)), Answer::Refused(id(2), NO_MEMORY.to_owned()));

    let arrived = GuestSnapshot {
        id: guest,
        name: "1".to_owned(),
        memory_mib: 500,
        used_mib: None,
        disks_mib: 0,
        rules: Constraints::default(),
        run_s: 0.0,
        wait_s: 0.0,
        moved_by_other: false,
    };
    node.observe(at(12), HostSnapshot { guests: vec![arrived], ..empty });
    assert_eq!(node.summary().memory, host().memory, "from now on the measurement counts it");
}

#[test]
fn a_pool_of_huge_pages_is_no_room_for_ordinary_memory() {
    let host = Summary { normal_pages_mib: Some(100), ..host() };
    for (used_mib, fits) in [(None, false), (Some(101), false), (Some(30), true)] {
        let needs = Needs { must: true, ..Needs::new_guest(Guest { used_mib, ..Guest::new("g", 1.0, 500) }) };
        let answer = Promises::new(at(0)).answer(at(10), Question::Reserve(id(1), needs), &host);
        assert_eq!(answer == Answer::Promised(id(1)), fits, "{answer:?}");
    }
    let mut promises = Promises::new(at(0));
    let answers = [1, 2].map(|count| promises.answer(at(10), reserve(count, 60, false), &host));
    assert!(matches!(answers, [Answer::Promised(_), Answer::Refused(..)]), "{answers:?}");
}

#[derive(Clone, Debug)]
enum Event {
    Reserve(u32, u64, bool),
    Coming(u32),
    Arrive(u32),
    Release(u32),
    Wait(u64),
}

fn events() -> impl Strategy<Value = Vec<Event>> {
    let event = prop_oneof![
        4 => (0..8u32, 1..500u64, any::<bool>()).prop_map(|(id, mib, copy)| Event::Reserve(id, mib, copy)),
        1 => (0..8u32).prop_map(Event::Coming),
        2 => (0..8u32).prop_map(Event::Arrive),
        1 => (0..8u32).prop_map(Event::Release),
        2 => (0..12u64).prop_map(Event::Wait),
    ];
    proptest::collection::vec(event, 0..60)
}

proptest! {
    #[test]
    fn what_runs_comes_and_is_promised_fits_together(events in events()) {
        let (mut host, mut promises, mut now) = (host(), Promises::new(at(0)), 10);
        for event in events {
            match event {
                Event::Reserve(count, mib, copy) => {
                    promises.answer(at(now), reserve(count, mib, copy), &host);
                }
                Event::Coming(count) => drop(promises.mark_incoming(id(count)).cloned()),
                Event::Arrive(count) => {
                    if let Some(promise) = promises.end(id(count)) {
                        host.add_guest(&promise.needs.guest);
                    }
                }
                Event::Release(count) => {
                    promises.answer(at(now), Question::Release(id(count)), &host);
                }
                Event::Wait(s) => now += s,
            }
            let memory = promises.with(&host).memory.unwrap();
            prop_assert!(memory.free_mib * 10 >= TOTAL_MIB, "{memory:?}");
        }
    }
}
