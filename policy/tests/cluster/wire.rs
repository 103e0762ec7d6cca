//! Frames: who can read them, how often, and what becomes of those of other versions.

use core::net::SocketAddr;
use proptest::prelude::*;
use trimtab_base::units::{GuestId, MonoNs};
use trimtab_cluster::node::{Dispatch, Event, Node, Setup};
use trimtab_cluster::own::{GuestSnapshot, HostSnapshot};
use trimtab_cluster::peer::{HostId, Peer};
use trimtab_cluster::plan::Constraints;
use trimtab_cluster::protocol::{OtherVersion, VERSION};
use trimtab_cluster::room::{Cpu, Memory};
use trimtab_cluster::summary::{Admission, Label, Summary};
use trimtab_cluster::wire::{Dropped, Frame, Keys, MAX_FRAME, Message, Wire};

const OLD: [u8; 32] = [1; 32];
const NEW: [u8; 32] = [2; 32];

fn wire(host: u64, keys: Keys) -> Wire {
    Wire::new(HostId(host), 1, keys)
}

fn summary() -> Message {
    Message::Summary(Summary {
        name: "node17".to_owned(),
        cpu: Some(Cpu { cores: 32.0, wanted: 20.5, waiting: 0.25 }),
        memory: Some(Memory { total_mib: 131_072, free_mib: 65_536 }),
        admission: Admission::Open,
        cpu_model: 7,
        labels: [Label::apart("db")].into(),
        ..Summary::default()
    })
}

#[test]
fn a_frame_is_read_once_by_whom_it_is_for() {
    let (mut a, mut b, mut c) =
        (wire(1, Keys::new(&OLD, None)), wire(2, Keys::new(&OLD, None)), wire(3, Keys::new(&OLD, None)));
    let to_all = a.seal(None, summary(), [1; 24]);
    assert_eq!(b.open(&to_all).map(|frame| (frame.from, frame.message)), Ok((HostId(1), summary())));
    assert!(c.open(&to_all).is_ok());
    assert_eq!(b.open(&to_all), Err(Dropped::Replayed));
    assert_eq!(a.open(&to_all), Err(Dropped::Misdirected), "somebody turned it around");
    let to_b = a.seal(Some(HostId(2)), summary(), [2; 24]);
    assert_eq!(c.open(&to_b), Err(Dropped::Misdirected));
    assert!(b.open(&to_b).is_ok());
    let mut stranger = wire(4, Keys::new(&NEW, None));
    assert_eq!(b.open(&stranger.seal(None, summary(), [3; 24])), Err(Dropped::Forged));
    for at in 0..to_b.len() {
        let mut damaged = to_b.clone();
        damaged[at] ^= 1;
        assert_eq!(b.open(&damaged), Err(Dropped::Forged), "byte {at}");
        assert_eq!(b.open(&to_b[..at]), Err(Dropped::Forged));
    }
}

#[test]
fn a_change_of_keys_cuts_nobody_off() {
    let mut changed = Keys::new(&OLD, Some(&NEW));
    changed.change();
    let stages = [Keys::new(&OLD, None), Keys::new(&OLD, Some(&NEW)), changed, Keys::new(&NEW, None)];
    // Hosts are at most one stage apart.
    for pair in stages.windows(2) {
        let (mut a, mut b) = (wire(1, pair[0].clone()), wire(2, pair[1].clone()));
        assert!(b.open(&a.seal(None, summary(), [1; 24])).is_ok());
        assert!(a.open(&b.seal(None, summary(), [2; 24])).is_ok());
    }
    let (mut first, mut last) = (wire(1, stages[0].clone()), wire(2, stages[3].clone()));
    assert_eq!(last.open(&first.seal(None, summary(), [1; 24])), Err(Dropped::Forged));
}

fn host(number: u64) -> Node {
    let own =
        Peer { host: HostId(number), boot: 1, rejoins: 0, address: ([10, 0, 0, number as u8], 1).into() };
    let keys = Keys::new(&OLD, Some(&NEW));
    let seed = [number as u8; 32];
    let setup = Setup { own, name: format!("h{number}"), keys, known: [].into(), window_s: 60.0, seed };
    Node::new(MonoNs(0), setup)
}

fn at(s: u64) -> MonoNs {
    MonoNs(s * 1_000_000_000)
}

#[test]
fn a_host_tells_who_runs_there_as_far_as_a_frame_goes() {
    let (mut a, mut b) = (host(1), host(2));
    let guest = |n: u8| GuestSnapshot {
        id: GuestId([n; 16]),
        name: "n".repeat(240),
        memory_mib: 1,
        used_mib: None,
        disks_mib: 0,
        rules: Constraints::default(),
        run_s: 0.0,
        wait_s: 0.0,
        moved_by_other: false,
    };
    b.observe(at(1), HostSnapshot { guests: (0..100).map(guest).collect(), ..HostSnapshot::default() });
    let Ok(Dispatch::Reply(answer)) = b.on_request(at(1), &a.join_request()) else { panic!("not answered") };
    a.on_join_answer(at(1), &answer).unwrap();
    let (_, question) = a.seal_request(HostId(2), Message::Guests(Vec::new(), 0)).unwrap();
    let Ok(Dispatch::Reply(answer)) = b.on_request(at(2), &question) else { panic!("not answered") };
    assert!(answer.len() <= MAX_FRAME, "{} bytes", answer.len());
    let Ok(Message::Guests(names, more)) = a.on_answer(at(2), &answer) else { panic!("another answer") };
    assert!(names.len() > 40 && names.len() + more as usize == 100, "{} and {more}", names.len());
}

