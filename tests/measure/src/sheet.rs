//! A benchmark's result table. Rows are declared up front with their bounds, and filled in as they are measured.
//!
//! A row that is never filled counts as a missed bound.

pub(crate) use trimtab_stats::row::Bound;
use trimtab_stats::row::{Estimate, Row};

/// The rows of one part.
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
    pub(crate) fn fill(&mut self, name: &str, value: impl Into<Estimate>) {
        self.declared(name).set(value);
    }

    /// # Panics
    /// If no such row was declared.
    fn declared(&mut self, name: &str) -> &mut Row {
        let found = self.0.iter_mut().find(|row| row.name == name);
        found.unwrap_or_else(|| panic!("no row is called {name}"))
    }

    /// The rows with their current values.
    pub(crate) fn rows(self) -> Vec<Row> {
        self.0
    }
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
        let rows = sheet.rows();
        assert!(rows[0].passes() && !rows[1].passes());
        let row = serde_json::to_value(&rows[1]).unwrap();
        assert!(row["value"].is_null() && row["id"] == "x.b" && row["name"] == "b" && row["pass"] == false);
        assert_eq!(serde_json::to_value(&rows[0]).unwrap()["bound"], ">= 1");
    }
}
