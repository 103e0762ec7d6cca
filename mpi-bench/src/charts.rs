//! Chooses the charts for a run's result rows. trimtab-stats renders them.

use std::fs;
use std::path::Path;

use trimtab_stats::chart::{Axis, Bar, Chart, Group, Line, Panel, Plot};
use trimtab_stats::svg;

use crate::accept;
use crate::document::Document;
use crate::error::{Error, Result};
use crate::keys::{Key, keyed, message_size};
use crate::output;
use crate::registry;
use crate::result::Row;
use crate::spec::{Family, Spec, Variant};

/// All charts of a run: bars for scalar metrics, lines over message size, and kernel-specific charts.
#[must_use]
pub fn of_run(rows: &[Row]) -> Vec<Chart> {
    let rows: Vec<Row> = rows.iter().filter(|row| row.verified).cloned().collect();
    let kernel_charts = kernel_charts(&rows);
    let rest: Vec<Row> =
        rows.into_iter().filter(|row| !kernel_charts.iter().any(|(name, _)| *name == row.name)).collect();
    let keyed = keyed(&rest);
    let mut charts = bars(&keyed);
    charts.extend(over_size(&keyed));
    charts.extend(kernel_charts.into_iter().map(|(_, chart)| chart));
    charts
}

/// The charts of a result file: those of the verdict if it has one, otherwise [`of_run`].
#[must_use]
pub fn of_document(document: &Document) -> Vec<Chart> {
    if document.acceptance.is_some() { accept::charts(document) } else { of_run(&document.results) }
}

/// Writes the charts as SVG files, creating `directory` if needed.
///
/// # Errors
/// The directory or a file cannot be written.
pub fn write(charts: &[Chart], directory: &Path) -> Result<()> {
    fs::create_dir_all(directory).map_err(Error::io("make", directory))?;
    charts.iter().try_for_each(|chart| {
        output::write(&directory.join(format!("{}.svg", chart.name)), &svg::file(chart))
    })
}

fn spec(name: &str) -> Option<&'static Spec> {
    registry::find(name).map(|entry| entry.spec)
}

/// Makes text safe for a file name: `GF/s` becomes `gf-s`.
pub(crate) fn slug(text: &str) -> String {
    let plain = text.replace('%', "percent").to_lowercase();
    let parts = plain.split(|c: char| !c.is_ascii_alphanumeric()).filter(|part| !part.is_empty());
    parts.collect::<Vec<_>>().join("-")
}

/// Kernel-specific charts (noise, rank pairs, file size by record size), each with its kernel's name.
fn kernel_charts(rows: &[Row]) -> Vec<(String, Chart)> {
    let mut charts = Vec::new();
    for part in rows.chunk_by(|a, b| (&a.name, a.variant) == (&b.name, b.variant)) {
        let Some(entry) = registry::find(&part[0].name) else { continue };
        let only = rows.iter().all(|row| row.name != part[0].name || row.variant == part[0].variant);
        for mut chart in (entry.charts)(part) {
            if !only {
                let variant = part[0].variant.name();
                chart.name += &format!("-{variant}");
                chart.title += &format!(" ({variant})");
            }
            charts.push((part[0].name.clone(), chart));
        }
    }
    charts
}

/// File name and title of a metric's chart over message size.
fn size_chart_title(metric: &str) -> Option<(&'static str, &'static str)> {
    match metric {
        "latency" => Some(("latency", "Latency over message size")),
        "avg" => Some(("collectives", "Time of a collective over message size, mean of the ranks")),
        "pure" => {
            Some(("non-blocking", "Time of a non-blocking collective over message size, mean of the ranks"))
        }
        "bandwidth" => Some(("bandwidth", "Bandwidth over message size")),
        _ => None,
    }
}

