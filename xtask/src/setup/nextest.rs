//! cargo-nextest, which runs the tests. No supported distribution has a package of it.

use super::Consent;
use crate::{cmd, workspace};
use anyhow::{Result, ensure};

/// A release that the workspace's oldest compiler builds.
const INSTALL: [&str; 3] = ["install", "--locked", "cargo-nextest@0.9.143"];

/// Installs it into cargo's own directory, unless cargo already finds it.
pub(crate) fn ensure_nextest(consent: Consent) -> Result<()> {
    if cmd::capture(workspace::cargo().args(["nextest", "--version"]))?.ok {
        return Ok(());
    }
    let command = format!("cargo {}", INSTALL.join(" "));
    ensure!(!consent.no_install, "the tests need cargo-nextest: `{command}`");
    println!("The tests need cargo-nextest: {command}");
    ensure!(consent.yes || super::agreed()?, "nothing was installed");
    cmd::shown_ok(workspace::cargo().args(INSTALL))
}
