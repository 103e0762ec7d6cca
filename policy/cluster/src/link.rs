//! The protocol on the Unix socket between trimtabd and trimtab-link.
//!
//! ```text
//! length 4 B, little endian | postcard of an [`LinkCommand`] or a [`Report`]
//! ```
//! trimtab-link has network access but no key, so it only ever sees encrypted frames.

use super::network::MAX_FRAME;
use crate::health::{Kind, Reading};
use crate::power::Mac;
use core::net::{IpAddr, SocketAddr};
use serde::{Deserialize, Serialize};

/// Default TCP port for one-way frames. Requests use the next port up.
pub const PORT: u16 = 7246;
/// Timeout of a request to a peer.
pub const ASK_LIMIT_MS: u32 = 3_000;
/// Maximum message size: a frame plus its envelope.
const MAX_MESSAGE: usize = MAX_FRAME + 64;

/// Where a frame came from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Origin {
    /// nng's id of the connection.
    pub connection: u32,
    /// The remote address.
    pub address: IpAddr,
}

/// A message from trimtabd to trimtab-link.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LinkCommand {
    /// Listen on this address. Sent exactly once, as the first command.
    Listen(SocketAddr),
    /// Send a frame, best effort.
    Send(SocketAddr, Vec<u8>),
    /// Send a request. Its result comes back as [`Report::Answer`].
    Ask {
        /// Echoed in the answer.
        number: u32,
        /// The peer's address.
        to: SocketAddr,
        /// The encrypted request.
        frame: Vec<u8>,
        /// How long to wait for the answer.
        limit_ms: u32,
    },
    /// Answer the incoming request with this number; `None` drops it unanswered.
    Reply(u32, Option<Vec<u8>>),
    /// A frame from this origin was forged or replayed. Counts towards blocking the address.
    BadFrame(Origin),
    /// Read the network ports. The result comes back as [`Report::Ports`].
    ReadPorts,
    /// Broadcast a magic packet for each of these addresses.
    Wake(Vec<Mac>),
}

/// A message from trimtab-link to trimtabd.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Report {
    /// The listening sockets are open.
    Listening,
    /// A fatal error; trimtab-link exits after reporting it.
    Failed(String),
    /// An incoming one-way frame.
    Frame(Origin, Vec<u8>),
    /// An incoming request, with the number to use in the reply.
    Question(Origin, u32, Vec<u8>),
    /// The answer to the request with this number, or an error.
    Answer(u32, Result<Vec<u8>, String>),
    /// This address has been blocked temporarily.
    Blocked(IpAddr),
    /// The host's physical network ports that are enabled.
    Ports(Vec<Port>),
}

/// An event on the connection.
#[derive(Debug)]
pub enum LinkEvent {
    /// A message from trimtab-link.
    Report(Report),
    /// The connection failed for this reason and will be retried.
    Disconnected(String),
}

/// The state of a network port.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Port {
    /// The name of the interface.
    pub name: String,
    /// Its own address, if it is an Ethernet port.
    pub mac: Option<Mac>,
    /// Whether it has a carrier.
    pub has_link: bool,
    /// How often it has lost the carrier.
    pub link_losses: Option<u64>,
    /// Frames received with a wrong checksum.
    pub crc_errors: Option<u64>,
}

impl Port {
    /// What the port says about its health.
    pub fn readings(&self) -> impl Iterator<Item = Reading> {
        let part = format!("port {}", self.name);
        let values = [
            (Kind::LinkDown, Some(u64::from(!self.has_link))),
            (Kind::LinkFlaps, self.link_losses),
            (Kind::LinkCorrupts, self.crc_errors),
        ];
        values.into_iter().filter_map(move |(kind, value)| Some(Reading::new(kind, &part, value?)))
    }
}

/// Serialises a message, with its length prefix.
///
/// # Panics
/// Never: these types always serialise.
pub fn pack<T: Serialize>(message: &T) -> Vec<u8> {
    let body = postcard::to_vec(message).expect("plain data can be written");
    let length = u32::try_from(body.len()).unwrap_or(u32::MAX);
    [&length.to_le_bytes(), body.as_slice()].concat()
}

/// Decodes a length prefix; `None` if it exceeds the maximum.
pub fn length(prefix: [u8; 4]) -> Option<usize> {
    usize::try_from(u32::from_le_bytes(prefix)).ok().filter(|length| *length <= MAX_MESSAGE)
}

/// Deserialises a message body; `None` if it is malformed.
pub fn unpack<'a, T: Deserialize<'a>>(body: &'a [u8]) -> Option<T> {
    postcard::from_bytes(body).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_frame_fits_and_more_does_not() {
        let to = SocketAddr::from(([0xffff; 8], 65_535));
        let command =
            LinkCommand::Ask { number: u32::MAX, to, frame: vec![255; MAX_FRAME], limit_ms: u32::MAX };
        let bytes = pack(&command);
        let (prefix, body) = bytes.split_first_chunk().unwrap();
        assert_eq!(length(*prefix), Some(body.len()));
        assert_eq!(unpack(body), Some(command));
        assert_eq!(length((MAX_MESSAGE as u32 + 1).to_le_bytes()), None);
        assert_eq!(unpack::<Report>(&[99]), None);
    }
}
