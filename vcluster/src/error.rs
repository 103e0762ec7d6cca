//! The errors of this crate, and the D-Bus errors that they map to.

use std::fmt::Display;
use std::io;
use std::path::PathBuf;
use trimtab_client::proxy::Error as BusError;

/// A result that defaults to this crate's [`enum@Error`].
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// A malformed name, address or other short value.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("'{text}' is not {expected}")]
pub struct ParseError {
    text: String,
    expected: &'static str,
}

impl ParseError {
    /// `expected` completes the sentence "'text' is not ...".
    pub fn new(text: &str, expected: &'static str) -> Self {
        Self { text: text.to_owned(), expected }
    }
}

/// Why an operation failed, or why a cluster was torn down.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages document the variants")]
pub enum Error {
    #[error(transparent)]
    Parse(#[from] ParseError),
    #[error("{what}: {error}")]
    Io { what: String, error: io::Error },
    #[error("{0}")]
    ConfigFile(String),
    #[error("{key}: {reason}")]
    ConfigKey { key: &'static str, reason: String },
    #[error("{} cannot be read; the admin has to repair or remove it, and restart trimtab-vcd", .0.display())]
    Unreadable(PathBuf),

    #[error("{0}")]
    BadRequest(&'static str),
    #[error("{node} cannot go on here: {why}")]
    OtherCpu { node: String, why: String },
    #[error("you would have {total} {resource}, but your quota is {limit}; see trimtab-vc ls on each host")]
    OverQuota { resource: &'static str, total: u64, limit: u64 },
    #[error("a cluster may live for at most {0} days (quota.days)")]
    TooLong(u16),
    #[error("the name {0} is kept for Slurm's nodes")]
    SlurmName(String),
    #[error("a {0} named {1} already exists")]
    NameTaken(&'static str, String),
    #[error("there is no cluster {0}")]
    NoCluster(String),
    /// `is_final`: the request would not fit on empty hosts either, so retrying is pointless.
    #[error("{details}{}", if *is_final { "; nor will there be when the hosts are empty" } else { "" })]
    NoRoom { details: String, is_final: bool },
    #[error("only {0} are left for nodes")]
    HostFull(String),
    #[error(
        "{count} nodes on {host} do not fit into one message: use more hosts, fewer nodes or a shorter name"
    )]
    OrderTooLarge { host: String, count: usize },
    #[error("the clock here is {0} s {1} that of slurmctld's host, so nodes would reject its jobs")]
    ClockSkew(u64, &'static str),
    #[error("{0} cannot be parked: {1}")]
    Unparkable(String, &'static str),
    #[error("{0} can have no checkpoints: {1}")]
    NoCheckpoint(String, &'static str),
    #[error("{0}; it has been restarted {1} times without reaching another checkpoint")]
    Fruitless(Box<Error>, u32),
    #[error("no longer keeps the cluster's addresses, so others may have them")]
    AddressesLost,
    #[error("{0}")]
    Unoffered(String),
    #[error("an urgent cluster has borrowed its addresses")]
    AddressesLent,
    #[error("saving its nodes takes up to {needed_mib} MiB, but {} has only {free_mib} MiB free", dir.display())]
    DiskTooSmall { dir: PathBuf, needed_mib: u64, free_mib: u64 },

    #[error("{0}")]
    NoImage(String),
    #[error("{0} is in use: trimtab-vc ls")]
    ImageInUse(String),
    #[error("{} was corrupt and has been removed", .0.display())]
    CorruptBlob(PathBuf),
    #[error("the image was corrupted in transit")]
    CorruptTransfer,
    #[error("the image file {0} is missing on this host")]
    MissingBlob(String),

    #[error("{0}")]
    Libvirt(String),
    /// A refusal or failure reported by trimtabd or another trimtab-vcd, in its own words.
    #[error("{0}")]
    Remote(String),
    /// An order has not left this host, which says nothing about the other one.
    #[error("trimtabd on this host passes on no orders: {0}")]
    NoRelay(String),
    /// The other host is there, but takes no orders until both run the same version.
    #[error("{0}")]
    OtherVersion(String),
    #[error("a malformed message or state: {0}")]
    Protocol(serde_json::Error),
    #[error("{0}: {1}")]
    OnHost(String, Box<Error>),
    #[error("{0} is lost: {1}")]
    HostLost(String, Box<Error>),
    #[error("{node} on {host}: {reason}")]
    NodeDown { node: String, host: String, reason: String },
    #[error("no answer within {seconds} s from {}", nodes.join(", "))]
    BootTimeout { seconds: u64, nodes: Vec<String> },
    #[error("its start has got no further than '{stage}' in {minutes} minutes")]
    Stalled { stage: String, minutes: u64 },
}

impl Error {
    pub(crate) fn key(key: &'static str, reason: impl Display) -> Self {
        Self::ConfigKey { key, reason: reason.to_string() }
    }

    pub(crate) fn on(self, host: &str) -> Self {
        Self::OnHost(host.to_owned(), Box::new(self))
    }

    /// Whether a host counts as lost only because it is of another version.
    pub(crate) fn is_for_version(&self) -> bool {
        matches!(self, Self::HostLost(_, why) if matches!(**why, Self::OtherVersion(_)))
    }

    /// The error for an order that `host` has not answered.
    pub(crate) fn unanswered_by(self, host: &str) -> Self {
        if matches!(self, Self::NoRelay(_) | Self::HostLost(..)) {
            self
        } else {
            Self::HostLost(host.to_owned(), Box::new(self))
        }
    }
}

impl From<Error> for BusError {
    fn from(error: Error) -> Self {
        let kind = match error {
            Error::Parse(_)
            | Error::BadRequest(_)
            | Error::TooLong(_)
            | Error::SlurmName(_)
            | Error::Unparkable(..)
            | Error::NoCheckpoint(..)
            | Error::Unoffered(_)
            | Error::NoRoom { is_final: true, .. } => Self::InvalidArgs,
            Error::NoImage(_) | Error::NoCluster(_) => Self::NotFound,
            Error::OverQuota { .. } | Error::NameTaken(..) | Error::NoRoom { .. } => Self::Conflict,
            _ => Self::Failed,
        };
        kind(error.to_string())
    }
}

/// Attaches a file name or an operation to an I/O error.
pub trait Context<T> {
    /// Prefixes the error message with `what`.
    fn context(self, what: impl Display) -> Result<T>;
}

impl<T, E: Into<io::Error>> Context<T> for Result<T, E> {
    fn context(self, what: impl Display) -> Result<T> {
        self.map_err(|error| Error::Io { what: what.to_string(), error: error.into() })
    }
}
