//! What the source does before it calls libvirt: it puts the guest's knobs back, marks it, has it checked, and reserves room.

use super::inquiry::Inquiry;
use super::open::{MoveSpec, OpenMove};
use super::reminder::Reminder;
use crate::channel::Cargo;
use crate::controller::call::{Call, Done};
use crate::controller::context::Io;
use crate::controller::outcome::{Outcome, Setback};
use crate::domain::{Act, Activity};
use crate::promise::{Answer, Question};
use crate::safety::{self, Definition, Inventory, Passage, Request};
use crate::settle::Mark;
use crate::state::Stage;
use crate::wire::Message;
use trimtab_base::units::MonoNs;

/// The migration must start within this time of asking for room: half of a promise's lifetime.
const START_DEADLINE_S: f64 = 5.0;

/// In their order.
enum Step {
    RestoringKnobs,
    Looking,
    Marking,
    TakingInventory,
    /// What an earlier attempt has left would be in the way.
    Reminding(Reminder),
    RecordingRequest,
    Inquiring(Inquiry),
    RecordingDeparture,
    Reserving(MonoNs),
    CheckingUnchanged,
}

pub(super) struct Preparation {
    step: Step,
    inventory: Box<Inventory>,
}

impl Preparation {
    pub(super) fn start(it: &mut OpenMove, io: &mut Io<'_>) -> Self {
        it.enter(Stage::Preparing, io);
        io.call(Call::RestoreKnobs(it.guest));
        Self { step: Step::RestoringKnobs, inventory: Box::default() }
    }

    /// Completes `spec.migration`. Returns whether the transfer can begin now; an error ends the move.
    pub(super) fn resume(
        &mut self,
        done: Done,
        spec: &mut MoveSpec,
        it: &mut OpenMove,
        io: &mut Io<'_>,
    ) -> Result<bool, Outcome> {
        let Mark { id, to, .. } = spec.mark;
        self.step = match &mut self.step {
            Step::RestoringKnobs => {
                done.ok().map_err(Outcome::failed)?;
                it.enter(Stage::Asking, io);
                io.call(Call::Status(spec.guest));
                Step::Looking
            }
            Step::Looking => mark(done, spec, io)?,
            Step::Marking => {
                done.ok().map_err(Outcome::failed)?;
                io.call(Call::Inventory(spec.guest, spec.conditions, Some(id)));
                Step::TakingInventory
            }
            Step::TakingInventory => {
                self.inventory = done.inventory().map_err(Outcome::failed)?;
                safety::judge_alone(&self.inventory).map_err(Outcome::Unsafe)?;
                Step::Reminding(Reminder::start(Some(to), 1, io))
            }
            Step::Reminding(reminder) => {
                let Some(()) = reminder.resume(done, io) else { return Ok(false) };
                io.call(Call::RecordRequest(id, to));
                Step::RecordingRequest
            }
            // A host whose own disk fails must still be emptied. Without a record, files are only kept for longer.
            Step::RecordingRequest => self.inquire(it, io)?,
            Step::Inquiring(inquiry) => match inquiry.resume(done, it.signals.stop.is_some(), io) {
                None => return Ok(false),
                Some(Ok(verdict)) => depart(verdict, &self.inventory, spec, io)?,
                Some(Err(why)) => return Err(it.signals.stop.map_or(Outcome::failed(why), Outcome::from)),
            },
            Step::RecordingDeparture => {
                io.ask(to, Message::Ask(Question::Reserve(id, spec.needs.clone())));
                Step::Reserving(io.now)
            }
            Step::Reserving(asked) => {
                let answer = done.answer().map_err(Outcome::failed)?;
                check_promise(answer, io.now.secs_since(*asked)).map_err(Outcome::Refused)?;
                io.call(Call::CheckUnchanged(id));
                Step::CheckingUnchanged
            }
            Step::CheckingUnchanged => {
                done.ok().map_err(Outcome::failed)?;
                return it.signals.stop.map_or(Ok(true), |stop| Err(stop.into()));
            }
        };
        Ok(false)
    }

    /// Has the target judge the guest as it is now, and create the files for its copies.
    fn inquire(&self, it: &OpenMove, io: &mut Io<'_>) -> Result<Step, Outcome> {
        if let Some(stop) = it.signals.stop {
            return Err(stop.into());
        }
        let request = Request::Prepare(it.mark.id, self.inventory.clone());
        Ok(Step::Inquiring(Inquiry::start(it.mark.to, request, io)))
    }
}

/// Writes the mark, if the status shows a guest that can move.
fn mark(status: Done, spec: &mut MoveSpec, io: &mut Io<'_>) -> Result<Step, Outcome> {
    let found = status.status().map_err(Outcome::failed)?.ok_or_else(|| Outcome::failed("it has ended"))?;
    if found.activity != Activity::Running {
        return Err(Outcome::Stayed(Setback::Paused));
    }
    if found.busy {
        return Err(Outcome::Stayed(Setback::JobActive));
    }
    spec.migration.persistent = found.persistent;
    io.call(Call::Act(spec.guest, Act::Mark(Some(Mark { autostart: found.autostart, ..spec.mark }))));
    Ok(Step::Marking)
}

fn depart(
    verdict: Result<Passage, String>,
    inventory: &Inventory,
    spec: &mut MoveSpec,
    io: &mut Io<'_>,
) -> Result<Step, Outcome> {
    spec.migration.passage = verdict.map_err(Outcome::Unsafe)?;
    // The plan may have expected other disks.
    let copies_disks = !spec.migration.passage.copies.is_empty();
    let (limits, guest) = (spec.migration.limits.of_move(true, copies_disks), &spec.needs.guest);
    let has_old_qemu = inventory.has_old_qemu || !spec.migration.passage.takes_streams;
    let cargo = Cargo {
        is_clear: spec.conditions.is_clear,
        streams: limits.streams(guest.memory_mib, has_old_qemu),
        used_mib: guest.copied_mib(),
        may_pause: limits.pause_s > 0,
        copies_disks,
    };
    spec.migration.channel = cargo.channel().map_err(|why| Outcome::Unsafe(why.to_owned()))?;
    spec.migration.limits = limits;
    let (name, id) = (&spec.needs.guest.name, spec.mark.id);
    io.out.notes(
        spec.migration
            .passage
            .ejected
            .iter()
            .map(|cd| format!("{name} will arrive without its CD {cd} (move {id})")),
    );
    if let Some(path) = &mut spec.migration.passage.nvram {
        *path = safety::new_nvram(&spec.guest.to_string(), path, spec.mark.id);
    }
    let definition = (spec.migration.persistent && !spec.migration.passage.is_defined)
        .then(|| Definition { guest: spec.guest, name: inventory.name.clone() });
    io.call(Call::RecordDeparture(id, spec.migration.passage.clone(), definition));
    Ok(Step::RecordingDeparture)
}

fn check_promise(answer: Message, waited_s: f64) -> Result<(), String> {
    match answer {
        Message::Answer(Answer::Promised(_)) if waited_s > START_DEADLINE_S => {
            Err("it took too long to answer".to_owned())
        }
        Message::Answer(Answer::Promised(_)) => Ok(()),
        Message::Answer(Answer::Refused(_, why) | Answer::NotNow(_, why)) => Err(why),
        _ => Err("it answers something else".to_owned()),
    }
}
