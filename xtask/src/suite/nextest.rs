//! Calls cargo-nextest with the profiles of .config/nextest.toml.

use super::Crates;
use super::report::{self, Case};
use crate::workspace;
use anyhow::{Context, Result};
use std::fs;
use std::path::PathBuf;
use std::process::Command;

/// The name of a profile.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Profile(pub(crate) &'static str);

impl Profile {
    /// The command that runs its tests, each of them once.
    pub(crate) fn command(self, crates: Crates) -> Command {
        let mut command = crates.cargo(&["nextest", "run"]);
        command.args(["--profile", self.0, "--no-tests=pass", "--retries=0"]);
        command.arg(if crates == Crates::Mpich { "--test=mpi" } else { "--tests" });
        command
    }

    /// The filterset that selects its tests.
    pub(crate) fn filter(self) -> Result<String> {
        let file = ".config/nextest.toml";
        let text = fs::read_to_string(workspace::root().join(file)).context(file)?;
        let config: toml::Table = text.parse().context(file)?;
        let filter = || config.get("profile")?.get(self.0)?.get("default-filter")?.as_str();
        Ok(filter().with_context(|| format!("{file}: profile.{} has no default-filter", self.0))?.to_owned())
    }

    fn report(self) -> PathBuf {
        workspace::root().join("target/nextest").join(self.0).join("junit.xml")
    }

    /// Removes the report of an earlier run, if there is one.
    pub(crate) fn remove_report(self) {
        let _ = fs::remove_file(self.report());
    }

    /// The tests of its last run.
    pub(crate) fn cases(self) -> Result<Vec<Case>> {
        let read = || report::cases(&fs::read_to_string(self.report())?);
        read().with_context(|| format!("cannot read {}", self.report().display()))
    }
}

/// The command that prints the tests which none of these profiles runs.
pub(crate) fn list_others(crates: Crates, profiles: impl Iterator<Item = Profile>) -> Result<Command> {
    let others = profiles.map(|profile| Ok(format!("not ({})", profile.filter()?.trim())));
    let mut command = crates.cargo(&["nextest", "list"]);
    command.args(["--tests", "--ignore-default-filter", "--message-format=oneline", "--filterset"]);
    command.arg(others.collect::<Result<Vec<_>>>()?.join(" & "));
    Ok(command)
}
