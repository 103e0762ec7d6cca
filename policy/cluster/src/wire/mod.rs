//! The format and encryption of frames between hosts.
//!
//! ```text
//! version 1 B | nonce 24 B | XChaCha20-Poly1305 of ( sender, boot, count, receiver, message ) | tag 16 B
//! ```
//! All hosts share one key. Sender, boot and count protect against replay. The content is postcard, which is positional, so a new
//! version may only append message types, or fields at the end of a message. Readers skip extra fields and read missing ones as
//! zero. Adjacent versions thus interoperate, which allows rolling upgrades.

mod replay;

pub use super::network::MAX_FRAME;

use super::board::Posting;
use super::peer::{HostId, Peer};
use super::promise::{Answer, Question};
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

/// Version of the frames that are sent.
pub const VERSION: u8 = 1;
const NONCE: usize = 24;
/// Zero padding added before decoding, to stand in for fields that an older sender lacks.
const PADDING: usize = 64;

/// A message between hosts.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Message {
    /// Introduces the sender. Older versions leave the host name empty.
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
    /// Notices of the sender and of other hosts. Older versions ignore them.
    Notices(Vec<Posting>),
    /// A request to check a guest, with a number that its sender never uses again. Only for a host whose summary says `inspects`.
    Inspect(u64, Request),
    /// The response to `Inspect`.
    Inspected(Response),
    /// Where the sender stands with a job. Older versions ignore it.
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
        postcard::to_allocvec(self).expect("plain data can be written")
    }

    /// Deserialises a decrypted frame; `None` if it is not understood.
    pub fn decode(mut open: Vec<u8>) -> Option<Self> {
        // Fields that an older sender lacks decode from zeros as 0, false, `None` or empty.
        open.resize(open.len() + PADDING, 0);
        postcard::take_from_bytes(&open).ok().map(|(frame, _)| frame)
    }
}

/// Why a frame was dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Dropped {
    /// Authentication failed: wrong key, or corrupted. All other variants are authentic frames.
    #[error("no key of the cluster opens it")]
    Forged,
    /// From a daemon that is more than one version older or newer.
    #[error("version {0} is not understood, {VERSION} is")]
    Version(u8),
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
    ///
    /// # Panics
    /// If the message exceeds the cipher's limit of 256 GiB.
    pub fn seal(&mut self, to: Option<HostId>, message: Message, nonce: [u8; NONCE]) -> Vec<u8> {
        self.count += 1;
        let frame = Frame { from: self.own, boot: self.boot, count: self.count, to, message };
        let open = frame.encode();
        let payload = Payload { msg: &open, aad: &[VERSION] };
        let sealed = self.keys.used.encrypt(&XNonce::from(nonce), payload).expect("shorter than 256 GiB");
        let mut bytes = Vec::with_capacity(1 + NONCE + sealed.len());
        bytes.push(VERSION);
        bytes.extend(nonce);
        bytes.extend(sealed);
        bytes
    }

    /// Decrypts a frame and checks its version, recipient and freshness.
    ///
    /// # Errors
    /// Why it was dropped.
    pub fn open(&mut self, bytes: &[u8]) -> Result<Frame, Dropped> {
        let (version, sealed) = bytes.split_first().ok_or(Dropped::Forged)?;
        let (nonce, sealed) = sealed.split_first_chunk::<NONCE>().ok_or(Dropped::Forged)?;
        let Keys { used, next, former } = &self.keys;
        let decrypt = |key: &XChaCha20Poly1305| {
            key.decrypt(&XNonce::from(*nonce), Payload { msg: sealed, aad: &[*version] }).ok()
        };
        let known = || [Some(used), former.as_ref()].into_iter().flatten().find_map(decrypt);
        let with_next = next.as_ref().and_then(decrypt);
        let changes = with_next.is_some();
        let open = with_next.or_else(known).ok_or(Dropped::Forged)?;
        if version.abs_diff(VERSION) > 1 {
            return Err(Dropped::Version(*version));
        }
        let frame = Frame::decode(open).ok_or(Dropped::Unknown)?;
        if frame.from == self.own || frame.to.is_some_and(|to| to != self.own) {
            return Err(Dropped::Misdirected);
        }
        if !self.seen.entry(frame.from).or_default().is_new(frame.boot, frame.count) {
            return Err(Dropped::Replayed);
        }
        if changes {
            self.keys.change();
        }
        Ok(frame)
    }
}
