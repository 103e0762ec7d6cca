//! The tasks by which two hosts check a guest: for planning, just before its move, and afterwards to clear up.
//!
//! A target may need longer than a request lives. It then says so, and the source asks again under the same number.

use super::{MoveEvent, MoveSpec, Mover, Outcome, Signals};
use crate::inspection::domain::Domain;
use crate::inspection::{self, Conditions, Ending};
use crate::libvirt::Hypervisor;
use crate::libvirt::lookups::Listed;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use trimtab_policy::cluster::migration::Disks;
use trimtab_policy::cluster::peer::HostId;
use trimtab_policy::cluster::promise::{MoveId, Question};
use trimtab_policy::cluster::safety::{self, DiskCopy, Inventory, Passage, Request, Response};
use trimtab_policy::cluster::settle::Mark;
use trimtab_policy::cluster::wire::Message;
use trimtab_policy::units::GuestId;

/// How long a target works on a request before it says that it is pending. A request lives for 3 s.
const PENDING_AFTER: Duration = Duration::from_millis(1500);
/// How long a source goes on asking, and a target remembers its response.
const PATIENCE: Duration = Duration::from_secs(120);
/// How often a request may go unanswered.
const SILENCES: u32 = 2;
/// The target's qemu may take a moment to end, so its files are asked for this often, with this pause.
const ABANDON_TRIES: (u32, Duration) = (3, Duration::from_secs(2));
/// How often the free space is read while disks are copied. 10 Gbit/s fill half of a pool's reserve in twice that time.
const ROOM_INTERVAL: Duration = Duration::from_millis(200);

/// A possible target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Candidate {
    /// The host.
    pub host: HostId,
    /// Its daemon answers [`Request`]s.
    pub inspects: bool,
}

/// For each host that was asked, the MiB of disks that would be copied or why the guest cannot go there. The error applies to all.
pub type Verdicts = Result<Vec<(HostId, Result<u64, String>)>, String>;

/// When a request came, and the response to it.
type Job = (Instant, watch::Receiver<Response>);

/// The numbers of this host's requests, and its responses to those of others.
#[derive(Default)]
pub(super) struct Requests {
    last: AtomicU32,
    responses: Mutex<BTreeMap<(HostId, u64), Job>>,
}

impl<H: Hypervisor> Mover<H> {
    /// Asks hosts about a guest until one could take it.
    pub(super) async fn inspect(
        &self,
        guest: GuestId,
        conditions: Conditions,
        hosts: &[Candidate],
    ) -> Verdicts {
        let inventory = self.inspector.inventory(guest, conditions).await;
        let (inventory, _) = inventory.map_err(|why| format!("it cannot be checked now: {why}"))?;
        safety::judge_alone(&inventory)?;
        let mut verdicts = Vec::new();
        for &Candidate { host, inspects } in hosts {
            let verdict = match inspects {
                true => self.request(host, Request::Judge(Box::new(inventory.clone())), None).await.flatten(),
                false => safety::judge(&inventory, None),
            };
            let is_found = verdict.is_ok();
            verdicts.push((host, verdict.map(|passage| passage.copied_mib())));
            if is_found {
                break;
            }
        }
        Ok(verdicts)
    }

    /// Has the target judge the guest as it is now, and create the files for its copies.
    pub(super) async fn clear(
        &self,
        spec: &MoveSpec,
        signals: &Signals,
    ) -> Result<(Passage, Inventory, Domain), Outcome> {
        let (Mark { id, to, .. }, inspector) = (spec.mark, &self.inspector);
        let (inventory, domain) =
            inspector.inventory(spec.guest, spec.conditions).await.map_err(Outcome::Stayed)?;
        safety::judge_alone(&inventory).map_err(Outcome::Unsafe)?;
        // A host whose own disk fails must still be emptied. Without a record, files are only kept for longer.
        let unrecorded =
            |error: String| tracing::warn!(error, "the files of move {id} are not accounted for");
        let verdict = if spec.target_inspects {
            self.abandon_failed(Some(to), 1).await;
            if spec.conditions.disks == Disks::Copied || inventory.nvram.is_some() {
                inspector.record_request(id, to).await.unwrap_or_else(unrecorded);
            }
            let verdict =
                self.request(to, Request::Prepare(id, Box::new(inventory.clone())), Some(signals)).await;
            verdict.map_err(|why| signals.stopped().map_or(Outcome::Stayed(why), super::Stop::outcome))?
        } else {
            safety::judge(&inventory, None)
        };
        let passage = verdict.map_err(Outcome::Unsafe)?;
        inspector.record_departure(id, &inventory, &passage).await.unwrap_or_else(unrecorded);
        Ok((passage, inventory, domain))
    }

