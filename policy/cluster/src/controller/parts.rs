//! The parts of the controller, and the steps that involve several of them.

use super::admission::{Business, Gate};
use super::contact::Contact;
use super::context::Context;
use super::event::{Effect, Level};
use super::facts::{ClusterOptions, Facts};
use super::membership::{self, Joining};
use super::orders::Orders;
use super::outbox::Outbox;
use super::scheduler::Scheduler;
use crate::node::{self, Node, Setup};
use crate::peer::Peer;
use crate::plan::MovePlan;
use std::collections::BTreeSet;
use std::sync::Arc;

#[derive(Default)]
pub(super) struct Parts {
    pub(super) options: ClusterOptions,
    pub(super) contact: Contact,
    pub(super) joining: Option<Joining>,
    pub(super) gate: Gate,
    pub(super) scheduler: Scheduler,
    pub(super) orders: Orders,
    pub(super) out: Outbox,
}

impl Parts {
    /// Lends the scheduler what it needs.
    pub(super) fn schedule<T>(
        &mut self,
        facts: &Facts<'_>,
        act: impl FnOnce(&mut Scheduler, &mut Context<'_>) -> T,
    ) -> T {
        let Self { options, contact, gate, scheduler, out, .. } = self;
        let (is_evacuating, only_saves_power) = (gate.is_evacuating(contact), gate.only_saves_power(contact));
        act(scheduler, &mut Context { facts, options, contact, out, is_evacuating, only_saves_power })
    }

    pub(super) fn resume_tasks(&mut self, facts: &Facts<'_>) {
        while let Some((owner, done)) = self.out.next_result() {
            self.schedule(facts, |it, cx| it.resume(owner, done, cx));
        }
    }

    pub(super) fn update_gate(&mut self, facts: &Facts<'_>) {
        let business = Business {
            sends_orders: self.orders.are_being_sent(facts.now),
            has_open_moves: self.scheduler.moves.is_any_open(),
            evacuation: &self.scheduler.evacuation.view,
            plan: &self.scheduler.plan,
        };
        if self.gate.update(facts, &self.options, &mut self.contact, &business, &mut self.out) {
            self.schedule(facts, Scheduler::restart_evacuation);
        }
    }

    /// Starts the node and connects to trimtab-link, if this host is a member.
    pub(super) fn start_node(&mut self, facts: &Facts<'_>) {
        let Some(member) = &self.contact.member else { return };
        let seed = match membership::random_bytes(facts) {
            Ok(seed) => seed,
            Err(error) => return self.contact.fault = Some(error.to_string()),
        };
        let setup = Setup {
            own: Peer { host: member.host, boot: member.boot, rejoins: 0, address: member.address },
            name: self.options.name.clone(),
            keys: member.keys.ciphers(),
            // Contact no known address until the join has been accepted.
            known: if self.joining.is_some() { BTreeSet::new() } else { member.known.clone() },
            window_s: f64::from(self.options.settings.window_s),
            seed,
        };
        let mut node = Node::new(facts.now, setup);
        node.set_history(self.scheduler.moves.past.clone());
        node.on_notices(member.host, self.gate.power.sleepers.clone());
        self.out.push(Effect::ConnectLink(member.address));
        (self.contact.node, self.contact.fault) = (Some(node), Some("connecting to trimtab-link".to_owned()));
        self.scheduler.plan =
            Arc::new(MovePlan::nothing(&[], "the first plan is made ten seconds after the start"));
    }

    pub(super) fn on_timeout(&mut self, facts: &Facts<'_>) {
        // One at a time, since a task may withdraw its other timers.
        while self.out.fire_timer(facts.now) {
            self.resume_tasks(facts);
        }
        if let Some(node) = self.contact.node.as_mut().filter(|node| node.next_timeout() <= facts.now) {
            node.tick(facts.now);
            self.orders.expire(facts.now, &mut self.out);
            self.drain_node(facts);
        }
    }

    /// Forwards the node's outgoing frames and handles its events.
    pub(super) fn drain_node(&mut self, facts: &Facts<'_>) {
        self.out.effects.extend(self.contact.node.iter_mut().flat_map(Node::take_outbox).map(Effect::Link));
        while let Some(event) = self.contact.node.as_mut().and_then(Node::next_event) {
            self.out.view_changed |=
                matches!(event, node::Event::Up(_) | node::Event::Down(_) | node::Event::Outsider(_));
            match event {
                node::Event::Up(Peer { host, address, .. }) => {
                    self.out.log(Level::Info, format!("host {host} is there, at {address}"));
                }
                node::Event::Down(Peer { host, .. })
                    if self.gate.power.sleepers.iter().any(|it| it.host == host) =>
                {
                    self.out.log(Level::Info, format!("host {host} is off on purpose"));
                }
                node::Event::Down(Peer { host, address, .. }) => {
                    self.out.log(Level::Warn, format!("host {host} is gone, last at {address}"));
                }
                node::Event::Outsider(host) => {
                    self.out
                        .log(Level::Warn, format!("{host}, and takes no part; it is at {}", host.address));
                }
                node::Event::Plan(mut plan) => {
                    let node = self.contact.node.as_ref().filter(|_| plan.moves.is_empty());
                    if let Some(relief) =
                        node.and_then(|node| node.spread(facts.now, &self.gate.power.settings))
                    {
                        plan = plan.with_moves_first(vec![relief]);
                    }
                    name_own_reasons(&mut plan, facts);
                    self.gate.explain(&self.contact, &mut plan);
                    self.contact.save_known_addresses(&mut self.out);
                    self.schedule(facts, |it, cx| it.on_plan(plan, cx));
                }
                node::Event::Job(heard) => self.out.push(Effect::Heard(Box::new(heard))),
                node::Event::KeyChanged => self.contact.on_key_changed(&mut self.out),
            }
        }
    }

    /// Ends the join in progress, if any.
    pub(super) fn end_join(&mut self, facts: &Facts<'_>, result: Result<(), String>) {
        match (self.joining.take(), result) {
            (Some(joining), Ok(())) => joining.finish(&self.options, &self.contact, &mut self.out),
            (Some(joining), Err(why)) => {
                joining.fail(why, &mut self.contact, &mut self.out);
                self.start_node(facts);
            }
            (None, _) => {}
        }
    }
}

/// Says why guests stay in the words of their metadata, which hold whatever the load is.
fn name_own_reasons(plan: &mut MovePlan, facts: &Facts<'_>) {
    for (name, why) in facts.guests.iter().filter_map(|it| Some((it.name, it.stays_because?))) {
        plan.rejected.iter_mut().filter(|it| it.guest == name).for_each(|it| why.clone_into(&mut it.why));
    }
}
