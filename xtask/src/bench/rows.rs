//! The rows of benchmarks that compare two programs: the median of the pairs' ratios, with their range. The base is the original, and a
//! ratio above 1 always means that Trimtab is faster.

use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fmt;
use trimtab_stats::pairs::{Pair, Pairs};
use trimtab_stats::row::{Bound, Estimate, Row};
use trimtab_stats::sample::median;

/// Prints rows, and returns them as JSON.
pub(super) fn table(rows: &[Row]) -> Vec<Value> {
    rows.iter().for_each(|row| println!("{row}"));
    rows.iter().map(|row| json!(row)).collect()
}

/// Tags JSON rows with the CPU and its instruction set.
pub(super) fn tag_with_cpu(cpu: &str, mut rows: Vec<Value>) -> Vec<Value> {
    for row in &mut rows {
        row["cpu"] = cpu.into();
    }
    rows
}

/// A run's value, or a one-line reason why it has none.
pub(super) type Figure = Result<f64, String>;

/// A run's values by name, or a one-line reason why it has none.
pub(super) type Figures = Result<BTreeMap<String, f64>, String>;

/// Looks up one value.
pub(super) fn figure(of: &Figures, name: &str) -> Figure {
    match of {
        Ok(all) => all.get(name).copied().ok_or_else(|| "no valid figure".to_owned()),
        Err(why) => Err(why.clone()),
    }
}

/// The highest verified sample of a metric in trimtab-bench's JSON.
pub(super) fn best_lap(json: &str, metric: &str) -> anyhow::Result<f64> {
    let document: Value = serde_json::from_str(json)?;
    let rows = document["results"].as_array().into_iter().flatten();
    let rows = rows.filter(|row| row["metric"] == metric && row["verified"] == true);
    let samples = rows.flat_map(|row| row["samples"].as_array()).flatten().filter_map(Value::as_f64);
    samples.reduce(f64::max).ok_or_else(|| anyhow::anyhow!("not verified"))
}

/// Makes a failure non-fatal: prints the whole error and keeps its first line.
pub(super) fn outcome<T>(ran: anyhow::Result<T>) -> Result<T, String> {
    ran.map_err(|error| {
        let text = format!("{error:#}");
        println!("  {text}");
        text.lines().next().unwrap_or_default().trim_end_matches(':').to_owned()
    })
}

/// One metric over all pairs.
#[derive(Clone, Debug)]
pub(super) struct Comparison {
    row: Row,
    /// Each program's typical figure.
    figures: Option<Pair<f64>>,
    /// Whose figure is missing, and why. The row then has no value.
    why: Option<String>,
}

impl Comparison {
    /// Compares rates.
    pub(super) fn of_rates(name: &str, bound: Option<f64>, pairs: &Pairs<Figure>) -> Self {
        Self::new(name, bound, pairs, |rates| (rates.median_ratio(), rates.by_arm(median)))
    }

    /// Compares the programs' lower quartiles, for times that vary more between runs than between programs. That ratio has no range.
    pub(super) fn of_times(name: &str, bound: Option<f64>, pairs: &Pairs<Figure>) -> Self {
        Self::new(name, bound, pairs, |times| {
            let quartiles = times.by_arm(|times| {
                let mut times = times.to_vec();
                times.sort_by(f64::total_cmp);
                times.get(times.len() / 4).copied()
            });
            (quartiles.map(|times| times.base / times.changed).into(), quartiles)
        })
    }

    fn new(
        name: &str,
        bound: Option<f64>,
        pairs: &Pairs<Figure>,
        sum_up: impl Fn(Pairs<f64>) -> (Estimate, Option<Pair<f64>>),
    ) -> Self {
        let mut runs = pairs.0.iter().flat_map(|pair| [("original", &pair.base), ("trimtab", &pair.changed)]);
        let why = runs.find_map(|(whose, figure)| Some(format!("{whose}: {}", figure.as_ref().err()?)));
        let (ratio, figures) = sum_up(pairs.of(|figure| figure.clone().ok()).complete());
        Self { row: Row::new(name, ratio, bound.map_or(Bound::Reported, Bound::AtLeast), "1"), figures, why }
    }

    /// Gives it the id by which docs/figures.toml may record it.
    pub(super) fn figure(self, id: String) -> Self {
        Self { row: self.row.figure(id), ..self }
    }

    /// Prints the rows, and returns them as JSON.
    pub(super) fn table(rows: &[Self]) -> Vec<Value> {
        println!("Medians of the ratios; above 1, trimtab-bench is faster");
        rows.iter().for_each(|row| println!("{row}"));
        rows.iter().map(Self::json).collect()
    }

    /// The row for `--json`, and what it was made of.
    fn json(&self) -> Value {
        let mut row = json!(self.row);
        row["name"] = json!(format!("{} ratio", self.row.name));
        row["original"] = json!(self.figures.map(|figures| figures.base));
        row["trimtab"] = json!(self.figures.map(|figures| figures.changed));
        row["why"] = json!(self.why);
        row
    }
}

impl fmt::Display for Comparison {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.row)?;
        if let Some(Pair { base, changed }) = self.figures {
            write!(f, " (original {base:.4}, trimtab {changed:.4})")?;
        }
        self.why.iter().try_for_each(|why| write!(f, " ({why})"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pairs(figures: &[(f64, f64)]) -> Pairs<Figure> {
        figures.iter().map(|(base, changed)| Pair { base: Ok(*base), changed: Ok(*changed) }).collect()
    }

    #[test]
    fn rates_have_the_range_that_is_recorded() {
        let row =
            Comparison::of_rates("a", Some(1.5), &pairs(&[(1.0, 2.0), (10.0, 10.0), (4.0, 6.0)])).json();
        assert_eq!(["min", "value", "max", "original"].map(|key| &row[key]), [1.0, 1.5, 2.0, 4.0]);
        assert_eq!(row["pass"], true);
    }

    #[test]
    fn times_ignore_one_lucky_run_and_a_slow_majority_and_have_no_range() {
        let all = pairs(&[(0.18, 0.5), (0.29, 0.5), (0.48, 0.28), (0.48, 0.5), (0.48, 0.3)]);
        let row = Comparison::of_times("a", Some(1.0), &all).json();
        assert_eq!(row["value"], 0.29 / 0.3);
        assert!(row["min"].is_null() && row["max"].is_null() && row["pass"] == false, "{row}");
    }

    #[test]
    fn a_missing_figure_fails_the_row_and_says_why() {
        let mut all = pairs(&[(1.0, 2.0)]);
        let failed = outcome(Err(anyhow::anyhow!("mpirun ep.A.x failed:\nlong\ntext")));
        all.0.push(Pair { base: Ok(1.0), changed: failed });
        let row = Comparison::of_rates("a", None, &all);
        assert_eq!(row.json()["value"], Value::Null);
        assert_eq!(row.json()["why"], "trimtab: mpirun ep.A.x failed");
        assert!(row.to_string().ends_with("MISSED (trimtab: mpirun ep.A.x failed)"), "{row}");
    }

    #[test]
    fn one_figure_of_several() {
        let all = Ok(BTreeMap::from([("read".to_owned(), 3.0)]));
        assert_eq!(figure(&all, "read"), Ok(3.0));
        assert_eq!(figure(&all, "write"), Err("no valid figure".to_owned()));
        assert_eq!(figure(&Err("disk full".to_owned()), "read"), Err("disk full".to_owned()));
    }
}
