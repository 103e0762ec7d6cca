//! Errors in TOML files, with line, column and key.

use serde::de::DeserializeOwned;
use std::collections::HashMap;
use std::fmt;
use std::ops::Range;
use std::path::{Path, PathBuf};
use toml::Spanned;
use toml::de::{DeTable, DeValue};

/// An error in a file, printed as `FILE:LINE:COLUMN: KEY: what`, the form that editors understand.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct FileError {
    /// Path of the file.
    pub file: PathBuf,
    /// Line and column, both from 1; columns count characters. `None` if the error concerns the whole file.
    pub place: Option<(usize, usize)>,
    /// Such as `store.max_size_mib`, or `guest[3].cpu` in the third `[[guest]]`. `None` for a syntax error.
    pub key: Option<String>,
    /// What is wrong.
    pub what: String,
}

impl FileError {
    /// An error that concerns the whole file.
    pub fn file(file: &Path, what: impl Into<String>) -> Self {
        Self { file: file.to_owned(), place: None, key: None, what: what.into() }
    }

    /// An error at a byte offset of `text`, named after the key found there.
    pub fn at_offset(file: &Path, text: &str, offset: usize, what: &str) -> Self {
        let what = what.split_whitespace().collect::<Vec<_>>().join(" ");
        Self { file: file.to_owned(), place: Some(place(text, offset)), key: key_at(text, offset), what }
    }

    /// An error at a key, or at its closest parent if the file does not set it.
    pub fn at_key(file: &Path, text: &str, key: &str, what: String) -> Self {
        Places::of(text).error(file, key, what)
    }
}

/// Line and column of each key of a file, so that many errors need only one reading of it.
#[derive(Debug)]
pub struct Places(HashMap<String, (usize, usize)>);

impl Places {
    /// Empty if the syntax is invalid.
    pub fn of(text: &str) -> Self {
        let mut entries = entries(text);
        entries.sort_by_key(|entry| entry.name.start);
        let (mut places, mut offset, mut at) = (HashMap::new(), 0, (1, 1));
        for Entry { key, name, .. } in entries {
            let (line, column) = place(&text[offset..], name.start - offset);
            at = if line == 1 { (at.0, at.1 + column - 1) } else { (at.0 + line - 1, column) };
            offset = name.start;
            places.entry(key).or_insert(at);
        }
        Self(places)
    }

    /// Where a dotted key is set, if it is.
    pub fn get(&self, key: &str) -> Option<(usize, usize)> {
        self.0.get(key).copied()
    }

    /// As [`FileError::at_key`].
    pub fn error(&self, file: &Path, key: &str, what: String) -> FileError {
        let parents = key.rmatch_indices(['.', '[']).map(|(end, _)| &key[..end]);
        let place = std::iter::once(key).chain(parents).find_map(|key| self.get(key));
        FileError { file: file.to_owned(), place, key: (!key.is_empty()).then(|| key.to_owned()), what }
    }
}

impl fmt::Display for FileError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.file.display())?;
        if let Some((line, column)) = self.place {
            write!(f, ":{line}:{column}")?;
        }
        if let Some(key) = &self.key {
            write!(f, ": {key}")?;
        }
        write!(f, ": {}", without_rust_types(&self.what))
    }
}

impl std::error::Error for FileError {}

/// Deserializes `text`; `file` is only used in the error.
pub fn parse<T: DeserializeOwned>(file: &Path, text: &str) -> Result<T, FileError> {
    toml::from_str(text).map_err(|error| {
        FileError::at_offset(file, text, error.span().map_or(0, |span| span.start), error.message())
    })
}

/// Replaces the Rust types in serde's messages with plain words.
fn without_rust_types(text: &str) -> String {
    const TYPES: [(&str, &str); 9] = [
        ("f64", "a number"),
        ("u8", "a whole number"),
        ("u16", "a whole number"),
        ("u32", "a whole number"),
        ("u64", "a whole number"),
        ("usize", "a whole number"),
        ("a sequence", "a list"),
        ("a map", "a section"),
        ("a boolean", "true or false"),
    ];
    let Some((found, expected)) = text.split_once(", expected ") else { return text.to_owned() };
    let named = TYPES.iter().find(|(name, _)| *name == expected).map(|(_, plain)| *plain);
    let section = || expected.starts_with("struct ").then_some("a section");
    format!("{found}, expected {}", named.or_else(section).unwrap_or(expected))
}

/// Line and column, both from 1, of a byte offset. An offset past the end means the end.
fn place(text: &str, offset: usize) -> (usize, usize) {
    let before = &text[..text.floor_char_boundary(offset)];
    (before.matches('\n').count() + 1, before.chars().rev().take_while(|&c| c != '\n').count() + 1)
}

