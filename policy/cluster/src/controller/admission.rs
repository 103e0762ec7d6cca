//! Whether the host takes guests. The admin, its health and its power each have a say; it tells the others, and remembers it.

use super::contact::Contact;
use super::event::Effect;
use super::facts::{ClusterOptions, Facts};
use super::health::Health;
use super::outbox::Outbox;
use super::power::{Duties, Power};
use crate::board::Notice;
use crate::config::ClusterMode;
use crate::link::Port;
use crate::machine::{Job, MachineEvent, Saved};
use crate::plan::MovePlan;
use crate::summary::Admission;
use crate::view::EvacuationView;

/// What the rest of the controller is busy with.
pub(super) struct Business<'a> {
    pub(super) sends_orders: bool,
    pub(super) has_open_moves: bool,
    /// The progress of the evacuation; meaningless if there is none.
    pub(super) evacuation: &'a EvacuationView,
    pub(super) plan: &'a MovePlan,
}

/// The admin's own word is part of the membership, and so is passed in as `contact`.
#[derive(Default)]
pub(super) struct Gate {
    pub(super) health: Health,
    pub(super) power: Power,
    /// The admin's reason for a cordon or an evacuation.
    pub(super) because: Option<String>,
    /// The kernel's boot id.
    pub(super) boot_id: String,
    /// The machine's state file is out of date.
    pub(super) is_unsaved: bool,
}

impl Gate {
    /// The strictest of what the admin and the host itself want.
    pub(super) fn admission(&self, contact: &Contact) -> Admission {
        contact.admission().and(self.health.response.stage().admission()).and(self.power.admission())
    }

    pub(super) fn is_evacuating(&self, contact: &Contact) -> bool {
        self.admission(contact) == Admission::Evacuating
    }

    /// Whether the host is being emptied for no other reason than to switch it off.
    pub(super) fn only_saves_power(&self, contact: &Contact) -> bool {
        let needed = contact.admission().and(self.health.response.stage().admission());
        self.is_evacuating(contact) && needed != Admission::Evacuating
    }

    /// Why this host takes no guests, if a reason is known.
    pub(super) fn reason(&self, contact: &Contact) -> Option<String> {
        let because = self.because.clone().filter(|_| contact.admission() != Admission::Open);
        [because, self.health.reason(), self.power.reason()]
            .into_iter()
            .flatten()
            .reduce(|a, b| format!("{a}; {b}"))
    }

    /// Why a guest must stay whatever the planner would like. Only the admin may risk copying from a failing disk.
    pub(super) fn why_must_stay(&self, contact: &Contact, guest: &str) -> Option<&String> {
        self.health.endangered.get(guest).filter(|_| contact.admission() != Admission::Evacuating)
    }

    /// Adds to a plan what the planner does not know: why the host is being emptied, and why that leaves guests behind.
    pub(super) fn explain(&self, contact: &Contact, plan: &mut MovePlan) {
        if let Some(reason) = self.reason(contact).filter(|_| self.is_evacuating(contact)) {
            plan.moves.iter_mut().for_each(|it| it.why = format!("{}: {reason}", it.why));
        }
        for it in &mut plan.rejected {
            if let Some(why) = self.why_must_stay(contact, &it.guest) {
                it.why.clone_from(why);
            }
        }
    }

    /// Takes the admin's word, and returns the text for the admin.
    pub(super) fn admit(
        &mut self,
        contact: &mut Contact,
        admission: Admission,
        because: Option<String>,
    ) -> &'static str {
        self.is_unsaved |= self.because != because;
        self.because = because;
        if let Some(member) = &mut contact.member {
            member.admission = admission;
        }
        let silenced = if admission == Admission::Open { self.health.signs.silence() } else { 0 };
        match admission {
            Admission::Open if silenced > 0 => {
                "This host takes guests. Its signs of failure are silenced until they grow."
            }
            Admission::Cordoned if self.health.response.stage().admission() == Admission::Evacuating => {
                "This host is being emptied for a sign of failure; 'trimtabctl uncordon' stops that."
            }
            Admission::Open => "This host takes guests.",
            Admission::Cordoned => "This host takes no guest from others, and keeps its own.",
            Admission::Evacuating => {
                "This host gives all its guests away, and takes none until 'trimtabctl uncordon'."
            }
        }
    }

    pub(super) fn on_ports(&mut self, facts: &Facts<'_>, ports: &[Port]) {
        self.power.macs = ports.iter().filter(|port| port.has_link).filter_map(|port| port.mac).collect();
        if self.health.is_watched {
            self.health.observe(facts, &ports.iter().flat_map(Port::readings).collect::<Vec<_>>());
        }
    }

    pub(super) fn on_machine(&mut self, facts: &Facts<'_>, event: MachineEvent, out: &mut Outbox) {
        match event {
            MachineEvent::Inhibitor(why) => self.power.inhibitor = why,
            MachineEvent::StillOn(why) => {
                (self.power.inhibitor, self.power.switched_off_at) = (Some(why), None);
            }
            MachineEvent::Woke(complaint) => out.notes(complaint),
            MachineEvent::Drives(readings, status) => {
                self.health.observe(facts, &readings);
                self.health.drives = Some(status);
            }
            MachineEvent::Checks(readings, problems) => {
                self.health.observe(facts, &readings);
                self.health.end_checks(problems, out);
            }
        }
    }

    /// Decides whether the host takes guests, posts its notice and saves what has changed. Returns whether the admission has.
    pub(super) fn update(
        &mut self,
        facts: &Facts<'_>,
        options: &ClusterOptions,
        contact: &mut Contact,
        business: &Business<'_>,
        out: &mut Outbox,
    ) -> bool {
        let (before, node) = (self.admission(contact), contact.node.as_ref());
        let has_ended = before == Admission::Evacuating && business.evacuation.ended;
        let (health, has_new_signs) = self.health.respond(facts, node, has_ended, out);
        let duties = Duties {
            is_cordoned: contact.admission() != Admission::Open,
            has_sign: self.health.signs.worst().is_some(),
            may_move: options.settings.mode == ClusterMode::Enforce,
            sends_orders: business.sends_orders,
            has_open_moves: business.has_open_moves,
            evacuation: self.is_evacuating(contact).then_some(business.evacuation),
            plan: business.plan,
        };
        let (power, has_new_record) = self.power.step(facts, node, &duties, out);
        let notice = Notice { reason: self.reason(contact), health, power };
        if let Some(node) = &mut contact.node {
            node.post(notice);
        }
        if std::mem::take(&mut self.is_unsaved) || has_new_signs || has_new_record {
            out.push(Effect::Machine(Job::Save(Box::new(Saved {
                name: options.name.clone(),
                because: self.because.clone(),
                boot_id: self.boot_id.clone(),
                power: self.power.sleep.record.clone(),
                sleepers: self.power.sleepers.clone(),
                signs: self.health.signs.all().to_vec(),
            }))));
        }
        self.admission(contact) != before
    }
}
