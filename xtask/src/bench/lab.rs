//! `cargo xtask bench lab [--part NAME]`: builds and runs trimtab-lab's `figures` example, installing ReFrame for
//! comparison.

use super::Group;
use crate::setup::Consent;
use crate::{cmd, workspace};
use anyhow::Result;
use serde_json::Value;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The PyPI release to compare with.
const REFRAME: &str = "ReFrame-HPC==4.10.4";

/// Runs one part, or all.
pub(super) fn run(part: Option<&str>, jube: Option<&Path>, consent: Consent) -> Result<Vec<Value>> {
    let mut build = workspace::cargo();
    build.args(["build", "--release", "--locked", "-p", "trimtab-lab", "--bins", "--example", "figures"]);
    cmd::shown_ok(&mut build)?;
    let mut measure = Command::new(workspace::target_dir().join("release/examples/figures"));
    if let Some(part) = part {
        measure.args(["--part", part]);
    }
    if part.is_none_or(|part| part == "small") {
        match reframe(consent.no_install) {
            Ok(program) => drop(measure.arg("--reframe").arg(program)),
            Err(error) => println!("ReFrame is not compared: {error:#}"),
        }
    }
    if let Some(dir) = jube {
        measure.arg("--jube").arg(std::path::absolute(dir)?.join("bin/jube"));
    }
    Group::Lab.rows_of(&mut measure)
}

/// The path of `reframe`, installed below target/ on first use.
fn reframe(no_install: bool) -> Result<PathBuf> {
    let place = workspace::target_dir().join("reframe");
    let program = place.join("bin/reframe");
    if !program.exists() {
        anyhow::ensure!(!no_install, "it is not installed, and --no-install forbids to install");
        cmd::output(Command::new("python3").args(["-m", "venv"]).arg(&place))?;
        cmd::output(Command::new(place.join("bin/pip")).args(["install", "--quiet", REFRAME]))?;
    }
    Ok(program)
}
