//! The checksums of read-only images. A file is read once for as long as it stays unchanged.

use super::files::{patiently, stamp};
use digest_io::IoWrapper;
use sha2::{Digest as _, Sha256};
use std::collections::VecDeque;
use std::fs::{self, File};
use std::io::{self, BufReader};
use std::path::Path;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;
use trimtab_cluster::safety::Stamp;

/// Larger images are not read. The largest installation media have half of that.
const MAX_BYTES: u64 = 32 << 30;
const MAX_KNOWN: usize = 4_096;
/// Half of the time for which a source waits for its target.
const PATIENCE: Duration = Duration::from_secs(60);

/// The newest first.
static KNOWN: Mutex<VecDeque<(Stamp, [u8; 32])>> = Mutex::new(VecDeque::new());

/// The SHA-256 of a file; `None` if the daemon may not read it, or is still doing so.
pub(super) async fn of(path: &str) -> Option<[u8; 32]> {
    patiently(PATIENCE, path, read).await.ok().flatten()
}

fn read(path: &Path) -> Option<[u8; 32]> {
    let known = || KNOWN.lock().unwrap_or_else(PoisonError::into_inner);
    let before = stamp(&fs::metadata(path).ok().filter(|it| it.is_file() && it.len() <= MAX_BYTES)?);
    if let Some((_, digest)) = known().iter().find(|(stamp, _)| *stamp == before) {
        return Some(*digest);
    }
    let (file, mut hasher) = (File::open(path).ok()?, IoWrapper(Sha256::new()));
    io::copy(&mut BufReader::with_capacity(1 << 20, &file), &mut hasher).ok()?;
    let digest = (stamp(&file.metadata().ok()?) == before).then(|| hasher.0.finalize().into())?;
    let mut known = known();
    known.push_front((before, digest));
    known.truncate(MAX_KNOWN);
    Some(digest)
}
