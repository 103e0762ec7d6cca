//! The format and encryption of frames between hosts.
//!
//! ```text
//! version 1 B | nonce 24 B | XChaCha20-Poly1305 of ( sender, boot, count, receiver, message ) | tag 16 B
//! ```
//! All hosts share one key. Sender, boot and count protect against replay. The content is postcard, and [`crate::protocol`] has the
//! version.

mod replay;

pub use super::network::MAX_FRAME;

use super::board::Posting;
use super::peer::{HostId, Peer};
use super::promise::{Answer, Question};
use super::protocol::{self, OtherVersion, VERSION};
use super::safety::{Request, Response};
use super::settle::Instance;
use super::summary::Summary;
use chacha20poly1305::aead::{Aead, KeyInit, Payload};
use chacha20poly1305::{XChaCha20Poly1305, XNonce};
use replay::Replay;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use trimtab_base::job::Report;
use trimtab_base::units::GuestId;

const NONCE: usize = 24;

/// A message between hosts.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Message {
    /// Introduces the sender, with its host name. It stays the first message, in this form, in every version.
    Join(Peer, String),
    /// A SWIM packet.
    Peers(Vec<u8>),
    /// The sender's load summary.
    Summary(Summary),
    /// A request about capacity.
    Ask(Question),
    /// The response to `Ask`.
    Answer(Answer),
    /// The sender's instance of a migrating guest. The receiver replies with its own.
    Instance(GuestId, Instance),
    /// An opaque request for another Trimtab service, or its reply.
    Order(Vec<u8>),
    /// Requests the receiver's guest list. The reply has as many names as fit, and the number left out.
    Guests(Vec<String>, u32),
    /// Notices of the sender and of other hosts.
    Notices(Vec<Posting>),
    /// A request to check a guest, with a number that its sender never uses again.
    Inspect(u64, Request),
    /// The response to `Inspect`.
    Inspected(Response),
    /// Where the sender stands with a job.
    Job(Report),
}

/// The plain text of a frame.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Frame {
    /// Who sent it.
    pub from: HostId,
    /// The sender's boot number.
    pub boot: u32,
    /// A sequence number within that boot.
    pub count: u64,
    /// The recipient; `None` for any member.
    pub to: Option<HostId>,
    /// The payload.
    pub message: Message,
}

impl Frame {
    /// Serialises the frame for encryption.
    ///
    /// # Panics
    /// Never: these types always serialise.
    pub fn encode(&self) -> Vec<u8> {
        postcard::to_vec(self).expect("plain data can be written")
    }

    /// Deserialises a decrypted frame; `None` if it is not understood.
    pub fn decode(plain: &[u8]) -> Option<Self> {
        postcard::from_bytes(plain).ok()
    }
}

/// Why a frame was dropped.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Dropped {
    /// Authentication failed: wrong key, or corrupted. All other variants are authentic frames.
    #[error("no key of the cluster opens it")]
    Forged,
    /// From a daemon of another version, with its identity and name if the frame is a [`Message::Join`].
    #[error("is from a host that {0}")]
    Version(OtherVersion, Option<(Peer, String)>),
    /// The message type is unknown or unexpected.
    #[error("message not known")]
    Unknown,
    /// Replayed or duplicated.
    #[error("was received before")]
    Replayed,
    /// Reflected or redirected, or two hosts share an id.
    #[error("is for another host")]
    Misdirected,
}

/// The cluster's ciphers. In a rotation all hosts first get the next key; then one starts using it, and the others switch when
/// they see it.
#[derive(Clone)]
pub struct Keys {
    used: XChaCha20Poly1305,
    next: Option<XChaCha20Poly1305>,
    former: Option<XChaCha20Poly1305>,
}

impl Keys {
    /// Frames are encrypted with `used` and decrypted with either key.
    pub fn new(used: &[u8; 32], next: Option<&[u8; 32]>) -> Self {
        let cipher = |key: &[u8; 32]| XChaCha20Poly1305::new(key.into());
        Self { used: cipher(used), next: next.map(cipher), former: None }
    }

    /// Switches to the next key, if any. The previous one is still accepted.
    pub fn change(&mut self) {
        if let Some(next) = self.next.take() {
            self.former = Some(std::mem::replace(&mut self.used, next));
        }
    }

