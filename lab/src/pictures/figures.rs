//! Charts of measures over a factor or over the arms: lines if the factor is a number or a size, else bars.

use super::PlotData;
use crate::output::plain;
use crate::spec::file::Plot;
use crate::{measure, plan, units};
use serde_json::Value;
use trimtab_stats::chart::{self, Axis, Bar, Chart, Group, Line, Panel};
use trimtab_stats::sample;

pub(super) fn charts(data: &PlotData<'_>, plot: &Plot) -> Vec<Chart> {
    let xs = values(data, &plot.x);
    let lines = plot.line.as_ref().map_or_else(|| vec![Value::Null], |line| values(data, line));
    let title = |measures: &str| {
        let over = if plot.x == "arm" { String::new() } else { format!(" over {}", plot.x) };
        plot.title.clone().unwrap_or_else(|| format!("{}: {measures}{over}", data.experiment.name))
    };
    let name = |of: &str| format!("{}-{}-over-{}", data.experiment.name, of, plot.x);
    let numbers: Option<Vec<(f64, bool)>> = xs.iter().map(number).collect();
    if let Some(numbers) = numbers.filter(|numbers| numbers.len() > 1) {
        let is_size = numbers.iter().any(|(_, is_size)| *is_size);
        let x = if is_size { Axis::bytes(&plot.x) } else { Axis::linear(&plot.x) };
        let point = |measure: &str, line: &Value, x: usize| {
            let bar = bar(data, measure, [(&plot.x, &xs[x]), (plot.line.as_ref().unwrap_or(&plot.x), line)]);
            (numbers[x].0, bar.map_or(f64::NAN, |bar| bar.value))
        };
        let line = |measure: &str, line: &Value| Line {
            name: plain(line),
            points: (0..xs.len()).map(|x| point(measure, line, x)).collect(),
        };
        let panel = |measure: &String| Panel {
            y: Axis::linear(axis(data, measure)),
            lines: lines.iter().map(|value| line(measure, value)).collect(),
        };
        let panels = plot.y.0.iter().map(panel).collect();
        let lines = chart::Plot::Lines { x, panels, marks: Vec::new() };
        return vec![Chart { name: name("figures"), title: title(&plot.y.0.join(", ")), plot: lines }];
    }
    let measures = &plot.y.0;
    let units: Vec<String> = measures.iter().map(|measure| unit(data, measure)).collect();
    if plot.line.is_none() && measures.len() > 1 && units.iter().all(|unit| *unit == units[0]) {
        let bars = |x: &Value| {
            let of = |measure: &String| bar(data, measure, [(&plot.x, x), (&plot.x, &Value::Null)]);
            Group { name: plain(x), bars: measures.iter().map(of).collect() }
        };
        let groups = xs.iter().map(bars).collect();
        let value = Axis::linear(units[0].as_str());
        let bars = chart::Plot::Bars { value, series: measures.clone(), groups };
        return vec![Chart { name: name("figures"), title: title(&measures.join(", ")), plot: bars }];
    }
    let chart = |measure: &String| {
        let bars = |x: &Value| {
            let of = |line: &Value| {
                bar(data, measure, [(&plot.x, x), (plot.line.as_ref().unwrap_or(&plot.x), line)])
            };
            Group { name: plain(x), bars: lines.iter().map(of).collect() }
        };
        let groups = xs.iter().map(bars).collect();
        let plot = chart::Plot::Bars {
            value: Axis::linear(axis(data, measure)),
            series: lines.iter().map(plain).collect(),
            groups,
        };
        Chart { name: name(measure), title: title(measure), plot }
    };
    plot.y.0.iter().map(chart).collect()
}

/// Mean and interval of the runs with these values. Null matches all.
fn bar(data: &PlotData<'_>, measure: &str, wanted: [(&String, &Value); 2]) -> Option<Bar> {
    let is_wanted = |sample: &&crate::compare::Sample| {
        wanted.iter().all(|(name, value)| {
            let has = if *name == "arm" {
                Some(&Value::from(sample.arm.as_str())) == Some(value)
            } else {
                sample.params.get(*name) == Some(value)
            };
            value.is_null() || has
        })
    };
    let samples = data.samples.iter().filter(is_wanted);
    let values: Vec<f64> = samples.filter_map(|sample| sample.values.get(measure).copied()).collect();
    let summary = sample::summary(&values)?;
    Some(Bar { value: summary.mean, ci95: summary.ci95() })
}

/// The values of a factor, or the arms.
fn values(data: &PlotData<'_>, name: &str) -> Vec<Value> {
    if name == "arm" {
        return plan::arms(data.experiment).into_iter().map(Value::from).collect();
    }
    data.experiment.file.factors.get(name).cloned().unwrap_or_default()
}

fn unit(data: &PlotData<'_>, name: &str) -> String {
    let measures = measure::measures(data.experiment);
    measures.get(name).map(|measure| measure::unit(data.experiment, measure)).unwrap_or_default()
}

/// `write, MiB/s`.
fn axis(data: &PlotData<'_>, name: &str) -> String {
    let unit = unit(data, name);
    if unit.is_empty() { name.to_owned() } else { format!("{name}, {unit}") }
}

/// A number, and whether it is a size in bytes: `16m`, `4KiB`.
fn number(value: &Value) -> Option<(f64, bool)> {
    match value {
        Value::Number(number) => Some((number.as_f64()?, false)),
        Value::String(text) => Some((units::bytes(text)?, true)),
        _ => None,
    }
}
