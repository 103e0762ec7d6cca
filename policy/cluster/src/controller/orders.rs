//! Relays orders, the opaque requests between other Trimtab services, over the cluster's encrypted link. Also reserves room for
//! those services.
//!
//! ```text
//! service ─Send─> trimtabd ─sealed frame─> trimtabd <─Next─ service;  its answer goes the same way back
//! ```

use super::contact::{Asker, Contact};
use super::event::{Client, CommandError, Effect, IN_NO_CLUSTER, Response};
use super::outbox::Outbox;
use crate::link::{ASK_LIMIT_MS, LinkCommand};
use crate::peer::HostId;
use crate::plan::Guest;
use crate::promise::{Answer, MoveId, Needs, Question};
use crate::wire::Message;
use std::collections::{BTreeMap, VecDeque};
use trimtab_base::units::MonoNs;

/// A host that has sent orders within this time looks after a virtual cluster, whose nodes end when the orders stop.
const ORDERS_S: f64 = 300.0;

/// Incoming orders, and the local service's reservations.
#[derive(Default)]
pub(super) struct Orders {
    /// The service's pending request for an order.
    next: Option<Client>,
    queue: VecDeque<(u32, Vec<u8>)>,
    /// Unanswered orders, oldest first.
    open: VecDeque<Open>,
    /// The number given to the latest order.
    count: u32,
    /// The service's reservations, by the name it gave them.
    promised: BTreeMap<String, MoveId>,
    /// When the local service last sent an order.
    last_sent: Option<MonoNs>,
}

/// An order that is not answered yet.
struct Open {
    number: u32,
    host: HostId,
    /// trimtab-link's number of the request that carried it.
    question: u32,
    since: MonoNs,
}

impl Orders {
    /// Call before a client's message is sent to a peer.
    pub(super) fn note_sent(&mut self, now: MonoNs, message: &Message) {
        if matches!(message, Message::Order(_)) {
            self.last_sent = Some(now);
        }
    }

    /// Whether the local service looks after a virtual cluster on other hosts.
    pub(super) fn are_being_sent(&self, now: MonoNs) -> bool {
        self.last_sent.is_some_and(|at| now.secs_since(at) < ORDERS_S)
    }

    /// Queues an order from a peer.
    pub(super) fn receive(
        &mut self,
        now: MonoNs,
        host: HostId,
        question: u32,
        order: Vec<u8>,
        out: &mut Outbox,
    ) {
        self.count = self.count.wrapping_add(1);
        self.open.push_back(Open { number: self.count, host, question, since: now });
        self.queue.push_back((self.count, order));
        self.deliver(out);
    }

    /// Has the next order go to this client.
    pub(super) fn wait(&mut self, client: Client, out: &mut Outbox) {
        if let Some(earlier) = self.next.replace(client) {
            out.respond(earlier, Ok(Response::Lost));
        }
        self.deliver(out);
    }

    /// Keeps an order whose client had gone for the next one.
    pub(super) fn take_back(&mut self, number: u32, order: Vec<u8>) {
        self.queue.push_front((number, order));
    }

    fn deliver(&mut self, out: &mut Outbox) {
        if let Some(client) = self.next.take_if(|_| !self.queue.is_empty())
            && let Some((number, order)) = self.queue.pop_front()
        {
            out.respond(client, Ok(Response::Order(number, order)));
        }
    }

    pub(super) fn answer(&mut self, number: u32, answer: Vec<u8>, contact: &mut Contact, out: &mut Outbox) {
        let found =
            self.open.iter().position(|open| open.number == number).and_then(|at| self.open.remove(at));
        if let Some(Open { host, question, .. }) = found.filter(|_| contact.node.is_some()) {
            contact.reply(host, question, Some(Message::Order(answer)), out);
        }
    }

    /// Drops orders whose sender has timed out. Otherwise a crashed service would tie up trimtab-link's few request slots.
    pub(super) fn expire(&mut self, now: MonoNs, out: &mut Outbox) {
        let is_late = |open: &mut Open| now.secs_since(open.since) * 1e3 > f64::from(ASK_LIMIT_MS);
        while let Some(late) = self.open.pop_front_if(is_late) {
            self.queue.retain(|(number, _)| *number != late.number);
            out.push(Effect::Link(LinkCommand::Reply(late.question, None)));
        }
    }

    pub(super) fn reserve(
        &mut self,
        now: MonoNs,
        guest: Guest,
        contact: &mut Contact,
    ) -> Result<(), CommandError> {
        let node = contact.node.as_mut().ok_or_else(|| CommandError::NotFound(IN_NO_CLUSTER.to_owned()))?;
        let name = guest.name.clone();
        let id = self.promised.remove(&name).unwrap_or_else(|| node.next_move_id());
        if let Answer::Refused(_, why) | Answer::NotNow(_, why) =
            node.promise(now, Question::Reserve(id, Needs::new_guest(guest)))
        {
            return Err(CommandError::Conflict(why));
        }
        self.promised.insert(name, id);
        Ok(())
    }

    pub(super) fn release(&mut self, now: MonoNs, name: &str, contact: &mut Contact) {
        if let (Some(id), Some(node)) = (self.promised.remove(name), &mut contact.node) {
            node.promise(now, Question::Release(id));
        }
    }
}

/// Asks a peer, or this host, to make room for a new guest. Returns the response, unless that has to wait for the peer.
pub(super) fn make_room(
    now: MonoNs,
    client: Client,
    (host, guest, commit): (Option<HostId>, Guest, bool),
    contact: &mut Contact,
    out: &mut Outbox,
) -> Option<Response> {
    let Some(node) = &mut contact.node else { return Some(Response::Lost) };
    let (id, needs) = (node.room_id(&guest.name), Needs::new_guest(guest));
    let Some(host) = host else {
        let answer = Message::Answer(node.make_room(now, id, needs, commit));
        return Some(Response::Answer(Ok(Box::new(answer))));
    };
    contact.ask(host, Message::Ask(Question::MakeRoom(id, needs, commit)), Asker::Client(client), out);
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_order_waits_for_a_service_and_goes_to_one_that_lives() {
        let (mut orders, out) = (Orders::default(), &mut Outbox::default());
        let at = |s: u64| MonoNs(s * 1_000_000_000);
        let given =
            |client, number, order| Effect::Respond(Client(client), Response::Order(number, vec![order]));
        orders.receive(at(0), HostId(1), 7, vec![7], out);
        orders.wait(Client(1), out);
        // A caller that exits while waiting.
        orders.wait(Client(2), out);
        orders.receive(at(2), HostId(1), 8, vec![8], out);
        orders.take_back(2, vec![8]);
        orders.wait(Client(3), out);
        assert_eq!(std::mem::take(&mut out.effects), [given(1, 1, 7), given(2, 2, 8), given(3, 2, 8)]);
        orders.receive(at(4), HostId(2), 9, vec![9], out);
        orders.expire(at(6), out);
        let dropped = |question| Effect::Link(LinkCommand::Reply(question, None));
        assert_eq!(std::mem::take(&mut out.effects), [dropped(7), dropped(8)]);
        orders.expire(at(8), out);
        orders.wait(Client(4), out);
        assert_eq!(out.effects, [dropped(9)], "its host has given up");
    }
}