#[test]
fn the_next_key_is_used_as_soon_as_it_is_heard() {
    let changes = |node: &mut Node| {
        std::iter::from_fn(|| node.next_event()).filter(|it| *it == Event::KeyChanged).count()
    };
    let (mut a, mut b, mut old) = (host(1), host(2), wire(3, Keys::new(&OLD, None)));
    let mut new = wire(4, Keys::new(&NEW, None));
    let question = a.join_request();
    assert!(b.on_request(at(1), &question).is_ok());
    a.change_key(at(2));
    assert_eq!((changes(&mut a), changes(&mut b)), (1, 0));
    let question = a.join_request();
    let Ok(Dispatch::Reply(answer)) = b.on_request(at(3), &question) else { panic!("not answered") };
    assert_eq!(changes(&mut b), 1);
    assert!(new.open(&b.join_request()).is_ok(), "sealed with the next key");
    assert_eq!(a.on_join_answer(at(3), &answer).unwrap().host, HostId(2));
    // Hosts that have not got the new key yet have ten minutes.
    b.tick(at(602));
    assert!(b.on_frame(at(602), &old.seal(None, summary(), [5; 24])).is_ok());
    b.tick(at(603));
    assert_eq!(b.on_frame(at(603), &old.seal(None, summary(), [6; 24])), Err(Dropped::Forged));
    assert_eq!(changes(&mut b), 0);
}

#[test]
fn only_so_many_places_are_remembered() {
    let own = |number: u64| {
        let address = SocketAddr::from(([10, 0, (number >> 8) as u8, number as u8], 1));
        Peer { host: HostId(number), boot: 1, rejoins: 0, address }
    };
    let setup = Setup {
        own: own(0),
        name: String::new(),
        keys: Keys::new(&OLD, None),
        known: [].into(),
        window_s: 60.0,
        seed: [0; 32],
    };
    let mut node = Node::new(MonoNs(0), setup);
    for number in 1..=300 {
        let join = wire(number, Keys::new(&OLD, None)).seal(
            None,
            Message::Join(own(number), String::new()),
            [1; 24],
        );
        assert_eq!(node.on_frame(MonoNs(number), &join), Ok(()));
    }
    assert_eq!((node.peers().count(), node.known().len()), (300, 64));
}

fn bytes(hex: &str) -> Vec<u8> {
    (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).expect("hex")).collect()
}

/// A `Join` as releases 0.1.0 to 0.3.0 write it: from host 300, called "b", in its boot 2.
const OLD_JOIN: &str = "ac0202030000ac02020100c0000201c0200162";

#[test]
fn a_frame_that_a_release_has_encrypted_is_of_another_version_and_no_forgery() {
    let sealed = "010707070707070707070707070707070707070707070707079c2e8be8bcc9497609743a75707fc97dc8d8de5598c3a941f9";
    assert_eq!(host(2).on_frame(at(1), &bytes(sealed)), Err(Dropped::Version(OtherVersion(1), None)));
}

#[test]
fn a_host_of_any_other_version_is_named_and_takes_no_part() {
    for version in (0..=u8::MAX).filter(|it| *it != VERSION) {
        let (mut node, keys) = (host(2), Keys::new(&OLD, None));
        let join = keys.encrypt(version, &bytes(OLD_JOIN), [1; 24]);
        let Ok(Dispatch::Reply(answer)) = node.on_request(at(1), &join) else { panic!("not answered") };
        let order =
            Frame { from: HostId(300), boot: 2, count: 4, to: None, message: Message::Order(vec![1]) };
        let refused = node.on_request(at(1), &keys.encrypt(version, &order.encode(), [2; 24]));
        assert_eq!((answer[0], refused), (VERSION, Err(Dropped::Version(OtherVersion(version), None))));
        assert_eq!((outsiders(&node), node.peers().count()), (vec!["b"], 0));
        assert_eq!(node.peers_without_next_key(), ["b (another version)"]);
        node.tick(at(610));
        assert!(outsiders(&node).is_empty(), "it has not been heard for ten minutes");
    }
}

fn outsiders(node: &Node) -> Vec<&str> {
    node.outsiders().map(|(_, host)| host.name.as_str()).collect()
}

#[test]
fn a_replay_does_not_make_an_upgraded_host_old_again() {
    let (mut node, keys) = (host(2), Keys::new(&OLD, None));
    let old = keys.encrypt(1, &bytes(OLD_JOIN), [1; 24]);
    assert!(node.on_frame(at(1), &old).is_err() && outsiders(&node) == ["b"]);
    node.on_frame(at(2), &Wire::new(HostId(300), 3, keys).seal(None, summary(), [2; 24])).unwrap();
    assert!(node.on_frame(at(3), &old).is_err() && outsiders(&node).is_empty());
}

proptest! {
    #[test]
    fn no_bytes_make_the_decoder_panic(bytes in proptest::collection::vec(any::<u8>(), 0..300)) {
        let _ = Frame::decode(&bytes);
    }
}
