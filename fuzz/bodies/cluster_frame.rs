//! A decrypted cluster frame is rejected or round-trips, and no message makes the receiving host panic.

use trimtab_base::units::MonoNs;
use trimtab_cluster::peer::{HostId, Peer};
use trimtab_cluster::peers::Peers;
use trimtab_cluster::plan::{self, Constraints, Guest, Host};
use trimtab_cluster::promise::Promises;
use trimtab_cluster::settle::Side;
use trimtab_cluster::wire::{Frame, Message};

const MINUTE: MonoNs = MonoNs(60_000_000_000);

pub(crate) fn run(bytes: &[u8]) {
    let Some(frame) = Frame::decode(bytes) else { return };
    let written = frame.encode();
    assert_eq!(Frame::decode(&written).map(|again| again.encode()), Some(written));
    let guest = |n: u8| Guest {
        name: n.to_string(),
        cores: 3.0,
        memory_mib: 1 << 10,
        used_mib: None,
        disks_mib: 0,
        rules: Constraints::default(),
        hold: None,
    };
    let full = Host::new("full".to_owned(), Some(8.0), Some(64 << 10), (0..4).map(guest).collect());
    match frame.message {
        Message::Summary(summary) => {
            let plan = plan::whole(vec![full, Host { summary, guests: Vec::new() }], 0);
            assert_eq!(plan.moves.len() + plan.rejected.len(), 4);
        }
        Message::Ask(question) => {
            let mut promises = Promises::new(MonoNs(0));
            promises.answer(MINUTE, question.clone(), &full.summary);
            promises.answer(MINUTE, question, &full.summary);
        }
        message @ (Message::Join(..) | Message::Peers(_)) => {
            let address = ([192, 0, 2, 1], 4160).into();
            let peer = |host| Peer { host: HostId(host), boot: 1, rejoins: 0, address };
            let mut peers = Peers::new(peer(1), [0; 32]);
            peers.meet(MonoNs(0), peer(2));
            match message {
                Message::Join(new, _) => peers.meet(MonoNs(0), new),
                Message::Peers(packet) => peers.on_packet(MonoNs(0), &packet),
                _ => {}
            }
            peers.tick(MINUTE);
        }
        Message::Instance(_, copy) => {
            for end in [Side::Source, Side::Target] {
                copy.settle(end, &copy, &copy);
            }
        }
        Message::Answer(_)
        | Message::Order(_)
        | Message::Notices(_)
        | Message::Guests(..)
        | Message::Inspect(..)
        | Message::Job(_)
        | Message::Inspected(_) => {}
    }
}
