//! `plot`: charts as SVG files, or the numbers in them.

use super::wizard;
use crate::cli::{OutputFormat, PlotArgs};
use crate::failure::Failure;
use crate::output::{cells, say};
use crate::pictures::PlotData;
use crate::spec::file::{Patterns, Plot};
use crate::{output, samples, store, validate};
use serde_json::Value;
use std::path::Path;
use trimtab_stats::chart::{self, Chart};
use trimtab_stats::svg;

pub(super) fn plot(path: &Path, arguments: &PlotArgs) -> Result<(), Failure> {
    let store = store::open(path)?;
    let batch = samples::batch(&store, arguments.batch)?;
    let experiment = batch.experiment()?;
    let samples = samples::samples(&store, batch.id, &experiment)?;
    let drawn = PlotData { store: &store, batch: batch.id, experiment: &experiment, samples };
    let mut plots = match &arguments.x {
        None if arguments.asks() => wizard::ask(&experiment, batch.id, drawn.default_plots())?,
        None => drawn.default_plots(),
        Some(x) => {
            let y = Patterns(arguments.y.clone());
            let plot = Plot { x: x.clone(), y, line: arguments.line.clone(), title: None };
            validate::picture(&experiment, &plot).map_err(|invalid| Failure::usage(invalid.to_string()))?;
            vec![plot]
        }
    };
    if let Some(run) = arguments.run {
        plots.retain(|plot| plot.x == "time");
        if plots.is_empty() {
            return Err(Failure::usage(format!("run {run} alone is only shown over time: --x time --y ...")));
        }
    }
    let mut charts = Vec::new();
    for plot in &plots {
        charts.extend(drawn.charts(plot, arguments.run)?);
    }
    let mut names: Vec<String> = Vec::new();
    for chart in &mut charts {
        // Measures may have any characters in their names, and two charts may have the same name.
        let name = chart.name.replace('/', "-");
        let before = names.iter().filter(|other| **other == name).count();
        chart.name = if before == 0 { name.clone() } else { format!("{name}-{}", before + 1) };
        names.push(name);
    }
    if arguments.format.json || arguments.format.csv {
        return numbers(&charts, arguments.format);
    }
    for chart in &charts {
        let file = arguments.output.join(format!("{}.svg", chart.name));
        std::fs::write(&file, svg::file(chart)).map_err(Failure::at(&file))?;
        say!("{}", file.display());
    }
    Ok(())
}

/// Every point of every chart.
fn numbers(charts: &[Chart], format: OutputFormat) -> Result<(), Failure> {
    let mut rows: Vec<Vec<Value>> = Vec::new();
    for chart in charts {
        match &chart.plot {
            chart::Plot::Lines { panels, .. } => {
                for panel in panels {
                    for line in &panel.lines {
                        rows.extend(
                            line.points
                                .iter()
                                .filter(|(_, y)| y.is_finite())
                                .map(|(x, y)| cells![chart.name, panel.y.title, line.name, x, y]),
                        );
                    }
                }
            }
            chart::Plot::Bars { value, series, groups } => {
                for group in groups {
                    rows.extend(series.iter().zip(&group.bars).map(|(series, bar)| {
                        cells![chart.name, value.title, series, group.name, bar.map(|bar| bar.value)]
                    }));
                }
            }
            _ => {}
        }
    }
    let head = ["chart", "y", "line", "x", "value"].map(str::to_owned);
    output::table(format, &head, rows.into_iter().map(Ok))
}
