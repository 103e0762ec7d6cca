//! Result rows for comparing two programs: median, minimum and maximum of the per-pair ratios, and a bound. A ratio
//! above 1 always means that Trimtab is faster.

use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fmt;
use trimtab_stats::row::{Bound, Row};

/// Tags JSON rows with the CPU and its instruction set.
pub(super) fn tag_with_cpu(cpu: &str, mut rows: Vec<Value>) -> Vec<Value> {
    for row in &mut rows {
        row["cpu"] = cpu.into();
    }
    rows
}

/// Which direction is better.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Better {
    /// A rate.
    More,
    /// A time.
    Less,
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

/// Runs both programs, in an order that alternates to cancel drift. Returns (original, trimtab).
pub(super) fn alternate<T>(pair: u32, original: impl FnOnce() -> T, trimtab: impl FnOnce() -> T) -> (T, T) {
    if pair.is_multiple_of(2) {
        let original = original();
        (original, trimtab())
    } else {
        let trimtab = trimtab();
        (original(), trimtab)
    }
}

/// One pair of runs.
#[derive(Clone, Debug)]
pub(super) struct Sample {
    /// The original's figure.
    pub(super) original: Figure,
    /// trimtab-bench's figure.
    pub(super) trimtab: Figure,
}

impl Sample {
    /// Picks the value `name` from both runs.
    pub(super) fn of(name: &str, original: &Figures, trimtab: &Figures) -> Sample {
        Sample { original: figure(original, name), trimtab: figure(trimtab, name) }
    }

    /// Both figures, or whose is missing and why.
    fn both(&self) -> Result<(f64, f64), String> {
        let original = self.original.as_ref().map_err(|why| format!("original: {why}"))?;
        let trimtab = self.trimtab.as_ref().map_err(|why| format!("trimtab: {why}"))?;
        Ok((*original, *trimtab))
    }
}

/// Reduces the pairs to each program's lower quartile, for times that vary more between runs than between programs.
pub(super) fn lower_quartiles(samples: &[Sample]) -> Vec<Sample> {
    let of = |figure: fn(&Sample) -> &Figure| -> Figure {
        let all: Result<Vec<f64>, String> = samples.iter().map(|sample| figure(sample).clone()).collect();
        let all = sorted(all?.into_iter());
        all.get(all.len() / 4).copied().ok_or_else(|| "no run".to_owned())
    };
    vec![Sample { original: of(|sample| &sample.original), trimtab: of(|sample| &sample.trimtab) }]
}

/// One metric over all pairs.
#[derive(Clone, Debug)]
pub(super) struct Comparison {
    /// Has the median ratio.
    row: Row,
    /// Minimum, median and maximum ratio; absent when any pair lacks a figure.
    ratios: Option<[f64; 3]>,
    /// Medians of the figures themselves, of the original and of Trimtab.
    figures: Option<[f64; 2]>,
    /// Why there are no ratios.
    why: Option<String>,
}

impl Comparison {
    /// From the samples of all pairs.
    pub(super) fn new(name: &str, better: Better, bound: Option<f64>, samples: &[Sample]) -> Comparison {
        let pairs: Result<Vec<(f64, f64)>, String> = samples.iter().map(Sample::both).collect();
        let why = pairs.as_ref().err().cloned();
        let pairs = pairs.ok().filter(|pairs| !pairs.is_empty());
        let ratio = |(original, trimtab): &(f64, f64)| match better {
            Better::More => trimtab / original,
            Better::Less => original / trimtab,
        };
        let ratios = pairs.as_ref().map(|pairs| {
            let all = sorted(pairs.iter().map(ratio));
            [all[0], median(&all), all[all.len() - 1]]
        });
        let figures = pairs.as_ref().map(|pairs| {
            [
                median(&sorted(pairs.iter().map(|pair| pair.0))),
                median(&sorted(pairs.iter().map(|pair| pair.1))),
            ]
        });
        let row = Row::new(
            name,
            ratios.map(|[_, median, _]| median),
            bound.map_or(Bound::Reported, Bound::AtLeast),
            "1",
        );
        Comparison { row, ratios, figures, why }
    }

    /// Gives it the id by which docs/figures.toml may record it.
    pub(super) fn figure(self, id: String) -> Comparison {
        Comparison { row: self.row.figure(id), ..self }
    }

    /// Prints the rows; gives them as JSON, and whether every bound is met.
    pub(super) fn table(rows: &[Comparison]) -> (Vec<Value>, bool) {
        println!("Medians of the ratios; above 1, trimtab-bench is faster");
        rows.iter().for_each(|row| println!("{row}"));
        (rows.iter().map(Comparison::json).collect(), rows.iter().all(|it| it.row.passes()))
    }

