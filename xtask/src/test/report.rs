//! Reads the results of a nextest run from its JUnit file, and counts them.
//!
//! No test runner can skip a test at run time. A test that cannot run writes `SKIPPED NAME: WHY` to stderr and returns.

use anyhow::{Context, Result};
use std::collections::BTreeMap;
use std::fmt;

/// What a test prints if Trimtab has lost data, doubled a guest or left a knob turned (`trimtab_tests::Error::Broken`).
const BROKEN: &str = "BROKEN PROMISE";
/// How much of a failure the summary repeats.
const CAUSE_LINES: usize = 5;

/// One test of a run.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Case {
    pub(super) name: String,
    pub(super) seconds: f64,
    pub(super) outcome: Outcome,
    /// Its standard output and standard error.
    pub(super) output: String,
}

impl Case {
    pub(super) fn has_failed(&self) -> bool {
        matches!(self.outcome, Outcome::Failed | Outcome::Broken)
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
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Passed,
    /// It has said why.
    Skipped(String),
    Failed,
    /// It has failed in a way that no second try excuses.
    Broken,
}

/// The tests in a JUnit file.
pub(super) fn cases(xml: &str) -> Result<Vec<Case>> {
    let document = roxmltree::Document::parse(xml).context("nextest's report is not XML")?;
    let case = |node: roxmltree::Node<'_, '_>| {
        let of = |names: [&'static str; 2]| {
            node.children().filter(move |it| names.contains(&it.tag_name().name()))
        };
        let output: String = of(["system-out", "system-err"]).filter_map(|it| it.text()).collect();
        let skipped =
            output.lines().find_map(|line| Some(line.strip_prefix("SKIPPED ")?.split_once(": ")?.1));
        let outcome = match (of(["failure", "error"]).next(), skipped) {
            (Some(_), _) if output.contains(BROKEN) => Outcome::Broken,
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
pub(super) struct Totals {
    /// Tests with any outcome, without checks.
    pub(super) tests: usize,
    /// Ran and succeeded, be it at the second try.
    pub(super) passed: usize,
    /// The names of what has failed, or could not be built.
    pub(super) failed: Vec<String>,
    /// Could not run: name and why.
    pub(super) skipped: Vec<(String, String)>,
    /// The names of those that have passed only at the second try.
    pub(super) flaky: Vec<String>,
    /// Why each failed or flaky test has failed, by name. The whole output is far up in a long log.
    pub(super) causes: BTreeMap<String, String>,
}

impl fmt::Display for Totals {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} passed, {} failed, {} skipped", self.passed, self.failed.len(), self.skipped.len())?;
        if self.flaky.is_empty() { Ok(()) } else { write!(f, ", {} flaky", self.flaky.len()) }
    }
}

impl Totals {
    /// Counts the result of one check.
    pub(super) fn check(&mut self, name: &str, ok: bool) {
        if ok { self.passed += 1 } else { self.failed.push(name.to_owned()) }
    }

    /// Counts a test. If it has failed without breaking a promise, `again` may give it a second try, and tell whether that has passed.
    pub(super) fn test(&mut self, case: &Case, again: impl FnOnce() -> Result<bool>) -> Result<()> {
        self.tests += 1;
        if case.has_failed() {
            self.causes.insert(case.name.clone(), case.cause());
        }
        match &case.outcome {
            Outcome::Skipped(why) => self.skipped.push((case.name.clone(), why.clone())),
            Outcome::Failed if again()? => {
                self.passed += 1;
                self.flaky.push(case.name.clone());
            }
            outcome => self.check(&case.name, *outcome == Outcome::Passed),
        }
        Ok(())
    }

    /// Counts the skipped ones as failed, but for those that are meant for another kind of system.
    pub(super) fn require(&mut self) {
        let missing = self.skipped.extract_if(.., |(_, why)| !why.starts_with("only with "));
        self.failed
            .extend(missing.map(|(name, why)| format!("{name}, which --require-live requires: {why}")));
    }

    /// Adds another count to this one.
    pub(super) fn add(&mut self, other: Totals) {
        self.tests += other.tests;
        self.passed += other.passed;
        self.failed.extend(other.failed);
        self.skipped.extend(other.skipped);
        self.flaky.extend(other.flaky);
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

    fn counted(second_try: bool) -> Totals {
        let mut totals = Totals::default();
        cases(REPORT).unwrap().iter().for_each(|case| totals.test(case, || Ok(second_try)).unwrap());
        totals
    }

    #[test]
    fn a_second_try_excuses_a_failure_but_no_broken_promise() {
        let totals = counted(true);
        assert_eq!(
            (&totals.flaky[..], &totals.failed[..]),
            (&["late".to_owned()][..], &["lost".to_owned()][..])
        );
        assert_eq!(totals.to_string(), "2 passed, 1 failed, 2 skipped, 1 flaky");
        assert_eq!(totals.tests, 5);
        assert_eq!(counted(false).to_string(), "1 passed, 2 failed, 2 skipped");
        assert_eq!(cases(REPORT).unwrap()[0].seconds, 1.5);
    }

    #[test]
    fn the_cause_is_the_panic_or_else_the_last_words() {
        let causes = Vec::from_iter(counted(true).causes.into_values().map(|it| it.replace("       ", "")));
        let panic = "thread 'lost' panicked at a.rs:7:\nBROKEN PROMISE: 4096 bytes\n";
        assert_eq!(causes, ["did not happen within 60 s\n", panic]);
    }

    #[test]
    fn only_a_test_for_another_system_may_be_skipped_when_all_are_required() {
        let mut totals = counted(true);
        totals.require();
        assert_eq!(totals.skipped, [("old".to_owned(), "only with cgroup v1".to_owned())]);
        assert_eq!(totals.failed[1], "bare, which --require-live requires: no root");
    }
}
