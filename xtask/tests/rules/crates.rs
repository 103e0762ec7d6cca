//! Checks the dependencies between workspace crates, including dev and build dependencies.

use crate::tree;
use serde_json::Value;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Crate and the crates of this workspace that it may depend on. A new crate needs a line here.
const MAY_USE: &[(&str, &[&str])] = &[
    ("trimtab-base", &[]),
    ("trimtab-tuner", &["trimtab-base"]),
    ("trimtab-cluster", &["trimtab-base"]),
    ("trimtab-policy", &["trimtab-base", "trimtab-tuner", "trimtab-cluster"]),
    ("trimtab-store", &[]),
    ("trimtab-stats", &[]),
    ("trimtab-cli", &[]),
    ("trimtab-version", &[]),
    ("trimtab-embed", &[]),
    ("trimtab-client", &["trimtab-base", "trimtab-cluster", "trimtab-tuner", "trimtab-cli"]),
    (
        "trimtabd",
        &[
            "trimtab-client",
            "trimtab-base",
            "trimtab-cluster",
            "trimtab-tuner",
            "trimtab-store",
            "trimtab-stats",
            "trimtab-cli",
            "trimtab-version",
        ],
    ),
    ("trimtab-link", &["trimtab-cluster", "trimtab-version"]),
    ("trimtab-lab", &["trimtab-tuner", "trimtab-stats", "trimtab-cli", "trimtab-version", "trimtab-embed"]),
    (
        "trimtab-vc",
        &[
            "trimtab-client",
            "trimtab-base",
            "trimtab-cluster",
            "trimtab-tuner",
            "trimtab-cli",
            "trimtab-version",
            "trimtab-embed",
        ],
    ),
    ("trimtab-bench", &["trimtab-store", "trimtab-stats", "trimtab-cli", "trimtab-version"]),
    ("trimtab-portable", &["trimtab-version"]),
    (
        "trimtab-tests",
        &[
            "trimtab-base",
            "trimtab-cluster",
            "trimtab-tuner",
            "trimtab-store",
            "trimtab-stats",
            "trimtab-client",
            "trimtabd",
            "trimtab-bench",
            "trimtab-vc",
        ],
    ),
    ("trimtab-measure", &["trimtab-tests", "trimtab-store", "trimtab-stats", "trimtab-vc"]),
    ("trimtab-pmu", &["trimtab-base"]),
    ("trimtab-sim", &["trimtab-base", "trimtab-cluster", "trimtab-stats", "trimtab-vc"]),
    ("xtask", &["trimtab-stats"]),
];

/// The crates of policy/.
const PURE: [&str; 3] = ["trimtab-base", "trimtab-tuner", "trimtab-cluster"];

/// Libraries that they may use: serialisation, errors, ciphers, seeded randomness, Student's t, wildcards and a sans-I/O membership
/// protocol. None accesses the operating system.
const POLICY_LIBRARIES: [&str; 10] = [
    "chacha20poly1305",
    "distrs",
    "foca",
    "postcard",
    "rand",
    "serde",
    "serde_json",
    "thiserror",
    "toml",
    "wildmatch",
];

fn metadata() -> Value {
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let out = Command::new(cargo)
        .args(["metadata", "--no-deps", "--offline", "--format-version", "1"])
        .current_dir(tree::root())
        .output()
        .expect("cargo metadata starts");
    serde_json::from_slice(&out.stdout).expect("cargo metadata prints JSON")
}

/// The first file of every library, program, test and example, from the root of the workspace.
pub(crate) fn roots() -> Vec<PathBuf> {
    let metadata = metadata();
    let packages = metadata["packages"].as_array().expect("packages").iter();
    let targets = packages.flat_map(|package| package["targets"].as_array().expect("targets"));
    let files = targets.map(|target| Path::new(target["src_path"].as_str().expect("a path")));
    files.map(|file| file.strip_prefix(tree::root()).expect("below the root").to_owned()).collect()
}

/// Lists (crate, dependency, kind). The kind is empty for a normal dependency.
fn dependencies(metadata: &Value) -> Vec<(String, String, String)> {
    let mut found = Vec::new();
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    for package in metadata["packages"].as_array().expect("packages") {
        for dependency in package["dependencies"].as_array().expect("dependencies") {
            found.push((text(&package["name"]), text(&dependency["name"]), text(&dependency["kind"])));
        }
    }
    found
}

