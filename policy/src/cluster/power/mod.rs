//! Switches off hosts that the cluster does not need, and wakes them again (docs/guide/POWER.md).
//!
//! Every host makes the same [`Survey`] of the cluster. [`Sleep`] decides about the host itself, and [`Waker`] about those that are off.

mod guests;
mod sleep;
mod survey;
mod waker;

pub use guests::{check_departure, spread};
pub use sleep::{Local, Record, Sleep};
pub use survey::{Seen, Size, Survey};
pub use waker::Waker;

use crate::cluster::peer::HostId;
use crate::config_section;
use crate::mode::Mode;
use crate::units::UnixMs;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A shortage counts after this time. A host's memory is unknown for a moment whenever a guest arrives.
const SHORT_S: f64 = 8.0;

config_section! {
    /// Switching off hosts that the cluster does not need (POWER.md). Use the same reserve on all hosts.
    PowerConfig at "power" {
        /// "observe" shows whether this host is needed, "advise" also records it and allows `trimtabctl power test`,
        /// "enforce" empties the host and switches it off. In every mode it wakes other hosts.
        mode: Mode = Mode::Observe;
        /// Never switch this host off, for example because it serves storage or runs slurmctld.
        keep: bool = false;
        /// The time over which the cluster's load must leave room before a host goes off.
        window_s: u32 = 2_400, range 5..=86_400;
        /// The capacity of this many hosts stays on beyond what the load needs.
        reserve_hosts: u32 = 1, range 0..=1_000;
        /// The share of the remaining CPUs that stays free.
        reserve_cpu_pct: f64 = 25.0, range 5.0..=90.0;
        /// The share of the remaining memory that stays free.
        reserve_memory_pct: f64 = 15.0, range 10.0..=90.0;
        /// A program and its arguments that switch a host on, in addition to Wake-on-LAN. `{host}` is that host's name and
        /// `{short}` its first label. Every user can read this, so it must not contain a password.
        wake_command: Vec<String> = Vec::new();
        /// A host that is not back after this time is reported, and another is woken.
        wake_timeout_s: u32 = 900, range 10..=7_200;
    }
}

/// An Ethernet address.
pub type Mac = [u8; 6];

/// What the others remember of a host that is off on purpose.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Sleeper {
    /// Its name.
    pub name: String,
    /// The addresses to wake it by.
    pub macs: Vec<Mac>,
    /// Its capacity.
    pub size: Size,
    /// When it went off.
    pub since: UnixMs,
    /// It wants to be woken at once, to prove that it can be.
    pub is_test: bool,
}

/// Where a host is on its way off and on again.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub enum Stage {
    /// It stays on.
    #[default]
    On,
    /// It offers to go off, which means moving this many GiB.
    Willing(u64),
    /// Its guests are leaving.
    Leaving,
    /// It is off, or about to be.
    Off(Sleeper),
    /// It is back, and does not know yet who has started it.
    Starting,
    /// It has recently come back.
    Woken,
}

impl Stage {
    /// Whether the host no longer counts as capacity.
    pub fn is_going(&self) -> bool {
        matches!(self, Self::Leaving | Self::Off(_))
    }
}

/// An attempt to wake a host.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct Call {
    /// The capacity that it will bring.
    pub size: Size,
    /// A person asked for it.
    pub by_admin: bool,
    /// The caller has a `power.wake_command`. Otherwise the hosts that have one run theirs.
    pub has_command: bool,
    /// The host did not come in time.
    pub has_failed: bool,
}

/// What a host tells the others about power.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct PowerNotice {
    /// Its own stage.
    pub stage: Stage,
    /// Its `power.mode` is not `observe`, so others may rely on it to wake them.
    pub takes_part: bool,
    /// The hosts that it is waking.
    pub calls: BTreeMap<HostId, Call>,
}
