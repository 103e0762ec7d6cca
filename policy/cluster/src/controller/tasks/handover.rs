//! The end of a migration: both hosts compare their instances of the guest until exactly one runs.
//!
//! ```text
//! look ─> ask the other host ─> decide (`settle`) ─┬─> pause ─> look
//!                                                  ├─> look again, act on the own instance ─> pause, or close
//!                                                  └─> close: autostart, remove the mark or a stale definition
//! ```
//! Must not: destroy a running instance, or remove a guest's last definition. What a failed move leaves on its target is `reminder`'s.

use super::instance;
use super::open::OpenMove;
use super::transfer::PAUSING_S;
use crate::controller::call::{Call, Done};
use crate::controller::context::Io;
use crate::controller::event::{Effect, Level};
use crate::controller::outcome::Outcome;
use crate::domain::{Act, Activity, DomainStatus};
use crate::safety::Definition;
use crate::settle::{Instance, SettleStep, Side, State};
use crate::state::{MoveState, Stage};
use crate::transfer::Watch;
use crate::wire::Message;
use trimtab_base::units::MonoNs;

/// The shortest pause between two looks. It doubles while nothing changes.
pub(super) const MIN_PAUSE_MS: u64 = 50;
const MAX_PAUSE_MS: u64 = 2_000;
/// A target whose instance is running closes the move after this long, even if the source is silent.
const CONFIRMATION_TIMEOUT_S: f64 = 30.0;
/// A target whose instance is still starting after this long asks whether the transfer is over. A libvirtd that was restarted
/// while qemu started keeps such a domain for ever, if it has no pid yet or its monitor is silent (`qemuProcessReconnectHelper`).
const STARTING_TIMEOUT_S: f64 = 30.0;
/// A source whose guest runs on closes the move after this long, even if the target has not got rid of such an instance.
const HUNG_TARGET_TIMEOUT_S: f64 = 45.0;
/// How often the removal of a stale definition is tried.
const UNDEFINE_TRIES: u32 = 15;

/// What the handover is waiting for.
#[derive(Clone, Copy)]
enum Step {
    Pausing,
    Looking,
    /// The statistics of a transfer that a previous daemon started.
    WatchingOrphan,
    AbortingOrphan,
    Asking,
    /// A second look, before this is done.
    Verifying(Act),
    Acting,
    RestoringAutostart,
    Unmarking,
    /// Whether the domain whose mark could not be removed is still there.
    LookingForMark,
    PausingToUnmark,
    /// After this many failures.
    Undefining(u32),
    PausingToUndefine(u32),
}

pub(super) struct Handover {
    step: Step,
    began: MonoNs,
    pause_ms: u64,
    /// The local instance at the last look.
    own: Instance,
    /// The other host's answer to the last question, if it was about this move.
    other: Option<Instance>,
    /// What was last decided.
    decided: SettleStep,
    has_kept_running: bool,
    orphan: Option<Watch>,
    /// Why the transfer of a previous daemon was aborted.
    aborted: Option<Outcome>,
}

impl Handover {
    pub(super) fn start(it: &mut OpenMove, io: &mut Io<'_>) -> Self {
        it.enter(Stage::Settling, io);
        let mut handover = Self {
            step: Step::Looking,
            began: io.now,
            pause_ms: MIN_PAUSE_MS,
            own: instance_of(None, it, io),
            other: None,
            decided: SettleStep::Wait,
            has_kept_running: false,
            orphan: None,
            aborted: None,
        };
        handover.look(it, io);
        handover
    }

