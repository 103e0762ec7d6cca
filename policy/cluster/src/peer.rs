//! The identity of a cluster member.

pub use trimtab_base::units::HostId;

use serde::{Deserialize, Serialize};
// Addresses only: `core` has no sockets.
use core::net::SocketAddr;

/// One run of a host's daemon, as a SWIM identity.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Peer {
    /// The host.
    pub host: HostId,
    /// Increases with every daemon start. The higher number wins, so a restarted daemon rejoins at once.
    pub boot: u32,
    /// How often it has rejoined during this run after being declared dead.
    pub rejoins: u16,
    /// Where it listens.
    pub address: SocketAddr,
}

impl foca::Identity for Peer {
    type Addr = HostId;

    fn renew(&self) -> Option<Self> {
        Some(Self { rejoins: self.rejoins.checked_add(1)?, ..*self })
    }

    fn addr(&self) -> HostId {
        self.host
    }

    fn win_addr_conflict(&self, other: &Self) -> bool {
        (self.boot, self.rejoins) > (other.boot, other.rejoins)
    }
}
