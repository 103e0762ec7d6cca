//! The node's side of the network: joining, peer discovery, encryption, and the gossip of summaries and notices.

use crate::board::Board;
use crate::link::LinkCommand;
use crate::outsider::{Outsider, Outsiders};
use crate::peer::{HostId, Peer};
use crate::peers::{self, Peers};
use crate::plan::MovePlan;
use crate::promise::{Answer, MoveId};
use crate::summary::{PeerSummaries, Summary};
use crate::wire::{Dropped, Frame, Keys, Message, Wire};
use core::net::SocketAddr;
use rand::rngs::StdRng;
use rand::seq::IteratorRandom;
use rand::{RngExt, SeedableRng};
use std::collections::{BTreeSet, VecDeque};
use trimtab_base::job::{Heard, Letter, Report};
use trimtab_base::units::MonoNs;

/// Interval between summaries, unless a large change triggers one early.
const GOSSIP_EVERY_S: u64 = 5;
/// How long the previous key is still accepted after a rotation.
const FORMER_KEY_S: u64 = 600;
/// Number of random peers that receive each summary.
const FANOUT: usize = 16;
/// Number of known addresses that a host without peers contacts per round.
const DISCOVERY_FANOUT: usize = 3;
/// Maximum number of peer addresses remembered; plenty for finding the cluster again.
const MAX_KNOWN_ADDRESSES: usize = 64;

/// Something the daemon needs to know about.
#[derive(Clone, Debug, PartialEq)]
pub enum Event {
    /// A peer has joined.
    Up(Peer),
    /// A peer has left or was declared dead.
    Down(Peer),
    /// A host of another version has introduced itself.
    Outsider(Outsider),
    /// A new plan for the local guests.
    Plan(MovePlan),
    /// The next key is now in use.
    KeyChanged,
    /// A peer has reported on a job.
    Job(Heard),
}

/// The arguments of `Node::new`.
pub struct Setup {
    /// This daemon's identity.
    pub own: Peer,
    /// The host's name.
    pub name: String,
    /// The cluster's keys.
    pub keys: Keys,
    /// Addresses at which peers were seen before.
    pub known: BTreeSet<SocketAddr>,
    /// Length of the window over which load is averaged.
    pub window_s: f64,
    /// Must be fresh OS randomness at every start, because nonces derive from it.
    pub seed: [u8; 32],
}

/// What a host has heard of the others, and what it has to send.
pub(super) struct Gossip {
    pub(super) peers: Peers,
    pub(super) wire: Wire,
    pub(super) known: BTreeSet<SocketAddr>,
    pub(super) summaries: PeerSummaries,
    pub(super) outsiders: Outsiders,
    pub(super) board: Board,
    /// The local summary as it was last sent.
    pub(super) announced: Summary,
    /// When the previous key stops being accepted.
    former_key_until: Option<MonoNs>,
    last_gossip: MonoNs,
    next_gossip: MonoNs,
    pub(super) random: StdRng,
    pub(super) events: VecDeque<Event>,
    pub(super) outbox: Vec<LinkCommand>,
}

impl Gossip {
    pub(super) fn new(now: MonoNs, setup: Setup, announced: Summary) -> Self {
        let mut random = StdRng::from_seed(setup.seed);
        Self {
            peers: Peers::new(setup.own, random.random()),
            wire: Wire::new(setup.own.host, setup.own.boot, setup.keys),
            known: setup.known,
            summaries: PeerSummaries::default(),
            outsiders: Outsiders::default(),
            board: Board::new(setup.own.host, setup.own.boot),
            announced,
            former_key_until: None,
            last_gossip: now,
            next_gossip: now,
            random,
            events: VecDeque::new(),
            outbox: Vec::new(),
        }
    }

    /// All live peers, each with its latest summary.
    pub(super) fn members(&self) -> impl Iterator<Item = (&Peer, Option<&Summary>)> {
        self.peers.alive().map(|peer| (peer, self.summaries.last(peer.host)))
    }

    pub(super) fn next_timeout(&self) -> MonoNs {
        self.peers.next_timeout().map_or(self.next_gossip, |peers| peers.min(self.next_gossip))
    }

