//! The handover that ends a migration, even after a fault. Each host decides about its own instance of the guest from libvirt's
//! state on both hosts.
//!
//! The target's instance never starts by itself. So two instances never run at once, and one is destroyed only while another
//! complete one exists.
//!
//! | source has | target has | source | target |
//! |---|---|---|---|
//! | running | absent | closes: failed | |
//! | running | held, incoming | waits | ends its copy |
//! | held | absent | resumes | |
//! | held | held, incoming | waits | ends its copy |
//! | held | running | ends its copy | |
//! | absent | held | | resumes |
//! | absent | running | closes: moved | closes |
//! | absent | absent | closes: it was shut down on its way | |
//! | running | running | raises an alarm | pauses its copy |
//!
//! A host that gets no answer waits. An answer is discarded if it concerns another move, or if the local instance has changed
//! since the request.

pub use super::state::IN_DOUBT;

use super::peer::HostId;
use super::promise::MoveId;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;

/// Suffix of a serialised mark whose guest has autostart enabled.
const AUTOSTART: &str = " autostart";

/// A tag in the guest's metadata on both hosts, from before a move starts until it is settled. It is the authoritative record of
/// the move.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Mark {
    /// The move.
    pub id: MoveId,
    /// The target host.
    pub to: HostId,
    /// The guest has autostart enabled, which libvirt does not migrate.
    pub autostart: bool,
}

impl fmt::Display for Mark {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}{}", self.id, self.to, if self.autostart { AUTOSTART } else { "" })
    }
}

impl FromStr for Mark {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let read = || {
            let (text, autostart) =
                text.strip_suffix(AUTOSTART).map_or((text, false), |before| (before, true));
            let (id, to) = text.split_once(' ')?;
            let mut parts = id.split('-');
            let host = HostId(u64::from_str_radix(parts.next()?, 16).ok()?);
            let (boot, count) = (parts.next()?.parse().ok()?, parts.next()?.parse().ok()?);
            let to = HostId(u64::from_str_radix(to, 16).ok()?);
            parts.next().is_none().then_some(Self { id: MoveId { host, boot, count }, to, autostart })
        };
        read().ok_or_else(|| format!("'{text}' is not a valid move mark"))
    }
}

impl Mark {
    /// The host's side in this move; `None` if it is not involved.
    pub fn side(&self, host: HostId) -> Option<Side> {
        if host == self.id.host { Some(Side::Source) } else { (host == self.to).then_some(Side::Target) }
    }

    /// The host on the opposite side.
    pub fn other(&self, side: Side) -> HostId {
        match side {
            Side::Source => self.to,
            Side::Target => self.id.host,
        }
    }
}

/// A guest's libvirt state on one host.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum State {
    /// No such domain is active.
    Absent,
    /// Its memory is still being received.
    Incoming,
    /// Complete, but paused by the migration.
    Held,
    /// It runs.
    Running,
}

/// A migrating guest as it exists on one of the two hosts. A change to any field invalidates answers about it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Instance {
    /// The move that it belongs to.
    pub id: MoveId,
    /// libvirt's domain id; 0 if absent.
    pub domain: u32,
    /// The domain's state.
    pub state: State,
    /// A migration job is running or may be about to start. That includes the first minute after a restart, when a call by the
    /// previous daemon may be pending.
    pub busy: bool,
    /// The host has a persistent definition of the guest.
    pub defined: bool,
}

/// A host's role in a migration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    /// The host that the guest leaves.
    Source,
    /// The host that receives the guest.
    Target,
}

/// What a host does next with its own instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SettleStep {
    /// Ask again later.
    Wait,
    /// Resume the paused instance.
    Resume,
    /// Destroy the paused instance, leaving its definition and disks alone.
    Destroy,
    /// The move is over, and the guest runs on the target.
    Moved,
    /// The move is over, and the guest still runs on the source.
    Failed,
    /// The guest runs on both hosts: alert the admin, and pause it on the target.
    Alarm,
    /// Neither host has it any more: somebody shut it down.
    Gone,
}

