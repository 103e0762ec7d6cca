//! Lines over a common x axis, in panels, with marks.

use maud::{Html, html};

use super::axis::AxisMap;
use super::paint::{LINE_HEIGHT, Part, WIDTH, dashes, ellipsize, legend, placeholder, px, stroke, width};
use crate::chart::{Axis, Line, Mark, Panel, Scale, Tone};

const LEFT: f64 = 56.0;
const RIGHT: f64 = WIDTH - 24.0;

pub(super) fn draw(x: &Axis, panels: &[Panel], marks: &[Mark]) -> Part {
    let points = panels.iter().flat_map(|p| &p.lines).flat_map(|l| &l.points);
    let ends = marks.iter().flat_map(|m| [Some(m.from), m.to]).flatten();
    let Some(map) = AxisMap::new(x.scale, points.map(|p| p.0).chain(ends), (LEFT, RIGHT)) else {
        return placeholder();
    };
    let mut names: Vec<&str> = Vec::new();
    for line in panels.iter().flat_map(|p| &p.lines) {
        if !names.contains(&line.name.as_str()) {
            names.push(&line.name);
        }
    }
    let high = if panels.len() > 1 { 170.0 } else { 320.0 };
    let numbered: Vec<(usize, &str)> = names.iter().copied().enumerate().collect();
    let mut parts = vec![legend(&numbered, WIDTH - 24.0), labels(&map, marks)];
    parts.extend(panels.iter().map(|p| panel(p, &map, high, marks, &names)));
    parts.push(x_axis(&map, &x.title));
    Part::stack(parts)
}

/// Draws the ticks and the title of the x axis.
pub(super) fn x_axis(map: &AxisMap, title: &str) -> Part {
    let drawn = html! {
        @for tick in map.horizontal_ticks() { text.middle x=(px(tick.at)) y="14" { (tick.text) } }
        text.middle x=(px(f64::midpoint(LEFT, RIGHT))) y="34" { (title) }
    };
    Part { height: 42.0, drawn }
}

/// Draws the labels of the marks, on as many lines as needed to avoid overlaps.
fn labels(map: &AxisMap, marks: &[Mark]) -> Part {
    let mut ends: Vec<f64> = Vec::new();
    let mut placed = Vec::new();
    for mark in marks {
        let Some(at) = map.at(mark.from) else { continue };
        let text = ellipsize(&mark.text, RIGHT - LEFT);
        let from = at.min(RIGHT - width(&text));
        let line = ends.iter().position(|&end| end + 8.0 <= from).unwrap_or(ends.len());
        if line == ends.len() {
            ends.push(0.0);
        }
        ends[line] = from + width(&text);
        placed.push((from, line, text));
    }
    let height = ends.len() as f64 * LINE_HEIGHT;
    // Fill the lowest line first, to keep most labels close to the panel.
    let drawn = html! {
        @for (x, line, text) in placed {
            text x=(px(x)) y=(px(height - line as f64 * LINE_HEIGHT - 5.0)) { (text) }
        }
    };
    Part { height, drawn }
}

fn panel(panel: &Panel, x: &AxisMap, high: f64, marks: &[Mark], names: &[&str]) -> Part {
    let (top, bottom) = (LINE_HEIGHT + 6.0, LINE_HEIGHT + 6.0 + high);
    let values = panel.lines.iter().flat_map(|l| l.points.iter().map(|p| p.1));
    // A linear axis must include 0, because readers compare heights.
    let zero = matches!(panel.y.scale, Scale::Linear | Scale::Time).then_some(0.0);
    let Some(y) = AxisMap::new(panel.y.scale, values.chain(zero), (bottom, top)) else {
        return Part { height: 0.0, drawn: Html::default() };
    };
    let number = |line: &Line| names.iter().position(|n| *n == line.name).unwrap_or(0);
    let drawn = html! {
        text x="0" y="13" { (panel.y.title) }
        @for tick in y.vertical_ticks() {
            path.rule style="stroke-width:1" d=(format!("M{LEFT} {}H{RIGHT}", px(tick.at))) {}
            text.end x=(px(LEFT - 8.0)) y=(px(tick.at + 4.5)) { (tick.text) }
        }
        @for mark in marks { (draw_mark(mark, x, top, bottom)) }
        path.base style="stroke-width:1" d=(format!("M{LEFT} {}H{RIGHT}", px(bottom))) {}
        @for line in &panel.lines {
            path class=(stroke(number(line))) stroke-dasharray=[dashes(number(line))] d=(path_data(line, x, &y)) {}
        }
    };
    Part { height: bottom + 6.0, drawn }
}

/// The SVG path of a line. A point that an axis cannot show leaves a gap; an isolated point becomes a short dash.
fn path_data(line: &Line, x: &AxisMap, y: &AxisMap) -> String {
    let places: Vec<_> = line.points.iter().map(|(at, value)| x.at(*at).zip(y.at(*value))).collect();
    let pieces = places.split(Option::is_none).filter(|piece| !piece.is_empty());
    let piece = |piece: &[Option<(f64, f64)>]| {
        let points: Vec<String> =
            piece.iter().flatten().map(|(x, y)| format!("{} {}", px(*x), px(*y))).collect();
        let alone = if points.len() == 1 { "h4" } else { "" };
        format!("M{}{alone}", points.join("L"))
    };
    pieces.map(piece).collect()
}

fn draw_mark(mark: &Mark, x: &AxisMap, top: f64, bottom: f64) -> Html {
    let name = match mark.tone {
        Tone::Plain => "plain",
        Tone::Good => "good",
        Tone::Bad => "bad",
    };
    let (from, to) = (x.at(mark.from), mark.to.and_then(|to| x.at(to)));
    html! {
        @if let (Some(from), Some(to)) = (from, to) {
            rect class=(format!("band {name}")) x=(px(from)) y=(px(top)) width=(px(to - from)) height=(px(bottom - top)) {}
        }
        @if let Some(from) = from {
            path class=(format!("{name}-line")) style="stroke-width:1" d=(format!("M{} {}V{}", px(from), px(top - 6.0), px(bottom))) {}
        }
    }
}