    /// Runs the probes and the gossip that are due.
    pub(super) fn tick(&mut self, now: MonoNs, summary: &Summary) {
        self.peers.tick(now);
        self.drain_membership();
        if self.former_key_until.is_some_and(|until| until <= now) {
            self.former_key_until = None;
            self.wire.keys.forget_former();
        }
        if now >= self.next_gossip {
            self.last_gossip = now;
            self.next_gossip = later(now, GOSSIP_EVERY_S);
            self.outsiders.expire(now);
            self.send_round(summary);
        }
    }

    pub(super) fn set_keys(&mut self, keys: Keys) {
        (self.wire.keys, self.former_key_until) = (keys, None);
        self.send_soon();
    }

    pub(super) fn on_join_answer(&mut self, now: MonoNs, bytes: &[u8]) -> Result<Peer, String> {
        match self.open(now, bytes).map_err(|why| format!("its answer {why}"))?.message {
            Message::Join(peer, _) => {
                self.peers.meet(now, peer);
                self.drain_membership();
                Ok(peer)
            }
            Message::Answer(Answer::Refused(_, why)) => Err(why),
            _ => Err("it answers something else".to_owned()),
        }
    }

    pub(super) fn open(&mut self, now: MonoNs, bytes: &[u8]) -> Result<Frame, Dropped> {
        let opened = self.wire.open(bytes);
        if let Err(Dropped::Version(version, Some((peer, name)))) = &opened {
            self.summaries.forget(peer.host);
            self.events.extend(self.outsiders.add(now, *peer, name.clone(), *version).map(Event::Outsider));
            self.remember_address(peer.address);
        }
        let frame = opened?;
        self.outsiders.remove(frame.from);
        self.check_key_switch(now);
        Ok(frame)
    }

    /// After a key switch, starts the old key's grace period and notifies the daemon.
    pub(super) fn check_key_switch(&mut self, now: MonoNs) {
        if self.wire.keys.has_former() && self.former_key_until.is_none() {
            self.former_key_until = Some(later(now, FORMER_KEY_S));
            self.events.push_back(Event::KeyChanged);
        }
    }

    pub(super) fn seal(&mut self, to: Option<HostId>, message: Message) -> Vec<u8> {
        let nonce = self.random.random();
        self.wire.seal(to, message, nonce)
    }

    pub(super) fn seal_request(&mut self, host: HostId, question: Message) -> Option<(SocketAddr, Vec<u8>)> {
        let address = self.peers.find(host)?.address;
        Some((address, self.seal(Some(host), question)))
    }

    pub(super) fn peers_without_next_key(&self) -> Vec<String> {
        let own = self.wire.keys.next_fingerprint();
        let lacks = |summary: Option<&Summary>| summary.is_none_or(|summary| summary.next_key != own);
        let name = |(peer, summary): (&Peer, Option<&Summary>)| {
            summary.map_or_else(|| peer.address.to_string(), |summary| summary.name.clone())
        };
        let off = self.board.sleepers().map(|(_, host)| format!("{} (off)", host.name));
        let outsiders = self.outsiders.all().map(|(_, host)| format!("{} (another version)", host.name));
        self.members().filter(|(_, summary)| lacks(*summary)).map(name).chain(off).chain(outsiders).collect()
    }

    /// Answers a join request. Migration addresses hosts by name, so a duplicate name is refused.
    pub(super) fn on_join_request(&mut self, now: MonoNs, peer: Peer, name: &str, own: &Summary) -> Message {
        if let Some(same) = self.member_named(name, own).filter(|same| same.host != peer.host) {
            let why = format!(
                "there is a host {name} already, at {}: one of them needs another name",
                same.address
            );
            let id = MoveId { host: peer.host, boot: peer.boot, count: 0 };
            return Message::Answer(Answer::Refused(id, why));
        }
        self.peers.meet(now, peer);
        self.drain_membership();
        self.hello(own)
    }

    /// The live member, possibly this host, with this name.
    fn member_named(&self, name: &str, own: &Summary) -> Option<Peer> {
        let is_called = |peer: &&Peer| self.summaries.last(peer.host).is_some_and(|host| host.name == name);
        if own.name == name { Some(*self.peers.own()) } else { self.peers.alive().find(is_called).copied() }
    }

