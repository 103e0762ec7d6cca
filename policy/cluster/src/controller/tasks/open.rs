//! A move in progress: what its task reports, and how the rest of the controller steers that task.

use crate::controller::call::{Done, Ticket};
use crate::controller::context::Io;
use crate::controller::event::{Effect, Level};
use crate::controller::outbox::Outbox;
use crate::controller::outcome::Stop;
use crate::domain::{Conditions, Migration};
use crate::peer::Peer;
use crate::promise::Needs;
use crate::settle::{Mark, Side};
use crate::state::{MoveState, Stage};
use crate::transfer::Limits;
use crate::view::MoveView;
use trimtab_base::units::{GuestId, MonoNs};

/// The parameters of an outgoing move.
#[derive(Clone, Debug)]
pub struct MoveSpec {
    /// The guest to migrate.
    pub guest: GuestId,
    /// The move's id and target.
    pub mark: Mark,
    /// What to reserve on the target.
    pub needs: Needs,
    /// The parameters for libvirt. `persistent`, `passage` and `channel` are found out when the move starts.
    pub migration: Migration,
    /// The settings under which the guest is checked.
    pub conditions: Conditions,
}

/// A migration to or from this host.
pub(crate) struct OpenMove {
    pub(crate) guest: GuestId,
    pub(crate) mark: Mark,
    pub(crate) side: Side,
    /// This daemon, when it opened the move.
    pub(crate) own: Peer,
    /// What a transfer may cost that a previous daemon started.
    pub(crate) limits: Limits,
    /// The admin or failing hardware needs this host empty.
    pub(crate) has_to_leave: bool,
    /// `None` if a previous daemon started the move.
    pub(crate) begun: Option<MonoNs>,
    /// When the guest was paused on the source for the final transfer.
    pub(crate) paused_at: Option<MonoNs>,
    /// This host has paused the guest as the last resort.
    pub(crate) is_paused_for_copy: bool,
    pub(crate) view: MoveView,
    pub(crate) signals: Signals,
    /// Whether the journal already says that the move is in doubt.
    pub(crate) is_doubt_noted: bool,
}

impl OpenMove {
    pub(crate) fn is_in_doubt(&self) -> bool {
        self.view.state == MoveState::Open(Stage::InDoubt)
    }

    /// Records a new stage. A move in doubt is noted in the journal once, since the guest may stay paused until the peer answers.
    pub(super) fn enter(&mut self, stage: Stage, io: &mut Io<'_>) {
        io.out.push(Effect::Migrating(self.guest, stage != Stage::Preparing));
        let other = if self.side == Side::Source { &mut self.view.to } else { &mut self.view.from };
        // After a restart, the peer's name may only be known by now.
        if let Some(name) = io.contact.name_of(self.mark.other(self.side)) {
            *other = name;
        }
        if stage == Stage::InDoubt && !std::mem::replace(&mut self.is_doubt_noted, true) {
            let text = format!(
                "{} is in doubt: {other} does not answer, and only one of both hosts may let it run (move {})",
                self.view.guest, self.view.id
            );
            io.out.push(Effect::Note(Some(self.guest), text));
        }
        self.view.state = MoveState::Open(stage);
        io.out.view_changed = true;
    }

    /// Tells the admin that the guest runs on both hosts.
    pub(super) fn raise_alarm(&self, out: &mut Outbox) {
        let text = format!("{} runs twice, on {} and {}", self.view.guest, self.view.from, self.view.to);
        out.log(Level::Error, text.clone());
        out.push(Effect::Note(Some(self.guest), text));
    }
}

/// What the task has been told.
#[derive(Default)]
pub(crate) struct Signals {
    /// Abort the transfer, for the first reason given.
    pub(super) stop: Option<Stop>,
    /// The admin has declared the other host dead: keep the local instance.
    pub(super) is_adopted: bool,
    /// The task was woken while it was busy, so its next pause is skipped.
    is_woken: bool,
    pause: Option<Ticket>,
}

impl Signals {
    /// Has the task look again at once, because the guest's state may have changed.
    pub(crate) fn wake(&mut self, out: &mut Outbox) {
        self.is_woken |= !self.pause.take().is_some_and(|ticket| out.complete(ticket, Done::Woken));
    }

    /// Has the task abort its transfer. A handover is finished all the same.
    pub(crate) fn stop(&mut self, why: Stop, out: &mut Outbox) {
        self.stop.get_or_insert(why);
        self.wake(out);
    }

    pub(crate) fn adopt(&mut self, out: &mut Outbox) {
        self.is_adopted = true;
        self.wake(out);
    }

    /// Pauses the task until [`Done::Elapsed`] or [`Done::Woken`].
    pub(super) fn pause(&mut self, ms: u64, io: &mut Io<'_>) {
        self.pause = Some(io.after_ms(ms, Done::Elapsed));
        if std::mem::take(&mut self.is_woken) {
            self.wake(io.out);
        }
    }
}