impl Instance {
    /// Decides the next step. `asked` is the local instance at the time of the request, `other` the peer's answer.
    pub fn settle(&self, side: Side, asked: &Self, other: &Self) -> SettleStep {
        if asked != self || other.id != self.id || self.busy || other.busy {
            return SettleStep::Wait;
        }
        use State::{Absent, Held, Incoming, Running};
        match (side, self.state, other.state) {
            (_, Running, Running) => SettleStep::Alarm,
            (Side::Source, Running, Absent) => SettleStep::Failed,
            (Side::Source, Held, Absent) | (Side::Target, Held, Absent) => SettleStep::Resume,
            (Side::Source, Held, Running) | (Side::Target, Held | Incoming, Running | Held) => {
                SettleStep::Destroy
            }
            (Side::Source, Absent, Running) | (Side::Target, Running, Absent) => SettleStep::Moved,
            (Side::Source, Absent, Absent) => SettleStep::Gone,
            _ => SettleStep::Wait,
        }
    }

    /// Whether this instance of a target is still starting, although the transfer is over and the guest runs on at the source.
    pub(crate) fn is_stranded(&self, source: &Self) -> bool {
        let has_stayed = source.id == self.id && source.state == State::Running && !source.busy;
        has_stayed && self.state == State::Incoming && self.busy
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn a_mark_is_read_as_written(host: u64, boot: u32, count: u32, to: u64, autostart: bool) {
            let id = MoveId { host: HostId(host), boot, count };
            let mark = Mark { id, to: HostId(to), autostart };
            prop_assert_eq!(mark.to_string().parse(), Ok(mark));
        }

        #[test]
        fn no_text_makes_it_panic(text in ".{0,40}") {
            let _ = text.parse::<Mark>();
        }
    }

    #[test]
    fn an_answer_counts_only_for_the_copy_and_the_move_that_it_was_about() {
        let id = MoveId { host: HostId(1), boot: 1, count: 1 };
        let own = Instance { id, domain: 2, state: State::Held, busy: false, defined: true };
        let other = Instance { domain: 0, state: State::Absent, ..own };
        assert_eq!(own.settle(Side::Target, &own, &other), SettleStep::Resume);
        assert_eq!(own.settle(Side::Target, &Instance { domain: 1, ..own }, &other), SettleStep::Wait);
        let earlier = Instance { id: MoveId { count: 0, ..id }, ..other };
        assert_eq!(own.settle(Side::Target, &own, &earlier), SettleStep::Wait);
    }

    #[test]
    fn a_copy_that_hangs_is_ended_only_once_its_guest_has_stayed() {
        let id = MoveId { host: HostId(1), boot: 1, count: 1 };
        let own = Instance { id, domain: 2, state: State::Incoming, busy: true, defined: false };
        let stayed = Instance { state: State::Running, busy: false, ..own };
        assert!(own.is_stranded(&stayed));
        for source in [
            Instance { busy: true, ..stayed },
            Instance { state: State::Absent, ..stayed },
            Instance { state: State::Held, ..stayed },
            Instance { id: MoveId { count: 0, ..id }, ..stayed },
        ] {
            assert!(!own.is_stranded(&source), "{source:?}");
        }
    }

    #[test]
    fn each_end_knows_the_other() {
        let mark: Mark = "a-1-2 b".parse().unwrap();
        assert_eq!(mark.side(HostId(10)).map(|side| mark.other(side)), Some(HostId(11)));
        assert_eq!(mark.side(HostId(11)).map(|side| mark.other(side)), Some(HostId(10)));
        assert_eq!(mark.side(HostId(12)), None);
        assert!("a-1-2-3 b".parse::<Mark>().is_err() && "a-1 b".parse::<Mark>().is_err());
    }
}