    pub(super) fn resume(&mut self, done: Done, it: &mut OpenMove, io: &mut Io<'_>) -> Option<Outcome> {
        let outcome = match self.step {
            Step::Pausing => {
                if matches!(done, Done::Woken) {
                    self.pause_ms = MIN_PAUSE_MS;
                }
                self.look(it, io)
            }
            Step::Looking => match done.status() {
                Ok(found) => self.on_look(found.as_ref(), it, io),
                Err(_) => self.pause(it, io),
            },
            Step::WatchingOrphan => self.watch_orphan(done.status().ok().flatten().as_ref(), it, io),
            Step::AbortingOrphan => self.decide(Some(SettleStep::Wait), it, io),
            Step::Asking => {
                let is_overdue =
                    it.side == Side::Source && io.now.secs_since(self.began) > HUNG_TARGET_TIMEOUT_S;
                let answer = done.answer().ok();
                self.other = match answer {
                    Some(Message::Instance(_, other)) if other.id == it.mark.id => Some(other),
                    _ => None,
                };
                let settled = answer.map(|answer| match answer {
                    Message::Instance(_, other) if self.own.is_stranded(&other) => SettleStep::Destroy,
                    Message::Instance(_, other) if is_overdue && other.is_stranded(&self.own) => {
                        SettleStep::Failed
                    }
                    Message::Instance(_, other) => self.own.settle(it.side, &self.own, &other),
                    _ => SettleStep::Wait,
                });
                self.decide(settled, it, io)
            }
            Step::Verifying(act) => match done.status() {
                Ok(found) if instance_of(found.as_ref(), it, io) == self.own => self.act(act, it, io),
                _ => self.end_round(it, io),
            },
            Step::Acting => self.on_acted(done.ok(), it, io),
            Step::RestoringAutostart => {
                if let Err(error) = done.ok() {
                    let text = "a guest that has come is not started with this host any more";
                    io.out.log(Level::Warn, format!("{text} error={error}"));
                }
                self.unmark(it, io)
            }
            Step::Unmarking if matches!(done, Done::Ok | Done::Gone(_)) => Some(self.outcome()),
            Step::Unmarking => {
                io.out.log(Level::Debug, format!("the mark of a move stays for now error={}", done.error()));
                self.call(Step::LookingForMark, Call::Status(it.guest), io)
            }
            Step::LookingForMark if matches!(done, Done::Status(None)) => Some(self.outcome()),
            Step::LookingForMark => {
                io.after_ms(MAX_PAUSE_MS, Done::Elapsed);
                self.step = Step::PausingToUnmark;
                None
            }
            Step::PausingToUnmark => self.unmark(it, io),
            Step::Undefining(failures) => return self.on_undefined(done, failures, it, io),
            Step::PausingToUndefine(failures) => return self.undefine(failures, it, io),
        }?;
        // If the move's last steps were interrupted, a definition is left here that could start a second copy of the guest.
        let is_defined_there = self.other.is_some_and(|it| it.defined && it.state == State::Running);
        if it.side == Side::Source && outcome == Outcome::Moved && is_defined_there {
            return self.undefine(0, it, io);
        }
        Some(self.aborted.take().filter(|_| matches!(outcome, Outcome::Stayed(_))).unwrap_or(outcome))
    }

    fn undefine(&mut self, failures: u32, it: &OpenMove, io: &mut Io<'_>) -> Option<Outcome> {
        self.call(Step::Undefining(failures), Call::Act(it.guest, Act::Undefine), io)
    }

    fn on_undefined(&mut self, done: Done, failures: u32, it: &OpenMove, io: &mut Io<'_>) -> Option<Outcome> {
        let failure = match done {
            Done::Gone(_) => return Some(Outcome::Moved),
            Done::Ok => None,
            _ if failures + 1 < UNDEFINE_TRIES => {
                io.after_ms(MAX_PAUSE_MS, Done::Elapsed);
                self.step = Step::PausingToUndefine(failures + 1);
                return None;
            }
            _ => Some(done.error()),
        };
        let definition = Definition { guest: it.guest, name: it.view.guest.clone() };
        io.out.push(Effect::Note(Some(it.guest), definition.note(it.mark.id, failure.as_deref())));
        Some(Outcome::Moved)
    }

    fn call(&mut self, step: Step, call: Call, io: &mut Io<'_>) -> Option<Outcome> {
        io.call(call);
        self.step = step;
        None
    }

    fn look(&mut self, it: &OpenMove, io: &mut Io<'_>) -> Option<Outcome> {
        self.pause_ms = (self.pause_ms * 2).min(MAX_PAUSE_MS);
        self.call(Step::Looking, Call::Status(it.guest), io)
    }