    pub(super) fn hello(&self, summary: &Summary) -> Message {
        Message::Join(*self.peers.own(), summary.truncated().name)
    }

    /// Turns pending membership events into frames and node events.
    pub(super) fn drain_membership(&mut self) {
        while let Some(event) = self.peers.next_event() {
            match event {
                peers::Event::Send(to, packet) => {
                    let frame = self.seal(Some(to.host), Message::Peers(packet));
                    self.outbox.push(LinkCommand::Send(to.address, frame));
                }
                peers::Event::Up(peer) => {
                    self.remember_address(peer.address);
                    // A new peer needs this host's summary soon.
                    self.send_soon();
                    self.events.push_back(Event::Up(peer));
                }
                peers::Event::Down(peer) => {
                    self.summaries.forget(peer.host);
                    self.events.push_back(Event::Down(peer));
                }
            }
        }
    }

    /// Remembers a peer's address, evicting a random one if the set is full.
    fn remember_address(&mut self, address: SocketAddr) {
        self.known.insert(address);
        if self.known.len() > MAX_KNOWN_ADDRESSES {
            let any = self.known.iter().copied().choose(&mut self.random);
            any.map(|place| self.known.remove(&place));
        }
    }

    pub(super) fn send_soon(&mut self) {
        self.next_gossip = self.next_gossip.min(later(self.last_gossip, 1));
    }

    /// Sends the summary to some peers, and a join message to known addresses that have no live member. The latter heals
    /// partitions.
    fn send_round(&mut self, summary: &Summary) {
        let own = *self.peers.own();
        let members = self.peers.alive().map(|peer| peer.address).sample(&mut self.random, FANOUT);
        let missed = |address: &SocketAddr| {
            *address != own.address && !self.peers.alive().any(|peer| peer.address == *address)
        };
        let places = if members.is_empty() { DISCOVERY_FANOUT } else { 1 };
        let known = self.known.iter().copied().sample(&mut self.random, places);
        let places: Vec<_> = known.into_iter().filter(missed).collect();
        if members.is_empty() {
            self.send_soon();
        } else {
            let notices = self.board.next_round(&mut self.random);
            if !notices.is_empty() {
                // A host that has just been woken needs to hear by whom.
                let called = self.board.own().power.calls.keys().filter_map(|host| self.peers.find(*host));
                let called = called.map(|peer| peer.address).filter(|address| !members.contains(address));
                let to = called.chain(members.iter().copied()).collect();
                self.send_to_all(to, Message::Notices(notices));
            }
            self.announced = summary.clone();
            self.send_to_all(members, Message::Summary(summary.truncated()));
        }
        let hello = self.hello(summary);
        self.send_to_all(places, hello);
    }

    pub(super) fn send_summary_to(&mut self, host: HostId, summary: &Summary) {
        let address = self.peers.find(host).map(|peer| peer.address);
        self.send_to_all(Vec::from_iter(address), Message::Summary(summary.truncated()));
    }

    pub(super) fn send_letter(&mut self, Letter { to, is_announced, report }: Letter) {
        let at_random = if is_announced { FANOUT } else { 0 };
        let (named, others): (Vec<&Peer>, Vec<&Peer>) =
            self.peers.alive().partition(|peer| to.contains(&peer.host));
        let others = others.into_iter().sample(&mut self.random, at_random);
        let addresses = named.into_iter().chain(others).map(|peer| peer.address).collect();
        self.send_to_all(addresses, Message::Job(report));
    }

    pub(super) fn on_report(&mut self, from: HostId, report: Report) {
        let name = self.summaries.last(from).map_or_else(|| format!("host {from}"), |it| it.name.clone());
        let counts_on_us = report.hosts.contains(&self.peers.own().host);
        self.events.push_back(Event::Job(Heard { from, name, counts_on_us, report }));
    }

    fn send_to_all(&mut self, to: Vec<SocketAddr>, message: Message) {
        if !to.is_empty() {
            let frame = self.seal(None, message);
            self.outbox.extend(to.into_iter().map(|address| LinkCommand::Send(address, frame.clone())));
        }
    }
}

pub(super) fn later(now: MonoNs, seconds: u64) -> MonoNs {
    now.after_ms(seconds * 1000)
}
