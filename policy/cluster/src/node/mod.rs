//! What one host knows of its cluster: membership, gossip, promises and planning.
//!
//! The controller feeds it frames, snapshots and the time, calls [`Node::tick`] at [`Node::next_timeout`], and then drains
//! [`Node::take_outbox`] and [`Node::next_event`]. Nothing here blocks.

mod gossip;
mod planning;
mod power;

pub use gossip::{Event, Setup};

use super::board::{Board, Notice, Posting};
use super::link::LinkCommand;
use super::migration::History;
use super::outsider::Outsider;
use super::own::{HostSnapshot, LocalHost};
use super::peer::{HostId, Peer};
use super::plan::{Guest, Move, MovePlan};
use super::power::{PowerConfig, Survey};
use super::promise::{Answer, MoveId, Needs, Promise, Question};
use super::safety::Request;
use super::settle::Instance;
use super::summary::{Summary, hash};
use super::view::Crowded;
use super::wire::{Dropped, Keys, Message};
use core::net::SocketAddr;
use gossip::Gossip;
use planning::Planner;
use std::collections::{BTreeMap, BTreeSet};
use trimtab_base::job::Letter;
use trimtab_base::topology::CpuGroups;
use trimtab_base::units::{GuestId, MonoNs};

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

/// One host's view of the cluster.
pub struct Node {
    gossip: Gossip,
    planner: Planner,
}

impl Node {
    /// Creates a node that has no peers yet.
    pub fn new(now: MonoNs, setup: Setup) -> Self {
        let planner = Planner::new(now, LocalHost::new(setup.name.clone(), setup.window_s));
        Self { gossip: Gossip::new(now, setup, planner.summary.clone()), planner }
    }

    /// This daemon's identity.
    pub fn own(&self) -> &Peer {
        self.gossip.peers.own()
    }

    /// All live peers, each with its latest summary.
    pub fn peers(&self) -> impl Iterator<Item = (&Peer, Option<&Summary>)> {
        self.gossip.members()
    }

    /// The hosts of another version that have lately introduced themselves.
    pub fn outsiders(&self) -> impl Iterator<Item = (HostId, &Outsider)> {
        self.gossip.outsiders.all()
    }

    /// Up to 64 peer addresses, to be saved for the next start.
    pub fn known(&self) -> &BTreeSet<SocketAddr> {
        &self.gossip.known
    }

    /// This host as the others see it.
    pub fn summary(&self) -> &Summary {
        &self.planner.summary
    }

    /// When [`Node::tick`] is next due.
    pub fn next_timeout(&self) -> MonoNs {
        self.gossip.next_timeout().min(self.planner.next_plan)
    }

    /// Drains the commands for trimtab-link. Requests among them have the number 0; pass their answers to [`Node::on_answer`].
    pub fn take_outbox(&mut self) -> Vec<LinkCommand> {
        std::mem::take(&mut self.gossip.outbox)
    }

    /// Pops the oldest pending event.
    pub fn next_event(&mut self) -> Option<Event> {
        self.gossip.events.pop_front()
    }

    /// Runs the probes, gossip and planning that are due.
    pub fn tick(&mut self, now: MonoNs) {
        self.gossip.tick(now, &self.planner.summary);
        self.planner.tick(&mut self.gossip, now);
    }

    /// Handles a one-way frame.
    ///
    /// # Errors
    /// Why it was dropped.
    pub fn on_frame(&mut self, now: MonoNs, bytes: &[u8]) -> Result<(), Dropped> {
        let frame = self.gossip.open(now, bytes)?;
        match frame.message {
            Message::Join(peer, _) if peer.host == frame.from => self.gossip.peers.meet(now, peer),
            Message::Peers(packet) => self.gossip.peers.on_packet(now, &packet),
            Message::Notices(postings) => self.on_notices(frame.from, postings),
            Message::Summary(summary) => self.gossip.summaries.add(now, frame.from, summary),
            Message::Job(report) => self.gossip.on_report(frame.from, report),
            _ => return Err(Dropped::Unknown),
        }
        self.gossip.drain_membership();
        Ok(())
    }

    /// Sends the tuner's report of a job.
    pub fn send_letter(&mut self, letter: Letter) {
        self.gossip.send_letter(letter);
    }

    /// The id under which room is requested for the new guest of this name. It is the same on every call, and its boot number, 0, is no move's.
    pub fn room_id(&self, name: &str) -> MoveId {
        MoveId { host: self.own().host, boot: 0, count: hash(name.bytes()) }
    }

    /// The latest summary of a peer.
    pub fn summary_of(&self, host: HostId) -> Option<&Summary> {
        self.gossip.summaries.last(host)
    }

    /// The cgroup versions of this host and of a peer.
    pub fn cpu_groups(&self, there: HostId) -> [CpuGroups; 2] {
        let of = |summary: &Summary| summary.cpu_groups.unwrap_or_default();
        [of(&self.planner.summary), self.gossip.summaries.last(there).map(of).unwrap_or_default()]
    }

