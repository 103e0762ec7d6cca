//! The end of a migration: both hosts compare their instances of the guest until exactly one runs.
//!
//! `trimtab_policy::cluster::settle` decides each step; this file carries it out. Must not: destroy a running instance.

use super::{MoveEvent, Mover, Outcome, Signals, Stage};
use crate::libvirt::moving::{Act, Activity, DomainStatus};
use crate::libvirt::{Hypervisor, LibvirtError};
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};
use trimtab_policy::cluster::link::ASK_LIMIT_MS;
use trimtab_policy::cluster::peer::HostId;
use trimtab_policy::cluster::settle::{Instance, Mark, SettleStep, Side, State};
use trimtab_policy::cluster::wire::Message;
use trimtab_policy::units::GuestId;

/// Initial and maximum polling interval during a handover.
const POLL_INTERVAL: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(2));
/// How long after start-up a libvirt call of the previous daemon may still take effect. Exceeds libvirt's job timeout.
const ORPHANED_CALL_WINDOW: Duration = Duration::from_secs(60);
/// A target whose instance is running closes the move after this long, even if the source is silent.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(30);

impl<H: Hypervisor> Mover<H> {
    /// Polls libvirt and the other host, and acts on the local instance, until the move is settled.
    pub(super) async fn hand_over(&self, guest: GuestId, mark: Mark, signals: &Signals) -> Outcome {
        let Some(side) = mark.side(self.host) else {
            return Outcome::Stayed("it carries the mark of a move between other hosts".to_owned());
        };
        self.emit(MoveEvent::Stage(guest, Stage::Settling));
        let (mut pause, began, mut stage) = (POLL_INTERVAL.0, Instant::now(), Stage::Settling);
        let (mut before, mut kept_running) = (SettleStep::Wait, false);
        let (mut watch, mut aborted) = (None, None);
        loop {
            pause = (pause * 2).min(POLL_INTERVAL.1);
            if let Ok(own) = self.local_instance(guest, mark).await {
                if side == Side::Source
                    && is_running(own)
                    && !own.busy
                    && !std::mem::replace(&mut kept_running, true)
                {
                    self.emit(MoveEvent::KeptRunning(guest, mark.id));
                }
                if own.busy && side == Side::Source {
                    aborted = aborted.or(self.watch_orphaned(guest, &mut watch, signals).await);
                }
                let answer = self.next_step(guest, mark, side, own).await;
                let now = if answer.is_ok() { Stage::Settling } else { Stage::InDoubt };
                if now != std::mem::replace(&mut stage, now) {
                    self.emit(MoveEvent::Stage(guest, now));
                }
                let step = match answer {
                    Ok(step) => step,
                    Err(_) if signals.adopt.load(Ordering::Relaxed) => step_when_adopted(side, own),
                    Err(_)
                        if side == Side::Target
                            && is_running(own)
                            && began.elapsed() > CONFIRMATION_TIMEOUT =>
                    {
                        SettleStep::Moved
                    }
                    Err(_) => SettleStep::Wait,
                };
                // The source may hold the only instance, so destroy it only after two consecutive confirmations.
                let is_unconfirmed = step == SettleStep::Destroy && side == Side::Source && before != step;
                // Raise the alarm only once.
                let is_repeated = step == SettleStep::Alarm && before == step;
                // The guest is paused, so poll quickly while things are changing.
                if own.state == State::Held && before != step {
                    pause = POLL_INTERVAL.0;
                }
                before = step;
                let step = if is_unconfirmed || is_repeated { SettleStep::Wait } else { step };
                if let Some(outcome) = self.act(guest, mark, side, own, step).await {
                    return aborted.filter(|_| matches!(outcome, Outcome::Stayed(_))).unwrap_or(outcome);
                }
                if own.state == State::Absent && side == Side::Target {
                    return Outcome::Gone;
                }
            }
            if timeout(pause, signals.wake.notified()).await.is_ok() {
                pause = POLL_INTERVAL.0;
            }
        }
    }

    /// Consults the other host and decides the next step. Fails if it does not answer.
    async fn next_step(
        &self,
        guest: GuestId,
        mark: Mark,
        side: Side,
        own: Instance,
    ) -> Result<SettleStep, String> {
        if !own.in_doubt(true) {
            return Ok(SettleStep::Wait);
        }
        match self.ask(mark.other(side), Message::Instance(guest, own)).await? {
            Message::Instance(_, other) => Ok(own.settle(side, &own, &other)),
            _ => Ok(SettleStep::Wait),
        }
    }

    /// Performs a step, unless the local instance has changed since it was decided. Returns the outcome if the move is over.
    async fn act(
        &self,
        guest: GuestId,
        mark: Mark,
        side: Side,
        own: Instance,
        step: SettleStep,
    ) -> Option<Outcome> {
        let act = match step {
            SettleStep::Wait => return None,
            SettleStep::Resume => Act::Resume,
            SettleStep::Destroy => Act::Destroy,
            SettleStep::Alarm => {
                self.emit(MoveEvent::SplitBrain(guest));
                if side == Side::Source {
                    return None;
                }
                Act::Pause
            }
            SettleStep::Moved | SettleStep::Failed | SettleStep::Gone => {
                return Some(self.close(guest, mark, side, own, step).await);
            }
        };
        if self.local_instance(guest, mark).await.ok()? != own {
            return None;
        }
        if step == SettleStep::Destroy && own.defined {
            // A definition is the admin's: Trimtab never removes one.
            tracing::warn!(%guest, "the definition of this guest stays here: if the other host has one too, remove this one with virsh undefine");
        }
        let done = self.hypervisor.act(guest, act).await;
        if let Err(error) = done {
            tracing::warn!(%error, "the copy of a guest on its way");
            return None;
        }
        match (step, side) {
            (SettleStep::Resume, Side::Target) => {
                Some(self.close(guest, mark, side, own, SettleStep::Moved).await)
            }
            (SettleStep::Destroy, Side::Target) => Some(Outcome::Gone),
            (SettleStep::Alarm, _) => {
                self.close(guest, mark, side, own, step).await;
                Some(Outcome::Stayed("it ran twice, and is paused on the target".to_owned()))
            }
            _ => None,
        }
    }

