//! Who may download from a host: those who know its ticket, which it tells only to the hosts of its cluster.
//!
//! A request has the blob's SHA-256 XOR the ticket, and so has the form that older versions know, whose ticket is all zeros.

use crate::error::Result;
use crate::image::Digest;
use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};
use std::net::{IpAddr, SocketAddr};

/// A secret that lasts for one run of a host's service.
#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ticket([u8; 32]);

impl std::fmt::Debug for Ticket {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Ticket(..)")
    }
}

impl Ticket {
    /// A new one.
    ///
    /// # Errors
    /// Those of `random`.
    pub fn draw(random: impl Fn() -> Result<u32>) -> Result<Self> {
        let mut bytes = [0; 32];
        for part in bytes.chunks_mut(4) {
            part.copy_from_slice(&random()?.to_be_bytes());
        }
        Ok(Self(bytes))
    }

    /// Turns a digest into a request, and back.
    pub(super) fn apply(self, digest: Digest) -> Digest {
        Digest(std::array::from_fn(|at| self.0[at] ^ digest.0[at]))
    }
}

/// A host to download from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Source {
    /// Its port for images.
    pub address: SocketAddr,
    /// Its ticket.
    pub ticket: Ticket,
}

/// Whom a host serves.
pub struct Access {
    /// Its own ticket.
    pub ticket: Ticket,
    /// Whether an address is that of a peer which has not been upgraded, and is served without the ticket.
    pub is_older_peer: Box<dyn Fn(IpAddr) -> BoxFuture<'static, bool> + Send + Sync>,
}
