//! A result, as `cargo xtask bench` reads it.

use serde::Serialize;

/// A measured value and its bound.
#[derive(Debug, Serialize)]
pub struct Row {
    /// Its id in docs/figures.toml, if it is recorded there.
    pub id: Option<&'static str>,
    /// What was measured.
    pub name: String,
    /// `None` if that has failed.
    pub value: Option<f64>,
    /// The bound, such as `<= 5`.
    pub bound: String,
    /// The unit of both.
    pub unit: &'static str,
    /// Whether the value meets the bound.
    pub pass: bool,
}

impl Row {
    /// A row that passes if the value is at most `bound`.
    pub fn new(name: String, value: Option<f64>, bound: f64, unit: &'static str) -> Self {
        let pass = value.is_some_and(|value| value <= bound);
        Self { id: None, name, value, bound: format!("<= {bound}"), unit, pass }
    }

    pub(super) fn figure(self, id: &'static str) -> Self {
        Self { id: Some(id), ..self }
    }
}
