//! Result rows for comparing two programs: median, minimum and maximum of the per-pair ratios, and a bound. A ratio
//! above 1 always means that Trimtab is faster.

use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fmt;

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
pub(super) struct Row {
    id: Option<String>,
    name: String,
    /// Minimum, median and maximum ratio; absent when any pair lacks a figure.
    ratios: Option<[f64; 3]>,
    /// Medians of the figures themselves, of the original and of Trimtab.
    figures: Option<[f64; 2]>,
    bound: Option<f64>,
    /// Whether the median exists and meets the bound, if any.
    pass: bool,
    /// Why there are no ratios.
    why: Option<String>,
}

impl Row {
    /// From the samples of all pairs.
    pub(super) fn new(name: &str, better: Better, bound: Option<f64>, samples: &[Sample]) -> Row {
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
        let pass = ratios.is_some_and(|[_, median, _]| bound.is_none_or(|bound| median >= bound));
        Row { id: None, name: name.to_owned(), ratios, figures, bound, pass, why }
    }

    /// Gives it the id by which docs/figures.toml may record it.
    pub(super) fn figure(self, id: String) -> Row {
        Row { id: Some(id), ..self }
    }

    /// Prints the rows; gives them as JSON, and whether every bound is met.
    pub(super) fn table(rows: &[Row]) -> (Vec<Value>, bool) {
        println!("{}", Row::heading());
        rows.iter().for_each(|row| println!("{row}"));
        (rows.iter().map(Row::json).collect(), rows.iter().all(|row| row.pass))
    }

    /// The table's header.
    fn heading() -> String {
        format!(
            "{:<46}{:>12}{:>12}{:>9}{:>8}{:>8}{:>9}",
            "metric (ratio > 1: trimtab-bench is faster)",
            "original",
            "trimtab",
            "median",
            "min",
            "max",
            "bound"
        )
    }

    /// The row for `--json`.
    fn json(&self) -> Value {
        json!({
            "id": self.id,
            "name": format!("{} ratio", self.name),
            "value": self.ratios.map(|[_, median, _]| median),
            "bound": self.bound.map(|bound| format!(">= {bound:.3}")),
            "unit": "1",
            "pass": self.pass,
            "min": self.ratios.map(|[least, _, _]| least),
            "max": self.ratios.map(|[_, _, greatest]| greatest),
            "original": self.figures.map(|[original, _]| original),
            "trimtab": self.figures.map(|[_, trimtab]| trimtab),
            "why": self.why,
        })
    }
}

impl fmt::Display for Row {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let cell = |value: Option<f64>, digits: usize| {
            value.map_or_else(|| "none".to_owned(), |value| format!("{value:.digits$}"))
        };
        write!(
            f,
            "{:<46}{:>12}{:>12}{:>9}{:>8}{:>8}{:>9}  {}",
            self.name,
            cell(self.figures.map(|figures| figures[0]), 4),
            cell(self.figures.map(|figures| figures[1]), 4),
            cell(self.ratios.map(|ratios| ratios[1]), 3),
            cell(self.ratios.map(|ratios| ratios[0]), 3),
            cell(self.ratios.map(|ratios| ratios[2]), 3),
            self.bound.map_or_else(|| "-".to_owned(), |bound| format!(">= {bound:.2}")),
            if self.pass { "ok" } else { "MISSED" }
        )?;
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
        let row = Row::new("a", Better::More, Some(1.5), &samples(&[(1.0, 2.0), (10.0, 10.0), (4.0, 6.0)]));
        assert_eq!(row.ratios, Some([1.0, 1.5, 2.0]));
        assert!(row.pass);
        let row = Row::new("a", Better::Less, Some(1.0), &samples(&[(1.0, 2.0), (1.0, 2.0)]));
        assert_eq!(row.ratios, Some([0.5, 0.5, 0.5]));
        assert!(!row.pass);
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
        let row = Row::new("a", Better::More, None, &all);
        assert!(!row.pass);
        assert_eq!(row.json()["value"], Value::Null);
        assert_eq!(row.json()["why"], "trimtab: mpirun ep.A.x failed");
        let line = row.to_string();
        assert!(line.contains("none") && line.ends_with("MISSED (trimtab: mpirun ep.A.x failed)"), "{line}");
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
