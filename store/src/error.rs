//! The journal's errors, and how to recover from each kind of SQLite error.

use rusqlite::{ErrorCode, ffi};
use std::path::PathBuf;
use std::time::Duration;

/// A journal error, with a complete one-line message.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// Another process has the journal open.
    #[error("journal {} is in use by {}", file.display(), pid.map_or("another process".to_owned(), |pid| format!("process {pid}")))]
    InUse {
        /// The journal.
        file: PathBuf,
        /// The process that holds the lock, if known.
        pid: Option<u32>,
    },
    /// The journal was written by a newer Trimtab; it is left as it is.
    #[error("journal {} has schema {found}, this Trimtab knows up to {known}: upgrade again, or move the file away", file.display())]
    Newer {
        /// The journal.
        file: PathBuf,
        /// Version in the file.
        found: i64,
        /// Newest version known here.
        known: i64,
    },
    /// The state directory, or a file in it, cannot be used.
    #[error("{}: cannot {action}: {error}", path.display())]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// The operation that failed.
        action: &'static str,
        /// The cause.
        error: std::io::Error,
    },
    /// SQLite failed, or found the file damaged.
    #[error("journal {}: {error}", file.display())]
    Sqlite {
        /// The journal.
        file: PathBuf,
        /// The cause.
        error: rusqlite::Error,
    },
    /// The journal is temporarily unusable; the writer retries automatically.
    #[error("the journal is not available: {0}")]
    Unavailable(String),
    /// No answer within [`crate::Options::timeout`].
    #[error("the journal did not answer within {0:?}")]
    Timeout(Duration),
}

/// The recovery that an SQLite error calls for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    /// Out of space: prune, or retry later.
    Full,
    /// The file is corrupt or not a journal: replace it.
    Damaged,
    /// The row can never be written: drop it.
    Row,
    /// An I/O error or a lock: reopen the file later.
    Other,
}

impl Fault {
    pub(crate) fn of(error: &rusqlite::Error) -> Self {
        /// Bad data or a truncated file, which retrying cannot fix.
        const WRONG_CONTENT: [i32; 3] =
            [ffi::SQLITE_IOERR_DATA, ffi::SQLITE_IOERR_CORRUPTFS, ffi::SQLITE_IOERR_SHORT_READ];
        // Our queries match our schema, so a wrong type or a missing column means corruption.
        let rusqlite::Error::SqliteFailure(cause, _) = error else { return Self::Damaged };
        match cause.code {
            ErrorCode::DiskFull => Self::Full,
            ErrorCode::DatabaseCorrupt | ErrorCode::NotADatabase => Self::Damaged,
            _ if cause.extended_code.get() == ffi::SQLITE_ERROR => Self::Damaged,
            _ if WRONG_CONTENT.contains(&cause.extended_code.get()) => Self::Damaged,
            ErrorCode::ConstraintViolation | ErrorCode::TypeMismatch | ErrorCode::TooBig => Self::Row,
            _ => Self::Other,
        }
    }
}

/// Creates an SQLITE_CORRUPT error.
pub(crate) fn damaged(what: impl Into<String>) -> rusqlite::Error {
    rusqlite::Error::SqliteFailure(ffi::Error::new(ffi::SQLITE_CORRUPT), Some(what.into()))
}