/// The bytes of `text` that hold the name of a dotted key.
pub fn span_of(text: &str, key: &str) -> Option<Range<usize>> {
    entries(text).into_iter().find(|entry| entry.key == key).map(|entry| entry.name)
}

/// The innermost key whose name or value contains the offset.
fn key_at(text: &str, offset: usize) -> Option<String> {
    let contains = |entry: &Entry| entry.name.contains(&offset) || entry.value.contains(&offset);
    entries(text).into_iter().find(contains).map(|entry| entry.key)
}

struct Entry {
    key: String,
    name: Range<usize>,
    value: Range<usize>,
}

/// All keys of a file, children before their parents. Empty if the syntax is invalid.
fn entries(text: &str) -> Vec<Entry> {
    let mut all = Vec::new();
    if let Ok(root) = DeTable::parse(text) {
        for (name, value) in root.get_ref().iter() {
            collect(name.get_ref().to_string(), name.span(), value, &mut all);
        }
    }
    all
}

fn collect(key: String, name: Range<usize>, value: &Spanned<DeValue<'_>>, all: &mut Vec<Entry>) {
    match value.get_ref() {
        DeValue::Table(table) => {
            for (name, value) in table.iter() {
                collect(format!("{key}.{}", name.get_ref()), name.span(), value, all);
            }
        }
        DeValue::Array(array) => {
            for (index, value) in array.iter().enumerate().filter(|(_, value)| value.get_ref().is_table()) {
                collect(format!("{key}[{}]", index + 1), value.span(), value, all);
            }
        }
        _ => {}
    }
    all.push(Entry { key, name, value: value.span() });
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "# é\n[store]\nmax_size_mib = 5\n[policy.trial]\nafter_ms = \"x\"\nunknown = 1\n";

    #[test]
    fn keys_are_found_by_name_and_by_place() {
        let at = TEXT.find("max_size").unwrap();
        assert_eq!(span_of(TEXT, "store.max_size_mib").map(|span| span.start), Some(at));
        assert_eq!(place(TEXT, at), (3, 1));
        assert_eq!(key_at(TEXT, at + 15), Some("store.max_size_mib".to_owned()));
        assert_eq!(key_at(TEXT, TEXT.find("\"x\"").unwrap()), Some("policy.trial.after_ms".to_owned()));
        assert_eq!(key_at(TEXT, TEXT.find("unknown").unwrap()), Some("policy.trial.unknown".to_owned()));
        assert_eq!(span_of("[rule.\"a.b\"]\nwhen = 1\n", "rule.a.b.when").map(|span| span.start), Some(13));
        assert_eq!(span_of(TEXT, "store.nothing"), None);
        assert_eq!(span_of(TEXT, "store.max_size_mib.deeper"), None);
    }

    #[test]
    fn columns_count_characters() {
        assert_eq!(place(TEXT, 4), (1, 4));
        assert_eq!(place(TEXT, 10_000), (7, 1));
        assert_eq!(place("", 3), (1, 1));
    }

    const ARRAYS: &str =
        "name = \"x\"\n[[run]]\ncommand = \"é\"\n[[run]]\nonn = 1\n[measure]\na = { metric = \"b\" }\n";

    #[test]
    fn keys_have_lines() {
        let at = |key: &str| FileError::at_key(Path::new("f"), ARRAYS, key, "what".into()).to_string();
        assert_eq!(at("run[2].onn"), "f:5:1: run[2].onn: what");
        assert_eq!(at("measure.a.metric"), "f:7:7: measure.a.metric: what");
        assert_eq!(at("measure.a.absent"), "f:7:1: measure.a.absent: what");
    }

    #[test]
    fn each_key_has_the_place_of_its_name() {
        for text in [TEXT, ARRAYS, "a = { 'é' = 1, b = { 'ü' = 2, c = 3 } }\r\n  d.e = 4"] {
            let places = Places::of(text);
            assert!(places.0.len() > 4);
            for Entry { key, name, .. } in entries(text) {
                assert_eq!(places.get(&key), Some(place(text, name.start)), "{key}");
            }
        }
    }

    #[test]
    fn lines_have_keys() {
        let at = |what: &str| {
            FileError::at_offset(Path::new("f"), ARRAYS, ARRAYS.find(what).unwrap(), "what").to_string()
        };
        assert_eq!(at("onn"), "f:5:1: run[2].onn: what");
        assert_eq!(at("\"b\""), "f:7:16: measure.a.metric: what");
    }
}
