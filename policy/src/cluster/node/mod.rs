//! The cluster state machine of one host: membership, gossip, promises and planning.
//!
//! The daemon feeds it frames, snapshots and the time, calls [`Node::tick`] at [`Node::next_timeout`], and then drains
//! [`Node::take_outbox`] and [`Node::next_event`]. Nothing here blocks.

mod gossip;
mod planning;
mod power;

use super::board::Board;
use super::link::LinkCommand;
use super::migration::History;
use super::own::{HostSnapshot, LocalHost};
use super::peer::{HostId, Peer};
use super::peers::Peers;
use super::plan::MovePlan;
use super::promise::{Answer, MoveId, Promise, Promises, Question};
use super::room_search::RoomSearch;
use super::safety::Request;
use super::settle::Instance;
use super::summary::{PeerSummaries, Summary, hash};
use super::wire::{Dropped, Frame, Keys, Message, Wire};
use crate::topology::CpuGroups;
use crate::units::{GuestId, MonoNs};
use core::net::SocketAddr;
use planning::BackOff;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// Interval between summaries, unless a large change triggers one early.
const GOSSIP_EVERY_S: u64 = 5;
/// Interval between plans.
const PLAN_EVERY_S: u64 = 10;
/// How long the previous key is still accepted after a rotation.
const FORMER_KEY_S: u64 = 600;

/// Something the daemon needs to know about.
#[derive(Clone, Debug, PartialEq)]
pub enum Event {
    /// A peer has joined.
    Up(Peer),
    /// A peer has left or was declared dead.
    Down(Peer),
    /// A new plan for the local guests.
    Plan(MovePlan),
    /// The next key is now in use.
    KeyChanged,
}

/// What the daemon has to do about an incoming request.
#[derive(Clone, Debug, PartialEq)]
pub enum Dispatch {
    /// Send this frame as the reply.
    Reply(Vec<u8>),
    /// Send this reply and abort the migration, because the target's daemon is stopping.
    Abort(Vec<u8>, MoveId),
    /// Reply with libvirt's state of this guest. The peer's own instance is included.
    Instance(HostId, GuestId, Instance),
    /// Forward this order to the local service, which will answer it.
    Order(HostId, Vec<u8>),
    /// Reply with the response to the peer's request of this number.
    Inspect(HostId, u64, Request),
}

/// The arguments of [`Node::new`].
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

/// One host's view of the cluster.
pub struct Node {
    peers: Peers,
    wire: Wire,
    known: BTreeSet<SocketAddr>,
    summaries: PeerSummaries,
    board: Board,
    own: LocalHost,
    promises: Promises,
    /// Requests to peers to make room for this host's evacuees.
    room_search: RoomSearch,
    /// The local summary, including promises.
    summary: Summary,
    announced: Summary,
    back_offs: BTreeMap<HostId, BackOff>,
    /// Past migrations to each peer.
    history: BTreeMap<HostId, History>,
    short_rounds: u32,
    moves: u32,
    /// Whether incoming migrations are accepted.
    accepts_migrations: bool,
    /// The boot number of each peer that has asked for a check. Its summary may not have come yet.
    inspecting: BTreeMap<HostId, u32>,
    /// When the previous key stops being accepted.
    former_key_until: Option<MonoNs>,
    last_gossip: MonoNs,
    next_gossip: MonoNs,
    next_plan: MonoNs,
    random: StdRng,
    events: VecDeque<Event>,
    outbox: Vec<LinkCommand>,
}

impl Node {
    /// Creates a node that has no peers yet.
    pub fn new(now: MonoNs, setup: Setup) -> Self {
        let mut random = StdRng::from_seed(setup.seed);
        let own = LocalHost::new(setup.name, setup.window_s);
        Self {
            peers: Peers::new(setup.own, random.random()),
            wire: Wire::new(setup.own.host, setup.own.boot, setup.keys),
            known: setup.known,
            summaries: PeerSummaries::default(),
            board: Board::new(setup.own.host, setup.own.boot),
            promises: Promises::new(now),
            room_search: RoomSearch::default(),
            summary: own.summary(),
            announced: own.summary(),
            own,
            back_offs: BTreeMap::new(),
            history: BTreeMap::new(),
            short_rounds: 0,
            moves: 0,
            accepts_migrations: true,
            inspecting: BTreeMap::new(),
            former_key_until: None,
            last_gossip: now,
            next_gossip: now,
            next_plan: later(now, PLAN_EVERY_S),
            random,
            events: VecDeque::new(),
            outbox: Vec::new(),
        }
    }

