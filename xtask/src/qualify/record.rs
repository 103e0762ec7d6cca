//! The results of an area with one state of its sources, in target/qualify/AREA-HASH.json.

use super::areas::{Area, Part};
use crate::suite::report::{Outcome, Totals};
use crate::{cmd, workspace};
use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{fs, io};

/// What is known of one part.
#[derive(Default, Deserialize, Serialize)]
struct Results {
    /// No test is left to run.
    is_complete: bool,
    /// Each test's outcome and seconds.
    tests: BTreeMap<String, (Outcome, f64)>,
}

/// An area's results. Every change is written at once.
pub(super) struct Record {
    pub(super) file: PathBuf,
    parts: BTreeMap<String, Results>,
}

/// The directory of all records.
pub(super) fn dir() -> PathBuf {
    workspace::target_dir().join("qualify")
}

/// The file for the area's present sources.
pub(super) fn file(area: Area) -> Result<PathBuf> {
    Ok(dir().join(format!("{area}-{:016x}.json", hash_sources(&workspace::root(), &area.independent_of())?)))
}

/// Hashes the files as they are in the work tree, so that committing them changes nothing.
fn hash_sources(root: &Path, without: &[&str]) -> Result<u64> {
    let mut git = Command::new("git");
    git.current_dir(root).args(["ls-files", "-z", "--cached", "--others", "--exclude-standard", "--"]);
    let listed =
        cmd::output(git.args(["docs", "*.md"].iter().chain(without).map(|path| format!(":!{path}"))))?;
    let mut names = Vec::from_iter(listed.split_terminator('\0').filter(|name| root.join(name).is_file()));
    names.sort_unstable();
    let mut hasher = DefaultHasher::new();
    for name in names {
        (name, fs::read(root.join(name)).with_context(|| format!("cannot read {name}"))?).hash(&mut hasher);
    }
    Ok(hasher.finish())
}

impl Record {
    /// A record without results, which replaces that in `file`.
    pub(super) fn create(file: PathBuf) -> Result<Self> {
        let record = Self { file, parts: BTreeMap::new() };
        record.save().map(|()| record)
    }

    /// Reads a record. Without the file, it has no results.
    pub(super) fn open(file: PathBuf) -> Result<Self> {
        let parts = match fs::read(&file) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(BTreeMap::new()),
            read => read.and_then(|json| Ok(serde_json::from_slice(&json)?)),
        };
        Ok(Self { parts: parts.with_context(|| format!("cannot read {}", file.display()))?, file })
    }

    fn save(&self) -> Result<()> {
        let partial = self.file.with_extension("partial");
        fs::write(&partial, serde_json::to_vec(&self.parts)?)
            .and_then(|()| fs::rename(&partial, &self.file))
            .with_context(|| format!("cannot write {}", self.file.display()))
    }

    /// Records how a test has ended. Nothing replaces a failure.
    pub(super) fn add(&mut self, part: Part, test: &str, outcome: Outcome, seconds: f64) -> Result<()> {
        let tests = &mut self.parts.entry(part.name().to_owned()).or_default().tests;
        if !matches!(tests.get(test), Some((Outcome::Failed, _))) {
            tests.insert(test.to_owned(), (outcome, seconds));
        }
        self.save()
    }

    /// Records that all tests of the part have ended.
    pub(super) fn complete(&mut self, part: Part) -> Result<()> {
        self.parts.entry(part.name().to_owned()).or_default().is_complete = true;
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
        let open = || Record::open(dir.join("area.json")).unwrap();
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
    fn only_a_change_to_an_input_voids_results() {
        let dir = scratch("sources");
        let after = |script: &str| {
            cmd::output(Command::new("sh").args(["-ec", script]).current_dir(&dir)).unwrap();
            hash_sources(&dir, &["other"]).unwrap()
        };
        let first = after("git init -q; mkdir docs other; touch a.rs b.rs");
        assert_eq!(after("git add a.rs; touch docs/a.svg README.md other/a.rs"), first);
        assert_ne!(after("echo 1 > a.rs"), first);
        assert_ne!(after("rm a.rs"), first);
        assert_eq!(after("touch a.rs"), first);
        assert_ne!(after("touch new.rs"), first);
        fs::remove_dir_all(&dir).unwrap();
    }
}