fn violations(all: &[(String, String, String)]) -> Vec<String> {
    let mut findings = Vec::new();
    for (krate, dependency, kind) in all {
        let Some((_, allowed)) = MAY_USE.iter().find(|(name, _)| name == krate) else {
            findings.push(format!("{krate} has no line in MAY_USE"));
            continue;
        };
        let is_member = MAY_USE.iter().any(|(name, _)| name == dependency);
        // A crate may depend on itself to enable features for its tests.
        if is_member && krate != dependency && !allowed.contains(&dependency.as_str()) {
            findings.push(format!("{krate} must not depend on {dependency}"));
        }
        if PURE.contains(&krate.as_str())
            && !is_member
            && kind.is_empty()
            && !POLICY_LIBRARIES.contains(&dependency.as_str())
        {
            findings.push(format!("{krate} is pure and must not depend on {dependency}"));
        }
    }
    findings
}

#[test]
fn crates_depend_only_on_what_they_may() {
    let all = dependencies(&metadata());
    assert!(all.iter().any(|(krate, dependency, _)| krate == "trimtabd" && dependency == "trimtab-tuner"));
    tree::none(&violations(&all), "dependencies between crates (xtask/tests/rules/crates.rs)");
}

/// The first demo and `cargo xtask hosts` would have to compile it.
#[test]
fn the_test_hosts_are_built_without_trimtab_vc() {
    let normal = ("trimtab-tests".to_owned(), "trimtab-vc".to_owned(), String::new());
    assert!(!dependencies(&metadata()).contains(&normal), "trimtab-vc may only be a dev-dependency");
}

/// `test = false` saves building an empty test program, but would hide a test that is added later.
#[test]
fn targets_that_are_not_tested_have_no_tests() {
    let (metadata, sources, mut findings) = (metadata(), tree::files(".", "rs"), Vec::new());
    let packages = metadata["packages"].as_array().expect("packages").iter();
    let targets = packages.flat_map(|package| package["targets"].as_array().expect("targets"));
    for target in targets.filter(|target| target["test"] == false) {
        let first = Path::new(target["src_path"].as_str().expect("a path"));
        let scope = if first.ends_with("lib.rs") { first.parent().expect("a directory") } else { first };
        let own = sources.iter().filter(|(path, _)| tree::root().join(path).starts_with(scope));
        findings.extend(own.filter(|(_, text)| text.contains("#[cfg(test)]")).map(|(path, _)| path.clone()));
    }
    tree::none(&findings, "tests that never run: remove `test = false` from their Cargo.toml");
}

/// A plain `cargo test` needs no system packages, and says what it leaves out for that.
#[test]
fn default_members_build_without_system_packages() {
    let metadata = metadata();
    let defaults = metadata["workspace_default_members"].as_array().expect("default members");
    let packages = metadata["packages"].as_array().expect("packages").iter();
    let left_out = packages.filter(|package| !defaults.contains(&package["id"]));
    let mut left_out: Vec<&str> = left_out.filter_map(|package| package["name"].as_str()).collect();
    left_out.sort_unstable();
    assert_eq!(left_out, ["trimtab-bench", "trimtab-link"]);
    // Not eprintln!, which the test harness captures.
    let note = "need system packages: a plain `cargo test` leaves them out, `cargo xtask test` does not";
    writeln!(std::io::stderr(), "note: {} {note}", left_out.join(" and ")).expect("standard error");
}

#[test]
fn a_forbidden_dependency_is_found() {
    let one = |a: &str, b: &str, kind: &str| violations(&[(a.into(), b.into(), kind.into())]).len();
    assert_eq!(one("trimtabd", "trimtab-store", ""), 0);
    assert_eq!(one("trimtab-bench", "trimtab-bench", "dev"), 0);
    assert_eq!(one("trimtab-store", "trimtab-tuner", "dev"), 1);
    assert_eq!(one("trimtab-tuner", "tokio", ""), 1);
    assert_eq!(one("trimtab-tuner", "trimtab-cluster", ""), 1);
    assert_eq!(one("newcomer", "serde", ""), 1);
}