    fn on_look(
        &mut self,
        found: Option<&DomainStatus>,
        it: &mut OpenMove,
        io: &mut Io<'_>,
    ) -> Option<Outcome> {
        (self.own, self.other) = (instance_of(found, it, io), None);
        let may_hang = it.side == Side::Target
            && found.is_some_and(|found| found.mark == Some(it.mark))
            && io.now.secs_since(self.began) > STARTING_TIMEOUT_S;
        if self.own.busy && !may_hang {
            return match it.side {
                Side::Source => self.call(Step::WatchingOrphan, Call::Status(it.guest), io),
                Side::Target => self.decide(Some(SettleStep::Wait), it, io),
            };
        }
        if (it.side, self.own.state) == (Side::Source, State::Running)
            && !std::mem::replace(&mut self.has_kept_running, true)
        {
            io.contact.set_kept_running(it.guest, Some(it.mark.id), io.out);
        }
        // If the job failed just before the guest was paused for its copy, libvirt takes that pause for a user's.
        if it.is_paused_for_copy && found.is_some_and(|found| found.activity == Activity::PausedByUser) {
            return self.decide(Some(SettleStep::Resume), it, io);
        }
        // Any later pause is the admin's.
        it.is_paused_for_copy &= io.now.secs_since(self.began) < PAUSING_S;
        io.ask(it.mark.other(it.side), Message::Instance(it.guest, self.own));
        self.step = Step::Asking;
        None
    }

    /// Holds a migration that a previous daemon started to the same limits.
    fn watch_orphan(
        &mut self,
        found: Option<&DomainStatus>,
        it: &mut OpenMove,
        io: &mut Io<'_>,
    ) -> Option<Outcome> {
        if let Some(DomainStatus { is_migrating_out: true, progress, .. }) = found {
            // The size is unknown until the target has started qemu.
            if let Some(bytes) = progress.total.filter(|bytes| *bytes > 0) {
                self.orphan.get_or_insert_with(|| Watch::new(it.limits, bytes >> 20));
            }
            let at_s = progress.elapsed_ms.unwrap_or(0) as f64 / 1000.0;
            let overrun =
                self.orphan.as_mut().unwrap_or(&mut Watch::new(it.limits, 0)).observe(at_s, progress);
            // Nothing says for how long it has been paused already.
            let paused = (it.limits.pause_s > 0 && self.own.state == State::Held)
                .then(|| Outcome::GivenUp("given up: trimtabd was restarted while it was paused".to_owned()));
            // Nor which channel it uses.
            let unwatched = progress.is_past_single_limit().then(|| {
                Outcome::failed(
                    "given up: trimtabd has lost track of it, and qemu may not encrypt more safely",
                )
            });
            if let Some(outcome) =
                it.signals.stop.map(Outcome::from).or(paused).or(overrun.map(Outcome::from)).or(unwatched)
            {
                self.aborted.get_or_insert(outcome);
                return self.call(Step::AbortingOrphan, Call::Act(it.guest, Act::Abort), io);
            }
        }
        self.decide(Some(SettleStep::Wait), it, io)
    }

    /// Takes the next step. `settled` is what follows from the other host's answer; `None` if there was none.
    fn decide(&mut self, settled: Option<SettleStep>, it: &mut OpenMove, io: &mut Io<'_>) -> Option<Outcome> {
        let stage = if settled.is_some() { Stage::Settling } else { Stage::InDoubt };
        if it.view.state != MoveState::Open(stage) {
            it.enter(stage, io);
        }
        let is_overdue = io.now.secs_since(self.began) > CONFIRMATION_TIMEOUT_S;
        let step = settled.unwrap_or(match (it.side, self.own.state) {
            (_, State::Held) if it.signals.is_adopted => SettleStep::Resume,
            (Side::Source, State::Running) if it.signals.is_adopted => SettleStep::Failed,
            (Side::Target, State::Running) if it.signals.is_adopted || is_overdue => SettleStep::Moved,
            _ => SettleStep::Wait,
        });
        let is_new = std::mem::replace(&mut self.decided, step) != step;
        // The guest is paused, so poll quickly while things are changing.
        if self.own.state == State::Held && is_new {
            self.pause_ms = MIN_PAUSE_MS;
        }
        let act = match step {
            SettleStep::Wait => None,
            SettleStep::Resume => Some(Act::Resume),
            // The source may hold the only instance, so destroy it only after two consecutive confirmations.
            SettleStep::Destroy => (it.side == Side::Target || !is_new).then_some(Act::Destroy),
            SettleStep::Alarm if is_new => {
                it.raise_alarm(io.out);
                (it.side == Side::Target).then_some(Act::Pause)
            }
            SettleStep::Alarm => None,
            SettleStep::Moved | SettleStep::Failed | SettleStep::Gone => return self.close(it, io),
        };
        match act {
            Some(act) => self.call(Step::Verifying(act), Call::Status(it.guest), io),
            None => self.end_round(it, io),
        }
    }

