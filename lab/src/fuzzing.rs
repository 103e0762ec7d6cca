//! Entry points for fuzzing: everything that parses input from outside.

use crate::remote::message;
use crate::spec::names;
use crate::spec::tables::Table;
use crate::tools::{self, RowBuilder};
use crate::validate::{self, Origin};
use std::path::Path;
use std::sync::LazyLock;

/// Parses an experiment file, and returns its errors.
pub fn experiment(text: &str) -> Vec<String> {
    let problems =
        validate::parse(Path::new("x.toml"), text.to_owned(), Origin::New).err().unwrap_or_default();
    problems.iter().map(ToString::to_string).collect()
}

/// Parses text as the output of every known tool, and with a pattern. Returns the number of rows.
pub fn records(text: &str) -> usize {
    static PATTERN: LazyLock<Option<Table>> = LazyLock::new(|| {
        let record = regex::Regex::new("([0-9.]+) ([a-z]*)").ok()?;
        Some(Table::Pattern(tools::Pattern::new(record, vec!["number".to_owned(), "word".to_owned()], None)))
    });
    let known = tools::TOOLS.iter().filter_map(|tool| Some(tools::find(tool.name)?.parser("")));
    let mut rows = 0;
    for mut parser in known.chain(PATTERN.as_ref().map(|table| table.parser(""))) {
        let mut row = RowBuilder::open();
        for line in text.lines() {
            parser.line(line, &mut row);
        }
        parser.end(&mut row);
        rows += std::iter::from_fn(|| row.take()).count();
    }
    rows
}

/// Whether a line is a message of an agent.
pub fn agent_says(line: &str) -> bool {
    message::parse(line).is_some()
}

/// How many nodes a pattern for names stands for.
pub fn nodes(pattern: &str) -> Option<usize> {
    names::expand(pattern).ok().map(|names| names.len())
}
