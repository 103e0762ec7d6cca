//! The target's work on a source's requests: it judges a guest, and creates, watches and deletes the files for its copies.
//!
//! That may take longer than a request lives. The target then says so, and the source asks again under the same number.

use super::event::Events;
use crate::inspection::{self, Inspector};
use crate::libvirt::lookups::Listed;
use crate::libvirt::{Hypervisor, LibvirtError};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use trimtab_base::units::GuestId;
use trimtab_cluster::controller::PATIENCE_MS;
use trimtab_cluster::domain::Act;
use trimtab_cluster::peer::HostId;
use trimtab_cluster::promise::{MoveId, Question};
use trimtab_cluster::safety::{Definition, DiskCopy, Passage, Request, Response};
use trimtab_cluster::wire::Message;

/// How long a target works on a request before it says that it is pending. A request lives for 3 s.
const PENDING_AFTER: Duration = Duration::from_millis(1500);
/// How long a source goes on asking.
const PATIENCE: Duration = Duration::from_millis(PATIENCE_MS);
/// How often the free space is read while disks are copied. 10 Gbit/s fill half of a pool's reserve in twice that time.
const ROOM_INTERVAL: Duration = Duration::from_millis(200);

/// When a request came, and the response to it.
type Job = (Instant, watch::Receiver<Response>);

pub(super) struct Target<H> {
    hypervisor: Arc<H>,
    inspector: Arc<Inspector<H>>,
    events: Events,
    responses: Mutex<BTreeMap<(HostId, u64), Job>>,
}

impl<H: Hypervisor> Target<H> {
    pub(super) fn new(hypervisor: Arc<H>, inspector: Arc<Inspector<H>>, events: Events) -> Self {
        Self { hypervisor, inspector, events, responses: Mutex::default() }
    }

    /// Works on a source's request, or waits for the task that does, and returns the response so far.
    pub(super) async fn respond(self: &Arc<Self>, host: HostId, number: u64, request: Request) -> Response {
        let mut response = {
            let mut all = self.responses.lock().unwrap_or_else(PoisonError::into_inner);
            all.retain(|_, (since, _)| since.elapsed() < 2 * PATIENCE);
            let start = || {
                let (target, (done, response)) = (self.clone(), watch::channel(Response::Pending));
                tokio::spawn(async move {
                    done.send(target.serve(request).await.map_or_else(Response::Refused, Response::Done))
                });
                (Instant::now(), response)
            };
            all.entry((host, number)).or_insert_with(start).1.clone()
        };
        drop(timeout(PENDING_AFTER, response.wait_for(|it| *it != Response::Pending)).await);
        response.borrow().clone()
    }

    async fn serve(self: Arc<Self>, request: Request) -> Result<Passage, String> {
        match request {
            Request::Judge(guest) => self.inspector.judge(&guest).await,
            Request::Prepare(id, guest) => {
                let passage = self.inspector.prepare(id, &guest).await?;
                let copies = passage.copies.clone();
                tokio::spawn(async move { self.guard_room(id, guest.guest, &copies).await });
                Ok(passage)
            }
            Request::Abandon(id, definition) => {
                // First, because a file that a definition names is not deleted.
                if let Some(definition) = definition {
                    self.undefine(id, &definition).await?;
                }
                self.events.notes(self.inspector.abandon(id).await?);
                Ok(Passage::default())
            }
        }
    }

    /// Removes the definition that a failed move may have left. An error means that it has to be tried again.
    async fn undefine(&self, id: MoveId, definition: &Definition) -> Result<(), String> {
        let active = self.hypervisor.list(Listed::Active).await.map_err(|error| error.to_string())?;
        if active.contains(&definition.guest) {
            return Err("the guest is still active there".to_owned());
        }
        let Some(file) = self.inspector.save_definition(id, definition.guest).await? else { return Ok(()) };
        let note = match self.hypervisor.act(definition.guest, Act::Undefine).await {
            Ok(()) => {
                format!("{}; to get it back: virsh define {}", definition.note(id, None), file.display())
            }
            Err(LibvirtError::Gone(_)) => return Ok(()),
            Err(LibvirtError::Refused { text, .. }) => definition.note(id, Some(&text)),
            Err(error) => return Err(error.to_string()),
        };
        self.events.notes([note]);
        Ok(())
    }

    /// Calls a move off before its copies fill a pool, which would stop the guests that are here. What a compressed image or a
    /// writing guest will take is not known beforehand.
    async fn guard_room(&self, id: MoveId, guest: GuestId, copies: &[DiskCopy]) {
        let mut seen = Instant::now();
        while !copies.is_empty() && self.inspector.is_receiving(id).await {
            if let Some(dir) = inspection::nearly_full(copies).await
                && self.events.tell(id.host, Message::Ask(Question::Release(id))).await
            {
                return self
                    .events
                    .notes([format!("move {id} is called off: its disks leave no room in {dir}")]);
            }
            if seen.elapsed() > PATIENCE {
                if self.hypervisor.list(Listed::Active).await.is_ok_and(|active| !active.contains(&guest)) {
                    return;
                }
                seen = Instant::now();
            }
            sleep(ROOM_INTERVAL).await;
        }
    }
}
