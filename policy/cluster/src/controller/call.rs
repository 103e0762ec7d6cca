//! The slow operations that a move needs of libvirt and of the host's files, and their results.

use super::outcome::Setback;
use crate::domain::{Act, Conditions, DomainStatus, Ending, Migration};
use crate::peer::HostId;
use crate::promise::MoveId;
use crate::safety::{self, Definition, Inventory, Passage};
use crate::wire::Message;
use trimtab_base::units::GuestId;

/// Pairs a [`Call`] with its [`Done`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ticket(pub u64);

/// An operation for the daemon. It ends with [`Done::Ok`] or [`Done::Failed`], unless another result is named.
#[derive(Clone, Debug, PartialEq)]
pub enum Call {
    /// Put the guest's knobs back.
    RestoreKnobs(GuestId),
    /// Read the domain's state: [`Done::Status`].
    Status(GuestId),
    /// Act on the domain; [`Done::Gone`] if there is none.
    Act(GuestId, Act),
    /// Copy a guest to its target, which can take minutes. Always [`Done::Migrated`].
    Migrate(GuestId, Box<Migration>),
    /// Find out what the guest has: [`Done::Inventory`]. For a move, keep the result until [`Call::RecordEnd`].
    Inventory(GuestId, Conditions, Option<MoveId>),
    /// Check that the move's guest still has what its inventory says.
    CheckUnchanged(MoveId),
    /// Record that this target is about to create files for the move.
    RecordRequest(MoveId, HostId),
    /// Record the files that the move's guest will leave behind, and the definition that is new to its target.
    RecordDeparture(MoveId, Passage, Option<Definition>),
    /// Record what has become of the move's files.
    RecordEnd(MoveId, Ending),
    /// List the failed moves whose targets have yet to clean up: [`Done::FailedMoves`].
    FailedMoves,
    /// Record that the target has done so.
    RecordAbandoned(MoveId),
    /// List what stays on this host besides running guests: [`Done::Leftovers`].
    Leftovers,
    /// Work on a peer's request of this number, which it may repeat. Always [`Done::Response`].
    Respond(HostId, u64, safety::Request),
}

/// What a task of the controller has been waiting for. The last four come from the controller itself.
#[derive(Clone, Debug, PartialEq)]
pub enum Done {
    /// The call has succeeded.
    Ok,
    /// It has failed for this reason.
    Failed(String),
    /// It has failed, with this text, because the domain has ended.
    Gone(String),
    /// The domain's state; `None` if it is not active here.
    Status(Option<DomainStatus>),
    /// libvirt's migration has ended. That does not tell where the guest is, because a reply can be lost.
    Migrated(Result<(), Setback>),
    /// What the guest has.
    Inventory(Box<Inventory>),
    /// Each failed move, with its target. The definition that was new there is named only while this host has it too.
    FailedMoves(Vec<(MoveId, HostId, Option<Definition>)>),
    /// One line for each thing that stays.
    Leftovers(Vec<String>),
    /// The response so far.
    Response(safety::Response),
    /// A peer's answer.
    Answer(Box<Message>),
    /// A pause is over.
    Elapsed,
    /// A pause was cut short.
    Woken,
    /// A deadline has passed.
    Late,
}

impl Done {
    /// Why the call has not had the result that was expected.
    pub(super) fn error(self) -> String {
        match self {
            Self::Failed(why) | Self::Gone(why) => why,
            other => format!("unexpected result: {other:?}"),
        }
    }

    pub(super) fn ok(self) -> Result<(), String> {
        if let Self::Ok = self { Ok(()) } else { Err(self.error()) }
    }

    pub(super) fn status(self) -> Result<Option<DomainStatus>, String> {
        if let Self::Status(found) = self { Ok(found) } else { Err(self.error()) }
    }

    pub(super) fn inventory(self) -> Result<Box<Inventory>, String> {
        if let Self::Inventory(inventory) = self { Ok(inventory) } else { Err(self.error()) }
    }

    pub(super) fn answer(self) -> Result<Message, String> {
        if let Self::Answer(message) = self { Ok(*message) } else { Err(self.error()) }
    }
}
