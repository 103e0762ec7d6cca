//! Carries out live migrations, with one task per migrating guest on both source and target.
//!
//! ```text
//! source: knobs back ─> mark ─> checked, files made ─> room promised ─> copying ─┐
//! target:                                   copy with a mark is found ───────────┴─> settle: look, ask the other host, act on the own copy, until one runs
//! ```
//! libvirt is the authority on where a guest runs. The mark in the guest's metadata only says that a move has to be settled, and
//! with whom, which lets a restarted daemon carry on.

mod checks;
mod handover;
mod transfer;

pub use checks::{Candidate, Verdicts};

use crate::handle::Reply;
use crate::inspection::{Conditions, Inspector};
use crate::libvirt::Hypervisor;
use crate::libvirt::moving::{Act, Activity, Migration};
use std::collections::BTreeSet;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;
use tokio::sync::{Notify, mpsc, oneshot};
use tokio::time::{Instant, timeout};
use trimtab_policy::cluster::peer::{HostId, Peer};
use trimtab_policy::cluster::promise::{Answer, MoveId, Needs, Question};
use trimtab_policy::cluster::safety::Request;
use trimtab_policy::cluster::settle::{Instance, Mark};
use trimtab_policy::cluster::transfer::Limits;
use trimtab_policy::cluster::wire::Message;
use trimtab_policy::units::GuestId;

/// The migration must start within this time of asking for room: half of a promise's lifetime.
const START_DEADLINE: Duration = Duration::from_secs(5);
/// Timeout of a request to the other host.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
/// Why a paused guest is not moved.
pub const PAUSED: &str = "it is paused";
/// Why a guest that libvirt is working on is not moved.
pub const JOB_ACTIVE: &str = "a libvirt job (backup, migration, ...) is active";
/// Why a move that was part of an evacuation has been stopped.
pub const CALLED_OFF: &str = "the evacuation was called off";

/// The parameters of an outgoing move.
#[derive(Clone, Debug)]
pub struct MoveSpec {
    /// The guest to migrate.
    pub guest: GuestId,
    /// The move's id and target.
    pub mark: Mark,
    /// What to reserve on the target.
    pub needs: Needs,
    /// The parameters for libvirt, except `persistent` and `passage`, which are found out when the move starts.
    pub migration: Migration,
    /// The settings under which the guest is checked.
    pub conditions: Conditions,
    /// The target's daemon takes part in that check.
    pub target_inspects: bool,
}

/// The progress of a move, as shown to the admin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// Restoring the guest's knobs.
    Preparing,
    /// Reserving room on the target.
    Asking,
    /// Transferring memory, with the remaining MiB if known.
    Copying(Option<u64>),
    /// Waiting for libvirt to end a transfer that has been aborted.
    Aborting,
    /// Agreeing with the other host on which instance runs.
    Settling,
    /// The handover is stuck because the other host does not answer.
    InDoubt,
}

/// The result of a move.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The guest runs on the target.
    Moved,
    /// The target refused the reservation for this reason.
    Refused(String),
    /// The last check has found this reason against the move, and it has not begun.
    Unsafe(String),
    /// The move failed for this reason; the guest still runs on the source.
    Stayed(String),
    /// The move was cancelled, or cost too much; the guest still runs on the source. Neither a retry nor another target would help.
    GivenUp(String),
    /// The guest was shut down meanwhile or, seen from the target, never arrived.
    Gone,
}

/// A job that the control loop spawns as a task.
#[derive(Clone, Debug)]
pub enum Task {
    /// Migrate a guest away.
    Migrate(Box<MoveSpec>, Arc<Signals>),
    /// Run the handover for an incoming guest, or for a move left by a previous daemon.
    Settle(GuestId, Mark, Arc<Signals>),
    /// Answer a handover request: peer, request number, guest, the peer's instance, and whether the guest kept running here after
    /// the transfer.
    Answer(HostId, u32, GuestId, Instance, bool),
    /// Find out whether one of these hosts could take a guest.
    Inspect(GuestId, Conditions, Vec<Candidate>),
    /// Answer a request about a guest that may come: peer, request number, the peer's own number for it.
    Respond(HostId, u32, u64, Request),
    /// Remind the targets of failed moves of their files. With `true`, first list what stays on this host.
    Sweep(bool),
}

