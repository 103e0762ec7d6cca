//! Frames as released versions have sent them (`tests/released/COMMIT/frames.txt`): today's code reads them, and sends what they read.
//!
//! If one of these tests fails, mend the code. The frames are what hosts that have not been upgraded send and expect.
#![expect(clippy::unwrap_used, reason = "a step that fails fails the test")]

mod late;

use trimtab_base::topology::CpuGroups;
use trimtab_base::units::{GuestId, MonoNs, UnixMs};
use trimtab_cluster::board::{Notice, Posting};
use trimtab_cluster::health::{self, HealthNotice};
use trimtab_cluster::peer::{HostId, Peer};
use trimtab_cluster::peers::{self, Peers};
use trimtab_cluster::plan::{Constraints, Guest, Hold};
use trimtab_cluster::power::{self, Call, PowerNotice, Size, Sleeper};
use trimtab_cluster::promise::{Answer, MoveId, Needs, Question};
use trimtab_cluster::room::{Cpu, Memory};
use trimtab_cluster::settle::{Instance, State};
use trimtab_cluster::summary::{Admission, Label, Summary};
use trimtab_cluster::version::Version;
use trimtab_cluster::wire::{Frame, Keys, Message, Wire};

const RELEASES: [(&str, &str); 3] = [
    ("6851d0d", include_str!("../../../tests/released/6851d0d/frames.txt")),
    ("c00ea48", include_str!("../../../tests/released/c00ea48/frames.txt")),
    ("6dec2fdc", include_str!("../../../tests/released/6dec2fdc/frames.txt")),
];
const KEY: [u8; 32] = [1; 32];
const NONCE: [u8; 24] = [7; 24];
/// Length of the authentication tag that ends a sealed frame.
const TAG: usize = 16;
const SENDER: HostId = HostId(1);
const RECEIVER: HostId = HostId(300);
const ID: MoveId = MoveId { host: SENDER, boot: 2, count: 9 };

/// One line of a release's file.
struct Released {
    commit: &'static str,
    name: &'static str,
    plain: Vec<u8>,
    sealed: Vec<u8>,
}

fn all() -> Vec<Released> {
    let bytes = |hex: &str| {
        (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap()).collect()
    };
    let mut all = Vec::new();
    for (commit, text) in RELEASES {
        for line in text.lines().filter(|line| !line.starts_with('#')) {
            let [name, plain, sealed] = Vec::from_iter(line.split(' ')).try_into().unwrap();
            all.push(Released { commit, name, plain: bytes(plain), sealed: bytes(sealed) });
        }
    }
    assert_eq!(all.len(), 18 + 25 + 33, "a released frame is gone");
    all
}

impl Released {
    /// What its sender meant. Fields that the sender did not have are empty.
    fn meaning(&self) -> Frame {
        let instance = |state| {
            let instance = Instance { id: ID, domain: 4, state, busy: true, defined: false };
            Message::Instance(GuestId([7; 16]), instance)
        };
        let message = match self.name {
            "join" if self.commit == "6851d0d" => Message::Join(receiver(), String::new()),
            "join" => Message::Join(receiver(), "b".to_owned()),
            "peers" => Message::Peers(vec![1, 2, 3]),
            "swim-ping" => Message::Peers(ping()),
            "reserve-copy" => Message::Ask(Question::Reserve(ID, Needs { copy: true, ..needs() })),
            "reserve-must" => Message::Ask(Question::Reserve(ID, Needs { must: true, ..needs() })),
            "release" => Message::Ask(Question::Release(ID)),
            "make-room" => {
                let keep_free = Some(Box::new((HostId(5), guest(None))));
                Message::Ask(Question::MakeRoom(
                    ID,
                    Needs { keep_free, shortage_expected: true, ..needs() },
                    true,
                ))
            }
            "promised" => Message::Answer(Answer::Promised(ID)),
            "refused" => Message::Answer(Answer::Refused(ID, "no room".to_owned())),
            "released" => Message::Answer(Answer::Released(ID)),
            "room" => Message::Answer(Answer::Room(ID, 700)),
            "blocked" => {
                let guests = [Hold::MovedByOther, Hold::Rests, Hold::New].map(Some).map(guest);
                Message::Answer(Answer::Blocked(ID, guests.into()))
            }
            "instance-absent" => instance(State::Absent),
            "instance-incoming" => instance(State::Incoming),
            "instance-held" => instance(State::Held),
            "instance-running" => instance(State::Running),
            "order" => Message::Order(b"\"room\"".into()),
            "guests" => Message::Guests(vec!["g".to_owned(), "h".to_owned()], 3),
            "notices" => Message::Notices(notices()),
            name => late::message(name).unwrap_or_else(|| Message::Summary(summary(name))),
        };
        Frame { from: SENDER, boot: 2, count: 3, to: (self.name == "swim-ping").then_some(RECEIVER), message }
    }
}

fn receiver() -> Peer {
    Peer { host: RECEIVER, boot: 2, rejoins: 1, address: "192.0.2.1:4160".parse().unwrap() }
}

