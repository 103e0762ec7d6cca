//! The clients that wait for the cluster's controller, which knows them only by number.

use crate::handle::{Reply, RequestError};
use std::collections::BTreeMap;
use tokio::sync::oneshot;
use trimtab_cluster::controller::{Client, CommandError, Response};
use trimtab_cluster::plan::MovePlan;
use trimtab_cluster::wire::Message;

/// The channel to a client, by the kind of [`Response`] that it expects.
pub(in crate::control_loop) enum Waiting {
    Done(Reply<()>),
    Text(Reply<String>),
    Ids(Reply<Vec<String>>),
    Plan(Reply<MovePlan>),
    Order(Reply<(u32, Vec<u8>)>),
    Answer(oneshot::Sender<Result<Message, String>>),
}

#[derive(Default)]
pub(in crate::control_loop) struct Clients {
    last: u64,
    waiting: BTreeMap<Client, Waiting>,
}

impl Clients {
    pub(super) fn add(&mut self, waiting: Waiting) -> Client {
        self.last += 1;
        self.waiting.insert(Client(self.last), waiting);
        Client(self.last)
    }

    /// The channel to a client that expects a text.
    pub(super) fn take_text(&mut self, client: Client) -> Option<Reply<String>> {
        if let Waiting::Text(reply) = self.waiting.remove(&client)? { Some(reply) } else { None }
    }

    /// Sends a response. Returns it if it is an order whose client has gone; other clients may give up.
    pub(super) fn respond(&mut self, client: Client, response: Response) -> Option<(u32, Vec<u8>)> {
        match (self.waiting.remove(&client)?, response) {
            (Waiting::Order(reply), Response::Order(number, order)) => {
                return reply.send(Ok((number, order))).err()?.ok();
            }
            (Waiting::Done(reply), Response::Done) => drop(reply.send(Ok(()))),
            (Waiting::Text(reply), Response::Text(text)) => drop(reply.send(Ok(text))),
            (Waiting::Ids(reply), Response::Ids(ids)) => drop(reply.send(Ok(ids))),
            (Waiting::Plan(reply), Response::Plan(plan)) => drop(reply.send(Ok(plan))),
            (Waiting::Answer(reply), Response::Answer(answer)) => drop(reply.send(answer.map(|it| *it))),
            (Waiting::Done(reply), Response::Refused(error)) => drop(reply.send(Err(error.into()))),
            (Waiting::Text(reply), Response::Refused(error)) => drop(reply.send(Err(error.into()))),
            (Waiting::Ids(reply), Response::Refused(error)) => drop(reply.send(Err(error.into()))),
            (Waiting::Plan(reply), Response::Refused(error)) => drop(reply.send(Err(error.into()))),
            // The closed channel tells the client that there will be no answer.
            _ => {}
        }
        None
    }
}

impl From<CommandError> for RequestError {
    fn from(error: CommandError) -> Self {
        match error {
            CommandError::NotFound(text) => Self::NotFound(text),
            CommandError::Conflict(text) => Self::Conflict(text),
            CommandError::InvalidArgs(text) => Self::InvalidArgs(text),
            CommandError::Failed(text) => Self::Failed(text),
        }
    }
}
