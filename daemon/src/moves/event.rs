//! What the calls of moves tell the control loop, and ask of it.

use crate::handle::Reply;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;
use trimtab_base::units::GuestId;
use trimtab_cluster::controller::{Done, Ticket};
use trimtab_cluster::peer::HostId;
use trimtab_cluster::wire::Message;

/// Timeout of a request to another host, in case trimtab-link loses it.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

/// A message from a task to the control loop.
#[derive(Debug)]
pub enum MoveEvent {
    /// A call has ended.
    Done(Ticket, Done),
    /// Restore the guest's knobs, and reply when done.
    RestoreKnobs(GuestId, Reply<Vec<String>>),
    /// Send a request to a peer and return its answer.
    Ask(HostId, Message, oneshot::Sender<Result<Message, String>>),
    /// Whether D-Bus policy lets this daemon resume incoming guests.
    MayReceive(bool),
    /// A line for the journal, about a file that a move has left or deleted.
    Note(String),
}

#[derive(Clone)]
pub(super) struct Events(pub(super) mpsc::UnboundedSender<MoveEvent>);

impl Events {
    pub(super) fn emit(&self, event: MoveEvent) {
        // The loop is gone only at the end of the process.
        let _ = self.0.send(event);
    }

    pub(super) fn notes(&self, lines: impl IntoIterator<Item = String>) {
        lines.into_iter().for_each(|line| self.emit(MoveEvent::Note(line)));
    }

    pub(super) async fn restore_knobs(&self, guest: GuestId) -> Result<(), String> {
        let (reply, done) = oneshot::channel();
        self.emit(MoveEvent::RestoreKnobs(guest, reply));
        done.await.map_err(|_| "the daemon ends".to_owned())?.map(drop).map_err(|error| error.to_string())
    }

    /// Sends a request to a peer, and returns whether it has answered.
    pub(super) async fn tell(&self, host: HostId, question: Message) -> bool {
        let (reply, answer) = oneshot::channel();
        self.emit(MoveEvent::Ask(host, question, reply));
        matches!(timeout(ANSWER_TIMEOUT, answer).await, Ok(Ok(Ok(_))))
    }
}