    /// The row for `--json`, and what it was made of.
    fn json(&self) -> Value {
        let mut row = json!(self.row);
        row["name"] = json!(format!("{} ratio", self.row.name));
        row["min"] = json!(self.ratios.map(|[least, _, _]| least));
        row["max"] = json!(self.ratios.map(|[_, _, greatest]| greatest));
        row["original"] = json!(self.figures.map(|[original, _]| original));
        row["trimtab"] = json!(self.figures.map(|[_, trimtab]| trimtab));
        row["why"] = json!(self.why);
        row
    }
}

impl fmt::Display for Comparison {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.row)?;
        if let (Some([least, _, greatest]), Some([original, trimtab])) = (self.ratios, self.figures) {
            write!(f, " ({least:.3} to {greatest:.3}; original {original:.4}, trimtab {trimtab:.4})")?;
        }
        match &self.why {
            Some(why) => write!(f, " ({why})"),
            None => Ok(()),
        }
    }
}

fn sorted(values: impl Iterator<Item = f64>) -> Vec<f64> {
    let mut all: Vec<f64> = values.collect();
    all.sort_by(f64::total_cmp);
    all
}

/// The median of a sorted, non-empty list.
fn median(all: &[f64]) -> f64 {
    let middle = all.len() / 2;
    if all.len() % 2 == 1 { all[middle] } else { f64::midpoint(all[middle - 1], all[middle]) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn samples(pairs: &[(f64, f64)]) -> Vec<Sample> {
        pairs
            .iter()
            .map(|(original, trimtab)| Sample { original: Ok(*original), trimtab: Ok(*trimtab) })
            .collect()
    }

    #[test]
    fn a_ratio_is_taken_within_its_pair() {
        let row =
            Comparison::new("a", Better::More, Some(1.5), &samples(&[(1.0, 2.0), (10.0, 10.0), (4.0, 6.0)]));
        assert_eq!(row.ratios, Some([1.0, 1.5, 2.0]));
        assert!(row.row.passes());
        let row = Comparison::new("a", Better::Less, Some(1.0), &samples(&[(1.0, 2.0), (1.0, 2.0)]));
        assert_eq!(row.ratios, Some([0.5, 0.5, 0.5]));
        assert!(!row.row.passes());
    }

    #[test]
    fn lower_quartiles_ignore_one_lucky_run_and_a_slow_majority() {
        let all = samples(&[(0.18, 0.5), (0.29, 0.5), (0.48, 0.28), (0.48, 0.5), (0.48, 0.3)]);
        assert_eq!(lower_quartiles(&all)[0].both(), Ok((0.29, 0.3)));
        assert!(lower_quartiles(&[]).iter().all(|sample| sample.both().is_err()));
    }

    #[test]
    fn a_missing_figure_fails_the_row_and_says_why() {
        let mut all = samples(&[(1.0, 2.0)]);
        let failed = outcome::<f64>(Err(anyhow::anyhow!("mpirun ep.A.x failed:\nlong\ntext")));
        all.push(Sample { original: Ok(1.0), trimtab: failed });
        let row = Comparison::new("a", Better::More, None, &all);
        assert!(!row.row.passes());
        assert_eq!(row.json()["value"], Value::Null);
        assert_eq!(row.json()["why"], "trimtab: mpirun ep.A.x failed");
        let line = row.to_string();
        assert!(
            line.contains("none")
                && line.contains("MISSED")
                && line.ends_with("(trimtab: mpirun ep.A.x failed)"),
            "{line}"
        );
    }

    #[test]
    fn the_first_of_a_pair_changes() {
        let order = |pair| {
            let ran = std::cell::RefCell::new(String::new());
            let run = |name: &str| {
                ran.borrow_mut().push_str(name);
                name.to_owned()
            };
            let both = alternate(pair, || run("a"), || run("b"));
            assert_eq!(both, ("a".to_owned(), "b".to_owned()));
            ran.into_inner()
        };
        assert_eq!((order(0), order(1)), ("ab".to_owned(), "ba".to_owned()));
    }

    #[test]
    fn one_figure_of_several() {
        let all = Ok(BTreeMap::from([("read".to_owned(), 3.0)]));
        let failed = Err("disk full".to_owned());
        assert_eq!(figure(&all, "read"), Ok(3.0));
        assert_eq!(figure(&all, "write"), Err("no valid figure".to_owned()));
        assert_eq!(Sample::of("read", &failed, &all).both(), Err("original: disk full".to_owned()));
    }
}
