//! Reads the directory of figures, in a thread of its own, so that no file can delay a tick.

use std::collections::BTreeMap;
use std::fs::{self, Metadata};
use std::io::ErrorKind;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::{Arc, mpsc};
use std::time::Duration;
use trimtab_base::units::{GuestId, UnixMs};
use trimtab_client::figure::{Problem, Reading};

const MAX_FILES: usize = 1024;
const MAX_FILE_BYTES: u64 = 1 << 20;
/// The part of the interval after which the directory is read, so that the next tick gets recent values.
const READ_AFTER: f64 = 0.9;

/// What changes when a file is written, replaced or made readable.
type Version = (u64, u64, i64, i64);

fn version(metadata: &Metadata) -> Version {
    (metadata.ino(), metadata.len(), metadata.ctime(), metadata.ctime_nsec())
}

/// One version of a file.
#[derive(Debug)]
pub(crate) struct File {
    pub(crate) path: String,
    pub(super) written: UnixMs,
    pub(super) reading: Result<Arc<Reading>, Problem>,
    version: Version,
}

/// The directory at one moment. A file that has not changed keeps its `Arc` from scan to scan.
#[derive(Debug, Default)]
pub(crate) struct Scan {
    pub(crate) by_uuid: BTreeMap<GuestId, Arc<File>>,
    pub(crate) by_name: BTreeMap<String, Arc<File>>,
    /// Why files may be missing.
    pub(crate) problem: Option<String>,
}

impl Scan {
    /// Reads what has changed in `dir` since this scan.
    pub(super) fn again(&self, dir: &Path) -> Self {
        let mut scan = Self::default();
        // The dot needs the permission to search, without which the files could be listed but not read.
        let entries = match fs::read_dir(dir.join(".")) {
            Ok(entries) => entries.map_while(Result::ok),
            Err(error) if error.kind() == ErrorKind::NotFound => return scan,
            Err(error) => return Self { problem: Some(format!("{}: {error}", dir.display())), ..scan },
        };
        let mut files = entries.filter_map(|it| {
            Some((it.file_name().to_str()?.strip_suffix(".prom")?.to_owned(), dir.join(it.file_name())))
        });
        for (guest, path) in files.by_ref().take(MAX_FILES) {
            match guest.parse::<GuestId>() {
                Ok(id) => scan.by_uuid.extend(refresh(&path, self.by_uuid.get(&id)).map(|file| (id, file))),
                Err(_) => {
                    scan.by_name.extend(refresh(&path, self.by_name.get(&guest)).map(|file| (guest, file)));
                }
            }
        }
        scan.problem = files.next().map(|_| format!("{}: only {MAX_FILES} files are read", dir.display()));
        scan
    }
}

/// The file as it is now, or as it was if it changes while it is read.
fn refresh(path: &Path, known: Option<&Arc<File>>) -> Option<Arc<File>> {
    let metadata = fs::symlink_metadata(path).ok()?;
    if known.is_some_and(|file| file.version == version(&metadata)) {
        return known.cloned();
    }
    let bytes = read(path, &metadata);
    if version(&fs::symlink_metadata(path).ok()?) != version(&metadata) {
        return known.cloned();
    }
    Some(Arc::new(File {
        path: path.display().to_string(),
        written: UnixMs(
            metadata.mtime().saturating_mul(1000).saturating_add(metadata.mtime_nsec() / 1_000_000),
        ),
        reading: bytes.and_then(|bytes| Reading::parse(&bytes, None)).map(Arc::new),
        version: version(&metadata),
    }))
}

fn read(path: &Path, metadata: &Metadata) -> Result<Vec<u8>, Problem> {
    // Problems quote the file, so a link must not lead to the daemon's own files.
    if !metadata.is_file() {
        return Err(Problem::new("is not a regular file; links, pipes and devices are not read"));
    }
    // It may have been replaced since it was looked at.
    let file = fs::File::options().read(true).custom_flags(libc::O_NOFOLLOW | libc::O_NONBLOCK).open(path);
    file.and_then(|file| trimtab_cli::file::read_stream(file, MAX_FILE_BYTES)).map_err(Problem::new)
}

/// The thread that reads the directory. It ends when this is dropped.
#[derive(Debug)]
pub(crate) struct Directory {
    ticks: mpsc::SyncSender<()>,
    scans: mpsc::Receiver<Arc<Scan>>,
}

impl Directory {
    /// Starts to read `dir`, which need not exist, once in each `interval` between two ticks.
    pub(crate) fn start(dir: PathBuf, interval: Duration) -> std::io::Result<Self> {
        // Without a buffer, a thread that is late misses a tick and is in step again.
        let (ticks, ticked) = mpsc::sync_channel(0);
        let (scanned, scans) = mpsc::channel();
        std::thread::Builder::new().name("figures".to_owned()).spawn(move || {
            let mut last = Arc::new(Scan::default());
            for () in ticked {
                std::thread::sleep(interval.mul_f64(READ_AFTER));
                let scan = last.again(&dir);
                if let Some(problem) = scan.problem.as_ref().filter(|_| scan.problem != last.problem) {
                    tracing::warn!(problem, "figures are not read");
                }
                last = Arc::new(scan);
                drop(scanned.send(last.clone()));
            }
        })?;
        Ok(Self { ticks, scans })
    }

    /// Asks for the next scan, and returns the one that has ended since the last tick, if any. Never waits.
    pub(crate) fn tick(&self) -> Option<Arc<Scan>> {
        let _ = self.ticks.try_send(());
        self.scans.try_iter().last()
    }
}
