//! Keeps what libvirt has found out about qemu from one host to the next, which saves each a few seconds of probing.
//!
//! libvirt checks for itself whether a cached file still fits (`virQEMUCapsIsValid` in src/qemu/qemu_capabilities.c).

use super::image::cache_dir;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// Below a host's directory.
const OF_HOST: &str = "cache/qemu/capabilities";

/// One directory for each installed qemu, because `cargo xtask ground` shares the cache between systems.
fn kept() -> PathBuf {
    let installed = fs::metadata("/usr/bin/qemu-system-x86_64").map_or(0, |qemu| qemu.ctime());
    cache_dir().join(format!("capabilities-{installed}"))
}

/// Gives a host that has yet to start what is kept.
pub(super) fn lend(host_dir: &Path) {
    copy(&kept(), &host_dir.join(OF_HOST));
}

/// Keeps what a running host has.
pub(super) fn keep(host_dir: &Path) {
    copy(&host_dir.join(OF_HOST), &kept());
}

/// Failures are ignored: libvirt then probes again.
fn copy(from: &Path, to: &Path) {
    let _ = fs::create_dir_all(to);
    let files = fs::read_dir(from).into_iter().flatten().flatten();
    for file in files.filter(|file| file.path().extension().is_some_and(|it| it == "xml")) {
        // Other testbeds may be reading it.
        let Ok(part) = tempfile::NamedTempFile::new_in(to) else { return };
        if fs::copy(file.path(), part.path()).is_ok() {
            let _ = part.persist(to.join(file.file_name()));
        }
    }
}
