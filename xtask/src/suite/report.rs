//! Reads the results of a nextest run from its JUnit file, and counts them.
//!
//! No test runner can skip a test at run time. A test that cannot run writes `SKIPPED NAME: WHY` to stderr and returns.

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;

/// How much of a failure the summary repeats.
const CAUSE_LINES: usize = 5;

/// One test of a run.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Case {
    pub(crate) name: String,
    pub(crate) seconds: f64,
    pub(crate) outcome: Outcome,
    /// Its standard output and standard error.
    pub(crate) output: String,
}

impl Case {
    pub(crate) fn has_failed(&self) -> bool {
        self.outcome == Outcome::Failed
    }

    /// The beginning of its first panic, or else the end of its output, in a few short lines.
    fn cause(&self) -> String {
        let lines = Vec::from_iter(self.output.lines().filter(|line| !line.trim().is_empty()));
        let from = lines.iter().position(|line| line.contains(" panicked at "));
        let lines = lines[from.unwrap_or(lines.len().saturating_sub(CAUSE_LINES))..].iter().take(CAUSE_LINES);
        lines
            .take_while(|line| **line != "stack backtrace:")
            .map(|line| format!("       {line:.600}\n"))
            .collect()
    }
}

/// How a test has ended.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub(crate) enum Outcome {
    Passed,
    /// It has said why.
    Skipped(String),
    Failed,
}

/// The reason, if a test says in this line that it is skipped.
pub(crate) fn why_skipped(line: &str) -> Option<&str> {
    Some(line.strip_prefix("SKIPPED ")?.split_once(": ")?.1)
}

/// The tests in a JUnit file.
pub(crate) fn cases(xml: &str) -> Result<Vec<Case>> {
    let document = roxmltree::Document::parse(xml).context("nextest's report is not XML")?;
    let case = |node: roxmltree::Node<'_, '_>| {
        let of = |names: [&'static str; 2]| {
            node.children().filter(move |it| names.contains(&it.tag_name().name()))
        };
        let output: String = of(["system-out", "system-err"]).filter_map(|it| it.text()).collect();
        let skipped = output.lines().find_map(why_skipped);
        let outcome = match (of(["failure", "error"]).next(), skipped) {
            (Some(_), _) => Outcome::Failed,
            (None, Some(why)) => Outcome::Skipped(why.to_owned()),
            (None, None) => Outcome::Passed,
        };
        let seconds = node.attribute("time").and_then(|time| time.parse().ok()).unwrap_or_default();
        Case { name: node.attribute("name").unwrap_or_default().to_owned(), seconds, outcome, output }
    };
    let has_run = |node: &roxmltree::Node<'_, '_>| !node.children().any(|it| it.has_tag_name("skipped"));
    Ok(document
        .descendants()
        .filter(|node| node.has_tag_name("testcase"))
        .filter(has_run)
        .map(case)
        .collect())
}

/// Tests and checks counted so far.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Totals {
    /// Tests with any outcome, without checks.
    pub(crate) tests: usize,
    /// Ran and succeeded.
    pub(crate) passed: usize,
    /// The names of what has failed, or could not be built.
    pub(crate) failed: Vec<String>,
    /// Could not run: name and why.
    pub(crate) skipped: Vec<(String, String)>,
    /// Why each failed test has failed, by name. The whole output is far up in a long log.
    pub(crate) causes: BTreeMap<String, String>,
}

impl fmt::Display for Totals {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} passed, {} failed", self.passed, self.failed.len())
    }
}

impl Totals {
    /// Counts the result of one check.
    pub(crate) fn check(&mut self, name: &str, ok: bool) {
        if ok { self.passed += 1 } else { self.failed.push(name.to_owned()) }
    }

    /// Counts a test, and keeps the cause of its failure.
    pub(crate) fn test(&mut self, case: &Case) {
        if case.has_failed() {
            self.causes.insert(case.name.clone(), case.cause());
        }
        self.count(&case.name, &case.outcome);
    }

    /// Counts a test.
    pub(crate) fn count(&mut self, name: &str, outcome: &Outcome) {
        self.tests += 1;
        match outcome {
            Outcome::Skipped(why) => self.skipped.push((name.to_owned(), why.clone())),
            outcome => self.check(name, *outcome == Outcome::Passed),
        }
    }

    /// Counts the skipped ones as failed, but for those that are meant for another kind of system.
    pub(crate) fn require(&mut self) {
        let missing = self.skipped.extract_if(.., |(_, why)| !why.starts_with("only with "));
        self.failed.extend(missing.map(|(name, why)| format!("{name}, which may not be skipped: {why}")));
    }

    /// Adds another count to this one.
    pub(crate) fn add(&mut self, other: Totals) {
        self.tests += other.tests;
        self.passed += other.passed;
        self.failed.extend(other.failed);
        self.skipped.extend(other.skipped);
        self.causes.extend(other.causes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const REPORT: &str = r#"<testsuites><testsuite name="live">
        <testcase name="good" time="1.5"><system-out>ok</system-out></testcase>
        <testcase name="late" time="60"><failure/><system-err>did not happen within 60 s</system-err></testcase>
        <testcase name="lost" time="2"><failure/><system-err>round 1
thread 'lost' panicked at a.rs:7:
BROKEN PROMISE: 4096 bytes
stack backtrace:
0: main</system-err></testcase>
        <testcase name="bare" time="0"><system-err>SKIPPED bare: no root</system-err></testcase>
        <testcase name="old" time="0"><system-err>SKIPPED old: only with cgroup v1</system-err></testcase>
        <testcase name="ignored" time="0"><skipped/></testcase>
        </testsuite></testsuites>"#;

    fn counted() -> Totals {
        let mut totals = Totals::default();
        cases(REPORT).unwrap().iter().for_each(|case| totals.test(case));
        totals
    }

    #[test]
    fn every_test_that_has_run_is_counted() {
        let totals = counted();
        assert_eq!(totals.failed, ["late", "lost"]);
        assert_eq!(totals.to_string(), "1 passed, 2 failed");
        assert_eq!((totals.tests, totals.skipped.len()), (5, 2));
        assert_eq!(cases(REPORT).unwrap()[0].seconds, 1.5);
    }

    #[test]
    fn the_cause_is_the_panic_or_else_the_last_words() {
        let causes = Vec::from_iter(counted().causes.into_values().map(|it| it.replace("       ", "")));
        let panic = "thread 'lost' panicked at a.rs:7:\nBROKEN PROMISE: 4096 bytes\n";
        assert_eq!(causes, ["did not happen within 60 s\n", panic]);
    }

    #[test]
    fn only_a_test_for_another_system_may_be_skipped_when_all_are_required() {
        let mut totals = counted();
        totals.require();
        assert_eq!(totals.skipped, [("old".to_owned(), "only with cgroup v1".to_owned())]);
        assert_eq!(totals.failed[2], "bare, which may not be skipped: no root");
    }
}