/// A message from a task to the control loop.
#[derive(Debug)]
pub enum MoveEvent {
    /// Restore the guest's knobs, and reply when done.
    RestoreKnobs(GuestId, Reply<Vec<String>>),
    /// Send a request to a peer and return its answer.
    Ask(HostId, Message, oneshot::Sender<Result<Message, String>>),
    /// Reply to the peer's request with this number; `None` drops the request.
    Reply(HostId, u32, Option<Message>),
    /// The move has entered a new stage.
    Stage(GuestId, Stage),
    /// Whether D-Bus policy lets this daemon resume incoming guests.
    MayReceive(bool),
    /// The migration failed and the guest keeps running here, so the target's instance is now stale.
    KeptRunning(GuestId, MoveId),
    /// The source of a move has asked about a guest that waits here, paused.
    Waiting(GuestId, Mark),
    /// The guest runs on both hosts.
    SplitBrain(GuestId),
    /// The result of [`Task::Inspect`].
    Inspected(GuestId, Verdicts),
    /// What stays on this host besides running guests, one line each.
    Leftovers(Vec<String>),
    /// A line for the journal, about a file that a move has left or deleted.
    Note(String),
    /// The move has ended.
    Ended(GuestId, Outcome),
}

/// Why the control loop stops a transfer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stop {
    /// This daemon ends.
    Shutdown,
    /// The target asks for it: its daemon ends, or its admin has cancelled the move.
    Target,
    /// The admin has cancelled the move.
    Cancel,
    /// The admin has ended the evacuation.
    Uncordon,
}

impl Stop {
    fn outcome(self) -> Outcome {
        match self {
            Self::Shutdown => Outcome::Stayed("given up: trimtabd ends".to_owned()),
            Self::Target => Outcome::Stayed("given up: its target has called it off".to_owned()),
            Self::Cancel => Outcome::GivenUp("cancelled".to_owned()),
            Self::Uncordon => Outcome::GivenUp(CALLED_OFF.to_owned()),
        }
    }
}

/// Flags by which the control loop steers a task.
#[derive(Debug, Default)]
pub struct Signals {
    /// The guest's state may have changed: poll now.
    pub wake: Notify,
    /// Abort the transfer, for the first reason given.
    stop: OnceLock<Stop>,
    /// The admin has declared the other host dead: keep the local instance.
    pub adopt: AtomicBool,
    /// What a transfer may cost that a previous daemon started.
    limits: Limits,
}

impl Signals {
    /// No flag is set.
    pub fn new(limits: Limits) -> Self {
        Self { limits, ..Self::default() }
    }

    /// Has the task abort its transfer. A handover is finished all the same.
    pub fn stop(&self, why: Stop) {
        self.stop.get_or_init(|| why);
        self.wake.notify_one();
    }

    /// Why the transfer is to be aborted, if it is.
    pub fn stopped(&self) -> Option<Stop> {
        self.stop.get().copied()
    }
}

/// Runs migration tasks.
pub struct Mover<H> {
    hypervisor: Arc<H>,
    inspector: Arc<Inspector<H>>,
    requests: Arc<checks::Requests>,
    started: Instant,
    /// Guests with a migration call to libvirt in flight.
    in_flight: Arc<Mutex<BTreeSet<GuestId>>>,
    certificates: Arc<transfer::MissingCertificates>,
    events: mpsc::UnboundedSender<MoveEvent>,
    /// This host's id.
    host: HostId,
    boot: u32,
}

impl<H> Clone for Mover<H> {
    fn clone(&self) -> Self {
        let (hypervisor, in_flight, events) =
            (self.hypervisor.clone(), self.in_flight.clone(), self.events.clone());
        let (inspector, requests) = (self.inspector.clone(), self.requests.clone());
        Self {
            hypervisor,
            inspector,
            requests,
            in_flight,
            certificates: self.certificates.clone(),
            events,
            ..*self
        }
    }
}

impl<H: Hypervisor> Mover<H> {
    /// Call at daemon start, since timeouts count from here.
    pub fn new(
        hypervisor: Arc<H>,
        inspector: Inspector<H>,
        events: mpsc::UnboundedSender<MoveEvent>,
    ) -> Self {
        let (started, in_flight) = (Instant::now(), Arc::default());
        Self {
            hypervisor,
            inspector: Arc::new(inspector),
            requests: Arc::default(),
            started,
            in_flight,
            certificates: Arc::default(),
            events,
            host: HostId(0),
            boot: 0,
        }
    }

    /// Runs a task to completion; `own` is this daemon's identity.
    pub async fn run(&self, own: Peer, task: Task) {
        let mover = Self { host: own.host, boot: own.boot, ..self.clone() };
        match task {
            Task::Migrate(spec, signals) => mover.migrate(&spec, &signals).await,
            Task::Settle(guest, mark, signals) => {
                let outcome = mover.hand_over(guest, mark, &signals).await;
                mover.end(guest, mark, outcome).await;
            }
            Task::Answer(host, number, guest, theirs, kept_running) => {
                mover.answer(host, number, guest, theirs, kept_running).await;
            }
            Task::Inspect(guest, conditions, hosts) => {
                mover.emit(MoveEvent::Inspected(guest, mover.inspect(guest, conditions, &hosts).await));
            }
            Task::Respond(host, question, number, request) => {
                let response = Message::Inspected(mover.respond(host, number, request).await);
                mover.emit(MoveEvent::Reply(host, question, Some(response)));
            }
            Task::Sweep(lists) => mover.sweep(lists).await,
        }
    }