    /// This daemon's identity.
    pub fn own(&self) -> &Peer {
        self.peers.own()
    }

    /// All live peers, each with its latest summary.
    pub fn peers(&self) -> impl Iterator<Item = (&Peer, Option<&Summary>)> {
        self.peers.alive().map(|peer| (peer, self.summaries.last(peer.host)))
    }

    /// Up to 64 peer addresses, to be saved for the next start.
    pub fn known(&self) -> &BTreeSet<SocketAddr> {
        &self.known
    }

    /// This host as the others see it.
    pub fn summary(&self) -> &Summary {
        &self.summary
    }

    /// When [`Node::tick`] is next due.
    pub fn next_timeout(&self) -> MonoNs {
        let own = self.next_gossip.min(self.next_plan);
        self.peers.next_timeout().map_or(own, |peers| peers.min(own))
    }

    /// Drains the commands for trimtab-link. Requests among them have the number 0; pass their answers to [`Node::on_answer`].
    pub fn take_outbox(&mut self) -> Vec<LinkCommand> {
        std::mem::take(&mut self.outbox)
    }

    /// Pops the oldest pending event.
    pub fn next_event(&mut self) -> Option<Event> {
        self.events.pop_front()
    }

    /// Runs the probes, gossip and planning that are due.
    pub fn tick(&mut self, now: MonoNs) {
        self.peers.tick(now);
        self.drain_membership();
        if self.former_key_until.is_some_and(|until| until <= now) {
            self.former_key_until = None;
            self.wire.keys.forget_former();
        }
        if now >= self.next_gossip {
            self.last_gossip = now;
            self.next_gossip = later(now, GOSSIP_EVERY_S);
            self.gossip();
        }
        if now >= self.next_plan {
            self.next_plan = later(now, PLAN_EVERY_S);
            let plan = self.plan(now).with_obstacles(&self.own.guests());
            self.events.push_back(Event::Plan(plan));
        }
    }

    /// Handles a one-way frame.
    ///
    /// # Errors
    /// Why it was dropped.
    pub fn on_frame(&mut self, now: MonoNs, bytes: &[u8]) -> Result<(), Dropped> {
        let frame = self.open(now, bytes)?;
        match frame.message {
            Message::Join(peer, _) if peer.host == frame.from => self.peers.meet(now, peer),
            Message::Peers(packet) => self.peers.on_packet(now, &packet),
            Message::Notices(postings) => self.on_notices(frame.from, postings),
            Message::Summary(summary) => self.summaries.add(now, frame.from, summary),
            _ => return Err(Dropped::Unknown),
        }
        self.drain_membership();
        Ok(())
    }

    /// Allocates the id of a new move.
    pub fn next_move_id(&mut self) -> MoveId {
        self.moves += 1;
        let own = self.peers.own();
        MoveId { host: own.host, boot: own.boot, count: self.moves }
    }

    /// The id under which room is requested for the new guest of this name. It is the same on every call, and its boot number, 0, is no move's.
    pub fn room_id(&self, name: &str) -> MoveId {
        MoveId { host: self.own().host, boot: 0, count: hash(name.bytes()) }
    }

    /// The latest summary of a peer.
    pub fn summary_of(&self, host: HostId) -> Option<&Summary> {
        self.summaries.last(host)
    }

    /// The cgroup versions of this host and of a peer.
    pub fn cpu_groups(&self, there: HostId) -> [CpuGroups; 2] {
        let of = |summary: &Summary| summary.cpu_groups.unwrap_or_default();
        [of(&self.summary), self.summaries.last(there).map(of).unwrap_or_default()]
    }

    /// Encrypts a request and returns it with the peer's address; `None` if the peer is not alive.
    pub fn seal_request(&mut self, host: HostId, question: Message) -> Option<(SocketAddr, Vec<u8>)> {
        let address = self.peers.find(host)?.address;
        Some((address, self.seal(Some(host), question)))
    }

