//! The results of an area, in tests/qualification/AREA.toml. They are committed, so that one qualification can go on on another machine.

use super::areas::{Area, Part};
use crate::suite::report::{Outcome, Totals};
use crate::{cmd, workspace};
use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{fs, io};

/// Where the records are. They are no sources, or each result would void the others.
const DIR: &str = "tests/qualification";
const HEADER: &str = "# Written by `cargo xtask qualify`. Each test has its outcome and its seconds.\n";

/// What is known of one part.
#[derive(Default, Deserialize, Serialize)]
struct Results {
    /// No test is left to run.
    is_complete: bool,
    /// Where and when its tests have run.
    runs: BTreeSet<String>,
    /// Each test's outcome and seconds.
    tests: BTreeMap<String, (Outcome, f64)>,
    /// The runs that do not count, each with its reason.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    discarded: Vec<String>,
}

/// An area's results with one state of its sources. Every change is written at once.
#[derive(Deserialize, Serialize)]
pub(super) struct Record {
    #[serde(skip)]
    file: PathBuf,
    /// What [`sources`] has returned.
    pub(super) sources: String,
    parts: BTreeMap<String, Results>,
}

/// A hash of the area's present sources. Another version of Rust may hash differently, which only voids the results.
pub(super) fn sources(area: Area) -> Result<String> {
    Ok(format!("{:016x}", hash_sources(&workspace::root(), &area.independent_of())?))
}

/// Hashes the files as they are in the work tree, so that committing them changes nothing.
fn hash_sources(root: &Path, without: &[&str]) -> Result<u64> {
    let mut git = Command::new("git");
    git.current_dir(root).args(["ls-files", "-z", "--cached", "--others", "--exclude-standard", "--"]);
    let listed =
        cmd::output(git.args(["docs", "*.md", DIR].iter().chain(without).map(|path| format!(":!{path}"))))?;
    let mut names = Vec::from_iter(listed.split_terminator('\0').filter(|name| root.join(name).is_file()));
    names.sort_unstable();
    let mut hasher = DefaultHasher::new();
    for name in names {
        (name, fs::read(root.join(name)).with_context(|| format!("cannot read {name}"))?).hash(&mut hasher);
    }
    Ok(hasher.finish())
}

impl Record {
    /// The results that hold for the area's present sources.
    pub(super) fn of(area: Area) -> Result<Self> {
        Self::open(workspace::root().join(format!("{DIR}/{area}.toml")), sources(area)?)
    }

