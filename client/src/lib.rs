//! What trimtabd shares with the programs that talk to it: its D-Bus API, the metadata that it reads, and the parts that a second service
//! on the same host needs too.
//!
//! Must not: depend on the daemon, or on what only the daemon needs (the journal, perf events, a terminal).

pub mod auth;
pub mod bus;
mod client;
mod exit;
pub mod figure;
pub mod gate;
pub mod host;
pub mod metadata;
pub mod mounts;
pub mod proxy;
pub mod records;
pub mod stored;
pub mod systemd;

pub use client::{Client, ClientError, HistoryQuery, Objects};
