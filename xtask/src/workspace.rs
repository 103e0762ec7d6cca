//! Workspace paths and cargo invocations.

use std::env;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Root of the workspace this program was built from.
pub(crate) fn root() -> PathBuf {
    // The cargo alias builds and runs xtask in place, so the compile-time path is still valid.
    let manifest = Path::new(env!("CARGO_MANIFEST_DIR"));
    manifest.parent().unwrap_or(manifest).to_path_buf()
}

/// Build directory: `CARGO_TARGET_DIR`, or target/ of the workspace.
pub(crate) fn target_dir() -> PathBuf {
    env::var_os("CARGO_TARGET_DIR").map_or_else(|| root().join("target"), |dir| root().join(dir))
}

/// The cargo that runs us, else the first one in PATH.
fn cargo_program() -> OsString {
    env::var_os("CARGO").unwrap_or_else(|| "cargo".into())
}

/// `cargo` in the workspace's root, without the variables of the outer `cargo run`, which would trigger rebuilds.
pub(crate) fn cargo() -> Command {
    let mut command = Command::new(cargo_program());
    command.current_dir(root());
    for (name, _) in env::vars_os() {
        let text = name.to_string_lossy();
        if text.starts_with("CARGO_PKG_") || text.starts_with("CARGO_MANIFEST_") {
            command.env_remove(&name);
        }
    }
    command
}

/// Selects all crates but trimtab-bench, which needs an MPI library.
pub(crate) const ALL_CRATES: [&str; 3] = ["--workspace", "--exclude", "trimtab-bench"];

/// `cargo VERB` for [`ALL_CRATES`]. Callers select targets, not packages: each
/// selection of packages can enable different features of a dependency, and cargo would compile it again.
pub(crate) fn all_crates(verb: &str) -> Command {
    let mut command = cargo();
    command.args([verb, "--locked"]).args(ALL_CRATES);
    command
}

/// The command that builds these programs.
pub(crate) fn build(programs: &[&str]) -> Command {
    let mut command = all_crates("build");
    command.args(programs.iter().flat_map(|name| ["--bin", name]));
    command
}

/// Like [`build`], with the same features as `cargo test` uses, so that nothing is compiled twice. Cargo enables the features of
/// dev-dependencies when an example is among the targets.
pub(crate) fn build_as_for_tests(programs: &[&str]) -> Command {
    let mut command = build(programs);
    command.args(["--example", "sample_cost"]);
    command
}

/// The first program of that name in PATH.
pub(crate) fn find(program: &str) -> Option<PathBuf> {
    env::split_paths(&env::var_os("PATH")?).map(|dir| dir.join(program)).find(|file| file.is_file())
}

/// Whether a program of that name is in PATH.
pub(crate) fn in_path(program: &str) -> bool {
    find(program).is_some()
}