    /// A fingerprint that identifies the next key without revealing it.
    pub fn next_fingerprint(&self) -> Option<u32> {
        // The tag of an empty message under the zero nonce, which frames never use.
        let seal = self.next.as_ref()?.encrypt(&XNonce::default(), &[][..]).ok()?;
        seal.first_chunk().map(|bytes| u32::from_le_bytes(*bytes))
    }

    /// Encrypts the plain text of a frame of this version. A nonce must never be reused.
    ///
    /// # Panics
    /// If the text exceeds the cipher's limit of 256 GiB.
    pub fn encrypt(&self, version: u8, plain: &[u8], nonce: [u8; NONCE]) -> Vec<u8> {
        let sealed = self.used.encrypt(&XNonce::from(nonce), Payload { msg: plain, aad: &[version] });
        [&[version][..], &nonce, &sealed.expect("shorter than 256 GiB")].concat()
    }

    /// A frame's version, its plain text, and whether it was encrypted with the next key; `None` if no key opens it.
    pub fn decrypt(&self, bytes: &[u8]) -> Option<(u8, Vec<u8>, bool)> {
        let (&version, sealed) = bytes.split_first()?;
        let (nonce, sealed) = sealed.split_first_chunk::<NONCE>()?;
        let keys = [(self.next.as_ref(), true), (Some(&self.used), false), (self.former.as_ref(), false)];
        keys.into_iter().find_map(|(key, is_next)| {
            let plain = key?.decrypt(&XNonce::from(*nonce), Payload { msg: sealed, aad: &[version] });
            Some((version, plain.ok()?, is_next))
        })
    }

    /// Whether the previous key is still accepted.
    pub fn has_former(&self) -> bool {
        self.former.is_some()
    }

    /// Stops accepting the previous key.
    pub fn forget_former(&mut self) {
        self.former = None;
    }
}

/// Encrypts and decrypts one host's frames.
pub struct Wire {
    own: HostId,
    boot: u32,
    count: u64,
    /// The cluster keys.
    pub keys: Keys,
    seen: BTreeMap<HostId, Replay>,
}

impl Wire {
    /// Creates the codec for this host and boot number.
    pub fn new(own: HostId, boot: u32, keys: Keys) -> Self {
        Self { own, boot, count: 0, keys, seen: BTreeMap::new() }
    }

    /// Encrypts a message for one host, or for any. A nonce must never be reused.
    pub fn seal(&mut self, to: Option<HostId>, message: Message, nonce: [u8; NONCE]) -> Vec<u8> {
        self.count += 1;
        let frame = Frame { from: self.own, boot: self.boot, count: self.count, to, message };
        self.keys.encrypt(VERSION, &frame.encode(), nonce)
    }

    /// Decrypts a frame and checks its version, recipient and freshness.
    ///
    /// # Errors
    /// Why it was dropped.
    pub fn open(&mut self, bytes: &[u8]) -> Result<Frame, Dropped> {
        let (version, plain, has_next_key) = self.keys.decrypt(bytes).ok_or(Dropped::Forged)?;
        let frame = Frame::decode(&plain);
        if let Err(other) = protocol::check(version) {
            return Err(Dropped::Version(other, frame.and_then(|frame| self.introduction(&frame))));
        }
        let frame = frame.ok_or(Dropped::Unknown)?;
        self.accept(&frame)?;
        if has_next_key {
            self.keys.change();
        }
        Ok(frame)
    }

    /// Who a host of another version says it is. A replay must not make an upgraded host pass for an old one.
    fn introduction(&mut self, frame: &Frame) -> Option<(Peer, String)> {
        let Message::Join(peer, name) = &frame.message else { return None };
        (peer.host == frame.from && self.accept(frame).is_ok()).then(|| (*peer, name.clone()))
    }

    /// Checks a frame's recipient and freshness.
    fn accept(&mut self, frame: &Frame) -> Result<(), Dropped> {
        if frame.from == self.own || frame.to.is_some_and(|to| to != self.own) {
            return Err(Dropped::Misdirected);
        }
        let is_new = self.seen.entry(frame.from).or_default().is_new(frame.boot, frame.count);
        if is_new { Ok(()) } else { Err(Dropped::Replayed) }
    }
}
