//! The recorded results, as docs/figures.toml holds them.

use anyhow::{Context, Result, bail, ensure};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The file's only comment, since recording writes it anew.
const HEAD: &str = "\
# The recorded results. After a change here, `cargo xtask figures` writes reference/PERFORMANCE.md and the README's figures.
# `cargo xtask bench GROUP --record` updates the figures whose id a benchmark reports. xtask/src/figures/results.rs explains the keys.

";

#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Results {
    /// The page's opening, in Markdown.
    pub(super) text: String,
    #[serde(rename = "section")]
    pub(super) sections: Vec<Section>,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Section {
    pub(super) title: String,
    /// The method, in Markdown.
    pub(super) text: String,
    #[serde(rename = "figure")]
    pub(super) figures: Vec<Figure>,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Figure {
    /// Never changes: benchmarks report it, and other pages link to it.
    pub(super) id: String,
    pub(super) what: String,
    /// The guests' marks and the settings that it needed, or `none`.
    pub(super) settings: String,
    /// The median of all runs.
    pub(super) value: f64,
    /// Absent for a ratio or a count.
    pub(super) unit: Option<String>,
    /// The lowest and highest of the runs.
    pub(super) range: Option<[f64; 2]>,
    /// `<= 2` or `>= 0.9`; absent if the figure is only reported. The page shows neither this nor `missed`.
    pub(super) bound: Option<String>,
    /// Why the bound is missed, in one sentence. Present exactly if it is.
    pub(super) missed: Option<String>,
    pub(super) kind: Kind,
    pub(super) command: String,
    pub(super) hardware: String,
    /// YYYY-MM-DD.
    pub(super) date: String,
    /// Only developers need it, so the page leaves it out.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) internal: bool,
    /// The name of its bar, if the README's picture shows it.
    pub(super) bar: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Kind {
    /// The real programs, in real time.
    Live,
    /// Trimtab's code against a model of hosts or guests.
    Simulated,
}

impl Results {
    /// Reads and checks the file's text.
    pub(super) fn parse(text: &str) -> Result<Self> {
        let results: Self = toml::from_str(text)?;
        let mut ids = BTreeSet::new();
        for figure in results.figures() {
            ensure!(ids.insert(figure.id.clone()), "figure {} is there twice", figure.id);
            figure.check().with_context(|| format!("figure {}", figure.id))?;
        }
        Ok(results)
    }

    pub(super) fn to_toml(&self) -> Result<String> {
        Ok(format!("{HEAD}{}", toml::to_string(self)?))
    }

    pub(super) fn figures(&self) -> impl Iterator<Item = &Figure> {
        self.sections.iter().flat_map(|section| &section.figures)
    }

    pub(super) fn figure(&self, id: &str) -> Result<&Figure> {
        self.figures().find(|it| it.id == id).with_context(|| format!("there is no figure {id}"))
    }
}

impl Figure {
    fn check(&self) -> Result<()> {
        let is_plain = |c: char| c.is_ascii_alphanumeric() || ".-_".contains(c);
        ensure!(self.id.contains('.') && self.id.chars().all(is_plain), "an id looks like `gang.job`");
        ensure!(self.value.is_finite(), "the value is no number");
        match (self.is_missed()?, &self.missed) {
            (true, None) => bail!("the bound is missed: say why in `missed`"),
            (false, Some(_)) => bail!("no bound is missed: remove `missed`"),
            _ => Ok(()),
        }
    }

    /// Whether it has a bound and misses it.
    pub(super) fn is_missed(&self) -> Result<bool> {
        let Some(bound) = &self.bound else { return Ok(false) };
        match bound.split_once(' ').map(|(sign, limit)| (sign, limit.parse::<f64>())) {
            Some(("<=", Ok(most))) => Ok(self.value > most),
            Some((">=", Ok(least))) => Ok(self.value < least),
            _ => bail!("the bound is {bound:?}, not `<= NUMBER` or `>= NUMBER`"),
        }
    }

    /// The value as all pages show it.
    pub(super) fn shown(&self) -> String {
        let value = short(self.value);
        self.unit.as_ref().map_or_else(|| value.clone(), |unit| format!("{value} {unit}"))
    }
}

/// At most three significant digits, but all of those before the point.
pub(super) fn short(value: f64) -> String {
    let decimals = if value == 0.0 { 0.0 } else { (2.0 - value.abs().log10().floor()).max(0.0) };
    let scale = 10f64.powf(decimals);
    ((value * scale).round() / scale).to_string()
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub(in crate::figures) const FILE: &str = "text = 'Opening.'\n[[section]]\ntitle = 'Gain'\ntext = 'Method.'\n\
        [[section.figure]]\nid = 'a.b'\nwhat = 'in | out'\nvalue = 1.234\nunit = 's'\nbound = '<= 2'\nkind = 'live'\n\
        settings = 'none'\ncommand = 'run'\nhardware = 'A CPU'\ndate = '2026-01-01'\n";

    #[test]
    fn what_is_written_is_read_again() {
        let results = Results::parse(FILE).unwrap();
        assert_eq!(Results::parse(&results.to_toml().unwrap()).unwrap(), results);
    }

    #[test]
    fn a_mistake_names_its_figure_or_line() {
        let second = &FILE[FILE.find("[[section.figure]]").unwrap()..];
        for (text, expected) in [
            (FILE.replace("1.234", "2.1"), "figure a.b: the bound is missed"),
            (FILE.replace("<= 2", ">= 2"), "figure a.b: the bound is missed"),
            (format!("{FILE}missed = 'Why.'"), "figure a.b: no bound is missed"),
            (FILE.replace("<= 2", "< 2"), "figure a.b: the bound is \"< 2\""),
            (FILE.replace("1.234", "nan"), "figure a.b: the value is no number"),
            (FILE.replace("a.b", "a b"), "figure a b: an id"),
            (format!("{FILE}{second}"), "figure a.b is there twice"),
            (FILE.replace("unit", "units"), "line 9"),
        ] {
            let error = format!("{:#}", Results::parse(&text).unwrap_err());
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn values_have_three_digits() {
        assert_eq!(
            [0.0, 0.03649, 0.999, 2.164, 17.6, 1234.5].map(short),
            ["0", "0.0365", "0.999", "2.16", "17.6", "1235"]
        );
    }
}
