//! The controller as its drivers see it: events in, effects and views out.

use super::admission::Gate;
use super::context::Context;
use super::event::{Effect, Event, IN_NO_CLUSTER, Level};
use super::facts::{ClusterOptions, Facts};
use super::moves::Moves;
use super::parts::Parts;
use super::scheduler::Scheduler;
use super::{link, requests};
use crate::config::HealthSection;
use crate::health::{Kind, Signs};
use crate::machine::Saved;
use crate::member::Member;
use crate::node::Node;
use crate::outsider::Outsider;
use crate::peer::{HostId, Peer};
use crate::plan::MovePlan;
use crate::power::{PowerConfig, Sleep};
use crate::summary::Summary;
use crate::view::{ClusterView, MachineView, MoveView, PeerView};
use std::collections::BTreeMap;
use std::sync::Arc;
use trimtab_base::units::{MonoNs, UnixMs};

/// What a daemon knows of its physical machine when it starts.
#[derive(Clone, Debug, Default)]
pub struct MachineStart {
    /// What an earlier daemon has saved.
    pub saved: Saved,
    /// The kernel's boot id.
    pub boot_id: String,
    /// `sensors.health`.
    pub is_watched: bool,
    /// `[health]`.
    pub health: HealthSection,
    /// `[power]`.
    pub power: PowerConfig,
}

/// One host's part in its cluster.
#[derive(Default)]
pub struct Controller {
    parts: Parts,
}

impl Controller {
    /// `member` is the result of loading the membership files; `past` holds the journal's moves, newest first.
    pub fn new(options: ClusterOptions, member: Result<Option<Member>, String>, past: Vec<MoveView>) -> Self {
        let mut it = Parts { options, scheduler: Scheduler::new(Moves::new(past)), ..Parts::default() };
        match member {
            Ok(member) => it.contact.member = member,
            Err(error) => {
                it.out.log(Level::Error, format!("this host takes no part in its cluster error={error:?}"));
                it.contact.fault = Some(error);
            }
        }
        Self { parts: it }
    }

    /// Continues from what an earlier daemon knew of the machine. Call before [`Event::Begin`].
    #[must_use]
    pub fn with_machine(mut self, wall: UnixMs, start: MachineStart) -> Self {
        let (MachineStart { saved, boot_id, is_watched, health, power }, gate) =
            (start, &mut self.parts.gate);
        let has_rebooted = !saved.boot_id.is_empty() && saved.boot_id != boot_id;
        gate.is_unsaved = has_rebooted || saved.power.off.is_some();
        (gate.boot_id, gate.because) = (boot_id, saved.because);
        (gate.power.settings, gate.power.sleepers) = (power, saved.sleepers);
        gate.power.sleep = Sleep::new(wall, saved.power, has_rebooted);
        (gate.health.settings, gate.health.is_watched) = (health, is_watched);
        if is_watched {
            gate.health.signs = Signs::new(saved.signs);
        }
        self
    }

    /// Handles an event, and returns what has to be done, in order.
    pub fn handle(&mut self, facts: &Facts<'_>, event: Event) -> Vec<Effect> {
        let parts = &mut self.parts;
        match event {
            Event::Begin => {
                parts.start_node(facts);
                parts.schedule(facts, |it, cx| it.moves.resume_unfinished(cx));
            }
            Event::Tick(readings) => {
                parts.gate.health.on_tick(facts, readings, &mut parts.out);
                parts.update_gate(facts);
            }
            Event::Measured(interval) => {
                let Parts { options, contact, gate, scheduler, out, .. } = parts;
                let (is_evacuating, only_saves_power) =
                    (gate.is_evacuating(contact), gate.only_saves_power(contact));
                scheduler.on_measured(
                    &interval,
                    gate,
                    &mut Context { facts, options, contact, out, is_evacuating, only_saves_power },
                );
            }
            Event::Timeout => parts.on_timeout(facts),
            Event::Link(event) => link::on_link(parts, facts, event),
            Event::Machine(event) => {
                parts.gate.on_machine(facts, event, &mut parts.out);
                parts.update_gate(facts);
            }
            Event::Done(ticket, done) => drop(parts.out.complete(ticket, done)),
            Event::Lifecycle(guest) => parts.scheduler.moves.on_lifecycle(facts.now, guest, &mut parts.out),
            Event::Changed(guest) => parts.scheduler.book.on_change(guest),
            Event::Marked(guest, mark) => parts.schedule(facts, |it, cx| it.moves.on_mark(guest, mark, cx)),
            Event::MayReceive(may) => parts.schedule(facts, |it, cx| it.accept_migrations(may, cx)),
            Event::Request(client, request) => {
                if let Some(result) = requests::on_request(parts, facts, client, request).transpose() {
                    parts.out.respond(client, result);
                }
            }
            Event::Undelivered(number, order) => parts.orders.take_back(number, order),
            Event::Letters(letters) => {
                if let Some(node) = &mut parts.contact.node {
                    letters.into_iter().for_each(|letter| node.send_letter(letter));
                }
                parts.drain_node(facts);
            }
            Event::Configure(settings) => {
                parts.options.settings = settings.cluster;
                (parts.gate.health.settings, parts.gate.power.settings) = (settings.health, settings.power);
            }
            Event::Stop => parts.schedule(facts, Scheduler::stop),
            Event::Farewell => parts.contact.say_farewell(facts.now, &mut parts.out),
        }
        parts.resume_tasks(facts);
        std::mem::take(&mut parts.out.effects)
    }

