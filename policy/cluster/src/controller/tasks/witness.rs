//! Reports the local instance of a guest to the other host of its move.

use super::handover::MIN_PAUSE_MS;
use super::instance;
use crate::controller::call::{Call, Done};
use crate::controller::context::Io;
use crate::domain::{Activity, DomainStatus};
use crate::link::ASK_LIMIT_MS;
use crate::peer::{HostId, Peer};
use crate::promise::MoveId;
use crate::settle::{Mark, State};
use crate::wire::Message;
use trimtab_base::units::GuestId;

pub(crate) struct Witness {
    pub(crate) guest: GuestId,
    id: MoveId,
    own: Peer,
    /// The host that asks, and trimtab-link's number of its request.
    asker: (HostId, u32),
    /// The guest kept running here after the transfer.
    has_kept_running: bool,
    has_replied: bool,
}

impl Witness {
    pub(crate) fn start(
        guest: GuestId,
        id: MoveId,
        own: Peer,
        asker: (HostId, u32),
        io: &mut Io<'_>,
    ) -> Self {
        io.after_ms(ASK_LIMIT_MS.into(), Done::Late);
        io.call(Call::Status(guest));
        Self {
            guest,
            id,
            own,
            asker,
            has_kept_running: io.contact.kept_running(guest, id),
            has_replied: false,
        }
    }

    /// Ends with the mark of a guest that waits here, paused or starting. The daemon may not have read it yet, if it has backed off from
    /// a guest whose queries were blocked.
    pub(crate) fn resume(&mut self, done: Done, is_copying: bool, io: &mut Io<'_>) -> Option<Option<Mark>> {
        match done {
            Done::Status(Some(DomainStatus {
                mark,
                activity: Activity::PausedByUser | Activity::Changing,
                ..
            })) if self.has_replied => {
                return Some(mark);
            }
            _ if self.has_replied => return Some(None),
            // If libvirt cannot be queried, stay silent rather than guess. trimtab-link must be told so: it has few slots for requests.
            Done::Late => {
                self.reply(None, io);
                return Some(None);
            }
            Done::Status(found) => {
                let mut own = instance::of(found.as_ref(), self.id, &self.own, io.now, is_copying);
                if own.state == State::Absent && self.has_kept_running {
                    // The guest ran on here and was shut down later. The target's memory is older than the disks and must not be
                    // resumed.
                    own.state = State::Running;
                }
                self.reply(Some(Message::Instance(self.guest, own)), io);
                if !(own.state == State::Held || own.busy) || own.id.host == self.own.host {
                    return Some(None);
                }
                io.call(Call::Status(self.guest));
            }
            Done::Elapsed => io.call(Call::Status(self.guest)),
            // A query fails if the domain ends meanwhile, which is just when the target asks. Its guest is paused until we answer.
            _ => drop(io.after_ms(MIN_PAUSE_MS, Done::Elapsed)),
        }
        None
    }

    fn reply(&mut self, answer: Option<Message>, io: &mut Io<'_>) {
        io.withdraw();
        io.contact.reply(self.asker.0, self.asker.1, answer, io.out);
        self.has_replied = true;
    }
}
