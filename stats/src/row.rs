//! A measured value beside its bound: what every benchmark prints, and `cargo xtask bench --json` writes.

use crate::text::significant;
use serde::ser::{Serialize, SerializeStruct, Serializer};
use std::fmt;

/// The condition that a value must meet.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Bound {
    /// This or more.
    AtLeast(f64),
    /// This or less.
    AtMost(f64),
    /// Any value will do.
    Reported,
}

impl Bound {
    /// Such as `<= 2`.
    fn text(self) -> Option<String> {
        match self {
            Self::AtLeast(least) => Some(format!(">= {least}")),
            Self::AtMost(most) => Some(format!("<= {most}")),
            Self::Reported => None,
        }
    }
}

/// One result. Its JSON has these fields and `pass`.
#[derive(Clone, Debug, PartialEq)]
pub struct Row {
    /// Its id in docs/figures.toml, if it is recorded there.
    pub id: Option<String>,
    /// What was measured.
    pub name: String,
    /// `None` if it could not be measured.
    pub value: Option<f64>,
    /// What the value must meet.
    pub bound: Bound,
    /// The unit of both, `1` for a ratio.
    pub unit: &'static str,
}

impl Row {
    /// A row without an id.
    pub fn new(
        name: impl Into<String>,
        value: impl Into<Option<f64>>,
        bound: Bound,
        unit: &'static str,
    ) -> Self {
        Self { id: None, name: name.into(), value: value.into(), bound, unit }
    }

    /// Gives it the id under which docs/figures.toml records it.
    #[must_use]
    pub fn figure(self, id: impl Into<String>) -> Self {
        Self { id: Some(id.into()), ..self }
    }

    /// Whether it has a finite value that meets its bound.
    pub fn passes(&self) -> bool {
        self.value.filter(|value| value.is_finite()).is_some_and(|value| match self.bound {
            Bound::AtLeast(least) => value >= least,
            Bound::AtMost(most) => value <= most,
            Bound::Reported => true,
        })
    }
}

impl fmt::Display for Row {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let value = self.value.map_or_else(|| "none".to_owned(), significant);
        let bound = self.bound.text().unwrap_or_else(|| "-".to_owned());
        let verdict = if self.passes() { "ok" } else { "MISSED" };
        write!(f, "{:<75} {value:>10} {:<6} {bound:>9}  {verdict}", self.name, self.unit)
    }
}

impl Serialize for Row {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut row = serializer.serialize_struct("Row", 6)?;
        row.serialize_field("id", &self.id)?;
        row.serialize_field("name", &self.name)?;
        row.serialize_field("value", &self.value)?;
        row.serialize_field("bound", &self.bound.text())?;
        row.serialize_field("unit", self.unit)?;
        row.serialize_field("pass", &self.passes())?;
        row.end()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_finite_value_within_its_bound_passes() {
        let passes = |value: Option<f64>, bound| Row::new("a", value, bound, "1").passes();
        assert!(passes(Some(1.6), Bound::AtLeast(1.6)) && !passes(Some(1.59), Bound::AtLeast(1.6)));
        assert!(passes(Some(2.0), Bound::AtMost(2.0)) && !passes(Some(2.01), Bound::AtMost(2.0)));
        assert!(!passes(Some(f64::INFINITY), Bound::AtLeast(2.0)) && !passes(None, Bound::Reported));
    }
}