    /// Checks whether D-Bus policy lets this daemon resume incoming guests, and reports the result.
    pub async fn probe(&self) {
        self.emit(MoveEvent::MayReceive(self.hypervisor.may_act().await));
    }

    fn emit(&self, event: MoveEvent) {
        // The loop is gone only at the end of the process.
        let _ = self.events.send(event);
    }

    async fn ask(&self, host: HostId, question: Message) -> Result<Message, String> {
        let (reply, answer) = oneshot::channel();
        self.emit(MoveEvent::Ask(host, question, reply));
        // The request is lost if trimtab-link disconnects meanwhile.
        match timeout(ANSWER_TIMEOUT, answer).await {
            Ok(Ok(answer)) => answer,
            Ok(Err(_)) => Err("this host takes no part in its cluster".to_owned()),
            Err(_) => Err("it does not answer".to_owned()),
        }
    }

    async fn migrate(&self, spec: &MoveSpec, signals: &Signals) {
        let guest = spec.guest;
        let outcome = match self.prepare(spec, signals).await {
            Err(outcome) => {
                // If this fails, the leftover mark is found and settled later.
                drop(self.hypervisor.act(guest, Act::Mark(None)).await);
                outcome
            }
            Ok(migration) => {
                let why = self.transfer(spec, &migration, signals).await.err();
                match (self.hand_over(guest, spec.mark, signals).await, why) {
                    (Outcome::Stayed(_) | Outcome::GivenUp(_), Some(why)) => why,
                    (Outcome::Gone, None) => {
                        let uri = &migration.uri;
                        tracing::error!(%guest, uri, "it was copied there, and its target does not have it: is that another host?");
                        Outcome::Gone
                    }
                    (outcome, _) => outcome,
                }
            }
        };
        if outcome != Outcome::Moved {
            // Otherwise the room stays reserved until the promise expires.
            drop(self.ask(spec.mark.to, Message::Ask(Question::Release(spec.mark.id))).await);
        }
        self.end(guest, spec.mark, outcome).await;
    }

    /// Marks the guest, has it checked, and reserves room on the target.
    async fn prepare(&self, spec: &MoveSpec, signals: &Signals) -> Result<Migration, Outcome> {
        let persistent = self.mark(spec).await.map_err(Outcome::Stayed)?;
        let (passage, inventory, domain) = self.clear(spec, signals).await?;
        let asked = Instant::now();
        let question = Message::Ask(Question::Reserve(spec.mark.id, spec.needs.clone()));
        let answer = self.ask(spec.mark.to, question).await.map_err(Outcome::Stayed)?;
        let refused = |why: &str| Err(Outcome::Refused(why.to_owned()));
        match answer {
            Message::Answer(Answer::Promised(_)) => {}
            Message::Answer(Answer::Refused(_, why)) => return refused(&why),
            _ => return refused("it answers something else"),
        }
        if asked.elapsed() > START_DEADLINE {
            return refused("it took too long to answer");
        }
        self.inspector.is_unchanged(&inventory, &domain).await.map_err(Outcome::Stayed)?;
        if let Some(stop) = signals.stopped() {
            return Err(stop.outcome());
        }
        Ok(Migration { persistent, passage, ..spec.migration.clone() })
    }

    /// Restores the guest's knobs and writes the mark. Returns whether the domain is persistent.
    async fn mark(&self, spec: &MoveSpec) -> Result<bool, String> {
        self.emit(MoveEvent::Stage(spec.guest, Stage::Preparing));
        let (reply, done) = oneshot::channel();
        self.emit(MoveEvent::RestoreKnobs(spec.guest, reply));
        let back = done.await.map_err(|_| "the daemon ends".to_owned())?;
        back.map_err(|error| error.to_string())?;
        self.emit(MoveEvent::Stage(spec.guest, Stage::Asking));
        let found = self.hypervisor.domain_status(spec.guest).await.map_err(|error| error.to_string())?;
        let found = found.ok_or("it has ended")?;
        if found.activity != Activity::Running {
            return Err(PAUSED.to_owned());
        }
        if found.busy {
            return Err(JOB_ACTIVE.to_owned());
        }
        let act = Act::Mark(Some(Mark { autostart: found.autostart, ..spec.mark }));
        self.hypervisor.act(spec.guest, act).await.map_err(|error| error.to_string())?;
        Ok(found.persistent)
    }

    fn in_flight(&self) -> std::sync::MutexGuard<'_, BTreeSet<GuestId>> {
        self.in_flight.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests;