    /// Handles a peer's request.
    ///
    /// # Errors
    /// Why the question was dropped.
    pub fn on_request(&mut self, now: MonoNs, bytes: &[u8]) -> Result<Dispatch, Dropped> {
        let frame = match self.gossip.open(now, bytes) {
            // The version of the reply tells a host why it cannot join.
            Err(Dropped::Version(_, Some(_))) => return Ok(Dispatch::Reply(self.join_request())),
            opened => opened?,
        };
        let answer = match frame.message {
            Message::Join(peer, name) if peer.host == frame.from => {
                self.gossip.on_join_request(now, peer, &name, &self.planner.summary)
            }
            Message::Ask(Question::MakeRoom(id, needs, really)) => {
                Message::Answer(self.make_room(now, id, needs, really))
            }
            Message::Ask(Question::Release(id)) if id.host == self.gossip.peers.own().host => {
                let answer = Message::Answer(Answer::Released(id));
                return Ok(Dispatch::Abort(self.seal_reply(frame.from, answer), id));
            }
            Message::Ask(Question::Reserve(id, needs)) if needs.copy && !self.planner.accepts_migrations => {
                let why = "trimtabd there may not take it: see trimtabctl cluster check";
                Message::Answer(Answer::Refused(id, why.to_owned()))
            }
            Message::Inspect(number, request) => {
                return Ok(Dispatch::Inspect(frame.from, number, request));
            }
            Message::Ask(question) => {
                let labels = self.planner.summary.labels.clone();
                let answer = self.promise(now, question);
                // Gossip may not reach the source before it plans for the rest of the guest's group.
                if self.planner.summary.labels != labels {
                    self.gossip.send_summary_to(frame.from, &self.planner.summary);
                }
                Message::Answer(answer)
            }
            Message::Instance(guest, copy) => return Ok(Dispatch::Instance(frame.from, guest, copy)),
            Message::Order(order) => return Ok(Dispatch::Order(frame.from, order)),
            Message::Guests(..) => {
                let (names, more) = self.planner.own.names();
                Message::Guests(names, more)
            }
            _ => return Err(Dropped::Unknown),
        };
        Ok(Dispatch::Reply(self.seal_reply(frame.from, answer)))
    }

    /// Encrypts a reply to a peer.
    pub fn seal_reply(&mut self, host: HostId, answer: Message) -> Vec<u8> {
        self.gossip.seal(Some(host), answer)
    }

    /// Decrypts and handles the answer to one of this host's requests.
    ///
    /// # Errors
    /// Why it was dropped.
    pub fn on_answer(&mut self, now: MonoNs, bytes: &[u8]) -> Result<Message, Dropped> {
        let frame = self.gossip.open(now, bytes)?;
        match &frame.message {
            Message::Answer(answer) => self.planner.on_answer(&self.gossip, now, frame.from, answer),
            Message::Instance(..) | Message::Order(_) | Message::Guests(..) | Message::Inspected(_) => {}
            _ => return Err(Dropped::Unknown),
        }
        Ok(frame.message)
    }

    /// Enables or disables incoming migrations. They need a daemon that stays up and is permitted to resume guests.
    pub fn accept_migrations(&mut self, takes: bool) {
        self.planner.accepts_migrations = takes;
    }

    /// Records a snapshot of the local host. Call at least every 10 s.
    pub fn observe(&mut self, now: MonoNs, snapshot: HostSnapshot) {
        if snapshot.admission != self.planner.summary.admission {
            self.plan_soon(now);
        }
        self.planner.own.observe(now, snapshot);
        self.planner.promises.drop_measured(|guest| self.planner.own.has(guest));
        self.planner.promises.expire(now);
        self.planner.refresh_summary(&self.gossip);
        if self.planner.summary.differs(&self.gossip.announced) {
            self.gossip.send_soon();
        }
    }

    /// Keeps a move's promise from expiring while its migration runs, and returns it.
    pub fn mark_incoming(&mut self, id: MoveId) -> Option<&Promise> {
        self.planner.promises.mark_incoming(id)
    }

    /// The name of the guest that is to arrive by migration.
    pub fn expected(&self) -> Option<&str> {
        self.planner.promises.expected()
    }

    /// Replaces the migration history that estimates are calibrated with.
    pub fn set_history(&mut self, history: BTreeMap<HostId, History>) {
        self.planner.history = history;
    }

    /// Ends an incoming move. `arrived` names the guest if it now runs here.
    pub fn end_incoming(&mut self, now: MonoNs, id: MoveId, arrived: Option<GuestId>) {
        let Some(guest) = arrived else { return self.planner.promises.mark_failed(now, id) };
        if let Some(promise) = self.planner.promises.mark_arrived(now, id, guest) {
            self.planner.own.arrive(now, guest, promise.needs.guest.cores, now.secs_since(promise.since));
            self.planner.promises.drop_measured(|guest| self.planner.own.has(guest));
        }
    }

    /// Replaces the cluster keys.
    pub fn set_keys(&mut self, keys: Keys) {
        self.gossip.set_keys(keys);
        self.planner.refresh_summary(&self.gossip);
    }

