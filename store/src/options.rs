//! The journal's settings.

use std::path::PathBuf;
use std::time::Duration;

/// Where the journal is and how large it may get.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Options {
    /// Directory of `journal.db`; made if need be.
    pub state_dir: PathBuf,
    /// Runtime directory in which an earlier Trimtab may have left originals, see [`Legacy`](crate::Legacy).
    pub legacy_dir: Option<PathBuf>,
    /// Limit on the total size of the journal's files, at least 8 MiB. Corrupt files that were moved aside do not count.
    pub max_bytes: u64,
    /// Retention of samples, in days.
    pub samples_days: u32,
    /// Retention of decisions, moves and notes, in days. The newest 100 are always kept.
    pub decisions_days: u32,
    /// Interval for writing batched samples and for retrying after a failure.
    pub write_every: Duration,
    /// Interval of the checks that find corruption in pages that no query reads.
    pub check_every: Duration,
    /// Timeout of blocking reads, [`Store::flush`](crate::Store::flush) and closing.
    pub timeout: Duration,
}

impl Options {
    /// The defaults for a journal in `state_dir`: 64 MiB, samples 30 days, decisions a year.
    pub fn new(state_dir: impl Into<PathBuf>) -> Self {
        Self {
            state_dir: state_dir.into(),
            legacy_dir: None,
            max_bytes: 64 << 20,
            samples_days: 30,
            decisions_days: 365,
            write_every: Duration::from_secs(5),
            check_every: Duration::from_secs(600),
            timeout: Duration::from_secs(2),
        }
    }

    pub(crate) fn journal(&self) -> PathBuf {
        self.state_dir.join("journal.db")
    }
}
