//! Errors and their exit codes. Messages name the kernel and the parameter, file or rank at fault.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// Exit codes. Users' scripts depend on the values.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[repr(u8)]
pub enum Exit {
    /// Every result verified.
    Verified = 0,
    /// At least one result failed its verification, or `suite accept` found a fault.
    VerificationFailed = 1,
    /// The command line, a parameter or an input file is wrong.
    Usage = 2,
    /// A failure of the machine, the file system or MPI; also a timeout or a signal.
    Environment = 3,
}

/// Errors of the driver and of the kernels.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// Invalid or contradictory command line.
    #[error("{0}")]
    Usage(String),
    /// Invalid value for a kernel parameter.
    #[error("{kernel}: parameter {name}={value}: {why}")]
    Parameter {
        /// Kernel's registry name.
        kernel: String,
        /// Parameter as the user writes it.
        name: &'static str,
        /// Value as given or derived.
        value: String,
        /// What is wrong with it, and what would be right.
        why: String,
    },
    /// The kernel cannot run with this number of ranks or in this directory. A suite skips it.
    #[error("{kernel}: parameter {name}={value}: {why}")]
    Unsupported {
        /// Kernel's registry name.
        kernel: String,
        /// `ranks` or `dir`.
        name: &'static str,
        /// The unsupported value.
        value: String,
        /// What the kernel requires.
        why: String,
    },
    /// Malformed input file.
    #[error("{}:{line}: {why}", path.display())]
    Input {
        /// The input file.
        path: PathBuf,
        /// Line, from 1.
        line: usize,
        /// What was expected there.
        why: String,
    },
    /// A resource or feature is unavailable on this host.
    #[error("{0}")]
    Environment(String),
    /// A file operation failed.
    #[error("cannot {action} {}: {source}", path.display())]
    Io {
        /// Verb: open, write, read, sync, remove.
        action: &'static str,
        /// File or directory.
        path: PathBuf,
        /// The underlying error.
        source: std::io::Error,
    },
    /// Another rank failed. All ranks get this copy of its error, so that they stop together.
    #[error("rank {rank}: {text}")]
    Remote {
        /// The failing rank within its team.
        rank: i32,
        /// That rank's message.
        text: String,
        /// That rank's kind of error.
        kind: Kind,
    },
}

/// What an error means for the rest of the run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// The user has to change something.
    Usage,
    /// As [`Error::Unsupported`].
    Unsupported,
    /// The system refused something; other kernels may still run.
    Environment,
}

impl Kind {
    /// All kinds, indexed by the number that is sent between ranks.
    pub const ALL: [Self; 3] = [Self::Usage, Self::Unsupported, Self::Environment];
}

impl Error {
    /// Classifies the error.
    #[must_use]
    pub fn kind(&self) -> Kind {
        match self {
            Self::Usage(_) | Self::Parameter { .. } | Self::Input { .. } => Kind::Usage,
            Self::Unsupported { .. } => Kind::Unsupported,
            Self::Environment(_) | Self::Io { .. } => Kind::Environment,
            Self::Remote { kind, .. } => *kind,
        }
    }

    /// The exit code that this error ends the program with.
    #[must_use]
    pub fn exit(&self) -> Exit {
        match self.kind() {
            Kind::Usage | Kind::Unsupported => Exit::Usage,
            Kind::Environment => Exit::Environment,
        }
    }

    /// Returns a closure for `map_err` that builds an [`Error::Io`].
    pub fn io(action: &'static str, path: impl Into<PathBuf>) -> impl FnOnce(std::io::Error) -> Self {
        let path = path.into();
        move |source| Self::Io { action, path, source }
    }
}

/// Result with this crate's error.
pub type Result<T, E = Error> = std::result::Result<T, E>;
