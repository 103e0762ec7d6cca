//! A guest as hosts tell each other about it, and what it needs of a new host.

use super::peer::HostId;
use serde::{Deserialize, Serialize};
use std::fmt;
use trimtab_base::constraints::Constraints;

/// A guest as the planner sees it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Guest {
    /// The libvirt domain name.
    pub name: String,
    /// CPU demand in cores, averaged over the planner's window.
    pub cores: f64,
    /// Assigned memory.
    pub memory_mib: u64,
    /// Memory it has touched, which is all that a migration copies. `None` if unknown. Not sent to peers.
    #[serde(skip)]
    pub used_mib: Option<u64>,
    /// Data on those of its disks that a migration copies. Not sent to peers.
    #[serde(skip)]
    pub disks_mib: u64,
    /// Where it may run.
    pub rules: Constraints,
    /// Why it should not move for now. Evacuations ignore this.
    pub hold: Option<Hold>,
}

impl Guest {
    /// A guest without placement rules.
    pub fn new(name: impl Into<String>, cores: f64, memory_mib: u64) -> Self {
        Self {
            name: name.into(),
            cores,
            memory_mib,
            used_mib: None,
            disks_mib: 0,
            rules: Constraints::default(),
            hold: None,
        }
    }

    /// One guest as large as `count` of these together.
    pub(super) fn times(&self, count: u32) -> Self {
        Self {
            cores: self.cores * f64::from(count),
            memory_mib: self.memory_mib.saturating_mul(count.into()),
            ..self.clone()
        }
    }

    /// The amount of memory that a migration has to transfer.
    pub fn copied_mib(&self) -> u64 {
        self.used_mib.map_or(self.memory_mib, |used| used.min(self.memory_mib))
    }
}

/// Why a movable guest is temporarily left alone.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Hold {
    /// Someone else has undone a move of Trimtab's.
    MovedByOther,
    /// It was moved recently.
    Rests,
    /// Its load has not been observed for a full window yet.
    New,
}

impl fmt::Display for Hold {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::MovedByOther => "moved by somebody else",
            Self::Rests => "rests after its last move",
            Self::New => "not watched for long enough",
        })
    }
}

/// What a guest needs of its new host.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Needs {
    /// The guest.
    pub guest: Guest,
    /// The guest arrives by migration rather than being started. A host accepts one migration at a time.
    pub copy: bool,
    /// It is part of an evacuation, so a resulting CPU shortage is acceptable.
    pub must: bool,
    /// Predicted duration of the move; 0 if unknown.
    pub expected_s: f64,
    /// When room is made for another host's blocker: that host, and what it still has to fit once the blocker has left.
    pub keep_free: Option<Box<(HostId, Guest)>>,
    /// The plan expects a slight CPU shortage on the target, and accepts it as long as guests do not wait long.
    pub shortage_expected: bool,
}

impl Needs {
    /// For a guest that is yet to be started.
    pub fn new_guest(guest: Guest) -> Self {
        Self { guest, copy: false, must: false, expected_s: 0.0, keep_free: None, shortage_expected: false }
    }
}
