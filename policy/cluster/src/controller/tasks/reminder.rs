//! Tells the targets of failed moves to delete the files that they have made. One that does not hear it is told again by the next sweep.

use super::inquiry::Inquiry;
use crate::controller::call::{Call, Done};
use crate::controller::context::Io;
use crate::controller::event::Level;
use crate::peer::HostId;
use crate::promise::MoveId;
use crate::safety::Request;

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
    tries: u32,
    round: u32,
    untold: std::vec::IntoIter<(MoveId, HostId)>,
    step: Step,
}

impl Reminder {
    /// Tells one target, or all, up to `tries` times.
    pub(crate) fn start(only: Option<HostId>, tries: u32, io: &mut Io<'_>) -> Self {
        io.call(Call::FailedMoves);
        Self { only, tries, round: 0, untold: Vec::new().into_iter(), step: Step::Listing }
    }

    pub(crate) fn resume(&mut self, done: Done, io: &mut Io<'_>) -> Option<()> {
        match &mut self.step {
            Step::Listing => {
                let mut failed = if let Done::FailedMoves(failed) = done { failed } else { Vec::new() };
                failed.retain(|(_, to)| self.only.is_none_or(|only| only == *to));
                self.untold = failed.into_iter();
                if self.round > 0 && !self.untold.as_slice().is_empty() {
                    io.after_ms(PAUSE_MS, Done::Elapsed);
                    self.step = Step::Pausing;
                    return None;
                }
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
        self.tell_next(io)
    }

    fn tell_next(&mut self, io: &mut Io<'_>) -> Option<()> {
        if let Some((id, to)) = self.untold.next() {
            self.step = Step::Asking(id, Inquiry::start(to, Request::Abandon(id), io));
            return None;
        }
        self.round += 1;
        if self.round >= self.tries {
            return Some(());
        }
        io.call(Call::FailedMoves);
        self.step = Step::Listing;
        None
    }
}

fn log_kept(id: MoveId, why: &str, io: &mut Io<'_>) {
    io.out.log(Level::Debug, format!("the target keeps the files of move {id} for now why={why:?}"));
}
