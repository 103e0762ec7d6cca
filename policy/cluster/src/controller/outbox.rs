//! Collects the effects of an event, and keeps track of what tasks are waiting for.

use super::call::{Call, Done, Ticket};
use super::event::{Client, CommandError, Effect, Level, Response};
use std::collections::{BTreeMap, VecDeque};
use trimtab_base::units::{GuestId, MonoNs};

/// The task that waits for a result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Owner {
    /// The move of this guest.
    Move(GuestId),
    /// The chore with this number.
    Chore(u64),
    /// Nobody: the result does not matter.
    Nobody,
}

struct Pending {
    owner: Owner,
    /// When the controller ends the wait itself, and with what. `None` for a call, which only the daemon ends.
    timer: Option<(MonoNs, Done)>,
}

/// A task gets each result once, and none that it has withdrawn.
#[derive(Default)]
pub(super) struct Outbox {
    pub(super) effects: Vec<Effect>,
    /// The published view is out of date.
    pub(super) view_changed: bool,
    last_ticket: u64,
    pending: BTreeMap<Ticket, Pending>,
    results: VecDeque<(Owner, Done)>,
}

impl Outbox {
    pub(super) fn push(&mut self, effect: Effect) {
        self.effects.push(effect);
    }

    pub(super) fn log(&mut self, level: Level, text: String) {
        self.push(Effect::Log(level, text));
    }

    /// Notes lines about the host.
    pub(super) fn notes(&mut self, lines: impl IntoIterator<Item = String>) {
        self.effects.extend(lines.into_iter().map(|line| Effect::Note(None, line)));
    }

    pub(super) fn respond(&mut self, client: Client, result: Result<Response, CommandError>) {
        self.push(Effect::Respond(client, result.unwrap_or_else(Response::Refused)));
    }

    pub(super) fn call(&mut self, owner: Owner, call: Call) {
        let ticket = self.add(Pending { owner, timer: None });
        self.push(Effect::Call(ticket, call));
    }

    /// Gives the owner `done` at this time, unless the ticket is completed before.
    pub(super) fn wait_until(&mut self, owner: Owner, at: MonoNs, done: Done) -> Ticket {
        self.add(Pending { owner, timer: Some((at, done)) })
    }

    fn add(&mut self, pending: Pending) -> Ticket {
        self.last_ticket += 1;
        self.pending.insert(Ticket(self.last_ticket), pending);
        Ticket(self.last_ticket)
    }

    /// Ends a wait with this result. Returns whether anybody was still waiting.
    pub(super) fn complete(&mut self, ticket: Ticket, done: Done) -> bool {
        self.pending.remove(&ticket).map(|it| self.results.push_back((it.owner, done))).is_some()
    }

    /// Ends all waits of a task without a result.
    pub(super) fn withdraw(&mut self, owner: Owner) {
        let calls =
            self.pending.extract_if(.., |_, it| it.owner == owner).filter(|(_, it)| it.timer.is_none());
        self.effects.extend(calls.map(|(ticket, _)| Effect::Withdraw(ticket)));
    }

    /// When the first timer is due.
    pub(super) fn next_timeout(&self) -> Option<MonoNs> {
        self.timers().min().map(|(at, _)| at)
    }

    /// Completes the first timer if it is due, and returns whether it was.
    pub(super) fn fire_timer(&mut self, now: MonoNs) -> bool {
        let due = self.timers().min().filter(|(at, _)| *at <= now);
        let fired = due.and_then(|(_, ticket)| self.pending.remove(&ticket));
        fired.and_then(|it| Some((it.owner, it.timer?.1))).map(|it| self.results.push_back(it)).is_some()
    }

    fn timers(&self) -> impl Iterator<Item = (MonoNs, Ticket)> {
        self.pending.iter().filter_map(|(ticket, it)| Some((it.timer.as_ref()?.0, *ticket)))
    }

    /// The oldest result that its task has yet to get.
    pub(super) fn next_result(&mut self) -> Option<(Owner, Done)> {
        self.results.pop_front()
    }
}
