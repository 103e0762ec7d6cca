//! The copying phase of a migration: one long call to libvirt, watched until it returns or has to be aborted.
//!
//! qemu stops throttling when its migration ends, however it ends, so an aborted guest runs on at full speed.

use super::open::{MoveSpec, OpenMove};
use crate::channel::{Channel, TOO_MUCH};
use crate::controller::call::{Call, Done};
use crate::controller::contact::Asker;
use crate::controller::context::Io;
use crate::controller::event::Effect;
use crate::controller::outbox::Owner;
use crate::controller::outcome::{Outcome, Setback};
use crate::convergence::{Pilot, Remedy};
use crate::domain::{Act, Activity, DomainStatus, Migration};
use crate::promise::Question;
use crate::state::Stage;
use crate::transfer::Race;
use crate::wire::Message;
use trimtab_base::units::MonoNs;

/// How often the transfer's progress is polled.
const PROGRESS_INTERVAL_MS: u64 = 500;
/// How often the target's promise, which lasts 10 s, is renewed while it starts qemu.
const RENEWAL_INTERVAL_S: f64 = 4.0;
/// How long libvirt may take to pause a guest.
pub(super) const PAUSING_S: f64 = 5.0;

const OUTRUNS: &str = "writes to its disks faster than the link carries it";

/// Why an attempt is aborted.
enum Abort {
    /// The move is over, with this outcome.
    For(Outcome),
    /// Only synchronous writes would let the copy of the disks end.
    Outrun,
    /// qemu must not encrypt any more on its main connection.
    Full,
}

/// One attempt at copying.
pub(super) struct Transfer {
    /// When the first attempt began.
    began: MonoNs,
    renewed: MonoNs,
    channel: Channel,
    pilot: Pilot,
    /// `None` if the guest's writes wait for the target.
    race: Option<Race>,
    abort: Option<Abort>,
    /// It waits for the end of a pause, and not for libvirt's answer to a query or an abort.
    is_pausing: bool,
}

impl Transfer {
    pub(super) fn start(spec: &MoveSpec, it: &mut OpenMove, io: &mut Io<'_>) -> Self {
        Self::attempt(io.now, spec.migration.clone(), spec, it, io)
    }

    fn attempt(
        began: MonoNs,
        migration: Migration,
        spec: &MoveSpec,
        it: &mut OpenMove,
        io: &mut Io<'_>,
    ) -> Self {
        it.enter(Stage::Copying(None), io);
        let (channel, race) = (migration.channel, (!migration.synchronous_writes).then(Race::default));
        io.call(Call::Migrate(spec.guest, Box::new(migration)));
        let size_mib = spec.needs.guest.memory_mib.saturating_add(spec.migration.passage.copied_mib());
        let pilot = Pilot::new(spec.migration.limits, size_mib);
        let mut transfer =
            Self { began, renewed: began, channel, pilot, race, abort: None, is_pausing: false };
        transfer.go_on(it, io);
        transfer
    }

    /// The error is the move's outcome if the handover finds that the guest has stayed.
    pub(super) fn resume(
        &mut self,
        done: Done,
        spec: &MoveSpec,
        it: &mut OpenMove,
        io: &mut Io<'_>,
    ) -> Option<Result<(), Outcome>> {
        let was_pausing = std::mem::take(&mut self.is_pausing);
        match done {
            Done::Migrated(result) => return self.end(result, spec, it, io),
            // libvirt forgets an abort that comes before its job. One that comes too late fails, and the guest moves.
            _ if self.abort.is_some() && was_pausing => io.call(Call::Act(it.guest, Act::Abort)),
            _ if self.abort.is_some() => {
                io.after_ms(PROGRESS_INTERVAL_MS, Done::Elapsed);
                self.is_pausing = true;
            }
            Done::Woken if it.signals.stop.is_some() => self.go_on(it, io),
            _ if was_pausing => io.call(Call::Status(it.guest)),
            status => match self.observe(status.status().ok().flatten(), spec, it, io) {
                Some(abort) => self.begin_abort(abort, it, io),
                None => self.go_on(it, io),
            },
        }
        None
    }

    /// Waits for the next look at the progress, unless the move has been stopped.
    fn go_on(&mut self, it: &mut OpenMove, io: &mut Io<'_>) {
        if let Some(stop) = it.signals.stop {
            return self.begin_abort(Abort::For(stop.into()), it, io);
        }
        it.signals.pause(PROGRESS_INTERVAL_MS, io);
        self.is_pausing = true;
    }

    fn begin_abort(&mut self, abort: Abort, it: &mut OpenMove, io: &mut Io<'_>) {
        self.abort = Some(abort);
        it.enter(Stage::Aborting, io);
        io.call(Call::Act(it.guest, Act::Abort));
    }