    fn act(&mut self, act: Act, it: &OpenMove, io: &mut Io<'_>) -> Option<Outcome> {
        self.call(Step::Acting, Call::Act(it.guest, act), io)
    }

    fn on_acted(
        &mut self,
        result: Result<(), String>,
        it: &mut OpenMove,
        io: &mut Io<'_>,
    ) -> Option<Outcome> {
        if let (Err(error), true) = (&result, self.own.busy) {
            let name = if it.view.guest.is_empty() { "GUEST" } else { &it.view.guest };
            let text = format!(
                "libvirt cannot end the copy of {name} that never started here ({error}): if 'virsh domstate --reason' still \
                 says 'starting up' and it has no qemu process, delete /run/libvirt/qemu/{name}.xml on {} and restart libvirt",
                it.view.to
            );
            io.out.push(Effect::Note(Some(it.guest), text));
            return Some(Outcome::Gone);
        }
        if let Err(error) = result {
            io.out.log(Level::Warn, format!("the copy of a guest on its way error={error}"));
            return self.end_round(it, io);
        }
        match (self.decided, it.side) {
            (SettleStep::Resume, Side::Target) => {
                self.decided = SettleStep::Moved;
                self.close(it, io)
            }
            (SettleStep::Destroy, Side::Target) => Some(Outcome::Gone),
            (SettleStep::Alarm, _) => self.close(it, io),
            _ => self.end_round(it, io),
        }
    }

    fn end_round(&mut self, it: &mut OpenMove, io: &mut Io<'_>) -> Option<Outcome> {
        match (it.side, self.own.state) {
            (Side::Target, State::Absent) => Some(Outcome::Gone),
            _ => self.pause(it, io),
        }
    }

    fn pause(&mut self, it: &mut OpenMove, io: &mut Io<'_>) -> Option<Outcome> {
        it.signals.pause(self.pause_ms, io);
        self.step = Step::Pausing;
        None
    }

    /// Restores autostart on the target and removes the mark.
    fn close(&mut self, it: &OpenMove, io: &mut Io<'_>) -> Option<Outcome> {
        if it.mark.autostart && (self.decided, it.side) == (SettleStep::Moved, Side::Target) {
            return self.call(Step::RestoringAutostart, Call::Act(it.guest, Act::Autostart), io);
        }
        self.unmark(it, io)
    }

    fn unmark(&mut self, it: &OpenMove, io: &mut Io<'_>) -> Option<Outcome> {
        match self.own.state {
            State::Absent => Some(self.outcome()),
            _ => self.call(Step::Unmarking, Call::Act(it.guest, Act::Mark(None)), io),
        }
    }

    /// The outcome of a move that is being closed.
    fn outcome(&self) -> Outcome {
        match self.decided {
            SettleStep::Failed => Outcome::failed("the copy failed"),
            SettleStep::Alarm => Outcome::failed("it ran twice, and is paused on the target"),
            SettleStep::Gone => Outcome::Gone,
            _ => Outcome::Moved,
        }
    }
}

fn instance_of(found: Option<&DomainStatus>, it: &OpenMove, io: &Io<'_>) -> Instance {
    instance::of(found, it.mark.id, &it.own, io.now, false)
}
