//! The tasks that belong to no move of this host: checks, answers to other hosts, and clearing up.

use super::call::{Call, Done};
use super::context::{Context, Io};
use super::moves::Moves;
use super::outbox::Owner;
use super::tasks::check::{Check, Verdicts};
use super::tasks::reminder::Reminder;
use super::tasks::witness::Witness;
use crate::peer::HostId;
use crate::safety::Request;
use crate::settle::Mark;
use crate::wire::Message;
use std::collections::BTreeMap;
use trimtab_base::units::GuestId;

pub(super) enum Chore {
    Check(Check),
    Remind(Reminder),
    Witness(Witness),
    /// Lists what stays on this host.
    List,
    /// Answers a host's request about a guest that may come; with trimtab-link's number of it.
    Respond(HostId, u32),
}

impl Chore {
    pub(super) fn list(io: &mut Io<'_>) -> Self {
        io.call(Call::Leftovers);
        Self::List
    }

    /// `number` is the host's own for its request.
    pub(super) fn respond(
        (host, question): (HostId, u32),
        number: u64,
        request: Request,
        io: &mut Io<'_>,
    ) -> Self {
        io.call(Call::Respond(host, number, request));
        Self::Respond(host, question)
    }
}

/// What a chore has found out.
pub(super) enum Finding {
    Verdicts {
        guest: GuestId,
        verdicts: Verdicts,
        has_old_qemu: bool,
    },
    Leftovers(Vec<String>),
    /// The source of a move has asked about a guest that waits here, paused.
    Waiting(GuestId, Mark),
}

#[derive(Default)]
pub(super) struct Chores {
    last: u64,
    running: BTreeMap<u64, Chore>,
}

impl Chores {
    pub(super) fn start(&mut self, cx: &mut Context<'_>, start: impl FnOnce(&mut Io<'_>) -> Chore) {
        self.last += 1;
        self.running.insert(self.last, start(&mut cx.io(Owner::Chore(self.last))));
    }

    /// Gives a chore what it has waited for.
    pub(super) fn resume(
        &mut self,
        number: u64,
        done: Done,
        moves: &Moves,
        cx: &mut Context<'_>,
    ) -> Option<Finding> {
        let io = &mut cx.io(Owner::Chore(number));
        let finding = match self.running.get_mut(&number)? {
            Chore::Check(check) => Some(Finding::Verdicts {
                guest: check.guest,
                verdicts: check.resume(done, io)?,
                has_old_qemu: check.inventory.has_old_qemu,
            }),
            Chore::Remind(reminder) => {
                reminder.resume(done, io)?;
                None
            }
            Chore::Witness(witness) => {
                let mark = witness.resume(done, moves.is_copying(witness.guest), io)?;
                mark.map(|mark| Finding::Waiting(witness.guest, mark))
            }
            Chore::List => Some(Finding::Leftovers(match done {
                Done::Leftovers(lines) => lines,
                other => vec![format!("what else is on this host cannot be listed: {}", other.error())],
            })),
            Chore::Respond(host, question) => {
                let answer = if let Done::Response(it) = done { Some(Message::Inspected(it)) } else { None };
                io.contact.reply(*host, *question, answer, io.out);
                None
            }
        };
        self.running.remove(&number);
        finding
    }
}