    /// Switches to the next key, if there is one. Peers switch when they first receive a frame that uses it.
    pub fn change_key(&mut self, now: MonoNs) {
        self.gossip.wire.keys.change();
        self.gossip.check_key_switch(now);
    }

    /// Announces that this host is leaving.
    pub fn leave(&mut self, now: MonoNs) {
        self.gossip.peers.leave(now);
        self.gossip.drain_membership();
    }

    /// The encrypted join request for a member of which only the address is known.
    pub fn join_request(&mut self) -> Vec<u8> {
        let hello = self.gossip.hello(&self.planner.summary);
        self.gossip.seal(None, hello)
    }

    /// Handles the answer to [`Node::join_request`], and returns the member that sent it.
    ///
    /// # Errors
    /// The join was refused, or the answer is invalid.
    pub fn on_join_answer(&mut self, now: MonoNs, bytes: &[u8]) -> Result<Peer, String> {
        self.gossip.on_join_answer(now, bytes)
    }

    /// The notices of the other hosts.
    pub fn board(&self) -> &Board {
        &self.gossip.board
    }

    /// Replaces this host's notice.
    pub fn post(&mut self, notice: Notice) {
        if self.gossip.board.post(notice) {
            self.gossip.send_soon();
        }
    }

    /// Takes notices from a peer, or those that this host has saved.
    pub fn on_notices(&mut self, from: HostId, postings: Vec<Posting>) {
        if self.gossip.board.merge(from, postings) {
            self.gossip.send_soon();
        }
    }

    /// Encrypts a request and returns it with the peer's address; `None` if the peer is not alive.
    pub fn seal_request(&mut self, host: HostId, question: Message) -> Option<(SocketAddr, Vec<u8>)> {
        self.gossip.seal_request(host, question)
    }

    /// Peers that have not confirmed the next key, and would be cut off by switching to it.
    pub fn peers_without_next_key(&self) -> Vec<String> {
        self.gossip.peers_without_next_key()
    }

    /// The target's id and the reservation for a planned move; `None` if the target or the guest has gone.
    pub fn needs(&self, now: MonoNs, it: &Move) -> Option<(HostId, Needs)> {
        self.planner.needs(&self.gossip, now, it)
    }

    /// Backs off from a peer that refused a guest or failed to receive it.
    pub fn back_off_from(&mut self, now: MonoNs, host: HostId, why: &str) {
        self.planner.back_off_from(now, host, why);
    }

    /// Forgets all refusals, so that the next plan considers every host again.
    pub fn clear_back_offs(&mut self) {
        self.planner.clear_back_offs();
    }

    /// Whether the next plans may place more guests: peers are being asked to make room, or a target is about to be retried.
    pub fn is_waiting_for_peers(&self, now: MonoNs) -> bool {
        self.planner.is_waiting_for_peers(now)
    }

    /// Chooses a host, possibly this one, for a new guest.
    pub fn place(&self, now: MonoNs, guest: &Guest) -> MovePlan {
        self.planner.place(&self.gossip, now, guest)
    }

    /// Answers [`Question::MakeRoom`] with the MiB that remain to be migrated. With `commit`, the next plans make the room.
    pub fn make_room(&mut self, now: MonoNs, id: MoveId, needs: Needs, commit: bool) -> Answer {
        self.planner
            .try_make_room(&mut self.gossip, now, id, needs, commit)
            .unwrap_or_else(|why| Answer::Refused(id, why))
    }

    /// Allocates the id of a new move.
    pub fn next_move_id(&mut self) -> MoveId {
        self.planner.next_move_id(&self.gossip)
    }

    /// Reserves or releases room on this host.
    pub fn promise(&mut self, now: MonoNs, question: Question) -> Answer {
        self.planner.promise(&self.gossip, now, question)
    }

    /// Makes the next plan due immediately.
    pub fn plan_soon(&mut self, now: MonoNs) {
        self.planner.plan_soon(now);
    }

    /// The hosts that are up, and those that are off on purpose.
    pub fn survey(&self) -> Survey<'_> {
        power::survey(&self.gossip, &self.planner)
    }

    /// See [`crate::power::check_departure`].
    ///
    /// # Errors
    /// What holds this host.
    pub fn check_departure(&self, now: MonoNs) -> Result<(), String> {
        power::check_departure(&self.gossip, &self.planner, now)
    }

    /// See [`crate::power::spread`]. `None` unless hosts are off or have just been woken.
    pub fn spread(&self, now: MonoNs, config: &PowerConfig) -> Option<Move> {
        power::spread(&self.gossip, &self.planner, now, config)
    }

    /// Has all hosts forget one that is off.
    pub fn forget(&mut self, host: HostId) {
        self.gossip.board.withdraw(host);
        self.gossip.send_soon();
    }

    /// See [`crate::view::ClusterView::crowded`].
    pub fn crowded(&self) -> &[Crowded] {
        &self.planner.crowded
    }

    /// The guests of this host.
    pub fn guests(&self) -> Vec<Guest> {
        self.planner.own.guests()
    }

    /// Whether room on this host is promised to a guest.
    pub fn expects_guests(&self) -> bool {
        !self.planner.promises.is_empty()
    }
}
