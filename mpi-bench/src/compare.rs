//! `compare A.json B.json`: reports differences in setup, then what got better or worse and by how much, as text, charts
//! or HTML.

mod differences;
mod judge;
mod page;
mod text;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use serde_json::Value;
use trimtab_stats::chart::{Chart, Plot};
use trimtab_stats::sample::Ratio;

use crate::charts;
use crate::document::Document;
use crate::error::{Error, Result};
use crate::keys::{Key, keyed, message_size};
use crate::registry;
use crate::result::Row;
use judge::{Compared, by_metric, judge};

/// Maximum number of bars in a chart.
const BARS: usize = 40;

/// One result file.
#[derive(Debug)]
pub struct Run {
    /// `meta.label`, else the file's name.
    pub label: String,
    document: Document,
}

/// Reads the files and gives each a unique label.
///
/// # Errors
/// A file that cannot be read or is not a result.
pub fn read(paths: &[PathBuf]) -> Result<Vec<Run>> {
    let mut runs: Vec<Run> = Vec::new();
    for path in paths {
        let document = Document::read(path)?;
        let stored = document.meta.get("label").and_then(Value::as_str).map(str::to_owned);
        let stem = || path.file_stem().map(|s| s.to_string_lossy().into_owned()).unwrap_or_default();
        let mut label = stored.unwrap_or_else(stem);
        if runs.iter().any(|r| r.label == label) {
            label = path.display().to_string();
        }
        runs.push(Run { label, document });
    }
    Ok(runs)
}

/// One run compared with the baseline.
struct Pair {
    label: String,
    /// Problems of the run and differences in setup.
    differences: Vec<String>,
    /// One entry per result row.
    rows: Vec<Compared>,
    /// One entry per metric, combining its rows.
    metrics: Vec<Compared>,
}

/// All runs compared with the baseline.
pub struct Comparison {
    baseline: String,
    /// Problems of the baseline run itself.
    problems: Vec<String>,
    pairs: Vec<Pair>,
    /// For `--svg`.
    pub charts: Vec<Chart>,
}

/// Compares every run with the baseline (a label; the first run by default).
///
/// # Errors
/// No run has the baseline's label, or there are fewer than two runs.
pub fn compare(runs: &[Run], baseline: Option<&str>) -> Result<Comparison> {
    let labels: Vec<&str> = runs.iter().map(|r| r.label.as_str()).collect();
    if runs.len() < 2 {
        return Err(Error::Usage("compare needs at least two result files".to_owned()));
    }
    let at = match baseline {
        None => 0,
        Some(label) => labels.iter().position(|l| *l == label).ok_or_else(|| {
            Error::Usage(format!("--baseline {label}: the files are called {}", labels.join(", ")))
        })?,
    };
    let base = &runs[at];
    let others = runs.iter().enumerate().filter(|(other, _)| *other != at);
    let pairs: Vec<Pair> = others.map(|(_, run)| pair(run, base)).collect();
    let mut charts: Vec<Chart> = pairs.iter().filter_map(|pair| gains(pair, &base.label)).collect();
    charts.extend(over_size(runs));
    Ok(Comparison {
        baseline: base.label.clone(),
        problems: differences::problems(&base.document),
        pairs,
        charts,
    })
}

fn pair(run: &Run, base: &Run) -> Pair {
    let (mine, theirs) = (keyed(&run.document.results), keyed(&base.document.results));
    let same_ranks = differences::same_ranks(&run.document, &base.document);
    let [of_run, of_base] =
        [&mine, &theirs].map(|rows| rows.iter().cloned().collect::<BTreeMap<Key, &Row>>());
    let mut seen = BTreeSet::new();
    let keys = mine.iter().chain(&theirs).map(|(key, _)| key).filter(|key| seen.insert(*key));
    // The best value so far is no sample, and has no interval to judge by.
    let keys = keys.filter(|key| key.metric != "pair_best");
    let rows: Vec<Compared> =
        keys.map(|key| judge(key, of_run.get(key).copied(), of_base.get(key).copied(), same_ranks)).collect();
    let mut differences = differences::problems(&run.document);
    differences.extend(differences::differences(&run.document, &base.document));
    Pair { label: run.label.clone(), differences, metrics: by_metric(&rows), rows }
}

