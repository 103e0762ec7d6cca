//! The hosts that have the cluster's key, but speak another version of the protocol. They are named, and take no part.

use crate::peer::{HostId, Peer};
use crate::protocol::OtherVersion;
use core::net::SocketAddr;
use std::collections::BTreeMap;
use std::fmt;
use trimtab_base::units::MonoNs;

/// How long a host stays listed after it has introduced itself. It does so to one of up to 64 addresses every 5 s.
const LISTED_S: f64 = 600.0;

/// A host of another version.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outsider {
    /// Its host name.
    pub name: String,
    /// Its cluster address.
    pub address: SocketAddr,
    /// What it speaks.
    pub version: OtherVersion,
}

impl fmt::Display for Outsider {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.name, self.version)
    }
}

/// Each of them, and when it last introduced itself.
#[derive(Default)]
pub(crate) struct Outsiders(BTreeMap<HostId, (MonoNs, Outsider)>);

impl Outsiders {
    /// Lists a host, and returns it if that is news.
    pub(crate) fn add(
        &mut self,
        now: MonoNs,
        peer: Peer,
        name: String,
        version: OtherVersion,
    ) -> Option<Outsider> {
        let host = Outsider { name, address: peer.address, version };
        let before = self.0.insert(peer.host, (now, host.clone()));
        before.is_none_or(|(_, before)| before != host).then_some(host)
    }

    pub(crate) fn remove(&mut self, host: HostId) {
        self.0.remove(&host);
    }

    pub(crate) fn expire(&mut self, now: MonoNs) {
        self.0.retain(|_, (heard, _)| now.secs_since(*heard) < LISTED_S);
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = (HostId, &Outsider)> {
        self.0.iter().map(|(id, (_, host))| (*id, host))
    }
}
