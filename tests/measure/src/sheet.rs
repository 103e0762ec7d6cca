//! A benchmark's result table. Rows are declared up front with their bounds, and filled in as they are measured.
//!
//! A row that is never filled counts as a missed bound.

use std::path::Path;
pub(crate) use trimtab_stats::row::Bound;
use trimtab_stats::row::Row;
use trimtab_tests::scenario::progress::Progress;
use trimtab_tests::scenario::{Result, ScenarioError, report};
use trimtab_tests::testbed::interrupt;

/// The rows of one step.
#[derive(Clone, Debug, Default)]
pub(crate) struct Sheet(Vec<Row>);

impl Sheet {
    /// Declares a row.
    #[must_use]
    pub(crate) fn with(mut self, name: impl Into<String>, bound: Bound, unit: &'static str) -> Self {
        self.0.push(Row::new(name, None, bound, unit));
        self
    }

    /// Gives a declared row the id under which docs/figures.toml records it.
    #[must_use]
    pub(crate) fn figure(mut self, id: &'static str, name: &str) -> Self {
        self.declared(name).id = Some(id.to_owned());
        self
    }

    /// Sets the value of a declared row; `None` means it could not be measured.
    pub(crate) fn fill(&mut self, name: &str, value: Option<f64>) {
        self.declared(name).value = value;
    }

    /// # Panics
    /// If no such row was declared.
    fn declared(&mut self, name: &str) -> &mut Row {
        let found = self.0.iter_mut().find(|row| row.name == name);
        found.unwrap_or_else(|| panic!("no row is called {name}"))
    }

    /// The rows with their current values.
    pub(crate) fn rows(&self) -> impl Iterator<Item = Row> {
        self.0.iter().cloned()
    }
}

/// Prints a sheet's rows and writes them as JSON. Returns whether all bounds are met.
pub(crate) fn finish(
    progress: &Progress,
    sheet: &Sheet,
    failed: Option<&ScenarioError>,
    json: Option<&Path>,
) -> Result<bool> {
    if let Some(why) = failed {
        interrupt::wait_if_interrupted();
        progress.say(&format!("  not all could be measured: {why}"));
    }
    let rows: Vec<Row> = sheet.rows().collect();
    rows.iter().for_each(|row| progress.say(&row.to_string()));
    if let Some(file) = json {
        let text = serde_json::to_string_pretty(&rows).map_err(|e| ScenarioError::Failed(e.to_string()))?;
        report::write(file, &(text + "\n"))?;
    }
    Ok(rows.iter().all(Row::passes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_promised_and_not_measured_is_a_row_that_missed() {
        let mut sheet = Sheet::default()
            .with("a", Bound::AtLeast(1.0), "1")
            .with("b", Bound::Reported, "s")
            .figure("x.b", "b");
        sheet.fill("a", Some(2.0));
        let rows: Vec<Row> = sheet.rows().collect();
        assert!(rows[0].passes() && !rows[1].passes());
        let row = serde_json::to_value(&rows[1]).unwrap();
        assert!(row["value"].is_null() && row["id"] == "x.b" && row["name"] == "b" && row["pass"] == false);
        assert_eq!(serde_json::to_value(&rows[0]).unwrap()["bound"], ">= 1");
    }
}
