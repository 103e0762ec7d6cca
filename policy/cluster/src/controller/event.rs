//! What goes into the controller, and what comes out.

use super::call::{Call, Done, Ticket};
use super::facts::{Interval, Settings};
use crate::command::ClusterCommand;
use crate::health::Reading;
use crate::link::{LinkCommand, LinkEvent};
use crate::machine::{Job, MachineEvent};
use crate::member::Member;
use crate::peer::HostId;
use crate::plan::{Guest, MovePlan};
use crate::settle::Mark;
use crate::view::MoveView;
use crate::wire::Message;
use core::net::SocketAddr;
use trimtab_base::job::{Heard, Letter};
use trimtab_base::units::GuestId;

/// Something has happened.
#[derive(Debug)]
pub enum Event {
    /// The daemon has started: join the cluster, and go on with the moves that were interrupted.
    Begin,
    /// A tick begins. It brings readings of the hardware if `Controller::wants_readings` says so.
    Tick(Option<Vec<Reading>>),
    /// The tick's measurements are complete.
    Measured(Interval),
    /// The time of `Controller::next_timeout` has come.
    Timeout,
    /// News from trimtab-link.
    Link(LinkEvent),
    /// The result of a [`Job`], or news of the drives.
    Machine(MachineEvent),
    /// The result of a [`Call`].
    Done(Ticket, Done),
    /// A domain has started, ended, or was paused or resumed.
    Lifecycle(GuestId),
    /// A guest's metadata or devices have changed.
    Changed(GuestId),
    /// A guest was found with the mark of a move.
    Marked(GuestId, Mark),
    /// Whether the bus policy lets this daemon resume incoming guests.
    MayReceive(bool),
    /// A client asks for something. It gets one [`Effect::Respond`] or [`Effect::SaveMember`] with its number.
    Request(Client, Request),
    /// The client had gone when this [`Response::Order`] came.
    Undelivered(u32, Vec<u8>),
    /// The tuner has reports of its jobs for other hosts.
    Letters(Vec<Letter>),
    /// The configuration has been read again.
    Configure(Box<Settings>),
    /// The daemon is stopping: abort transfers, finish handovers, and begin nothing.
    Stop,
    /// The daemon will not be back soon: tell the other hosts.
    Farewell,
}

/// Something that the daemon has to do.
#[derive(Clone, Debug, PartialEq)]
pub enum Effect {
    /// Write a line to the log.
    Log(Level, String),
    /// Write a line about a guest, or else the host, to the log and the journal.
    Note(Option<GuestId>, String),
    /// Write a move to the journal; sent when it begins and when it ends.
    RecordMove(Box<MoveView>),
    /// Connect to trimtab-link, and have it listen on this address.
    ConnectLink(SocketAddr),
    /// Disconnect from trimtab-link.
    DisconnectLink,
    /// Send a command to trimtab-link, if connected.
    Link(LinkCommand),
    /// Start an operation, and report its result as [`Event::Done`].
    Call(Ticket, Call),
    /// Its result is no longer needed, so it should not begin if it is still waiting for its turn.
    Withdraw(Ticket),
    /// Save the membership (`None` deletes it), and then give the client this text.
    SaveMember(Option<Box<Member>>, Option<(Client, String)>),
    /// Do something slow with the physical machine. Jobs are done in order.
    Machine(Job),
    /// Answer a request.
    Respond(Client, Response),
    /// Whether the guest is being migrated, and so must not be tuned.
    Migrating(GuestId, bool),
    /// What is being read about the guest is out of date: discard it, and read it again.
    ReadAgain(GuestId),
    /// Give the tuner another host's report of a job.
    Heard(Box<Heard>),
}

/// How much a line of the log matters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Level {
    /// Only when looking for a fault.
    Debug,
    /// The ordinary course of things.
    Info,
    /// Something has gone wrong, and is coped with.
    Warn,
    /// The admin has to act.
    Error,
}

/// The daemon's number for one request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Client(pub u64);

/// A request of the admin, or of another Trimtab service. Any may get [`Response::Refused`] or [`Response::Lost`].
#[derive(Debug)]
pub enum Request {
    /// Change the membership, the admission or the power: [`Response::Text`].
    Command(ClusterCommand),
    /// Stop the move of the guest with this name or UUID, or all moves: [`Response::Ids`].
    Cancel(Option<String>),
    /// Resume the local copy of the guest with this name, whose other host is down for good: [`Response::Text`].
    Adopt(String),
    /// Choose a host for a new guest: [`Response::Plan`].
    Place(Guest),
    /// Send a request to a peer: [`Response::Answer`].
    Ask(HostId, Box<Message>),
    /// Wait for an order from a peer: [`Response::Order`].
    NextOrder,
    /// Answer the order with this number: [`Response::Done`].
    AnswerOrder(u32, Vec<u8>),
    /// Reserve room on this host for 10 s, or renew that: [`Response::Done`].
    Reserve(Guest),
    /// Cancel the reservation with this name: [`Response::Done`].
    Release(String),
    /// Ask a peer, or this host, what it would cost to make room for a new guest; with `true`, to make it: [`Response::Answer`].
    MakeRoom(Option<HostId>, Guest, bool),
}

/// The answer to a [`Request`].
#[derive(Clone, Debug, PartialEq)]
pub enum Response {
    /// It is done.
    Done,
    /// What was done and what is to be done next, for people.
    Text(String),
    /// The ids of the moves that are being stopped.
    Ids(Vec<String>),
    /// Where the guest should start.
    Plan(MovePlan),
    /// An order, with its number.
    Order(u32, Vec<u8>),
    /// The peer's answer, or why there is none.
    Answer(Result<Box<Message>, String>),
    /// It is not done.
    Refused(CommandError),
    /// There will be no answer: the way to other hosts is gone, or a later request has taken its place.
    Lost,
}

/// Why a request is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CommandError {
    /// No such guest or host.
    #[error("{0}")]
    NotFound(String),
    /// The request makes no sense in the present state.
    #[error("{0}")]
    Conflict(String),
    /// Bad argument.
    #[error("{0}")]
    InvalidArgs(String),
    /// It was tried, and has failed.
    #[error("{0}")]
    Failed(String),
}

/// Why a host without a cluster refuses most requests.
pub(super) const IN_NO_CLUSTER: &str = "this host is in no cluster";
