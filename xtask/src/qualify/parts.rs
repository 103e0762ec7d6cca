//! Runs what is left of one part of an area, and records each test as it ends.

use super::areas::Part;
use super::record::Record;
use crate::cmd::{self, SignalGuard};
use crate::machine::Run;
use crate::suite::nextest::Profile;
use crate::suite::report::{self, Outcome};
use crate::suite::{self, Crates, leftovers};
use crate::{ground, workspace};
use anyhow::{Result, ensure};
use std::process::Command;
use std::time::Instant;

/// nextest's exit status if tests have failed (`NextestExitCode::TEST_RUN_FAILED`).
const TESTS_FAILED: i32 = 100;
/// The booted host begins a line with this when it discards a run because its emulator has failed.
const GROUND_FAULT: &str = "FAULT OF THE TEST ENVIRONMENT";

/// Builds and installs what the part needs.
pub(super) fn prepare(part: Part) -> Result<()> {
    match part {
        Part::Here(profile, crates) => {
            if profile == Profile("applications") {
                cmd::shown_ok(xtask().args(["setup", "--yes", "images"]))?;
            }
            cmd::shown_ok(&mut crates.build())
        }
        Part::Debian13(_) => {
            // Out here, because what is built in there is discarded.
            cmd::shown_ok(&mut Crates::All.build())?;
            let purposes = "host mpi lab page dist fleet vcluster storage checkup managers".split(' ');
            cmd::shown_ok(&mut on_debian13(xtask().args(["setup", "--yes"]).args(purposes)))
        }
        Part::Script(script) => {
            ensure!(
                !script.starts_with("cargo deny") || workspace::in_path("cargo-deny"),
                "cargo-deny is missing: `cargo install --locked cargo-deny`"
            );
            Ok(())
        }
    }
}

/// Runs the part to its end. An error, unlike a failed test, leaves it open.
pub(super) fn run(part: Part, record: &mut Record, signals: &SignalGuard) -> Result<()> {
    let Run { cpu, cores, date } = Run::here()?;
    let has_kept = matches!(part, Part::Debian13(_)) && ground::keeps_cgroups();
    let cgroups = if has_kept { ", with TRIMTAB_KEEP_CGROUPS=1" } else { "" };
    record.begin(part, format!("{date} on {cpu}, {cores} cores{cgroups}"));
    let before = leftovers::Before::now();
    match part {
        Part::Here(profile, crates) => tests(part, profile, profile.command(crates), record, signals)?,
        Part::Debian13(profile) => {
            tests(part, profile, on_debian13(&profile.command(Crates::All)), record, signals)?;
        }
        Part::Script(_) => script(part, &date, record, signals)?,
    }
    for thing in before.left() {
        record.add(part, &format!("left behind: {thing}"), Outcome::Failed, 0.0)?;
    }
    record.complete(part)
}

fn xtask() -> Command {
    Command::new(workspace::target_dir().join("debug/xtask"))
}

fn on_debian13(inner: &Command) -> Command {
    let mut command = xtask();
    command.args(["ground", "debian13", "--"]).arg(inner.get_program()).args(inner.get_args());
    for (name, value) in inner.get_envs() {
        match value {
            Some(value) => command.env(name, value),
            None => command.env_remove(name),
        };
    }
    command.current_dir(workspace::root());
    command
}

fn script(part: Part, date: &str, record: &mut Record, signals: &SignalGuard) -> Result<()> {
    let mut command = Command::new("bash");
    command.args(["-o", "pipefail", "-c", part.name()]).current_dir(workspace::root());
    let (started, mut has_ground_failed) = (Instant::now(), false);
    let status = cmd::each_line(command, |line| {
        if !line.starts_with(GROUND_FAULT) {
            return Ok(());
        }
        has_ground_failed = true;
        record.add_discarded(part, format!("{date}: {line}"))
    })?;
    signals.check()?;
    // Other statuses of xtask say that it could not test.
    let has_failed = status.code() == Some(1);
    ensure!(has_failed || !has_ground_failed, "the emulated host has failed, so this run does not count");
    ensure!(has_failed || status.success(), "{} failed ({status})", part.name());
    let outcome = if has_failed { Outcome::Failed } else { Outcome::Passed };
    record.add(part, part.name(), outcome, started.elapsed().as_secs_f64())
}

