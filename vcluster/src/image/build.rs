//! Runs image/build.sh and adds the result to a store.

use super::{Image, Store, Tag};
use crate::error::{Context as _, Result};
use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The build script and the boot scripts that it installs.
const SCRIPTS: [(&str, &str); 3] = [
    ("build.sh", include_str!("../../image/build.sh")),
    ("init", include_str!("../../image/init")),
    ("rc", include_str!("../../image/rc")),
];

/// What to build an image from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Source {
    /// Only slurmd, Open MPI, ssh and their libraries.
    Small,
    /// A full Debian system with these additional packages.
    Packages(Vec<String>),
    /// An existing root file system: a directory or tar archive.
    Root(PathBuf),
}

/// Builds a new version of an image. The programs in `add` are copied to its /usr/bin, with their libraries.
///
/// # Errors
/// An I/O error, or the script failed; it explains why on standard error.
pub fn build(store: &Store, name: &str, source: &Source, add: &[PathBuf]) -> Result<Tag> {
    super::name(name)?;
    let given = add.iter().chain(match source {
        Source::Root(root) => Some(root),
        _ => None,
    });
    // Fail before downloading anything.
    for path in given {
        fs::metadata(path).context(path.display())?;
    }
    let failed = "cannot build the image";
    let work = tempfile::Builder::new().prefix("trimtab-vc-image").tempdir_in(build_dir()).context(failed)?;
    for (file, text) in SCRIPTS {
        let path = work.path().join(file);
        fs::write(&path, text).context(failed)?;
        fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).context(failed)?;
    }
    let out = work.path().join("out");
    let mut script = Command::new(work.path().join("build.sh"));
    script.arg(&out);
    match source {
        Source::Small => script.arg("small"),
        Source::Packages(packages) => script.arg("debian").args(packages),
        Source::Root(path) => script.arg("tree").arg(path),
    };
    let add = std::env::join_paths(add).map_err(io::Error::other).context("--add")?;
    if !script.env("ADD", add).status().context(failed)?.success() {
        return Err(io::Error::other("see the messages above")).context(failed);
    }
    import(store, name, &out)
}

/// Adds the output of build.sh to the store.
fn import(store: &Store, name: &str, out: &Path) -> Result<Tag> {
    let list = out.join("packages");
    let list = fs::read_to_string(&list).context(list.display())?;
    let pair = |line: &str| line.split_once(' ').map(|(name, version)| (name.to_owned(), version.to_owned()));
    let packages: BTreeMap<String, String> = list.lines().filter_map(pair).collect();
    let image = Image {
        kernel: store.add(&out.join("vmlinuz"))?,
        initrd: store.add(&out.join("initrd"))?,
        root: store.add(&out.join("root.squashfs"))?,
        made: crate::clock::now_s(),
        packages,
    };
    store.publish(name, &image)
}

/// A temporary directory with room for several hundred megabytes; /tmp is often a tmpfs.
fn build_dir() -> PathBuf {
    std::env::var_os("TMPDIR").map_or_else(|| PathBuf::from("/var/tmp"), PathBuf::from)
}
