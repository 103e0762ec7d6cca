//! Runs commands in a Debian 13 root file system under target/, on this machine's kernel. The checkout, build directory
//! and Rust toolchain are mounted at their usual paths. Debug builds made inside are discarded.

use crate::setup::{self, Consent, Purpose};
use crate::{cmd, workspace};
use anyhow::{Context, Result};
use std::env;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Packages that compiling and `cargo xtask setup` need on top of a minimal Debian.
const PACKAGES: &str = "ca-certificates,gcc,git,libc6-dev,make";

/// Returns the root file system, creating it on first use. It gets this system's cargo-nextest, which takes long to compile.
pub(super) fn root() -> Result<PathBuf> {
    let root = bootstrap()?;
    if let Some(nextest) = workspace::find("cargo-nextest") {
        let copy = root.join("usr/local/bin/cargo-nextest");
        fs::copy(nextest, &copy).with_context(|| format!("cannot write {}", copy.display()))?;
    }
    Ok(root)
}

fn bootstrap() -> Result<PathBuf> {
    let root = workspace::target_dir().join("ground/debian13");
    if root.join("etc/debian_version").exists() {
        return Ok(root);
    }
    setup::ensure(&[Purpose::Ground], Consent::default())?;
    println!("Making a root of Debian 13 in {}", root.display());
    let partial = root.with_extension("partial");
    // Left by an interrupted run.
    let _ = fs::remove_dir_all(&partial);
    fs::create_dir_all(&partial).with_context(|| format!("cannot make {}", partial.display()))?;
    let mut make = Command::new("mmdebstrap");
    // A throw-away system: dpkg need not wait for the disk.
    make.arg("--dpkgopt=force-unsafe-io");
    make.args(["--quiet", "--variant=minbase", &format!("--include={PACKAGES}"), "trixie"]).arg(&partial);
    cmd::shown_ok(&mut make)?;
    fs::rename(&partial, &root).with_context(|| format!("cannot move {} into place", root.display()))?;
    Ok(root)
}

/// Whether the user wants this system's cgroups left as they are. debian13.sh reads the same variable.
pub(crate) fn keeps_cgroups() -> bool {
    env::var_os("TRIMTAB_KEEP_CGROUPS").is_some_and(|value| value == "1")
}

/// A wrapper command that runs its arguments in `root`, with only cgroup v2 unless it [keeps the cgroups](keeps_cgroups).
pub(super) fn command(root: &Path) -> Command {
    let mut command = Command::new("unshare");
    command.args(["--mount", "bash", "-c", include_str!("debian13.sh"), "bash"]).arg(root);
    command.arg(workspace::target_dir());
    let home = env::home_dir().unwrap_or_else(|| "/root".into());
    let cargo = env::var_os("CARGO_HOME").map_or_else(|| home.join(".cargo"), PathBuf::from);
    let rustup = env::var_os("RUSTUP_HOME").map_or_else(|| home.join(".rustup"), PathBuf::from);
    let path =
        format!("{}/bin:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", cargo.display());
    command.env("PATH", path);
    // The directories to bind-mount, terminated by `--`.
    let shared = [workspace::root(), workspace::target_dir(), cargo, rustup];
    command.args(shared.iter().filter(|dir| dir.is_dir())).arg("--");
    command
}