/// One chart per metric, with one line per kernel.
fn over_size(keyed: &[(Key, &Row)]) -> Vec<Chart> {
    let mut charts: Vec<Chart> = Vec::new();
    for (key, row) in keyed {
        let Some((name, title)) = size_chart_title(&key.metric) else { continue };
        let Some((bytes, value)) = message_size(key, row).zip(row.value) else { continue };
        if !charts.iter().any(|chart| chart.name == name) {
            charts.push(sizes(name, title, &row.unit));
        }
        if let Some(chart) = charts.iter_mut().find(|chart| chart.name == name) {
            add_point(chart, &key.name, bytes, value);
        }
    }
    for chart in &mut charts {
        // A single line has no legend.
        if let Plot::Lines { panels, .. } = &chart.plot
            && let [line] = &panels[0].lines[..]
        {
            chart.title = format!("{}: {}", line.name, chart.title);
        }
    }
    charts
}

/// An empty chart with message size on the x axis.
pub(crate) fn sizes(name: &str, title: &str, unit: &str) -> Chart {
    let panel = Panel { y: Axis::log(unit), lines: Vec::new() };
    let plot = Plot::Lines { x: Axis::bytes("message size"), panels: vec![panel], marks: Vec::new() };
    Chart { name: name.to_owned(), title: title.to_owned(), plot }
}

/// Adds a point to the named line, creating the line if needed.
pub(crate) fn add_point(chart: &mut Chart, line: &str, bytes: u64, value: f64) {
    let Plot::Lines { panels, .. } = &mut chart.plot else { return };
    let lines = &mut panels[0].lines;
    if !lines.iter().any(|there| there.name == line) {
        lines.push(Line { name: line.to_owned(), points: Vec::new() });
    }
    if let Some(line) = lines.iter_mut().find(|there| there.name == line) {
        line.points.push((bytes as f64, value));
    }
}

/// One bar chart per family and unit, with a group per metric and a bar per variant. Omits times that duplicate a rate.
fn bars(keyed: &[(Key, &Row)]) -> Vec<Chart> {
    let mut units: Vec<(Family, &str)> = Vec::new();
    let mut bars: Vec<(usize, String, Variant, Bar)> = Vec::new();
    for (key, row) in keyed {
        let Some(spec) = spec(&key.name) else { continue };
        // Skip rows that a line chart shows, and per-rank statistics of a metric that is already shown.
        let elsewhere = message_size(key, row).is_some() || key.which.starts_with("of=");
        let twice = row.unit == "s" && spec.metrics.iter().any(|m| m.unit != "s");
        let Some(value) = row.value.filter(|_| !elsewhere && !twice) else { continue };
        let unit = (spec.family, row.unit.as_str());
        let at = units.iter().position(|there| *there == unit).unwrap_or_else(|| {
            units.push(unit);
            units.len() - 1
        });
        let metrics = spec.metrics.iter().filter(|m| m.unit == row.unit).count();
        let metric = if metrics > 1 { key.metric.as_str() } else { "" };
        let name = [&key.name, metric, &key.which].join(" ");
        // With few samples the interval can extend below 0, which no metric can.
        let ci95 = row.ci95.map(|[low, high]| [low.max(0.0), high]);
        bars.push((at, name.trim_end().to_owned(), key.variant, Bar { value, ci95 }));
    }
    let chart = |(at, (family, unit)): (usize, &(Family, &str))| {
        let mut groups: Vec<Group> = Vec::new();
        for (_, name, variant, bar) in bars.iter().filter(|bar| bar.0 == at) {
            if !groups.iter().any(|group| group.name == *name) {
                groups.push(Group { name: name.clone(), bars: vec![None; Variant::ALL.len()] });
            }
            let place = Variant::ALL.iter().position(|there| there == variant);
            if let Some((group, place)) = groups.iter_mut().find(|group| group.name == *name).zip(place) {
                group.bars[place] = Some(*bar);
            }
        }
        Chart {
            name: slug(&format!("{family:?} {unit}")),
            title: format!("{}, {unit}", family.title()),
            plot: Plot::Bars {
                value: Axis::linear(*unit),
                series: Variant::ALL.iter().map(|variant| variant.name().to_owned()).collect(),
                groups,
            },
        }
    };
    units.iter().enumerate().map(chart).collect()
}
