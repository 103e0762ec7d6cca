//! The report as a self-contained HTML page.

use super::{MAX_CHANGES, MAX_GUESTS, Report, measured_gain};
use crate::text::{gain, local_time, or_absent};
use trimtab_client::records::{DecisionRecord, SpeedRecord};
use trimtab_stats::chart::{Axis, Bar, Chart, Group, Line, Mark, Panel, Plot, Tone};
use trimtab_stats::page::{Block, Page, Table};

/// Maximum number of guests in the chart; more lines would be hard to tell apart.
const LINES: usize = 6;
/// A line is broken where points are more than this many steps apart, because the guest was idle or absent.
const GAP: f64 = 3.0;

pub(super) fn page(report: &Report) -> Page {
    let mut blocks = vec![Block::Text(report.summary().join(" "))];
    if !report.speeds.is_empty() {
        blocks.push(Block::Chart(speeds(report)));
        let head = ["guest", "mean speed, %", "now, %", "changes kept", "bottleneck now"];
        let rows = report.lines().iter().take(MAX_GUESTS).map(|line| line.cells().into()).collect();
        blocks.push(Block::Table(Table { head: head.map(str::to_owned).into(), rows }));
    }
    let kept: Vec<_> = report.kept().into_iter().take(MAX_CHANGES).collect();
    if !kept.is_empty() {
        blocks.push(Block::Heading("What helped most".to_owned()));
        blocks.push(Block::Chart(changes(&kept)));
        let row = |d: &&DecisionRecord| {
            vec![
                format!("#{}", d.id),
                local_time(d.time),
                or_absent(measured_gain(d).map(gain)),
                d.why.clone(),
            ]
        };
        let head = ["change", "made", "brought", "why"].map(str::to_owned).into();
        blocks.push(Block::Table(Table { head, rows: kept.iter().map(row).collect() }));
    }
    if !report.notes.is_empty() {
        blocks.push(Block::Heading("Last notes".to_owned()));
        let notes = report.notes.iter().map(|note| format!("{}: {}", local_time(note.time), note.text));
        blocks.push(Block::List(notes.collect()));
    }
    Page { title: report.title(), blocks }
}

/// Charts the guests' speeds over the period and marks the most useful changes.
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
    let shown: Vec<&str> = report.lines().iter().take(LINES).map(|line| line.uuid).collect();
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
        title: format!("Speed of guests relative to running alone, and the changes that helped most{more}"),
        plot: Plot::Lines {
            x: Axis::time(format!("time since {}", local_time(report.since))),
            panels: vec![Panel { y: Axis::linear("speed, %"), lines }],
            marks: report.kept().into_iter().take(MAX_CHANGES).map(mark).collect(),
        },
    }
}

/// The mean speed of all guests before and after each change.
fn changes(kept: &[&DecisionRecord]) -> Chart {
    let bar = |value: Option<f64>| value.map(|value| Bar { value: value * 100.0, ci95: None });
    let group = |d: &&DecisionRecord| Group {
        name: format!("#{} for {}", d.id, d.guest_name),
        bars: vec![bar(d.before), bar(d.after)],
    };
    Chart {
        name: "changes".to_owned(),
        title: "Mean speed of all guests, by weight, before and after each change".to_owned(),
        plot: Plot::Bars {
            value: Axis::linear("speed, %"),
            series: ["before", "after"].map(str::to_owned).into(),
            groups: kept.iter().map(group).collect(),
        },
    }
}
