//! Tells the targets of failed moves to remove their files and definitions. One that does not hear it is told again by the next sweep.

use super::inquiry::Inquiry;
use crate::controller::call::{Call, Done};
use crate::controller::context::Io;
use crate::controller::event::Level;
use crate::peer::HostId;
use crate::promise::MoveId;
use crate::safety::Request;
use std::collections::BTreeSet;

/// The pause before targets are told again.
const PAUSE_MS: u64 = 2_000;

enum Step {
    Listing,
    Pausing,
    Asking(MoveId, Inquiry),
    Recording(MoveId),
}

pub(crate) struct Reminder {
    only: Option<HostId>,
    /// The rounds that are left, with this one.
    tries: u32,
    /// The moves of this round so far.
    told: BTreeSet<MoveId>,
    step: Step,
}

impl Reminder {
    /// Tells one target, or all, up to `tries` times.
    pub(crate) fn start(only: Option<HostId>, tries: u32, io: &mut Io<'_>) -> Self {
        io.call(Call::FailedMoves);
        Self { only, tries, told: BTreeSet::new(), step: Step::Listing }
    }

    pub(crate) fn resume(&mut self, done: Done, io: &mut Io<'_>) -> Option<()> {
        match &mut self.step {
            Step::Listing => {
                let mut failed = if let Done::FailedMoves(failed) = done { failed } else { Vec::new() };
                failed.retain(|(_, to, _)| self.only.is_none_or(|only| only == *to));
                let is_done = failed.is_empty() || self.tries <= 1;
                if let Some((id, to, definition)) = failed.into_iter().find(|it| self.told.insert(it.0)) {
                    self.step = Step::Asking(id, Inquiry::start(to, Request::Abandon(id, definition), io));
                    return None;
                }
                if is_done {
                    return Some(());
                }
                io.after_ms(PAUSE_MS, Done::Elapsed);
                (self.tries, self.told, self.step) = (self.tries - 1, BTreeSet::new(), Step::Pausing);
                return None;
            }
            Step::Pausing => {}
            Step::Asking(id, inquiry) => match inquiry.resume(done, false, io)?.flatten() {
                Ok(_) => {
                    io.call(Call::RecordAbandoned(*id));
                    self.step = Step::Recording(*id);
                    return None;
                }
                Err(why) => log_kept(*id, &why, io),
            },
            Step::Recording(id) => done.ok().unwrap_or_else(|why| log_kept(*id, &why, io)),
        }
        // Anew for each move, since the list vouches that this host has the definition, and a target can take long to answer.
        io.call(Call::FailedMoves);
        self.step = Step::Listing;
        None
    }
}

fn log_kept(id: MoveId, why: &str, io: &mut Io<'_>) {
    io.out.log(Level::Debug, format!("the target keeps the files of move {id} for now why={why:?}"));
}
