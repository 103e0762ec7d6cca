//! The report as a self-contained HTML page.

use super::{MAX_CHANGES, MAX_GUESTS, Report};
use crate::gains::{COLUMNS, Gains, HEADING};
use crate::text::local_time;
use trimtab_client::records::{DecisionRecord, SpeedRecord};
use trimtab_stats::chart::{Axis, Chart, Line, Mark, Panel, Plot, Tone};
use trimtab_stats::page::{Block, Page, Table};
use trimtab_stats::sample::Ratio;

/// Maximum number of guests in the chart; more lines would be hard to tell apart.
const LINES: usize = 6;
/// A line is broken where points are more than this many steps apart, because the guest was idle or absent.
const GAP: f64 = 3.0;
/// The axis of the gains is logarithmic, so an interval that reaches no work at all is cut here.
const LEAST_FACTOR: f64 = 0.01;

pub(super) fn page(report: &Report) -> Page {
    let mut blocks = vec![Block::Text(report.summary().join(" "))];
    let gains = report.gains();
    if !gains.listed().is_empty() {
        blocks.extend(ratios(&gains).map(Block::Chart));
        let rows = gains.listed().iter().map(|line| line.cells().into()).collect();
        blocks.push(Block::Table(Table { head: COLUMNS.map(str::to_owned).into(), rows }));
        blocks.extend([gains.why_no_estimate(), gains.others()].into_iter().flatten().map(Block::Text));
    }
    if !report.speeds.is_empty() {
        blocks.push(Block::Chart(speeds(report)));
    }
    if !report.lines().is_empty() {
        let head = ["guest", "mean speed, %", "now, %", "changes kept", "bottleneck now"];
        let rows = report.lines().iter().take(MAX_GUESTS).map(|line| line.cells().into()).collect();
        blocks.push(Block::Table(Table { head: head.map(str::to_owned).into(), rows }));
    }
    let kept: Vec<_> = report.kept().into_iter().take(MAX_CHANGES).collect();
    if !kept.is_empty() {
        blocks.push(Block::Heading("Changes that are kept".to_owned()));
        let row = |d: &&DecisionRecord| vec![format!("#{}", d.id), local_time(d.time), d.why.clone()];
        let head = ["change", "made", "why"].map(str::to_owned).into();
        blocks.push(Block::Table(Table { head, rows: kept.iter().map(row).collect() }));
    }
    blocks.extend(report.omitted().map(Block::Text));
    if !report.notes.is_empty() {
        blocks.push(Block::Heading("Last notes".to_owned()));
        let notes = report.notes.iter().map(|note| format!("{}: {}", local_time(note.time), note.text));
        blocks.push(Block::List(notes.collect()));
    }
    Page { title: report.title(), blocks }
}

/// Charts the guests' speeds over the period and marks the kept changes.
fn speeds(report: &Report) -> Chart {
    let since = |time: i64| (time - report.since) as f64 / 1e3;
    let step = since(report.until) / f64::from(super::POINTS);
    let points = |of: &SpeedRecord| {
        let mut points: Vec<(f64, f64)> = Vec::new();
        for &(time, speed) in &of.speed {
            let at = since(time);
            if points.last().is_some_and(|last| at - last.0 > GAP * step) {
                points.push((at, f64::NAN));
            }
            points.push((at, speed * 100.0));
        }
        points
    };
    let shown: Vec<&str> = report
        .lines()
        .iter()
        .filter(|line| line.mean_speed.is_some())
        .take(LINES)
        .map(|line| line.uuid)
        .collect();
    let lines = report.speeds.iter().filter(|of| shown.contains(&of.guest.as_str()));
    let lines = lines.map(|of| Line { name: of.guest_name.clone(), points: points(of) }).collect();
    let mark = |d: &DecisionRecord| Mark {
        from: since(d.time),
        to: None,
        text: format!("#{}", d.id),
        tone: Tone::Good,
    };
    let more = if report.speeds.len() > LINES {
        format!(" ({LINES} of {} guests)", report.speeds.len())
    } else {
        String::new()
    };
    Chart {
        name: "speeds".to_owned(),
        title: format!("Speed of guests relative to running alone, and the changes that are kept{more}"),
        plot: Plot::Lines {
            x: Axis::time(format!("time since {}", local_time(report.since))),
            panels: vec![Panel { y: Axis::linear("speed, %"), lines }],
            marks: report.kept().into_iter().take(MAX_CHANGES).map(mark).collect(),
        },
    }
}

/// Each guest's work under Trimtab over that untouched, with its interval; `None` if no guest has an estimate.
fn ratios(gains: &Gains<'_>) -> Option<Chart> {
    let factor = |gain: f64| (1.0 + gain).max(LEAST_FACTOR);
    let rows = gains.listed().iter().filter_map(|line| {
        let ci95 = Some([line.gain.low, line.gain.high].map(factor));
        Some((line.guest.to_owned(), Ratio { value: factor(line.gain.estimate()?), ci95 }))
    });
    let rows: Vec<_> = rows.collect();
    (!rows.is_empty()).then(|| Chart {
        name: "gains".to_owned(),
        title: HEADING.to_owned(),
        plot: Plot::Ratios { value: "work, under Trimtab / untouched".to_owned(), rows },
    })
}
