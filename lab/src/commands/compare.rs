//! `compare`: the arms of a batch against the baseline, with ratio, interval and verdict.

use super::figures::{figures, precision_warning};
use crate::cli::OutputFormat;
use crate::compare::{Comparison, Verdict};
use crate::failure::Failure;
use crate::output::{cells, say};
use crate::spec::quantity::Percent;
use crate::{output, plan, samples, store};
use serde_json::{Value, json};
use std::path::Path;
use trimtab_stats::page::Table;

pub(super) fn compare(
    path: &Path,
    batch: Option<i64>,
    baseline: Option<&str>,
    fail_worse: Option<Percent>,
    format: OutputFormat,
) -> Result<(), Failure> {
    let store = store::open(path)?;
    let experiment = samples::batch(&store, batch)?;
    let id = experiment.id;
    let experiment = experiment.experiment()?;
    let arms = plan::arms(&experiment);
    let baseline = baseline.unwrap_or(plan::baseline(&experiment));
    if arms.len() < 2 || !arms.contains(&baseline) {
        let why = if arms.len() < 2 {
            "has only one arm".to_owned()
        } else {
            format!("has no arm {baseline}; it has {}", arms.join(", "))
        };
        return Err(Failure::usage(format!("batch {id} {why}")));
    }
    let samples = samples::samples(&store, id, &experiment)?;
    let rows = samples::comparisons(&store, id, &experiment, &samples, baseline)?;
    if format.json {
        let rows: Vec<Value> = rows.iter().map(object).collect();
        output::document(&json!({"baseline": baseline, "rows": rows}))?;
    } else {
        if !format.csv {
            say!("baseline: {baseline}");
        }
        let head =
            ["measure", "arm", "factors", "ratio", "from", "to", "pairs", "verdict"].map(str::to_owned);
        output::table(format, &head, rows.iter().map(|row| Ok(cells(row))))?;
    }
    let Some(Percent(tolerance)) = fail_worse else { return Ok(()) };
    if let Some(row) = rows.iter().find(|row| row.verdict == Verdict::NotAllRead) {
        return Err(Failure::incomplete(format!("{}: {}", subject(row), row.verdict.text())));
    }
    if let Some(arm) = arms.iter().find(|arm| samples.iter().all(|sample| sample.arm != **arm)) {
        return Err(Failure::incomplete(format!("{arm} has no figures")));
    }
    if let Some(row) = rows.iter().find(|row| row.pairs == 0) {
        return Err(Failure::incomplete(format!("{}: no pair of runs has figures", subject(row))));
    }
    let worse: Vec<String> = rows.iter().filter(|row| is_worse(row, 1.0 + tolerance)).map(subject).collect();
    if worse.is_empty() { Ok(()) } else { Err(Failure::incomplete(format!("worse: {}", worse.join(", ")))) }
}

/// Arm, measure and factors of a row, for messages.
fn subject(row: &Comparison) -> String {
    format!("{} in {} {}", row.arm, row.measure, samples::shown(&row.params)).trim_end().to_owned()
}

/// Whether an arm is significantly worse, by more than `limit`.
fn is_worse(row: &Comparison, limit: f64) -> bool {
    // No ratio means that the baseline is 0.
    let by = row.ratio.map_or(f64::INFINITY, |ratio| ratio.value.max(1.0 / ratio.value));
    row.verdict == Verdict::Worse && by > limit
}

fn object(row: &Comparison) -> Value {
    let mut object = json!({
        "measure": row.measure,
        "arm": row.arm,
        "ratio": row.ratio.map(|ratio| ratio.value),
        "ci95": row.ratio.and_then(|ratio| ratio.ci95),
        "pairs": row.pairs,
        "verdict": row.verdict.text(),
    });
    if !row.params.is_empty() {
        object["params"] = row.params.clone().into();
    }
    object
}

fn cells(row: &Comparison) -> Vec<Value> {
    let interval = row.ratio.and_then(|ratio| ratio.ci95);
    cells![
        row.measure,
        row.arm,
        samples::shown(&row.params),
        row.ratio.map(|ratio| ratio.value),
        interval.map(|[low, _]| low),
        interval.map(|[_, high]| high),
        row.pairs,
        row.verdict.text()
    ]
}

/// Printed at the end of a batch: the comparison if there are arms, else the figures.
pub(super) fn summary(path: &Path, batch: i64) -> Result<(), Failure> {
    let store = store::open(path)?;
    let experiment = samples::batch(&store, Some(batch))?.experiment()?;
    let samples = samples::samples(&store, batch, &experiment)?;
    let format = OutputFormat { json: false, csv: false };
    if experiment.file.overhead.is_some() {
        super::overhead::overhead(path, Some(batch), format)?;
    } else if plan::arms(&experiment).len() > 1 {
        compare(path, Some(batch), None, None, format)?;
    } else {
        let Table { head, rows } = figures(&experiment, &samples);
        output::table(
            format,
            &head,
            rows.into_iter().map(|row| Ok(row.into_iter().map(Value::from).collect())),
        )?;
    }
    if let Some(remark) = precision_warning(&experiment, &samples) {
        say!("{remark}");
    }
    let [show, plot] = ["show", "plot"].map(|name| store::command(path, name));
    say!("batch {batch} is in {}: `{show}`, `{plot}`", path.display());
    Ok(())
}
