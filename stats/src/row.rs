//! A measured value beside its bound: what every benchmark prints, and `cargo xtask bench --json` writes.

use crate::sample::{Ratio, median};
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

/// A value, and what is known of its scatter.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Estimate {
    /// `None` if it could not be measured.
    pub value: Option<f64>,
    /// The 95 % interval, if the value is a mean.
    pub ci95: Option<[f64; 2]>,
    /// The least and the greatest, if the value is the median of several.
    pub range: Option<[f64; 2]>,
}

impl Estimate {
    /// A ratio with its interval.
    pub fn ratio(ratio: Option<Ratio>) -> Self {
        Self { value: ratio.map(|ratio| ratio.value), ci95: ratio.and_then(|ratio| ratio.ci95), range: None }
    }

    /// The median of values with their range. A single value has no range.
    pub fn median(values: &[f64]) -> Self {
        let end = |further: fn(f64, f64) -> f64| values.iter().copied().reduce(further);
        let range = end(f64::min).zip(end(f64::max)).filter(|_| values.len() > 1);
        Self { value: median(values), ci95: None, range: range.map(<[f64; 2]>::from) }
    }
}

impl From<Option<f64>> for Estimate {
    fn from(value: Option<f64>) -> Self {
        Self { value, ..Self::default() }
    }
}

impl From<f64> for Estimate {
    fn from(value: f64) -> Self {
        Some(value).into()
    }
}

/// One result. Its JSON has these fields and `pass`, with the range as `min` and `max`.
#[derive(Clone, Debug, PartialEq)]
pub struct Row {
    /// Its id in docs/figures.toml, if it is recorded there.
    pub id: Option<String>,
    /// What was measured.
    pub name: String,
    /// `None` if it could not be measured.
    pub value: Option<f64>,
    /// See [`Estimate::ci95`].
    pub ci95: Option<[f64; 2]>,
    /// See [`Estimate::range`].
    pub range: Option<[f64; 2]>,
    /// What the value must meet.
    pub bound: Bound,
    /// The unit of both, `1` for a ratio.
    pub unit: &'static str,
}

impl Row {
    /// A row without an id.
    pub fn new(
        name: impl Into<String>,
        value: impl Into<Estimate>,
        bound: Bound,
        unit: &'static str,
    ) -> Self {
        let Estimate { value, ci95, range } = value.into();
        Self { id: None, name: name.into(), value, ci95, range, bound, unit }
    }

    /// Replaces its value.
    pub fn set(&mut self, value: impl Into<Estimate>) {
        Estimate { value: self.value, ci95: self.ci95, range: self.range } = value.into();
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
        write!(f, "{:<75} {value:>10} {:<6} {bound:>9}  {verdict}", self.name, self.unit)?;
        self.ci95.iter().try_for_each(|[low, high]| write!(f, " (95 %: {low:.3} to {high:.3})"))?;
        self.range.iter().try_for_each(|[least, most]| write!(f, " ({least:.3} to {most:.3})"))
    }
}

impl Serialize for Row {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut row = serializer.serialize_struct("Row", 9)?;
        row.serialize_field("id", &self.id)?;
        row.serialize_field("name", &self.name)?;
        row.serialize_field("value", &self.value)?;
        row.serialize_field("bound", &self.bound.text())?;
        row.serialize_field("unit", self.unit)?;
        row.serialize_field("pass", &self.passes())?;
        row.serialize_field("ci95", &self.ci95)?;
        row.serialize_field("min", &self.range.map(|[least, _]| least))?;
        row.serialize_field("max", &self.range.map(|[_, most]| most))?;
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

    #[test]
    fn a_row_shows_the_scatter_that_is_known() {
        let line = |value: Estimate| Row::new("a", value, Bound::Reported, "1").to_string();
        assert!(line(Estimate::median(&[3.0, 1.0, 2.0])).ends_with("ok (1.000 to 3.000)"));
        assert!(line(Estimate::median(&[3.0])).ends_with("ok"));
        let ratio = Ratio { value: 2.0, ci95: Some([1.0, 4.0]) };
        assert!(line(Estimate::ratio(Some(ratio))).ends_with("ok (95 %: 1.000 to 4.000)"));
    }
}
