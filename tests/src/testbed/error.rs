//! Testbed errors. A testbed that fails is always torn down completely.

use std::path::PathBuf;
use std::time::Duration;

/// The testbed's result type.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// Why live tests cannot run on this machine.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Missing {
    /// Not root.
    #[error("real hosts need root (namespaces, cgroups): run as root")]
    Root,
    /// Unsupported operating system or architecture.
    #[error("real hosts need x86-64 Linux")]
    Platform,
    /// Required programs are not installed.
    #[error("missing {}: install the packages {} (`cargo xtask setup` does)", .programs.join(", "), .packages.join(" "))]
    Packages {
        /// The missing programs.
        programs: Vec<String>,
        /// The Debian and Ubuntu packages that provide them.
        packages: Vec<String>,
    },
    /// The kernel or an enclosing container denies a required feature.
    #[error("{0}")]
    Refused(String),
}

/// A testbed failure.
#[derive(thiserror::Error)]
pub enum Error {
    /// Live tests cannot run here at all.
    #[error(transparent)]
    Missing(#[from] Missing),
    /// A file or process operation failed.
    #[error("{what}")]
    Io {
        /// What was tried, with its path.
        what: String,
        /// The underlying error.
        #[source]
        source: std::io::Error,
    },
    /// A command failed.
    #[error("{command}: {status}: {output}")]
    Command {
        /// The command line.
        command: String,
        /// Its exit status.
        status: String,
        /// Its standard output and standard error.
        output: String,
    },
    /// Something did not happen in time.
    #[error("{what} did not happen within {} s; last seen: {seen}", after.as_secs_f64())]
    Timeout {
        /// What was waited for.
        what: String,
        /// The timeout.
        after: Duration,
        /// The last state or log lines seen.
        seen: String,
    },
    /// The keeper could not remove everything.
    #[error("the testbed {} left something behind: {said}", work.display())]
    Left {
        /// Its work directory.
        work: PathBuf,
        /// The keeper's output.
        said: String,
    },
    /// A program of Trimtab is not built.
    #[error("{0} is not built beside this program: cargo build -p trimtabd --bins")]
    NotBuilt(String),
    /// A Trimtab program gave unexpected output.
    #[error("{0}")]
    Answer(String),
    /// A guest is not running, or not behaving as expected.
    #[error("{0}")]
    Guest(String),
    /// Trimtab has lost data, doubled a guest or left a knob turned.
    #[error("BROKEN PROMISE: {0}")]
    Broken(String),
}

/// As `Display`, so that a test that unwraps an error prints logs line by line.
impl std::fmt::Debug for Error {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        std::fmt::Display::fmt(self, f)
    }
}

impl Error {
    /// Marks an error as a broken promise.
    pub fn broken(error: impl std::fmt::Display) -> Self {
        Self::Broken(error.to_string())
    }

    /// Returns a `map_err` closure that adds what was being attempted.
    pub fn io(what: impl Into<String>) -> impl FnOnce(std::io::Error) -> Self {
        let what = what.into();
        move |source| Self::Io { what: format!("{what}: {source}"), source }
    }
}
