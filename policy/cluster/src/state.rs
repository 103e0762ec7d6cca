//! The states that a host publishes. `Display` gives the released text, and `From<&str>` reads it back.

use serde::{Deserialize, Serialize};
use std::fmt;

/// The state shown for a successful move.
pub const MOVED: &str = "moved";
/// The state shown for a move whose other host does not answer.
pub const IN_DOUBT: &str = "in doubt";

/// The progress of a move, as shown to the admin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// Restoring the guest's knobs.
    Preparing,
    /// Reserving room on the target.
    Asking,
    /// Transferring memory, with the remaining MiB if known.
    Copying(Option<u64>),
    /// Transferring the memory of a guest that has been paused for about this many seconds in all.
    Paused(u64),
    /// Waiting for libvirt to end a transfer that has been aborted.
    Aborting,
    /// Agreeing with the other host on which instance runs.
    Settling,
    /// The handover is stuck because the other host does not answer.
    InDoubt,
}

impl fmt::Display for Stage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Preparing => f.write_str("preparing"),
            Self::Asking => f.write_str("asking for room"),
            Self::Copying(None) => f.write_str("copying"),
            Self::Copying(Some(mib)) => write!(f, "copying, {mib} MiB left"),
            Self::Paused(seconds) => write!(f, "copying, paused for about {seconds} s"),
            Self::Aborting => f.write_str("giving up"),
            Self::Settling => f.write_str("handing over"),
            Self::InDoubt => f.write_str(IN_DOUBT),
        }
    }
}

/// Where a move is, or how it has ended. The journal stores its text.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
pub enum MoveState {
    /// It is under way.
    Open(Stage),
    /// The guest runs on the target.
    Moved,
    /// The guest is still on the source, for this reason.
    Stayed(String),
    /// Seen from the target: the guest has not arrived.
    DidNotCome,
    /// Seen from the source: neither host has the guest any more.
    ShutDown,
    /// The text of another version.
    Unknown(String),
}

impl Default for MoveState {
    fn default() -> Self {
        Self::Open(Stage::Preparing)
    }
}

impl fmt::Display for MoveState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Open(stage) => stage.fmt(f),
            Self::Moved => f.write_str(MOVED),
            Self::Stayed(why) => write!(f, "stayed: {why}"),
            Self::DidNotCome => f.write_str("did not come"),
            Self::ShutDown => f.write_str("was shut down on its way"),
            Self::Unknown(text) => f.write_str(text),
        }
    }
}

impl From<&str> for MoveState {
    fn from(text: &str) -> Self {
        use Stage::{Aborting, Asking, Copying, InDoubt, Paused, Preparing, Settling};
        let number = text.split(' ').find_map(|word| word.parse().ok());
        let why = text.split_once(": ").map_or("", |(_, why)| why);
        let open =
            [Preparing, Asking, Copying(number), Paused(number.unwrap_or(0)), Aborting, Settling, InDoubt]
                .map(Self::Open);
        let ended = [Self::Moved, Self::Stayed(why.to_owned()), Self::DidNotCome, Self::ShutDown];
        shown_as(text, open.into_iter().chain(ended)).unwrap_or_else(|| Self::Unknown(text.to_owned()))
    }
}

impl From<String> for MoveState {
    fn from(text: String) -> Self {
        text.as_str().into()
    }
}

impl From<MoveState> for String {
    fn from(state: MoveState) -> Self {
        state.to_string()
    }
}

/// Whether a host can reach the others.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum ClusterState {
    /// It is in no cluster.
    #[default]
    Alone,
    /// It takes part in its cluster.
    Ok,
    /// Why it does not.
    Fault(String),
}

impl fmt::Display for ClusterState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Alone => "alone",
            Self::Ok => "ok",
            Self::Fault(why) => why,
        })
    }
}

impl From<&str> for ClusterState {
    fn from(text: &str) -> Self {
        shown_as(text, [Self::Alone, Self::Ok]).unwrap_or_else(|| Self::Fault(text.to_owned()))
    }
}

/// Whether a daemon can reach libvirt.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum LibvirtState {
    /// The first attempt has not ended yet.
    #[default]
    Connecting,
    /// It can.
    Connected,
    /// Why it cannot.
    Away(String),
}

impl fmt::Display for LibvirtState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Connecting => "connecting",
            Self::Connected => "connected",
            Self::Away(why) => why,
        })
    }
}

impl From<&str> for LibvirtState {
    fn from(text: &str) -> Self {
        shown_as(text, [Self::Connecting, Self::Connected]).unwrap_or_else(|| Self::Away(text.to_owned()))
    }
}

/// What has become of a host that went off on purpose.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OffState {
    /// Nobody needs it. Also stands for the text of another version.
    Off,
    /// Another host is waking it.
    Waking,
    /// It did not come in time.
    DoesNotWake,
}

impl fmt::Display for OffState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Off => "off",
            Self::Waking => "waking",
            Self::DoesNotWake => "does not wake",
        })
    }
}

impl From<&str> for OffState {
    fn from(text: &str) -> Self {
        shown_as(text, [Self::Waking, Self::DoesNotWake]).unwrap_or(Self::Off)
    }
}

/// The candidate that is shown as this text.
pub(crate) fn shown_as<T: fmt::Display>(text: &str, candidates: impl IntoIterator<Item = T>) -> Option<T> {
    candidates.into_iter().find(|it| it.to_string() == text)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn released<T: fmt::Display + fmt::Debug + PartialEq + for<'a> From<&'a str>>(all: &[(T, &str)]) {
        for (state, text) in all {
            assert_eq!((state.to_string().as_str(), &T::from(text)), (*text, state));
        }
    }

    #[test]
    fn states_are_shown_and_read_as_released() {
        released(&[
            (MoveState::Open(Stage::Preparing), "preparing"),
            (MoveState::Open(Stage::Asking), "asking for room"),
            (MoveState::Open(Stage::Copying(None)), "copying"),
            (MoveState::Open(Stage::Copying(Some(120))), "copying, 120 MiB left"),
            (MoveState::Open(Stage::Paused(40)), "copying, paused for about 40 s"),
            (MoveState::Open(Stage::Aborting), "giving up"),
            (MoveState::Open(Stage::Settling), "handing over"),
            (MoveState::Open(Stage::InDoubt), "in doubt"),
            (MoveState::Moved, "moved"),
            (MoveState::Stayed("no room there: full".to_owned()), "stayed: no room there: full"),
            (MoveState::DidNotCome, "did not come"),
            (MoveState::ShutDown, "was shut down on its way"),
            (MoveState::Unknown("parked: twice".to_owned()), "parked: twice"),
        ]);
        let fault = ClusterState::Fault("gone".to_owned());
        released(&[(ClusterState::Alone, "alone"), (ClusterState::Ok, "ok"), (fault, "gone")]);
        released(&[
            (LibvirtState::Connecting, "connecting"),
            (LibvirtState::Connected, "connected"),
            (LibvirtState::Away("gone".to_owned()), "gone"),
        ]);
        released(&[
            (OffState::Off, "off"),
            (OffState::Waking, "waking"),
            (OffState::DoesNotWake, "does not wake"),
        ]);
        assert_eq!(serde_json::to_string(&MoveState::Moved).unwrap(), "\"moved\"");
        assert_eq!(serde_json::from_str::<MoveState>("\"moved\"").unwrap(), MoveState::Moved);
    }
}