    /// Reports the progress, and says whether the transfer has to be aborted.
    fn observe(
        &mut self,
        found: Option<DomainStatus>,
        spec: &MoveSpec,
        it: &mut OpenMove,
        io: &mut Io<'_>,
    ) -> Option<Abort> {
        // The target would resume a guest that the admin has paused.
        if found.as_ref().is_some_and(|found| found.activity == Activity::PausedByUser) {
            return Some(Abort::For(Outcome::failed("given up: it was paused")));
        }
        let is_running = found.as_ref().is_some_and(|found| found.activity == Activity::Running);
        let progress = found.map(|found| found.progress).unwrap_or_default();
        if self.channel == Channel::Single && progress.is_past_single_limit() {
            return Some(Abort::Full);
        }
        let at_s = io.now.secs_since(self.began);
        match self.pilot.observe(at_s, &progress) {
            Some(Remedy::GiveUp(overrun)) => return Some(Abort::For(overrun.into())),
            Some(Remedy::Downtime(ms)) => io.out.call(Owner::Nobody, Call::Act(it.guest, Act::Downtime(ms))),
            Some(Remedy::Pause(seconds)) => pause_guest(seconds, it, io),
            None => {}
        }
        if let Some(since_s) = self.pilot.paused_s {
            return (is_running && at_s - since_s > PAUSING_S)
                .then(|| Abort::For(Outcome::failed("given up: it could not be paused")));
        }
        if self.race.as_mut().is_some_and(|race| race.is_lost(at_s, &progress)) {
            return Some(Abort::Outrun);
        }
        // libvirt reports 0 remaining until the first pass has started.
        let left = progress.remaining.filter(|bytes| *bytes > 0).map(|bytes| bytes >> 20);
        it.enter(Stage::Copying(left), io);
        if !self.pilot.watch.has_begun() && io.now.secs_since(self.renewed) > RENEWAL_INTERVAL_S {
            self.renewed = io.now;
            let question = Message::Ask(Question::Reserve(spec.mark.id, spec.needs.clone()));
            // The answer changes nothing: qemu is already being started there.
            io.contact.ask(spec.mark.to, question, Asker::Nobody, io.out);
        }
        None
    }

    /// libvirt's call has returned.
    fn end(
        &mut self,
        result: Result<(), Setback>,
        spec: &MoveSpec,
        it: &mut OpenMove,
        io: &mut Io<'_>,
    ) -> Option<Result<(), Outcome>> {
        io.withdraw();
        let outcome = match (result, self.abort.take()) {
            (Ok(()), _) => return Some(Ok(())),
            (Err(setback), None) => Outcome::Stayed(setback),
            (Err(_), Some(Abort::For(outcome))) => outcome,
            (Err(_), Some(Abort::Outrun)) => match why_not_synchronous(spec, it) {
                Some(why) => Outcome::GivenUp(format!("given up: it {OUTRUNS}, and {why}")),
                None => {
                    let (name, id) = (&spec.needs.guest.name, spec.mark.id);
                    io.out.notes([format!(
                        "{name} {OUTRUNS}: the copy begins again, and its writes wait for the target (move {id})"
                    )]);
                    let migration = Migration { synchronous_writes: true, ..spec.migration.clone() };
                    *self = Self::attempt(self.began, migration, spec, it, io);
                    return None;
                }
            },
            (Err(_), Some(Abort::Full)) if spec.migration.passage.copies.is_empty() => {
                let (name, id) = (&spec.needs.guest.name, spec.mark.id);
                io.out.notes([format!(
                    "{name} has sent all that qemu encrypts safely: the copy begins again, through libvirt (move {id})"
                )]);
                let migration = Migration { channel: Channel::Tunnel, ..spec.migration.clone() };
                *self = Self::attempt(self.began, migration, spec, it, io);
                return None;
            }
            (Err(_), Some(Abort::Full)) => Outcome::GivenUp(format!("given up: {TOO_MUCH}")),
        };
        Some(Err(match outcome {
            // A quick retry would pause the guest again and again.
            Outcome::Stayed(why) if self.pilot.paused_s.is_some() => Outcome::GivenUp(why.to_string()),
            outcome => outcome,
        }))
    }
}

/// Announces the last resort, and takes it.
fn pause_guest(seconds: f64, it: &mut OpenMove, io: &mut Io<'_>) {
    let (name, id, whole_s) = (&it.view.guest, it.mark.id, seconds.round() as u64);
    let text = format!(
        "{name} cannot leave while it runs, and is paused for about {whole_s} s (cluster.max_pause_s, move {id})"
    );
    io.out.push(Effect::Note(Some(it.guest), text));
    (it.paused_at, it.view.expected_downtime_s) = (Some(io.now), Some(seconds));
    it.is_paused_for_copy = true;
    it.enter(Stage::Paused(whole_s), io);
    // Not the task's own call: the end of the transfer would withdraw that half-way.
    io.out.call(Owner::Nobody, Call::Act(it.guest, Act::PauseForCopy));
}

/// Synchronous writes slow a guest, and stop it while the link is down. So they are for a guest that has to leave and could not otherwise.
fn why_not_synchronous(spec: &MoveSpec, it: &OpenMove) -> Option<&'static str> {
    if spec.migration.limits.first_throttle_percent().is_none() {
        Some("must not be slowed (cluster.max_throttle_percent)")
    } else {
        (!it.has_to_leave).then_some("only an evacuation slows its writes")
    }
}
