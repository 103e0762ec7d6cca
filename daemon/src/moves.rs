//! Makes the calls to libvirt and to the host's files that the cluster's controller needs for moves, each in a task of its own.
//!
//! Which call comes next is decided in `trimtab_cluster::controller`.

mod event;
mod target;

pub use event::MoveEvent;

use crate::inspection::Inspector;
use crate::inspection::domain::Domain;
use crate::libvirt::moving::setback;
use crate::libvirt::{Hypervisor, LibvirtError};
use event::Events;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use target::Target;
use tokio::sync::mpsc;
use tokio::task::AbortHandle;
use trimtab_base::units::GuestId;
use trimtab_client::host::certificates;
use trimtab_cluster::controller::{Call, Done, Ticket};
use trimtab_cluster::domain::Conditions;
use trimtab_cluster::promise::MoveId;
use trimtab_cluster::safety::Inventory;
use trimtab_tuner::rules::Rules;

/// Starts calls, and reports their results as [`MoveEvent::Done`].
pub struct Mover<H> {
    caller: Arc<Caller<H>>,
    running: BTreeMap<Ticket, AbortHandle>,
}

impl<H: Hypervisor> Mover<H> {
    /// Creates one that reports to `events`.
    pub fn new(
        hypervisor: Arc<H>,
        inspector: Inspector<H>,
        events: mpsc::UnboundedSender<MoveEvent>,
    ) -> Self {
        let (inspector, events) = (Arc::new(inspector), Events(events));
        let target = Arc::new(Target::new(hypervisor.clone(), inspector.clone(), events.clone()));
        let caller = Caller { hypervisor, inspector, target, departing: Mutex::default(), events };
        Self { caller: Arc::new(caller), running: BTreeMap::new() }
    }

    /// See [`Inspector::set_rules`].
    pub fn set_rules(&self, rules: Rules) {
        self.caller.inspector.set_rules(rules);
    }

    /// Starts a call.
    pub fn start(&mut self, ticket: Ticket, call: Call) {
        let caller = self.caller.clone();
        let task = tokio::spawn(async move {
            let done = caller.call(call).await.unwrap_or_else(Done::Failed);
            caller.events.emit(MoveEvent::Done(ticket, done));
        });
        self.running.retain(|_, task| !task.is_finished());
        self.running.insert(ticket, task.abort_handle());
    }

    /// Drops a call. If it has reached libvirt already, it takes effect all the same.
    pub fn withdraw(&mut self, ticket: Ticket) {
        if let Some(task) = self.running.remove(&ticket) {
            task.abort();
        }
    }

    /// Checks whether D-Bus policy lets this daemon resume incoming guests, and whether its certificates are safe. Reports the results.
    pub fn probe(&self) {
        self.caller.events.notes(certificates::exposure(Path::new("/")).map(str::to_owned));
        let caller = self.caller.clone();
        tokio::spawn(
            async move { caller.events.emit(MoveEvent::MayReceive(caller.hypervisor.may_act().await)) },
        );
    }
}

/// What the guest of a move had when it was checked, and what its XML said then.
type Departing = BTreeMap<MoveId, Arc<(Inventory, Domain)>>;

/// What the calls share.
struct Caller<H> {
    hypervisor: Arc<H>,
    inspector: Arc<Inspector<H>>,
    target: Arc<Target<H>>,
    departing: Mutex<Departing>,
    events: Events,
}

impl<H: Hypervisor> Caller<H> {
    async fn call(&self, call: Call) -> Result<Done, String> {
        let Self { hypervisor, inspector, events, .. } = self;
        Ok(match call {
            Call::RestoreKnobs(guest) => events.restore_knobs(guest).await.map(|()| Done::Ok)?,
            Call::Status(guest) => {
                Done::Status(hypervisor.domain_status(guest).await.map_err(|it| it.to_string())?)
            }
            Call::Act(guest, act) => match hypervisor.act(guest, act).await {
                Ok(()) => Done::Ok,
                Err(error @ LibvirtError::Gone(_)) => Done::Gone(error.to_string()),
                Err(error) => Done::Failed(error.to_string()),
            },
            Call::Migrate(guest, migration) => Done::Migrated(
                hypervisor.migrate(guest, &migration).await.map_err(|it| setback(it.to_string())),
            ),
            Call::Inventory(guest, conditions, id) => self.inventory(guest, conditions, id).await?,
            Call::CheckUnchanged(id) => {
                let checked = self.checked(id)?;
                inspector.is_unchanged(&checked.0, &checked.1).await.map(|()| Done::Ok)?
            }
            Call::RecordRequest(id, to) => accounted(id, inspector.record_request(id, to).await)?,
            Call::RecordDeparture(id, passage, definition) => {
                let checked = self.checked(id)?;
                accounted(id, inspector.record_departure(id, &checked.0, &passage, definition).await)?
            }
            Call::RecordEnd(id, ending) => {
                self.departing().remove(&id);
                accounted(id, inspector.record_end(id, ending).await.map(|lines| events.notes(lines)))?
            }
            Call::FailedMoves => Done::FailedMoves(inspector.failed_moves().await?),
            Call::RecordAbandoned(id) => inspector.record_abandoned(id).await.map(|()| Done::Ok)?,
            Call::Leftovers => Done::Leftovers(inspector.leftovers().await?),
            Call::Respond(host, number, request) => {
                Done::Response(self.target.respond(host, number, request).await)
            }
        })
    }

    async fn inventory(
        &self,
        guest: GuestId,
        conditions: Conditions,
        id: Option<MoveId>,
    ) -> Result<Done, String> {
        let (inventory, domain) = self.inspector.inventory(guest, conditions).await?;
        self.departing().extend(id.map(|id| (id, Arc::new((inventory.clone(), domain)))));
        Ok(Done::Inventory(Box::new(inventory)))
    }

    fn checked(&self, id: MoveId) -> Result<Arc<(Inventory, Domain)>, String> {
        self.departing().get(&id).cloned().ok_or_else(|| "it has not been checked".to_owned())
    }

    fn departing(&self) -> MutexGuard<'_, Departing> {
        self.departing.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Logs that the record of a move's files could not be written.
fn accounted(id: MoveId, result: Result<(), String>) -> Result<Done, String> {
    result
        .map(|()| Done::Ok)
        .inspect_err(|error| tracing::warn!(error, "the files of move {id} are not accounted for"))
}

#[cfg(test)]
mod tests;
