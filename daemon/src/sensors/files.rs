//! Repeated reads of /proc and /sys files, which stay open as far as the descriptor budget allows.
//!
//! An open file stays bound to its thread: reads fail once the thread has exited, even if its ID is reused.

use rustix::fs::{CWD, Mode, OFlags, openat};
use rustix::io::{Errno, pread};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::io::Write;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::{Path, PathBuf};

/// Descriptors that are left to everything else in the daemon: D-Bus, SQLite, sockets, the runtime.
const RESERVE: usize = 256;
/// The cap on open files, equal to `LimitNOFILE` in trimtabd.service. A thread needs up to three files and six
/// perf events, so 500 guests of ten threads need 45,000.
const MAX_DESCRIPTORS: usize = 131_072;

/// How many descriptors the sensors may hold.
#[derive(Clone, Copy, Debug)]
pub(super) struct Budget {
    limit: usize,
    used: usize,
}

impl Budget {
    /// Raises the process' soft limit to its hard limit and leaves `RESERVE` to others.
    pub(super) fn of_process() -> Self {
        let now = getrlimit(Resource::Nofile);
        let wanted = Rlimit { current: now.maximum, maximum: now.maximum };
        // If the limit cannot be raised, work with the current one.
        let soft = if setrlimit(Resource::Nofile, wanted).is_ok() { now.maximum } else { now.current };
        Self::within(soft)
    }
    /// The budget under this limit on open files; `None` is unlimited.
    fn within(limit: Option<u64>) -> Self {
        let limit = limit.and_then(|limit| usize::try_from(limit).ok()).unwrap_or(MAX_DESCRIPTORS);
        Self::new(limit.min(MAX_DESCRIPTORS).saturating_sub(RESERVE))
    }
    /// A budget of `limit` descriptors.
    pub(super) fn new(limit: usize) -> Self {
        Self { limit, used: 0 }
    }
    /// The total budget.
    pub(super) fn limit(&self) -> usize {
        self.limit
    }
    /// Resets the usage to the caller's count. This is the only way in which descriptors return to the budget.
    pub(super) fn set_used(&mut self, used: usize) {
        self.used = used;
    }
    /// Takes `n` descriptors if at most `share` (0..=1) of the budget is then in use.
    pub(super) fn take(&mut self, n: usize, share: f64) -> bool {
        let fits = (self.used + n) as f64 <= self.limit as f64 * share;
        if fits {
            self.used += n;
        }
        fits
    }
}

/// A short relative path, built without allocating.
pub(super) struct RelPath {
    bytes: [u8; 64],
    len: usize,
}

impl RelPath {
    /// `id/name`, as below `/proc/PID/task` (or `/proc` itself).
    pub(super) fn of(id: i32, name: &str) -> Self {
        let mut path = Self { bytes: [0; 64], len: 0 };
        let mut rest = &mut path.bytes[..];
        let fits = write!(rest, "{id}/{name}").is_ok();
        debug_assert!(fits, "a name in /proc/PID/task/TID is short");
        let left = rest.len();
        path.len = path.bytes.len() - left;
        path
    }
    fn as_str(&self) -> &str {
        // The content is ASCII, so truncation cannot make it invalid.
        std::str::from_utf8(&self.bytes[..self.len]).unwrap_or_default()
    }
}

/// Opens a file under `dir` for reading.
pub(super) fn open_at(dir: impl AsFd, path: &RelPath) -> Result<OwnedFd, Errno> {
    openat(dir, path.as_str(), OFlags::RDONLY | OFlags::CLOEXEC, Mode::empty())
}

/// Opens a file or directory by its path.
pub(super) fn open(path: &Path, flags: OFlags) -> Result<OwnedFd, Errno> {
    openat(CWD, path, OFlags::RDONLY | OFlags::CLOEXEC | flags, Mode::empty())
}

/// Reads as much of the file as fits into `buf`, from offset 0.
pub(super) fn read_start<'a>(file: BorrowedFd<'_>, buf: &'a mut [u8]) -> Result<&'a [u8], Errno> {
    let len = pread(file, &mut *buf, 0)?;
    Ok(&buf[..len])
}

/// Opens, reads and closes.
pub(super) fn read_once<'a>(dir: impl AsFd, path: &RelPath, buf: &'a mut [u8]) -> Result<&'a [u8], Errno> {
    read_start(open_at(dir, path)?.as_fd(), buf)
}

/// The trimmed contents of a file; `None` if it is unreadable or empty.
pub(super) fn text(path: &Path) -> Option<String> {
    Some(std::fs::read_to_string(path).ok()?.trim().to_owned()).filter(|text| !text.is_empty())
}

/// The entries of a directory whose names begin with `prefix`, sorted.
pub(super) fn children(dir: &Path, prefix: &str) -> Vec<PathBuf> {
    let all = std::fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
    let mut found: Vec<_> = all.filter(|path| file_name(path).starts_with(prefix)).collect();
    found.sort();
    found
}

/// The last component of a path.
pub(super) fn file_name(path: &Path) -> &str {
    path.file_name().and_then(|name| name.to_str()).unwrap_or_default()
}

/// A file of the host that is kept open; absent if it could not be opened.
#[derive(Debug)]
pub(super) struct HostFile(Option<OwnedFd>);

impl HostFile {
    /// Opens it, if it is there.
    pub(super) fn open(path: &Path) -> Self {
        Self(open(path, OFlags::empty()).ok())
    }
    /// Reads the start of the file; `None` if it is missing or unreadable.
    pub(super) fn read<'a>(&self, buf: &'a mut [u8]) -> Option<&'a [u8]> {
        read_start(self.0.as_ref()?.as_fd(), buf).ok()
    }
    /// Number of open file descriptors.
    pub(super) fn descriptors(&self) -> usize {
        usize::from(self.0.is_some())
    }
}

/// A field of a `stat` file, by its number in proc_pid_stat(5).
pub(crate) fn stat_field<T: std::str::FromStr>(file: impl AsRef<Path>, number: usize) -> Option<T> {
    let text = String::from_utf8_lossy(&std::fs::read(file).ok()?).into_owned();
    text.rsplit_once(") ")?.1.split(' ').nth(number - 3)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_of_the_unit_suffices_for_500_guests_with_hardware_counters() {
        let unit = include_str!("../../../systemd/trimtabd.service");
        let limit = unit.lines().find_map(|line| line.strip_prefix("LimitNOFILE=")?.parse().ok());
        assert!(limit.is_some());
        // `io` files only stay open within half of the budget.
        assert!(Budget::within(limit).take(500 * 10 * 9, 0.5));
        assert_eq!(Budget::within(Some(1024)).limit(), 1024 - RESERVE);
    }
}
