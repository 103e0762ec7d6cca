//! The tables of an experiment: output of known tools, and of others by the file's own patterns.

use super::Invalid;
use super::file::File;
use crate::tools::number::Decimal;
use crate::tools::{self, Parser, Pattern, Tool};
use indexmap::IndexMap;
use regex::Regex;
use std::sync::Arc;

/// Columns that every table has.
pub(crate) const COMMON: [&str; 5] = ["batch", "run", "node", "at_us", "t"];

/// How to parse the output for a table.
#[derive(Clone, PartialEq)]
pub(crate) enum Table {
    Known(&'static Tool),
    Pattern(Arc<Pattern>),
}

impl Table {
    /// The parser for the output of `command`.
    pub(crate) fn parser(&self, command: &str) -> Box<dyn Parser> {
        match self {
            Self::Known(tool) => tool.parser(command),
            Self::Pattern(pattern) => Box::new(pattern.clone()),
        }
    }

    /// Names of the columns; empty if the output defines them.
    pub(crate) fn columns(&self) -> Vec<String> {
        match self {
            Self::Known(tool) => tool.columns().map(|(name, _)| name.to_owned()).collect(),
            Self::Pattern(pattern) => pattern.columns.clone(),
        }
    }

    /// The decimal mark, if the file gives it.
    pub(crate) fn decimal(&self) -> Option<Decimal> {
        match self {
            Self::Known(_) => None,
            Self::Pattern(pattern) => pattern.decimal,
        }
    }

    /// The unit of a column, empty where it is not known; `None`: no such column.
    pub(crate) fn unit(&self, column: &str) -> Option<&'static str> {
        match self {
            Self::Known(tool) => tool.unit(column),
            Self::Pattern(pattern) => pattern.columns.iter().any(|name| name == column).then_some(""),
        }
    }

    /// What to add to the message when a column is empty.
    pub(crate) fn hint(&self) -> &'static str {
        match self {
            Self::Known(tool) => tool.hint(),
            Self::Pattern(..) => "",
        }
    }

    /// Version of the parser. Figures stored by an older one are computed again when they are read.
    pub(crate) fn version(&self) -> u32 {
        match self {
            Self::Known(tool) => tool.version,
            Self::Pattern(..) => 4,
        }
    }
}

/// The tables by name, and the errors in the others.
pub(crate) fn tables(file: &File) -> (IndexMap<String, Table>, Vec<Invalid>) {
    let (mut tables, mut refused) = (IndexMap::<String, Table>::new(), Vec::new());
    let runs = file.run.iter().enumerate().filter_map(|(index, run)| {
        let name = run.parse.as_deref().or(run.record.is_some().then_some("output"))?;
        let own = (&run.record, &run.columns, run.decimal);
        Some((["run".to_owned(), super::nth(index)], Some("parse"), name, own))
    });
    let profiles = file.profile.iter().map(|(name, profile)| {
        let own = (&profile.record, &profile.columns, profile.decimal);
        (["profile".to_owned(), name.clone()], None, name.as_str(), own)
    });
    for ([section, entry], named_by, name, (record, columns, decimal)) in runs.chain(profiles) {
        let key = if record.is_some() { Some("record") } else { named_by };
        let why = match table(name, record.as_deref(), columns, decimal) {
            Ok(table) if tables.get(name).is_some_and(|other| *other != table) => {
                format!("there is another pattern for {name}: name this one's table with `parse`").into()
            }
            Ok(table) => {
                tables.insert(name.to_owned(), table);
                continue;
            }
            Err(why) => why,
        };
        refused.push(key.map_or(why.clone(), |key| why.at(key)).at(&entry).at(&section));
    }
    (tables, refused)
}

fn table(
    name: &str,
    record: Option<&str>,
    columns: &[String],
    decimal: Option<Decimal>,
) -> Result<Table, Invalid> {
    let Some(record) = record else {
        if decimal.is_some() {
            return Err(format!("`decimal` goes with a `record` pattern; {name} is read without").into());
        }
        let names = || tools::TOOLS.each_ref().map(|tool| tool.name).join(", ");
        return tools::find(name).map(Table::Known).ok_or_else(|| {
            format!(
                "the output of {name} is not known: give a `record` pattern and `columns`, or one of {}",
                names()
            )
            .into()
        });
    };
    let record = Regex::new(record).map_err(|error| error.to_string())?;
    let groups = record.captures_len() - 1;
    if groups != columns.len() || groups == 0 {
        return Err(
            format!("the pattern has {groups} groups in (), `columns` has {} names", columns.len()).into()
        );
    }
    Ok(Table::Pattern(Pattern::new(record, columns.to_vec(), decimal)))
}
