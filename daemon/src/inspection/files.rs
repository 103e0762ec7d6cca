//! Looks at files as the daemon's own user, without changing anything.
//!
//! A file server that hangs blocks whoever touches it, so each look runs in a thread of its own, at most one for each path.

use crate::libvirt::disks;
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::ErrorKind;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::{Duration, UNIX_EPOCH};
use trimtab_cluster::safety::{Found, Mount, Sight, Stamp};

/// How long a file system may take to answer.
pub(super) const PATIENCE: Duration = Duration::from_secs(10);
/// The longest name of a backing file (docs/interop/qcow2.txt in qemu).
const MAX_BACKING_NAME: usize = 1023;

/// A lock for each path that is being looked at.
static TURNS: Mutex<Vec<(String, Weak<tokio::sync::Mutex<()>>)>> = Mutex::new(Vec::new());

/// Runs `look` on a path, unless its file system does not answer. It waits for earlier looks at that path of the same patience.
pub(super) async fn patiently<T: Send + 'static>(
    patience: Duration,
    path: &str,
    look: impl FnOnce(&Path) -> T + Send + 'static,
) -> Result<T, String> {
    let turn = {
        let key = format!("{patience:?} {path}");
        let mut turns = TURNS.lock().unwrap_or_else(PoisonError::into_inner);
        turns.retain(|(_, turn)| turn.strong_count() > 0);
        let turn = turns
            .iter()
            .find(|(other, _)| *other == key)
            .and_then(|(_, turn)| turn.upgrade())
            .unwrap_or_default();
        turns.push((key, Arc::downgrade(&turn)));
        turn
    };
    let (owned, (done, result)) = (PathBuf::from(path), tokio::sync::oneshot::channel());
    let work = async {
        let turn = turn.lock_owned().await;
        // Not `spawn_blocking`: the runtime would wait for a hung thread when the daemon stops.
        std::thread::Builder::new().spawn(move || drop((done.send(look(&owned)), turn))).ok()?;
        result.await.ok()
    };
    let found = tokio::time::timeout(patience, work).await.ok().flatten();
    found.ok_or_else(|| format!("the file system of {path} does not answer"))
}

/// What is at a path, and on which file system.
pub(super) async fn look(path: &str) -> Result<(Mount, Found), String> {
    patiently(PATIENCE, path, |path| {
        // NFS asks the server only when a file is opened (close-to-open in nfs(5)), or when it is told to.
        let fresh = rustix::fs::AtFlags::STATX_FORCE_SYNC;
        let _ = rustix::fs::statx(rustix::fs::CWD, path, fresh, rustix::fs::StatxFlags::BASIC_STATS);
        // A symbolic link that leads nowhere still takes the name.
        let file = fs::metadata(path).or_else(|error| match error.kind() {
            ErrorKind::NotFound => fs::symlink_metadata(path),
            _ => Err(error),
        });
        let found = match file {
            Ok(file) => Found::File(stamp(&file)),
            Err(error) if error.kind() == ErrorKind::NotFound && !is_private(path) => Found::Nothing,
            Err(_) => Found::Hidden,
        };
        (mount(path), found)
    })
    .await
}

pub(super) fn stamp(file: &fs::Metadata) -> Stamp {
    let born = file.created().ok().and_then(|time| time.duration_since(UNIX_EPOCH).ok());
    Stamp {
        inode: Some((file.dev(), file.ino())),
        born_ns: born.and_then(|born| born.as_nanos().try_into().ok()).filter(|ns| *ns > 0),
        changed_ns: file.ctime().saturating_mul(1_000_000_000).saturating_add(file.ctime_nsec()),
    }
}

/// Whether the sandbox shows the daemon something else than the host has there, as it does for /tmp.
fn is_private(path: &Path) -> bool {
    let of = |process| disks::mount_of(process, path).map(|it| (it.number, it.inner));
    of("1").is_some_and(|host| Some(host) != of("self"))
}

fn mount(path: &Path) -> Mount {
    let real = |part: &Path| {
        Some(
            fs::canonicalize(part)
                .ok()?
                .components()
                .chain(path.strip_prefix(part).ok()?.components())
                .collect(),
        )
    };
    let real: PathBuf = path.ancestors().find_map(real).unwrap_or_else(|| path.to_owned());
    let found = disks::mount_of("1", &real).or_else(|| disks::mount_of("self", &real));
    found.map_or_else(Mount::default, |it| Mount { number: on_this_kernel(&it.number), ..it })
}