    /// Restores autostart on the target and removes the mark.
    async fn close(
        &self,
        guest: GuestId,
        mark: Mark,
        side: Side,
        own: Instance,
        step: SettleStep,
    ) -> Outcome {
        if mark.autostart
            && (step, side) == (SettleStep::Moved, Side::Target)
            && let Err(error) = self.hypervisor.act(guest, Act::Autostart).await
        {
            tracing::warn!(%error, "a guest that has come is not started with this host any more");
        }
        if own.state != State::Absent {
            while let Err(error) = self.hypervisor.act(guest, Act::Mark(None)).await {
                if matches!(error, LibvirtError::Gone(_))
                    || matches!(self.hypervisor.domain_status(guest).await, Ok(None))
                {
                    break;
                }
                tracing::debug!(%error, "the mark of a move stays for now");
                sleep(POLL_INTERVAL.1).await;
            }
        }
        match step {
            SettleStep::Failed => Outcome::Stayed("the copy failed".to_owned()),
            SettleStep::Gone => Outcome::Gone,
            _ => Outcome::Moved,
        }
    }

    /// Reports the local instance to the host that holds `theirs`.
    pub(super) async fn answer(
        &self,
        host: HostId,
        number: u32,
        guest: GuestId,
        theirs: Instance,
        kept_running: bool,
    ) {
        let to = if theirs.id.host == self.host { host } else { self.host };
        let mark = Mark { id: theirs.id, to, autostart: false };
        let query = async {
            // A query fails if the domain ends meanwhile, which is just when the target asks. Its guest is paused until we answer.
            loop {
                match self.local_instance(guest, mark).await {
                    Ok(own) => return own,
                    Err(_) => sleep(POLL_INTERVAL.0).await,
                }
            }
        };
        // If libvirt cannot be queried, stay silent rather than guess. trimtab-link must be told so: it has few slots for requests.
        let answer = timeout(Duration::from_millis(ASK_LIMIT_MS.into()), query).await.ok().map(|mut own| {
            if own.state == State::Absent && kept_running {
                // The guest ran on here and was shut down later. The target's memory is older than the disks and must not be
                // resumed.
                own.state = State::Running;
            }
            Message::Instance(guest, own)
        });
        let waits = matches!(answer, Some(Message::Instance(_, own)) if own.state == State::Held && own.id.host != self.host);
        self.emit(MoveEvent::Reply(host, number, answer));
        // The control loop may not have read the mark yet, if it has backed off from a guest whose queries were blocked.
        if waits
            && let Ok(Some(DomainStatus { mark: Some(mark), activity: Activity::PausedByUser, .. })) =
                self.hypervisor.domain_status(guest).await
        {
            self.emit(MoveEvent::Waiting(guest, mark));
        }
    }

    /// Reads the local instance from libvirt.
    async fn local_instance(&self, guest: GuestId, mark: Mark) -> Result<Instance, LibvirtError> {
        let found = self.hypervisor.domain_status(guest).await?;
        Ok(found.map_or_else(
            || Instance { id: mark.id, domain: 0, state: State::Absent, busy: false, defined: false },
            |found| self.to_instance(guest, mark, &found),
        ))
    }

    fn to_instance(&self, guest: GuestId, mark: Mark, found: &DomainStatus) -> Instance {
        let carried = found.mark.unwrap_or(mark);
        let source = carried.id.host == self.host;
        let state = match found.activity {
            Activity::Running => State::Running,
            Activity::PausedByMigration if source => State::Held,
            // Paused for another reason, but still the authoritative instance.
            _ if source => State::Running,
            // On the target, only this state means that the transfer is complete.
            Activity::PausedByUser => State::Held,
            Activity::PausedByMigration | Activity::Stopped | Activity::Changing => State::Incoming,
        };
        // A migration requested by the previous daemon may still be queued in libvirt.
        let former = found.mark.is_some_and(|mark| mark.id.boot != self.boot);
        let may_begin = state == State::Running && former && self.started.elapsed() < ORPHANED_CALL_WINDOW;
        let changes = found.activity == Activity::Changing;
        let busy = changes || source && (found.busy || may_begin || self.in_flight().contains(&guest));
        Instance { id: carried.id, domain: found.domain, state, busy, defined: found.persistent }
    }
}

/// The next step once the admin has declared the other host dead.
fn step_when_adopted(side: Side, own: Instance) -> SettleStep {
    match (side, own.state) {
        (_, State::Held) => SettleStep::Resume,
        (Side::Source, State::Running) => SettleStep::Failed,
        (Side::Target, State::Running) => SettleStep::Moved,
        // The local instance is incomplete or absent.
        _ => SettleStep::Wait,
    }
}

fn is_running(copy: Instance) -> bool {
    copy.state == State::Running
}