/// A metric's display name, including kernel and variant.
fn name(compared_row: &Compared) -> String {
    let Key { name, variant, metric, which } = &compared_row.key;
    let variants = registry::find(name).map_or(1, |entry| entry.spec.variants.len());
    let variant = if variants > 1 { variant.name() } else { "" };
    [name, variant, metric, which].into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join(" ")
}

/// The largest change of each kernel and variant, in descending order. A kernel's metrics usually move together.
fn largest_changes<'a>(metrics: impl Iterator<Item = &'a Compared>) -> Vec<&'a Compared> {
    let effect =
        |compared_row: &Compared| compared_row.gain.map_or(f64::INFINITY, |gain| gain.value.ln().abs());
    let mut sorted: Vec<&Compared> = metrics.collect();
    sorted.sort_by(|a, b| effect(b).total_cmp(&effect(a)));
    let mut seen = BTreeSet::new();
    sorted.retain(|compared_row| seen.insert((&compared_row.key.name, compared_row.key.variant)));
    sorted
}

/// A chart of a run's gains over the baseline.
fn gains(pair: &Pair, baseline: &str) -> Option<Chart> {
    let with_gain = largest_changes(pair.metrics.iter().filter(|compared_row| compared_row.gain.is_some()))
        .into_iter()
        .take(BARS);
    let rows: Vec<(String, Ratio)> =
        with_gain.filter_map(|compared_row| Some((name(compared_row), compared_row.gain?))).collect();
    let plot = Plot::Ratios { value: "gain: more than 1 is better".to_owned(), rows };
    let named = matches!(&plot, Plot::Ratios { rows, .. } if !rows.is_empty());
    named.then(|| Chart {
        name: format!("gain-{}", charts::slug(&pair.label)),
        title: format!("{} against {baseline}, the largest difference of each kernel", pair.label),
        plot,
    })
}

/// One chart per kernel that sweeps message sizes, with one line per run.
fn over_size(runs: &[Run]) -> Vec<Chart> {
    let mut charts: Vec<Chart> = Vec::new();
    for run in runs {
        for (key, row) in keyed(&run.document.results) {
            let spec = registry::find(&key.name).map(|entry| entry.spec);
            let headline =
                spec.is_some_and(|s| s.headlines().iter().any(|(metric, _)| metric.name == key.metric));
            let Some((bytes, value)) = message_size(&key, row).zip(row.value).filter(|_| headline) else {
                continue;
            };
            if !charts.iter().any(|chart| chart.name == key.name) {
                let title = format!("{}, {} over message size", key.name, key.metric);
                charts.push(charts::sizes(&key.name, &title, &row.unit));
            }
            if let Some(chart) = charts.iter_mut().find(|chart| chart.name == key.name) {
                charts::add_point(chart, &run.label, bytes, value);
            }
        }
    }
    charts
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use serde_json::json;

    use super::{Run, compare};
    use crate::document::Document;
    use crate::keys::tests::row;

    fn run(label: &str, ranks: u32, samples: &[f64]) -> Run {
        let meta = BTreeMap::from([("world_size".to_owned(), json!(ranks))]);
        let results = vec![row("gflops", 8, samples)];
        Run {
            label: label.to_owned(),
            document: Document { meta, results, spreads: Vec::new(), acceptance: None },
        }
    }

    #[test]
    fn the_baseline_is_chosen_by_label() {
        let runs = [run("kvm-4", 2, &[0.9, 0.91]), run("host", 2, &[1.0, 1.01])];
        let comparison = compare(&runs, Some("host")).expect("two runs");
        let text = comparison.text(false);
        assert!(text.starts_with("kvm-4 against host") && text.contains("worse"), "{text}");
        assert_eq!(comparison.charts.len(), 1);
        assert!(compare(&runs, Some("nosuch")).is_err() && compare(&runs[..1], None).is_err());
    }

    #[test]
    fn what_makes_runs_unequal_comes_first_and_a_single_sample_has_a_remedy() {
        let text = |a, b| compare(&[a, b], None).expect("two runs").text(false);
        let ranks = text(run("a", 2, &[1.0, 1.01]), run("b", 4, &[2.0, 2.01]));
        assert!(ranks.lines().nth(1).is_some_and(|line| line.contains("ranks: 4, baseline 2")), "{ranks}");
        assert!(!ranks.contains("better"), "{ranks}");
        let one = text(run("a", 2, &[1.0]), run("b", 2, &[2.0]));
        assert!(one.contains("--repeat") && !one.contains("better"), "{one}");
    }
}
