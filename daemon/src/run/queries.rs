//! Makes the control loop's queries about one guest.

use super::Event;
use crate::actuators::Actuator;
use crate::control_loop::ControlLoop;
use crate::control_loop::guests::{GuestMetadata, GuestQuery};
use crate::libvirt::{Hypervisor, LibvirtError, remains};
use std::time::Instant;
use tokio::sync::mpsc;
use trimtab_base::units::GuestId;

/// Asks libvirt about one guest.
pub(super) struct Reader<H> {
    actuator: Actuator<H>,
    id: GuestId,
    name: String,
    is_adopted: bool,
}

impl<H: Hypervisor> Reader<H> {
    pub(super) fn new(actuator: &Actuator<H>, control: &ControlLoop, id: GuestId, name: String) -> Self {
        Self { actuator: actuator.clone(), id, name, is_adopted: control.has_adopted(id) }
    }

    /// Makes one query.
    pub(super) async fn query(self, query: GuestQuery, now: Instant) -> Event {
        let (libvirt, id) = (self.actuator.hypervisor(), self.id);
        match query {
            GuestQuery::Knobs => Event::Knobs(id, now, libvirt.knobs(id).await),
            GuestQuery::Metadata => self.metadata(self.actuator.carried(id, &self.name).await).await,
            GuestQuery::Job => Event::Job(id, libvirt.job_active(id).await),
            GuestQuery::Polling => Event::Polling(id, libvirt.polled_ns(id).await),
        }
    }

    /// Makes the queries for the metadata and the knobs as one, and sends both answers.
    pub(super) async fn read_whole(self, now: Instant, events: mpsc::UnboundedSender<Event>) {
        let (carried, knobs) = self.actuator.carried_and_knobs(self.id, &self.name).await;
        for event in [self.metadata(carried).await, Event::Knobs(self.id, now, knobs)] {
            drop(events.send(event));
        }
    }

    async fn metadata(&self, mut carried: Result<GuestMetadata, LibvirtError>) -> Event {
        if let (Ok((_, saved)), false) = (&mut carried, self.is_adopted) {
            remains::expire_inherited(self.actuator.hypervisor(), self.id, &self.name, saved).await;
        }
        Event::Metadata(self.id, Box::new(carried))
    }
}