fn tests(
    part: Part,
    profile: Profile,
    mut command: Command,
    record: &mut Record,
    signals: &SignalGuard,
) -> Result<()> {
    let ended = Vec::from_iter(record.ended(part).filter_map(|test| test.split_once(' ')));
    let left = ended.iter().map(|(binary, name)| format!(" - (binary_id(={binary}) & test(={name}))"));
    command.arg(format!("--filterset=all(){}", String::from_iter(left)));
    let earlier = ended.len();
    // nextest writes JUnit only at the end, and its JSON lacks the output in which a test says that it was skipped.
    command.args([
        "--color=never",
        "--show-progress=counter",
        "--status-level=pass",
        "--final-status-level=none",
    ]);
    command.args(["--success-output=immediate", "--failure-output=immediate"]);
    command.env("TRIMTAB_REQUIRE_LIVE", "1").env_remove(suite::SEEDS_VARIABLE).env_remove("TRIMTAB_SEED");
    profile.remove_report();
    let mut last = String::new();
    let status =
        cmd::each_line(command, |line| match (status_line(line), report::why_skipped(line.trim_start())) {
            // A test that was interrupted has not failed.
            (Some(_), _) if signals.check().is_err() => {
                last.clear();
                Ok(())
            }
            (Some((test, outcome, seconds)), _) => {
                test.clone_into(&mut last);
                record.add(part, test, outcome, seconds)
            }
            (None, Some(why)) if !last.is_empty() => {
                record.add(part, &last, Outcome::Skipped(why.to_owned()), 0.0)
            }
            (None, _) => Ok(()),
        })?;
    signals.check()?;
    ensure!(status.success() || status.code() == Some(TESTS_FAILED), "cargo nextest failed ({status})");
    ensure!(status.success() || !record.totals().failed.is_empty(), "cargo nextest was stopped");
    let (ran, recorded) = (earlier + profile.cases()?.len(), record.ended(part).count());
    ensure!(ran == recorded && ran > 0, "{ran} tests have run, and nextest's output has named {recorded}");
    Ok(())
}

/// Reads the line with which nextest ends a test, such as `PASS [   0.5s] ( 3/20) BINARY NAME`.
fn status_line(line: &str) -> Option<(&str, Outcome, f64)> {
    let (status, rest) = line.split_once(" [")?;
    let (seconds, rest) = rest.split_once("s] (")?;
    let (counter, test) = rest.split_once(") ")?;
    // LEAK is a pass after which a child still held the test's output open.
    let outcome = if matches!(status.trim(), "PASS" | "LEAK") { Outcome::Passed } else { Outcome::Failed };
    counter.contains('/').then_some((test, outcome, seconds.trim().parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_end_of_a_test_is_a_result() {
        let line = "        PASS [   0.500s] ( 3/20) xtask::rules docs::a";
        assert_eq!(status_line(line), Some(("xtask::rules docs::a", Outcome::Passed, 0.5)));
        for status in ["FAIL", "TIMEOUT", "SIGSEGV", "FAIL + LEAK", "TRY 2 PASS"] {
            assert_eq!(status_line(&line.replace("PASS", status)).unwrap().1, Outcome::Failed);
        }
        assert_eq!(status_line("        SLOW [>300.000s] (─────) xtask::rules docs::a"), None);
        assert_eq!(status_line("     Summary [   1.000s] 2 tests run: 2 passed (1 slow), 0 skipped"), None);
    }
}
