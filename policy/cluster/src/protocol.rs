//! The version of the protocol between hosts, and the one check of it.
//!
//! It covers trimtabd's frames and the orders and answers of trimtab-vcd. Each of them begins with the version, and is read only by a
//! program of the same. An order needs its own byte inside its frame, because the two services of a host are upgraded one by one.
//!
//! Every version keeps the encryption, the header of a frame and the message `Join`, so that hosts can still name each other.

/// Raise it when a message changes its form or its meaning; `xtask/tests/rules/protocol.rs` notices a new form.
///
/// Releases up to 0.3.0 send 1, and would try to read 2.
pub const VERSION: u8 = 3;

/// The version of a message that this program must not read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("runs another version of Trimtab (protocol {0} there, {VERSION} here)")]
pub struct OtherVersion(pub u8);

/// Checks the first byte of a message.
///
/// # Errors
/// Its sender speaks another version.
pub fn check(version: u8) -> Result<(), OtherVersion> {
    if version == VERSION { Ok(()) } else { Err(OtherVersion(version)) }
}