    /// When [`Event::Timeout`] is next due.
    pub fn next_timeout(&self) -> Option<MonoNs> {
        self.node().map(Node::next_timeout).into_iter().chain(self.parts.out.next_timeout()).min()
    }

    /// Whether a tick at this time has to bring readings of the hardware.
    pub fn wants_readings(&self, wall: UnixMs) -> bool {
        self.parts.gate.health.wants_readings(wall)
    }

    /// Whether a move is in progress, not counting those in doubt.
    pub fn is_busy(&self) -> bool {
        self.parts.scheduler.moves.is_busy()
    }

    /// Whether a guest of this name is to arrive by migration.
    pub fn expects(&self, name: &str) -> bool {
        self.node().and_then(Node::expected) == Some(name)
    }

    /// The host's identity and cluster settings.
    pub fn options(&self) -> &ClusterOptions {
        &self.parts.options
    }

    /// What this host knows of the others; `None` while it takes no part in a cluster.
    pub fn node(&self) -> Option<&Node> {
        self.parts.contact.node.as_ref()
    }

    /// The metrics of the hardware, as of the last reading.
    pub fn health_totals(&self) -> &BTreeMap<Kind, f64> {
        &self.parts.gate.health.totals
    }

    /// Returns and clears the flag that [`Controller::view`] has changed in a way that should not wait for the next tick.
    pub fn take_view_changed(&mut self) -> bool {
        std::mem::take(&mut self.parts.out.view_changed)
    }

    /// The cluster as it is published.
    pub fn view(&self) -> ClusterView {
        let peer = |(peer, summary): (&Peer, Option<&Summary>)| {
            let reason = self.node().and_then(|node| node.board().get(peer.host)?.reason.clone());
            (peer.host, PeerView { address: peer.address, reason, summary: summary.cloned(), outsider: None })
        };
        let outsider = |(host, it): (HostId, &Outsider)| {
            let reason = Some(format!("it {}, and takes no part", it.version));
            (host, PeerView { address: it.address, reason, summary: None, outsider: Some(it.clone()) })
        };
        let outsiders = self.node().into_iter().flat_map(Node::outsiders).map(outsider);
        ClusterView {
            copy_mib_per_s: self.node().and_then(|node| node.summary().copy_mib_per_s),
            crowded: self.node().map(|node| node.crowded().to_vec()).unwrap_or_default(),
            state: self.parts.contact.state(),
            address: self.parts.contact.member.as_ref().map(|member| member.address),
            admission: self.parts.gate.admission(&self.parts.contact),
            reason: self.parts.gate.reason(&self.parts.contact),
            moves: self.parts.scheduler.moves.views().cloned().collect(),
            evacuation: self
                .parts
                .gate
                .is_evacuating(&self.parts.contact)
                .then(|| self.parts.scheduler.evacuation.view.clone()),
            peers: self.node().into_iter().flat_map(Node::peers).map(peer).chain(outsiders).collect(),
            plan: match self.node() {
                Some(_) => Arc::clone(&self.parts.scheduler.plan),
                None => Arc::new(MovePlan::nothing(&[], IN_NO_CLUSTER)),
            },
        }
    }

    /// The health and power of the host, as they are published. `is_empty` says that it has no guests.
    pub fn machine_view(&self, is_empty: bool) -> MachineView<'_> {
        let Gate { health, power, .. } = &self.parts.gate;
        MachineView {
            health: health.summary(self.node().is_some(), is_empty),
            signs: health.signs.all(),
            drives: health.drives.as_deref(),
            power: self.node().map(|_| format!("{} (mode {})", power.sleep.describe(), power.settings.mode)),
            off_s: power.sleep.record.off_s,
            hosts_off: &power.hosts_off,
        }
    }
}
