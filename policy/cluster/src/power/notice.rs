//! What hosts tell each other about power.

use super::Size;
use crate::peer::HostId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use trimtab_base::units::UnixMs;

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
