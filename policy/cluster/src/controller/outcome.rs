//! How a move ends, and why. What is avoided afterwards follows from the variant, never from a text.

use crate::settle::Side;
use crate::state::MoveState;
use crate::transfer::Overrun;
use std::fmt;

/// Why a paused guest is not moved.
pub const PAUSED: &str = "it is paused";
/// Why a guest that libvirt is working on is not moved.
pub const JOB_ACTIVE: &str = "a libvirt job (backup, migration, ...) is active";
/// Why a move that was part of an evacuation has been stopped.
pub const CALLED_OFF: &str = "the evacuation was called off";

/// The result of a move.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The guest runs on the target.
    Moved,
    /// The target refused the reservation for this reason.
    Refused(String),
    /// The last check has found this reason against the move, and it has not begun.
    Unsafe(String),
    /// The move failed; the guest still runs on the source.
    Stayed(Setback),
    /// The move was cancelled, or cost too much; the guest still runs on the source. Neither a retry nor another target would help.
    GivenUp(String),
    /// The evacuation that the move served has been ended; the guest still runs on the source.
    CalledOff,
    /// The guest was shut down meanwhile or, seen from the target, never arrived.
    Gone,
}

impl Outcome {
    /// A failure for which the target may be to blame.
    pub(super) fn failed(why: impl Into<String>) -> Self {
        Self::Stayed(Setback::Other(why.into()))
    }

    /// How the journal of the host on this side shows it.
    pub(super) fn state(&self, side: Side) -> MoveState {
        match self {
            Self::Moved => MoveState::Moved,
            Self::Refused(why) => MoveState::Stayed(format!("no room there: {why}")),
            Self::Unsafe(why) | Self::GivenUp(why) => MoveState::Stayed(why.clone()),
            Self::Stayed(why) => MoveState::Stayed(why.to_string()),
            Self::CalledOff => MoveState::Stayed(CALLED_OFF.to_owned()),
            Self::Gone if side == Side::Target => MoveState::DidNotCome,
            Self::Gone => MoveState::ShutDown,
        }
    }
}

impl From<Overrun> for Outcome {
    fn from(overrun: Overrun) -> Self {
        let why = format!("given up: {overrun}");
        if overrun == Overrun::Stall { Self::failed(why) } else { Self::GivenUp(why) }
    }
}

/// Why a move has failed that may succeed later.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Setback {
    /// The guest is paused.
    Paused,
    /// libvirt is working on the guest.
    JobActive,
    /// The target's CPU cannot run the guest's CPU model, as libvirt says in this text.
    CpuMismatch(String),
    /// Anything else.
    Other(String),
}

impl fmt::Display for Setback {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Paused => PAUSED,
            Self::JobActive => JOB_ACTIVE,
            Self::CpuMismatch(text) | Self::Other(text) => text,
        })
    }
}

/// Why a transfer is stopped from outside.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stop {
    /// This daemon ends.
    Shutdown,
    /// The target asks for it: its daemon ends, or its admin has cancelled the move.
    Target,
    /// The admin has cancelled the move.
    Cancel,
    /// The admin has ended the evacuation.
    Uncordon,
}

impl From<Stop> for Outcome {
    fn from(stop: Stop) -> Self {
        match stop {
            Stop::Shutdown => Self::failed("given up: trimtabd ends"),
            Stop::Target => Self::failed("given up: its target has called it off"),
            Stop::Cancel => Self::GivenUp("cancelled".to_owned()),
            Stop::Uncordon => Self::CalledOff,
        }
    }
}