    /// Handles a peer's request.
    ///
    /// # Errors
    /// Why the question was dropped.
    pub fn on_request(&mut self, now: MonoNs, bytes: &[u8]) -> Result<Dispatch, Dropped> {
        let frame = self.open(now, bytes)?;
        let answer = match frame.message {
            Message::Join(peer, name) if peer.host == frame.from => self.on_join_request(now, peer, &name),
            Message::Ask(Question::MakeRoom(id, needs, really)) => {
                Message::Answer(self.make_room(now, id, needs, really))
            }
            Message::Ask(Question::Release(id)) if id.host == self.peers.own().host => {
                let answer = Message::Answer(Answer::Released(id));
                return Ok(Dispatch::Abort(self.seal_reply(frame.from, answer), id));
            }
            Message::Ask(Question::Reserve(id, needs)) if needs.copy && !self.accepts_migrations => {
                let why = "trimtabd there may not take it: see trimtabctl cluster check";
                Message::Answer(Answer::Refused(id, why.to_owned()))
            }
            // Such a source copies every disk into whatever file has its path here.
            Message::Ask(Question::Reserve(id, needs))
                if needs.copy && self.own.copies_disks() && !self.is_inspecting(frame.from, frame.boot) =>
            {
                let why =
                    "it takes copied disks only from a trimtabd that checks them first: upgrade the one here";
                Message::Answer(Answer::Refused(id, why.to_owned()))
            }
            Message::Inspect(number, request) => {
                self.inspecting.insert(frame.from, frame.boot);
                return Ok(Dispatch::Inspect(frame.from, number, request));
            }
            Message::Ask(question) => {
                let labels = self.summary.labels.clone();
                let answer = self.promise(now, question);
                // Gossip may not reach the source before it plans for the rest of the guest's group.
                if self.summary.labels != labels {
                    self.send_summary_to(frame.from);
                }
                Message::Answer(answer)
            }
            Message::Instance(guest, copy) => return Ok(Dispatch::Instance(frame.from, guest, copy)),
            Message::Order(order) => return Ok(Dispatch::Order(frame.from, order)),
            Message::Guests(..) => {
                let (names, more) = self.own.names();
                Message::Guests(names, more)
            }
            _ => return Err(Dropped::Unknown),
        };
        Ok(Dispatch::Reply(self.seal_reply(frame.from, answer)))
    }

    fn is_inspecting(&self, host: HostId, boot: u32) -> bool {
        self.inspecting.get(&host) == Some(&boot) || self.summaries.last(host).is_some_and(|it| it.inspects)
    }

    /// Reserves or releases room on this host.
    pub fn promise(&mut self, now: MonoNs, question: Question) -> Answer {
        let answer = self.promises.answer(now, question, &self.own.summary());
        self.refresh_summary();
        answer
    }

    /// Encrypts a reply to a peer.
    pub fn seal_reply(&mut self, host: HostId, answer: Message) -> Vec<u8> {
        self.seal(Some(host), answer)
    }

    /// Decrypts and handles the answer to one of this host's requests.
    ///
    /// # Errors
    /// Why it was dropped.
    pub fn on_answer(&mut self, now: MonoNs, bytes: &[u8]) -> Result<Message, Dropped> {
        let frame = self.open(now, bytes)?;
        if let (Message::Answer(answer), Some(peer)) = (&frame.message, self.summaries.last(frame.from)) {
            self.room_search.note_blockers(frame.from, &peer.name, answer);
        }
        match &frame.message {
            Message::Answer(answer) if self.room_search.answer(frame.from, answer) => self.plan_soon(now),
            Message::Answer(Answer::Refused(id, _)) if self.room_search.is_about(*id) => {}
            Message::Answer(Answer::Refused(id, why)) if id.boot != 0 => {
                self.back_off_from(now, frame.from, why);
            }
            Message::Answer(Answer::Promised(_)) => drop(self.back_offs.remove(&frame.from)),
            Message::Answer(_) => {}
            Message::Instance(..) | Message::Order(_) | Message::Guests(..) | Message::Inspected(_) => {}
            _ => return Err(Dropped::Unknown),
        }
        Ok(frame.message)
    }

