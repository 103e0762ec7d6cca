//! Reads `tests/released/`, and puts today's state into the form of its lists.

use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::process::Command;
use trimtab_tests::trimtab::program;

/// The path of a file in `tests/released/`.
pub(crate) fn path(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("released").join(name)
}

/// Path and content of a file in `tests/released/`.
pub(crate) fn released(name: &str) -> (PathBuf, String) {
    let file = path(name);
    let text = std::fs::read_to_string(&file).unwrap();
    (file, text)
}

/// Name and content of the daemon's golden files with this extension.
pub(crate) fn golden(extension: &str) -> Vec<(String, String)> {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("../daemon/tests/golden");
    let files = std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    let named = files.filter(|file| file.extension().is_some_and(|it| it == extension));
    named
        .map(|file| {
            let name = file.file_stem().unwrap().to_string_lossy().into_owned();
            (name, std::fs::read_to_string(file).unwrap())
        })
        .collect()
}

/// Asserts that `today` contains every line of the released list.
pub(crate) fn compare(list: &str, today: &BTreeSet<String>) {
    let text = released(list).1;
    let gone: Vec<&str> = text.lines().filter(|line| !today.contains(*line)).collect();
    assert!(gone.is_empty(), "{list}: others rely on it, and it is gone:\n{}", gone.join("\n"));
}

/// Collects the JSON types found at each path, e.g. `[].changes[].knob`. A null adds the path but no type.
fn fields(value: &Value, place: &str, found: &mut BTreeMap<String, BTreeSet<&'static str>>) {
    let kind = match value {
        Value::Object(all) => {
            return all.iter().for_each(|(key, it)| fields(it, &format!("{place}.{key}"), found));
        }
        Value::Array(all) => return all.iter().for_each(|it| fields(it, &format!("{place}[]"), found)),
        Value::Null => None,
        Value::Bool(_) => Some("bool"),
        Value::Number(_) => Some("number"),
        Value::String(_) => Some("string"),
    };
    found.entry(place.to_owned()).or_default().extend(kind);
}

/// One line for each field of the named JSON documents, in the format of the lists.
pub(crate) fn field_lines(documents: impl IntoIterator<Item = (impl Display, String)>) -> BTreeSet<String> {
    let mut lines = BTreeSet::new();
    for (name, text) in documents {
        let mut found = BTreeMap::new();
        fields(&parsed(text), "", &mut found);
        for (place, kinds) in found {
            let kinds: Vec<&str> = if kinds.is_empty() { vec!["null"] } else { kinds.into_iter().collect() };
            lines.insert(format!("{name} {place} {}", kinds.join("/")));
        }
    }
    lines
}

/// Runs a command line in `dir`, which also comes first in PATH. Returns its standard output, or else its standard error.
pub(crate) fn run(dir: &Path, line: &str) -> String {
    let mut words = line.split(' ');
    let mut command = Command::new(program(words.next().unwrap()).unwrap());
    command.args(words).current_dir(dir);
    command.envs(["TMPDIR", "TRIMTAB_LAB_LOCK_DIR", "XDG_CACHE_HOME"].map(|name| (name, dir)));
    command.env("PATH", format!("{}:{}", dir.display(), std::env::var("PATH").unwrap()));
    let output = command.output().unwrap();
    String::from_utf8(if output.stdout.is_empty() { output.stderr } else { output.stdout }).unwrap()
}

/// Asserts that `new` has everything that `old` has, with the same values. `place` names it in the message.
pub(crate) fn assert_kept(place: &str, old: &Value, new: &Value) {
    match (old, new) {
        (Value::Object(old), Value::Object(_)) => {
            old.iter().for_each(|(key, old)| assert_kept(&format!("{place}.{key}"), old, &new[key]));
        }
        (Value::Array(old), Value::Array(new)) if old.len() == new.len() => {
            old.iter().zip(new).for_each(|(old, new)| assert_kept(&format!("{place}[]"), old, new));
        }
        _ => assert_eq!(new, old, "{place}"),
    }
}

/// Parses JSON.
pub(crate) fn parsed(text: impl AsRef<[u8]>) -> Value {
    let text = String::from_utf8_lossy(text.as_ref());
    serde_json::from_str(&text).unwrap_or_else(|error| panic!("{error}: {text}"))
}

/// Makes the SQLite file `to` from a released dump.
pub(crate) fn restore_dump(name: &str, to: &Path) {
    let database = rusqlite::Connection::open(to).unwrap();
    // A dump has its tables in the order of their names.
    database.execute_batch(&format!("PRAGMA foreign_keys = off; {}", released(name).1)).unwrap();
}
