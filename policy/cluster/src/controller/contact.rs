//! This host's contact with the others: its membership, its node, and the requests that wait for an answer.

use super::call::{Done, Ticket};
use super::event::{Client, Effect, Response};
use super::outbox::Outbox;
use crate::link::{ASK_LIMIT_MS, LinkCommand};
use crate::member::Member;
use crate::node::Node;
use crate::peer::HostId;
use crate::promise::MoveId;
use crate::state::ClusterState;
use crate::summary::Admission;
use crate::wire::Message;
use std::collections::BTreeMap;
use trimtab_base::units::{GuestId, MonoNs};

/// Who gets a peer's answer.
#[derive(Clone, Copy, Debug)]
pub(super) enum Asker {
    Client(Client),
    Task(Ticket),
    Nobody,
}

impl Asker {
    fn tell(self, answer: Result<Message, String>, out: &mut Outbox) {
        let answer = answer.map(Box::new);
        match self {
            Self::Client(client) => out.respond(client, Ok(Response::Answer(answer))),
            Self::Task(ticket) => drop(out.complete(ticket, answer.map_or_else(Done::Failed, Done::Answer))),
            Self::Nobody => {}
        }
    }
}

#[derive(Default)]
pub(super) struct Contact {
    pub(super) member: Option<Member>,
    pub(super) node: Option<Node>,
    /// Why clustering is not working at the moment.
    pub(super) fault: Option<String>,
    /// trimtab-link's number of the last request to a peer.
    last_request: u32,
    waiting: BTreeMap<u32, Asker>,
    inquiries: u32,
}

impl Contact {
    pub(super) fn state(&self) -> ClusterState {
        match (&self.fault, &self.member) {
            (Some(fault), _) => ClusterState::Fault(fault.clone()),
            (None, Some(_)) => ClusterState::Ok,
            (None, None) => ClusterState::Alone,
        }
    }

    /// What the admin has said about taking guests.
    pub(super) fn admission(&self) -> Admission {
        self.member.as_ref().map_or(Admission::Open, |member| member.admission)
    }

    /// The name of a live peer.
    pub(super) fn name_of(&self, host: HostId) -> Option<String> {
        Some(self.node.as_ref()?.summary_of(host)?.name.clone())
    }

    /// Sends a request to a peer.
    pub(super) fn ask(&mut self, host: HostId, question: Message, asker: Asker, out: &mut Outbox) {
        let outsider = self.node.iter().flat_map(Node::outsiders).find(|(id, _)| *id == host);
        if let Some((_, it)) = outsider {
            return asker.tell(Err(format!("it {}", it.version)), out);
        }
        match self.node.as_mut().and_then(|node| node.seal_request(host, question)) {
            Some((to, frame)) => {
                let number = self.next_request();
                self.waiting.insert(number, asker);
                out.push(Effect::Link(LinkCommand::Ask { number, to, frame, limit_ms: ASK_LIMIT_MS }));
            }
            None => asker.tell(Err("that host is not there any more".to_owned()), out),
        }
    }

    /// Allocates a request number. The node's own requests use 0.
    pub(super) fn next_request(&mut self) -> u32 {
        self.last_request = self.last_request.wrapping_add(1).max(1);
        self.last_request
    }

    /// Allocates a number for [`Message::Inspect`] that this host never uses again.
    pub(super) fn next_inquiry(&mut self) -> u64 {
        let (boot, count) = (self.node.as_ref().map_or(0, |node| node.own().boot), self.inquiries);
        self.inquiries = count.wrapping_add(1);
        u64::from(boot) << 32 | u64::from(count)
    }

    pub(super) fn on_answer(
        &mut self,
        now: MonoNs,
        number: u32,
        answer: Result<Vec<u8>, String>,
        out: &mut Outbox,
    ) {
        let Some(node) = &mut self.node else { return };
        let answer =
            answer.and_then(|answer| node.on_answer(now, &answer).map_err(|why| format!("its answer {why}")));
        // Nobody waits for answers to the node's own requests.
        if let Some(asker) = self.waiting.remove(&number) {
            asker.tell(answer, out);
        }
    }

    /// Gives up all requests, because trimtab-link has lost them.
    pub(super) fn lose_requests(&mut self, out: &mut Outbox) {
        for asker in std::mem::take(&mut self.waiting).into_values() {
            match asker {
                Asker::Client(client) => out.respond(client, Ok(Response::Lost)),
                other => other.tell(Err("this host takes no part in its cluster".to_owned()), out),
            }
        }
    }

    /// Replies to a peer's request; `None` drops it.
    pub(super) fn reply(&mut self, host: HostId, number: u32, answer: Option<Message>, out: &mut Outbox) {
        let frame = self.node.as_mut().zip(answer).map(|(node, it)| node.seal_reply(host, it));
        out.push(Effect::Link(LinkCommand::Reply(number, frame)));
    }

    /// Announces to the peers that this host is leaving.
    pub(super) fn say_farewell(&mut self, now: MonoNs, out: &mut Outbox) {
        if let Some(node) = &mut self.node {
            node.leave(now);
            out.effects.extend(node.take_outbox().into_iter().map(Effect::Link));
        }
    }

    /// Writes the membership to disk, and then gives a client this text.
    pub(super) fn save(&self, reply: Option<(Client, String)>, out: &mut Outbox) {
        out.push(Effect::SaveMember(self.member.clone().map(Box::new), reply));
    }

    /// Saves the peers' addresses for the next start, if they have changed.
    pub(super) fn save_known_addresses(&mut self, out: &mut Outbox) {
        if let (Some(member), Some(node)) = (&mut self.member, &self.node)
            && member.known != *node.known()
        {
            member.known.clone_from(node.known());
            self.save(None, out);
        }
    }

    /// Saves that the next key is in use now.
    pub(super) fn on_key_changed(&mut self, out: &mut Outbox) {
        if let Some(member) = &mut self.member
            && let Some(next) = member.keys.next.take()
        {
            member.keys.used = next;
            self.save(None, out);
        }
    }

    /// Whether the guest kept running here after this move failed, which makes the target's instance stale.
    pub(super) fn kept_running(&self, guest: GuestId, id: MoveId) -> bool {
        let of = |member: &Member| member.runs_on.get(&guest.to_string()) == Some(&id.to_string());
        self.member.as_ref().is_some_and(of)
    }

    /// Records on disk that the guest kept running after move `id`; `None` clears the record.
    pub(super) fn set_kept_running(&mut self, guest: GuestId, id: Option<MoveId>, out: &mut Outbox) {
        let Some(member) = &mut self.member else { return };
        let before = match id {
            Some(id) => member.runs_on.insert(guest.to_string(), id.to_string()),
            None => member.runs_on.remove(&guest.to_string()),
        };
        if before != id.map(|id| id.to_string()) {
            self.save(None, out);
        }
    }
}