    /// Enables or disables incoming migrations. They need a daemon that stays up and is permitted to resume guests.
    pub fn accept_migrations(&mut self, takes: bool) {
        self.accepts_migrations = takes;
    }

    /// Makes the next plan due immediately.
    pub fn plan_soon(&mut self, now: MonoNs) {
        self.next_plan = self.next_plan.min(now);
    }

    /// Records a snapshot of the local host. Call at least every 10 s.
    pub fn observe(&mut self, now: MonoNs, snapshot: HostSnapshot) {
        if snapshot.admission != self.summary.admission {
            self.plan_soon(now);
        }
        self.own.observe(now, snapshot);
        self.promises.expire(now);
        self.refresh_summary();
        if self.summary.differs(&self.announced) {
            self.gossip_soon();
        }
    }

    /// Keeps a move's promise from expiring while its migration runs, and returns it.
    pub fn mark_incoming(&mut self, id: MoveId) -> Option<&Promise> {
        self.promises.mark_incoming(id)
    }

    /// The name of the guest that is to arrive by migration.
    pub fn expected(&self) -> Option<&str> {
        self.promises.expected()
    }

    /// Replaces the migration history that estimates are calibrated with.
    pub fn set_history(&mut self, history: BTreeMap<HostId, History>) {
        self.history = history;
    }

    /// Ends an incoming move. `arrived` names the guest if it now runs here.
    pub fn end_incoming(&mut self, now: MonoNs, id: MoveId, arrived: Option<GuestId>) {
        let Some(guest) = arrived else { return self.promises.mark_failed(now, id) };
        if let Some(promise) = self.promises.end(id) {
            self.own.arrive(now, guest, promise.needs.guest.cores, now.secs_since(promise.since));
        }
    }

    /// Replaces the cluster keys.
    pub fn set_keys(&mut self, keys: Keys) {
        self.wire.keys = keys;
        self.former_key_until = None;
        self.refresh_summary();
        self.gossip_soon();
    }

    /// Peers that have not confirmed the next key, and would be cut off by switching to it.
    pub fn peers_without_next_key(&self) -> Vec<String> {
        let own = self.wire.keys.next_fingerprint();
        let lacks = |summary: Option<&Summary>| summary.is_none_or(|summary| summary.next_key != own);
        let name = |(peer, summary): (&Peer, Option<&Summary>)| {
            summary.map_or_else(|| peer.address.to_string(), |summary| summary.name.clone())
        };
        let off = self.board.sleepers().map(|(_, host)| format!("{} (off)", host.name));
        self.peers().filter(|(_, summary)| lacks(*summary)).map(name).chain(off).collect()
    }

    /// Switches to the next key, if there is one. Peers switch when they first receive a frame that uses it.
    pub fn change_key(&mut self, now: MonoNs) {
        self.wire.keys.change();
        self.check_key_switch(now);
    }

    /// Announces that this host is leaving.
    pub fn leave(&mut self, now: MonoNs) {
        self.peers.leave(now);
        self.drain_membership();
    }

    fn open(&mut self, now: MonoNs, bytes: &[u8]) -> Result<Frame, Dropped> {
        let frame = self.wire.open(bytes)?;
        self.check_key_switch(now);
        Ok(frame)
    }

    /// After a key switch, starts the old key's grace period and notifies the daemon.
    fn check_key_switch(&mut self, now: MonoNs) {
        if self.wire.keys.has_former() && self.former_key_until.is_none() {
            self.former_key_until = Some(later(now, FORMER_KEY_S));
            self.events.push_back(Event::KeyChanged);
        }
    }

    fn seal(&mut self, to: Option<HostId>, message: Message) -> Vec<u8> {
        let nonce = self.random.random();
        self.wire.seal(to, message, nonce)
    }

    fn refresh_summary(&mut self) {
        self.summary = self.promises.with(&self.own.summary());
        self.summary.next_key = self.wire.keys.next_fingerprint();
    }
}

fn later(now: MonoNs, seconds: u64) -> MonoNs {
    now.after_ms(seconds * 1000)
}
