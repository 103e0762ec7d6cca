//! Runs tests with cargo-nextest, in the lanes of .config/nextest.toml.

use super::report::{self, Case, Outcome, Totals};
use crate::{cmd, workspace};
use anyhow::{Context, Result};
use std::fs;
use std::process::Command;

/// How many of a run's slowest tests are named.
const SLOWEST: usize = 3;

/// A profile of .config/nextest.toml.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Lane {
    /// All tests without a live site.
    Default,
    /// Live tests that run side by side.
    Quiet,
    /// Live tests that need real contention, one at a time.
    Loaded,
    /// Live tests that keep the machine busy for minutes, one at a time.
    Heavy,
    /// Live tests that take too long for every commit.
    Long,
}

impl Lane {
    pub(super) fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }

    /// The command that runs this lane, in the packages that these arguments of cargo select.
    pub(super) fn command(self, packages: &[&str]) -> Command {
        let mut command = workspace::cargo();
        command
            .args(["nextest", "run", "--locked", "--no-tests=pass", "--profile", &self.name()])
            .args(packages);
        if self != Self::Default {
            command.args(["--test", "live"]);
        }
        command
    }

    /// Runs such a command. Returns its tests, and its output if it has failed although none of them has.
    fn run(self, command: &mut Command) -> Result<(Vec<Case>, Option<String>)> {
        let report = workspace::root().join("target/nextest").join(self.name()).join("junit.xml");
        // Left by an earlier run.
        let _ = fs::remove_file(&report);
        let output = cmd::capture(command)?;
        let cases = match fs::read_to_string(&report) {
            Ok(xml) => report::cases(&xml).with_context(|| report.display().to_string())?,
            Err(_) if !output.ok => Vec::new(),
            Err(error) => return Err(error).with_context(|| format!("cannot read {}", report.display())),
        };
        let is_explained = output.ok || cases.iter().any(Case::has_failed);
        Ok((cases, (!is_explained).then(|| output.out + &output.err)))
    }
}

/// Runs a lane's command as the step `name`. Returns its count, and what there is to tell of it.
pub(super) fn run(name: &str, lane: Lane, command: &mut Command) -> Result<(Totals, String)> {
    let (mut cases, trouble) = lane.run(command)?;
    let (mut totals, mut text) = (Totals::default(), String::new());
    if let Some(output) = trouble {
        totals.check(name, false);
        text = format!("$ {}\n{output}", cmd::line(command));
    }
    if !cases.is_empty() {
        // A second try, or the next step of this lane, would replace it.
        let dir = workspace::root().join("target/nextest");
        let kept = dir.join(name.to_lowercase().replace([',', ':'], "").replace(' ', "-") + ".xml");
        fs::copy(dir.join(lane.name()).join("junit.xml"), &kept)
            .with_context(|| kept.display().to_string())?;
    }
    for case in &cases {
        // The testbed restarts a guest that hangs while it boots.
        if case.has_failed() || case.output.contains("RESTARTED: ") {
            text += &format!("--- {} ({:.1} s)\n{}\n", case.name, case.seconds, case.output);
        }
        totals.test(case, || if lane == Lane::Default { Ok(false) } else { again(case, &mut text) })?;
    }
    cases.sort_by(|a, b| b.seconds.total_cmp(&a.seconds));
    text.extend(cases.iter().take(SLOWEST).map(|case| format!("{:>12.1} s {}\n", case.seconds, case.name)));
    Ok((totals, text))
}

/// Runs a failed live test once more, alone. Returns whether it has passed.
fn again(case: &Case, text: &mut String) -> Result<bool> {
    cmd::SignalGuard::take().check()?;
    // This lane has the longest time limit.
    let mut command = Lane::Long.command(&workspace::ALL_CRATES);
    command.args(["--ignore-default-filter", "--filterset", &format!("test(={})", case.name)]);
    let (cases, trouble) = Lane::Long.run(&mut command)?;
    let has_passed = matches!(&cases[..], [only] if only.outcome == Outcome::Passed);
    if !has_passed {
        let output: String = cases.into_iter().map(|case| case.output).chain(trouble).collect();
        *text += &format!("--- {}, once more and alone\n{output}\n", case.name);
    }
    Ok(has_passed)
}
