//! One move from its beginning to its end, on either host.
//!
//! ```text
//! source: knobs back ─> mark ─> checked, files made ─> room promised ─> copying ─┐
//! target:                                   copy with a mark is found ───────────┴─> settle: look, ask the other host, act on the own copy, until one runs
//! ```
//! libvirt is the authority on where a guest runs. The mark in the guest's metadata only says that a move has to be settled, and
//! with whom, which lets a restarted daemon carry on.

use super::handover::Handover;
use super::open::{MoveSpec, OpenMove};
use super::preparation::Preparation;
use super::transfer::Transfer;
use crate::controller::call::{Call, Done};
use crate::controller::context::Io;
use crate::controller::event::Level;
use crate::controller::outcome::Outcome;
use crate::domain::{Act, Ending};
use crate::promise::Question;
use crate::settle::Side;
use crate::wire::Message;

enum Phase {
    Preparing(Box<MoveSpec>, Preparation),
    /// The transfer has not begun. If the mark cannot be removed, it is found and settled later.
    Unmarking(Outcome),
    Copying(Box<MoveSpec>, Transfer),
    /// With the target's URI and the result of the transfer, if this daemon has made it.
    Settling(Handover, Option<(String, Result<(), Outcome>)>),
    /// Otherwise the room stays reserved until the promise expires.
    Releasing(Outcome),
    Recording(Outcome),
}

pub(crate) struct Journey(Phase);

impl Journey {
    /// Migrates a guest away.
    pub(crate) fn depart(spec: MoveSpec, it: &mut OpenMove, io: &mut Io<'_>) -> Self {
        Self(Phase::Preparing(Box::new(spec), Preparation::start(it, io)))
    }

    /// Runs the handover for an incoming guest, or for a move left by a previous daemon.
    pub(crate) fn settle(it: &mut OpenMove, io: &mut Io<'_>) -> Self {
        Self(Phase::Settling(Handover::start(it, io), None))
    }

    /// Whether a migration call to libvirt is in flight.
    pub(crate) fn is_copying(&self) -> bool {
        matches!(self.0, Phase::Copying(..))
    }

    /// Ends with the outcome, and what that means for the move's files. [`Ending::Stayed`] has been recorded by then, because a daemon
    /// that is stopping waits for the outcome and for nothing after it. The others have not, because the outcome ends the measured downtime.
    pub(crate) fn resume(
        &mut self,
        done: Done,
        it: &mut OpenMove,
        io: &mut Io<'_>,
    ) -> Option<(Outcome, Ending)> {
        self.0 = match &mut self.0 {
            Phase::Preparing(spec, preparation) => match preparation.resume(done, spec, it, io) {
                Ok(false) => return None,
                Ok(true) => Phase::Copying(spec.clone(), Transfer::start(spec, it, io)),
                Err(outcome) => {
                    io.call(Call::Act(it.guest, Act::Mark(None)));
                    Phase::Unmarking(outcome)
                }
            },
            Phase::Unmarking(outcome) => release(outcome.clone(), it, io),
            Phase::Copying(spec, transfer) => {
                let result = transfer.resume(done, spec, it, io)?;
                Phase::Settling(Handover::start(it, io), Some((spec.migration.uri.clone(), result)))
            }
            Phase::Settling(handover, transfer) => match (handover.resume(done, it, io)?, transfer.take()) {
                (outcome @ Outcome::Moved, _) | (outcome, None) => return self.end(outcome, it, io),
                (Outcome::Stayed(_) | Outcome::GivenUp(_) | Outcome::CalledOff, Some((_, Err(why)))) => {
                    release(why, it, io)
                }
                (Outcome::Gone, Some((uri, Ok(())))) => {
                    let text = "it was copied there, and its target does not have it: is that another host?";
                    io.out.log(Level::Error, format!("{text} guest={} uri={uri:?}", it.guest));
                    release(Outcome::Gone, it, io)
                }
                (outcome, Some(_)) => release(outcome, it, io),
            },
            Phase::Releasing(outcome) => {
                let outcome = outcome.clone();
                return self.end(outcome, it, io);
            }
            Phase::Recording(outcome) => return Some((outcome.clone(), Ending::Stayed)),
        };
        None
    }

    fn end(&mut self, outcome: Outcome, it: &OpenMove, io: &mut Io<'_>) -> Option<(Outcome, Ending)> {
        match outcome {
            Outcome::Gone => Some((outcome, Ending::Unclear)),
            // Whatever else a target reports, the guest has run on its files.
            _ if outcome == Outcome::Moved || it.side == Side::Target => Some((outcome, Ending::Moved)),
            _ => {
                io.call(Call::RecordEnd(it.mark.id, Ending::Stayed));
                self.0 = Phase::Recording(outcome);
                None
            }
        }
    }
}

fn release(outcome: Outcome, it: &OpenMove, io: &mut Io<'_>) -> Phase {
    io.ask(it.mark.to, Message::Ask(Question::Release(it.mark.id)));
    Phase::Releasing(outcome)
}