    /// Reports the end of a move, and sees to the files that it has made or left.
    pub(super) async fn end(&self, guest: GuestId, mark: Mark, outcome: Outcome) {
        let ending = match outcome {
            Outcome::Gone => Ending::Unclear,
            // Whatever else a target reports, the guest has run on its files.
            _ if outcome == Outcome::Moved || mark.id.host != self.host => Ending::Moved,
            _ => Ending::Stayed,
        };
        let record = async || match self.inspector.record_end(mark.id, ending).await {
            Ok(lines) => lines.into_iter().for_each(|line| self.emit(MoveEvent::Note(line))),
            Err(error) => tracing::warn!(error, "the files of move {} are not accounted for", mark.id),
        };
        if ending == Ending::Stayed {
            // A daemon that is stopping waits for the event, and for nothing after it.
            record().await;
            self.emit(MoveEvent::Ended(guest, outcome));
            self.abandon_failed(Some(mark.to), ABANDON_TRIES.0).await;
        } else {
            // The event ends the measured downtime.
            self.emit(MoveEvent::Ended(guest, outcome));
            record().await;
        }
    }

    /// Lists what stays on this host, and reminds the targets of failed moves of their files.
    pub(super) async fn sweep(&self, lists: bool) {
        if lists {
            let unknown = |why| vec![format!("what else is on this host cannot be listed: {why}")];
            self.emit(MoveEvent::Leftovers(self.inspector.leftovers().await.unwrap_or_else(unknown)));
        }
        self.abandon_failed(None, 1).await;
    }

    /// Tells one target, or all, of the moves that have failed. One that does not hear it is told again by the next sweep.
    async fn abandon_failed(&self, only: Option<HostId>, tries: u32) {
        for round in 0..tries {
            let mut failed = self.inspector.failed_moves().await;
            failed.retain(|(_, to)| only.is_none_or(|only| only == *to));
            if round > 0 && !failed.is_empty() {
                sleep(ABANDON_TRIES.1).await;
            }
            for (id, to) in failed {
                let done = match self.request(to, Request::Abandon(id), None).await.flatten() {
                    Ok(_) => self.inspector.record_abandoned(id).await,
                    Err(why) => Err(why),
                };
                done.unwrap_or_else(|why| {
                    tracing::debug!(why, "the target keeps the files of move {id} for now");
                });
            }
        }
    }

    /// The target's verdict, or why there is none.
    async fn request(
        &self,
        host: HostId,
        request: Request,
        signals: Option<&Signals>,
    ) -> Result<Result<Passage, String>, String> {
        let number =
            u64::from(self.boot) << 32 | u64::from(self.requests.last.fetch_add(1, Ordering::Relaxed));
        let (began, mut silences) = (Instant::now(), 0);
        while began.elapsed() < PATIENCE && signals.is_none_or(|it| it.stopped().is_none()) {
            match self.ask(host, Message::Inspect(number, request.clone())).await {
                Ok(Message::Inspected(Response::Done(passage))) => return Ok(Ok(passage)),
                Ok(Message::Inspected(Response::Refused(why))) => return Ok(Err(why)),
                Ok(Message::Inspected(Response::Pending)) => {}
                Ok(_) => return Err("it answers something else".to_owned()),
                Err(_) if silences < SILENCES => silences += 1,
                Err(why) => return Err(why),
            }
        }
        Err("it takes too long to check the guest".to_owned())
    }

    /// Works on a source's request, or waits for the task that does, and returns the response so far.
    pub(super) async fn respond(&self, host: HostId, number: u64, request: Request) -> Response {
        let mut response = {
            let mut all = self.requests.responses.lock().unwrap_or_else(PoisonError::into_inner);
            all.retain(|_, (since, _)| since.elapsed() < 2 * PATIENCE);
            let start = || {
                let (mover, (done, response)) = (self.clone(), watch::channel(Response::Pending));
                tokio::spawn(async move {
                    done.send(mover.serve(request).await.map_or_else(Response::Refused, Response::Done))
                });
                (Instant::now(), response)
            };
            all.entry((host, number)).or_insert_with(start).1.clone()
        };
        drop(timeout(PENDING_AFTER, response.wait_for(|it| *it != Response::Pending)).await);
        response.borrow().clone()
    }

    /// Calls a move off before its copies fill a pool, which would stop the guests that are here. What a compressed image or a
    /// writing guest will take is not known beforehand.
    async fn guard_room(&self, id: MoveId, guest: GuestId, copies: &[DiskCopy]) {
        let mut seen = Instant::now();
        while !copies.is_empty() && self.inspector.is_receiving(id).await {
            if let Some(dir) = inspection::nearly_full(copies).await
                && self.ask(id.host, Message::Ask(Question::Release(id))).await.is_ok()
            {
                return self.emit(MoveEvent::Note(format!(
                    "move {id} is called off: its disks leave no room in {dir}"
                )));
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

    async fn serve(&self, request: Request) -> Result<Passage, String> {
        match request {
            Request::Judge(guest) => self.inspector.judge(&guest).await,
            Request::Prepare(id, guest) => {
                let passage = self.inspector.prepare(id, &guest).await?;
                let (mover, copies) = (self.clone(), passage.copies.clone());
                tokio::spawn(async move { mover.guard_room(id, guest.guest, &copies).await });
                Ok(passage)
            }
            Request::Abandon(id) => {
                self.inspector
                    .abandon(id)
                    .await?
                    .into_iter()
                    .for_each(|line| self.emit(MoveEvent::Note(line)));
                Ok(Passage::default())
            }
        }
    }
}