    /// Reads a record. It has no results if the file is missing, or is for other sources.
    fn open(file: PathBuf, sources: String) -> Result<Self> {
        let stored: Result<Option<Self>> = match fs::read_to_string(&file) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            read => read.map_err(Into::into).and_then(|text| Ok(Some(toml::from_str(&text)?))),
        };
        let stored = stored.with_context(|| format!("cannot read {}", file.display()))?;
        let parts = stored.filter(|it| it.sources == sources).map(|it| it.parts).unwrap_or_default();
        Ok(Self { file, sources, parts })
    }

    fn save(&self) -> Result<()> {
        let (partial, text) = (self.file.with_extension("partial"), toml::to_string(self)?);
        fs::create_dir_all(self.file.parent().unwrap_or(&self.file))
            .and_then(|()| fs::write(&partial, format!("{HEADER}{text}")))
            .and_then(|()| fs::rename(&partial, &self.file))
            .with_context(|| format!("cannot write {}", self.file.display()))
    }

    fn results(&mut self, part: Part) -> &mut Results {
        self.parts.entry(part.name().to_owned()).or_default()
    }

    /// Forgets the results of a part, but not which of its tests had failed.
    pub(super) fn discard(&mut self, part: Part) -> Result<()> {
        let results = self.results(part);
        let Results { tests, mut discarded, .. } = std::mem::take(results);
        let failed = tests.into_iter().filter(|(_, (outcome, _))| *outcome == Outcome::Failed);
        discarded.extend(failed.map(|(test, _)| format!("--restart after the failure of {test}")));
        results.discarded = discarded;
        self.save()
    }

    /// Records why a run of the part does not count.
    pub(super) fn add_discarded(&mut self, part: Part, why: String) -> Result<()> {
        self.results(part).discarded.push(why);
        self.save()
    }

    /// The runs of all parts that do not count.
    pub(super) fn discarded(&self) -> impl Iterator<Item = &String> {
        self.parts.values().flat_map(|results| &results.discarded)
    }

    /// Notes where and when the part's next tests run. That is written with the first result.
    pub(super) fn begin(&mut self, part: Part, run: String) {
        self.results(part).runs.insert(run);
    }

    /// Records how a test has ended. Nothing replaces a failure.
    pub(super) fn add(&mut self, part: Part, test: &str, outcome: Outcome, seconds: f64) -> Result<()> {
        let tests = &mut self.results(part).tests;
        if !matches!(tests.get(test), Some((Outcome::Failed, _))) {
            tests.insert(test.to_owned(), (outcome, (seconds * 10.0).round() / 10.0));
        }
        self.save()
    }

    /// Records that all tests of the part have ended.
    pub(super) fn complete(&mut self, part: Part) -> Result<()> {
        self.results(part).is_complete = true;
        self.save()
    }

    pub(super) fn is_complete(&self, part: Part) -> bool {
        self.parts.get(part.name()).is_some_and(|results| results.is_complete)
    }

    /// The tests of the part that have ended.
    pub(super) fn ended(&self, part: Part) -> impl Iterator<Item = &String> {
        self.parts.get(part.name()).into_iter().flat_map(|results| results.tests.keys())
    }

    /// Counts the results. A test that lacked a tool has failed.
    pub(super) fn totals(&self) -> Totals {
        let mut totals = Totals::default();
        for (name, (outcome, _)) in self.parts.values().flat_map(|results| &results.tests) {
            totals.count(name, outcome);
        }
        totals.require();
        totals
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn scratch(name: &str) -> PathBuf {
        let dir = std::env::temp_dir().join(format!("trimtab-{name}-{}", std::process::id()));
        fs::create_dir_all(&dir).unwrap();
        dir
    }

    #[test]
    fn neither_a_second_try_nor_a_missing_tool_is_a_pass() {
        let (dir, part) = (scratch("record"), Part::Script("part"));
        let open = || Record::open(dir.join("area.toml"), "1".to_owned()).unwrap();
        open().add(part, "good", Outcome::Passed, 1.0).unwrap();
        open().add(part, "flaky", Outcome::Failed, 1.0).unwrap();
        open().add(part, "flaky", Outcome::Passed, 1.0).unwrap();
        open().add(part, "bare", Outcome::Skipped("no rpm".to_owned()), 0.0).unwrap();
        assert_eq!(open().totals().to_string(), "1 passed, 2 failed");
        assert!(!open().is_complete(part));
        open().complete(part).unwrap();
        assert!(open().is_complete(part));
        fs::remove_dir_all(&dir).unwrap();
    }

    #[test]
    fn results_hold_only_for_their_sources() {
        let (dir, [first, second]) = (scratch("held"), ["first", "second"].map(Part::Script));
        let open = |sources: &str| Record::open(dir.join("new/area.toml"), sources.to_owned()).unwrap();
        let mut record = open("1");
        record.begin(first, "a machine".to_owned());
        record.add(first, "good", Outcome::Passed, 1.0).unwrap();
        record.add(second, "bad", Outcome::Failed, 1.0).unwrap();
        assert_eq!(open("2").totals().to_string(), "0 passed, 0 failed");
        open("1").add_discarded(second, "starved".to_owned()).unwrap();
        open("1").discard(second).unwrap();
        assert_eq!(Vec::from_iter(open("1").discarded()), ["starved", "--restart after the failure of bad"]);
        assert_eq!(open("1").totals().to_string(), "1 passed, 0 failed");
        assert_eq!(open("1").results(first).runs, ["a machine".to_owned()].into());
        fs::remove_dir_all(&dir).unwrap();
    }

    #[test]
    fn only_a_change_to_an_input_voids_results() {
        let dir = scratch("sources");
        let after = |script: &str| {
            cmd::output(Command::new("sh").args(["-ec", script]).current_dir(&dir)).unwrap();
            hash_sources(&dir, &["other"]).unwrap()
        };
        let first = after("git init -q; mkdir docs other; touch a.rs b.rs");
        assert_eq!(after("git add a.rs; touch docs/a.svg README.md other/a.rs"), first);
        assert_eq!(after(&format!("mkdir -p {DIR}; touch {DIR}/lab.toml")), first);
        assert_ne!(after("echo 1 > a.rs"), first);
        assert_ne!(after("rm a.rs"), first);
        assert_eq!(after("touch a.rs"), first);
        assert_ne!(after("touch new.rs"), first);
        fs::remove_dir_all(&dir).unwrap();
    }
}