fn guest(hold: Option<Hold>) -> Guest {
    let (apart, together) = (Some("db".to_owned()), Some("web".to_owned()));
    let rules =
        Constraints { only: vec!["b".to_owned()], apart, together, stay: true, ..Constraints::default() };
    Guest { rules, hold, ..Guest::new("g", 1.5, 512) }
}

fn needs() -> Needs {
    Needs { copy: false, must: false, expected_s: 4.5, ..Needs::new_guest(guest(None)) }
}

fn summary(name: &str) -> Summary {
    let plain = Summary {
        name: "node17".to_owned(),
        cpu: Some(Cpu { cores: 32.0, wanted: 20.5, waiting: 0.25 }),
        memory: Some(Memory { total_mib: 131_072, free_mib: 65_536 }),
        cpu_model: 7,
        labels: [Label::apart("db")].into(),
        ..Summary::default()
    };
    let with = |groups| Summary {
        cpu_groups: Some(groups),
        used_mib: Some(900),
        excess_mib: 80,
        overcommit_percent: 150,
        ..plain.clone()
    };
    match name {
        "summary" => plain,
        "summary-evacuating" => {
            Summary { admission: Admission::Evacuating, more_labels: true, next_key: Some(5), ..plain }
        }
        "summary-cordoned" => Summary { admission: Admission::Cordoned, ..plain },
        "summary-inspects" => {
            Summary { version: Some(Version(0, 2, 0)), inspects: true, copy_mib_per_s: Some(900), ..plain }
        }
        "summary-cgroup-v1" => with(CpuGroups::V1),
        "summary-cgroup-v2" => with(CpuGroups::V2),
        "summary-cgroup-none" => with(CpuGroups::None),
        _ => panic!("nothing says what the frame {name} means"),
    }
}

/// Notices with every stage of health and of power.
fn notices() -> Vec<Posting> {
    let size = Size { cores: 8.0, memory_mib: 4096.0 };
    let (macs, since) = (vec![[2, 0, 0, 0, 0, 1]], UnixMs(1_766_000_000_000));
    let stages = [
        (health::Stage::Open, power::Stage::On),
        (health::Stage::Cordoned, power::Stage::Willing(6)),
        (health::Stage::Queued, power::Stage::Leaving),
        (
            health::Stage::Emptying,
            power::Stage::Off(Sleeper { name: "c".to_owned(), macs, size, since, is_test: true }),
        ),
        (health::Stage::Emptied, power::Stage::Starting),
        (health::Stage::Open, power::Stage::Woken),
    ];
    let posting = |((health, power), n): (_, u64)| {
        let call = Call { size, by_admin: n == 0, has_command: n == 1, has_failed: n == 2 };
        let notice = Notice {
            reason: Some("a fan".to_owned()),
            health: HealthNotice { stage: health, recent: [11].into() },
            power: PowerNotice { stage: power, takes_part: true, calls: [(HostId(9), call)].into() },
        };
        Posting { host: HostId(n), version: (2, 3), notice }
    };
    stages.into_iter().zip(0..).map(posting).collect()
}

/// The first packet of the membership protocol after two hosts have met. Its format is that of the crate foca, whose upgrade may
/// change it.
fn ping() -> Vec<u8> {
    let own = Peer { host: SENDER, boot: 2, rejoins: 0, address: "192.0.2.2:4160".parse().unwrap() };
    let mut peers = Peers::new(own, [1; 32]);
    peers.meet(MonoNs(0), receiver());
    while peers.next_event().is_some() {}
    let sent = |tenths: u64| {
        peers.tick(MonoNs(tenths * 100_000_000));
        std::iter::from_fn(|| peers.next_event()).find_map(|event| match event {
            peers::Event::Send(_, packet) => Some(packet),
            _ => None,
        })
    };
    (1..100).find_map(sent).unwrap()
}

#[test]
fn frames_of_releases_are_read_as_they_were_meant() {
    for released in all() {
        let Released { commit, name, plain, sealed } = &released;
        assert_eq!(Frame::decode(plain.clone()), Some(released.meaning()), "{name} of {commit}");
        let opened = Wire::new(RECEIVER, 2, Keys::new(&KEY, None)).open(sealed);
        assert_eq!(opened, Ok(released.meaning()), "{name} of {commit}, sealed");
    }
}

/// A release reads the fields that it knows and skips the rest, so its bytes have to be the beginning of today's.
#[test]
fn releases_can_read_the_frames_of_today() {
    for released in all() {
        let Released { commit, name, plain, sealed } = &released;
        let frame = released.meaning();
        let today = frame.encode();
        assert_eq!(today.get(..plain.len()), Some(&plain[..]), "{name} of {commit}");
        let mut wire = Wire::new(SENDER, frame.boot, Keys::new(&KEY, None));
        let copies = (0..frame.count).map(|_| wire.seal(frame.to, frame.message.clone(), NONCE));
        let today_sealed = copies.last().unwrap();
        // The cipher is a stream: more fields change only the tag.
        let same = sealed.len() - if today == *plain { 0 } else { TAG };
        assert_eq!(today_sealed[..same], sealed[..same], "{name} of {commit}, sealed");
    }
}
