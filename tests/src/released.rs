//! Builds the programs of earlier releases from the repository's history, for tests that run them beside today's.
//!
//! The build shares today's compiled dependencies. Cargo keeps the crates of the two trees apart by their version number, so
//! each commit must have a number of its own: otherwise each build would replace the other's files.

use crate::testbed::image::target_dir;
use crate::testbed::util::{mkdir, run, write};
use crate::vcluster::cached_images;
use crate::{Error, Result};
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

/// The last commit that calls itself 0.1.0.
pub const COMMIT: &str = "c00ea48346588355493173b4913e660ea59984d7";
/// The last commit that was released as 0.2.0.
pub const LATE_0_2: &str = "6dec2fdc55710a6e4646cb3116652a6432d3a205";
const PROGRAMS: [&str; 5] = ["trimtabd", "trimtabctl", "trimtab-link", "trimtab-vc", "trimtab-vcd"];

/// [`programs_of`] release 0.1.0.
pub fn programs() -> Result<Option<PathBuf>> {
    programs_of(COMMIT)
}

/// The directory with a commit's services and their clients, which are built on first use. `None` if git or the commit
/// is missing, as in a tarball or a shallow clone.
pub fn programs_of(commit: &str) -> Result<Option<PathBuf>> {
    // Below debug/, because `cargo xtask ground` discards what is linked there against another system's C library.
    let cache = target_dir().join("debug/released");
    mkdir(&cache)?;
    let lock = File::create(cache.join("lock")).map_err(Error::io(format!("lock {}", cache.display())))?;
    lock.lock().map_err(Error::io(format!("lock {}", cache.display())))?;
    let dir = cache.join(commit);
    if !dir.exists() {
        if run(git().args(["cat-file", "-e", commit])).is_err() {
            return Ok(None);
        }
        let work = tempfile::tempdir_in(&cache).map_err(Error::io(format!("work in {}", cache.display())))?;
        unpack(commit, work.path())?;
        let built = build(work.path())?;
        fs::rename(built, &dir).map_err(Error::io(format!("create {}", dir.display())))?;
    }
    Ok(Some(dir))
}

/// An image store with the `mpi` that the trimtab-vc among these programs builds.
pub fn images(programs: &Path) -> Result<PathBuf> {
    let commit = programs.file_name().unwrap_or_default().to_string_lossy();
    cached_images("released", &programs.join("trimtab-vc"), &commit)
}

fn git() -> Command {
    let mut git = Command::new("git");
    git.current_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join(".."));
    git
}

fn unpack(commit: &str, into: &Path) -> Result<()> {
    let archive = into.join("sources.tar");
    run(git().args(["archive", commit, "--output"]).arg(&archive))?;
    // With the times of the commit, cargo would take what it has built of another commit of that version for current.
    run(Command::new("tar").args(["--extract", "--touch", "--file"]).arg(&archive).current_dir(into))?;
    // An example among the targets gives the dependencies the features that today's tests have compiled them with.
    mkdir(&into.join("xtask/examples"))?;
    write(&into.join("xtask/examples/empty.rs"), "fn main() {}\n")
}

/// Builds the programs, and returns their directory.
fn build(sources: &Path) -> Result<PathBuf> {
    let mut cargo = Command::new(env!("CARGO"));
    cargo.args(["build", "--quiet", "--locked", "--workspace", "--exclude", "trimtab-bench"]);
    cargo.args(["--example", "empty"]).args(PROGRAMS.iter().flat_map(|name| ["--bin", name]));
    cargo.args(["--config", "profile.dev.package.trimtab-policy.opt-level=0"]);
    // Intermediate files go to today's build directory, the programs do not.
    cargo.env("CARGO_BUILD_BUILD_DIR", target_dir()).env("CARGO_TARGET_DIR", sources.join("target"));
    run(cargo.env("CARGO_INCREMENTAL", "0").current_dir(sources))?;
    Ok(sources.join("target/debug"))
}