/// Makes a device number unique among all hosts.
fn on_this_kernel(number: &str) -> String {
    let boot = fs::read_to_string("/proc/sys/kernel/random/boot_id");
    let boot = boot.unwrap_or_else(|_| sysinfo::System::host_name().unwrap_or_default());
    format!("{} {number}", boot.trim())
}

/// The device number in a result of [`on_this_kernel`].
pub(super) fn device_of(number: &str) -> &str {
    number.rsplit(' ').next().unwrap_or_default()
}

/// Whether this host serves a file to others.
pub(super) async fn is_exported(path: &str) -> Result<bool, String> {
    patiently(PATIENCE, path, |path| disks::is_exported(fs::canonicalize(path).as_deref().unwrap_or(path)))
        .await
}

/// Whether the host has mounted a file read-only.
pub(super) async fn is_read_only(path: &str) -> Result<bool, String> {
    patiently(PATIENCE, path, |path| {
        disks::is_mounted_read_only(fs::canonicalize(path).as_deref().unwrap_or(path))
    })
    .await
}

/// Whether a directory is known to hold no XML file.
pub(super) fn has_no_xml(dir: &Path) -> bool {
    match fs::read_dir(dir) {
        Ok(mut all) => {
            all.all(|file| file.is_ok_and(|it| it.path().extension().is_none_or(|it| it != "xml")))
        }
        Err(error) => error.kind() == ErrorKind::NotFound,
    }
}

/// The size of a directory's file system and the space that is free on it, if the daemon may look.
pub(super) async fn space(dir: &str) -> Result<Option<(u64, u64)>, String> {
    patiently(PATIENCE, dir, |dir| {
        let it = rustix::fs::statvfs(dir).ok().filter(|_| !is_private(dir))?;
        Some((it.f_blocks.saturating_mul(it.f_frsize), it.f_bavail.saturating_mul(it.f_frsize)))
    })
    .await
}

/// The backing file that an image names, if any; `None` if the daemon may not read the image.
pub(super) async fn backing(path: &str) -> Result<Option<Option<String>>, String> {
    patiently(PATIENCE, path, |path| {
        let (file, mut header) = (File::open(path).ok()?, [0; 20]);
        file.read_exact_at(&mut header, 0).ok()?;
        let offset = u64::from_be_bytes(header[8..16].try_into().ok()?);
        let length = u32::from_be_bytes(header[16..].try_into().ok()?) as usize;
        if !header.starts_with(b"QFI\xfb") || offset == 0 {
            return Some(None);
        }
        let mut name = vec![0; length.min(MAX_BACKING_NAME)];
        file.read_exact_at(&mut name, offset).ok()?;
        Some(Some(path.parent()?.join(String::from_utf8(name).ok()?).to_str()?.to_owned()))
    })
    .await
}

/// A block device. The sandbox hides /dev, so it is looked up in sysfs and udev.
pub(super) fn device(path: &str) -> Sight {
    disks::identify(path)
        .map_or(Sight::Absent, |(number, name)| Sight::Device { number: on_this_kernel(&number), name })
}

/// The host's network interfaces, if the daemon may list them.
pub(super) fn ports() -> Option<BTreeSet<String>> {
    let table = fs::read_to_string("/proc/1/net/dev").ok()?;
    Some(table.lines().filter_map(|line| Some(line.split_once(':')?.0.trim().to_owned())).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_overlay_names_its_backing_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = |name: &str| dir.path().join(name).to_str().unwrap().to_owned();
        let header = [&b"QFI\xfb\0\0\0\x03"[..], &20u64.to_be_bytes(), &4u32.to_be_bytes(), b"base"].concat();
        fs::write(path("top"), header).unwrap();
        fs::write(path("base"), [7; 512]).unwrap();
        assert_eq!(backing(&path("top")).await, Ok(Some(Some(path("base")))));
        assert_eq!((backing(&path("base")).await, backing(&path("none")).await), (Ok(Some(None)), Ok(None)));
    }
}
