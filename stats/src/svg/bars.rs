//! Bar charts, ratio charts and histograms.

use maud::{Html, html};

use super::axis::AxisMap;
use super::lines::x_axis;
use super::paint::{LINE_HEIGHT, Part, SERIES, WIDTH, ellipsize, legend, placeholder, px, width};
use crate::chart::{Axis, Bar, Bin, Group, Scale};
use crate::sample::Ratio;
use crate::text::{change, short};

/// Longer labels are truncated; in pixels.
const MAX_LABEL_WIDTH: f64 = 300.0;
/// Pixels reserved for the value printed after a bar.
const VALUE_WIDTH: f64 = 64.0;
const BAR_HEIGHT: f64 = 14.0;

/// One bar. Only the first bar of a group has a name.
struct Row {
    name: String,
    bar: Bar,
    class: String,
    figure: String,
    /// Starts a new group, and gets a gap above it.
    gap: f64,
}

pub(super) fn from_zero(value: &Axis, series: &[String], groups: &[Group]) -> Part {
    let mut rows: Vec<Row> = Vec::new();
    for group in groups {
        let there = group.bars.iter().enumerate().filter_map(|(at, bar)| Some((at, (*bar)?)));
        rows.extend(there.enumerate().map(|(place, (at, bar))| Row {
            name: if place == 0 { group.name.clone() } else { String::new() },
            bar,
            class: format!("s{}", at % SERIES),
            figure: short(bar.value),
            gap: match (place, group.bars.iter().flatten().count()) {
                (0, 2..) => 9.0,
                (0, _) => 4.0,
                _ => 2.0,
            },
        }));
    }
    let drawn = |at: usize| groups.iter().any(|group| group.bars.get(at).is_some_and(Option::is_some));
    let names = series.iter().enumerate().filter(|(at, _)| drawn(*at));
    let names: Vec<(usize, &str)> = names.map(|(at, name)| (at, name.as_str())).collect();
    Part::stack(vec![legend(&names, WIDTH), rows_from(&rows, value, 0.0)])
}

pub(super) fn around_one(value: &str, rows: &[(String, Ratio)]) -> Part {
    let effect = |ratio: &Ratio| ratio.value.ln().abs();
    let mut sorted: Vec<&(String, Ratio)> = rows.iter().collect();
    sorted.sort_by(|a, b| effect(&b.1).total_cmp(&effect(&a.1)));
    let row = |(name, ratio): &(String, Ratio)| Row {
        name: name.clone(),
        bar: Bar { value: ratio.value, ci95: ratio.ci95 },
        class: match ratio.ci95 {
            Some([low, _]) if low > 1.0 => "good",
            Some([_, high]) if high < 1.0 => "bad",
            _ => "plain",
        }
        .to_owned(),
        figure: change(ratio.value),
        gap: 4.0,
    };
    let rows: Vec<Row> = sorted.into_iter().map(row).collect();
    rows_from(&rows, &Axis::log(value), 1.0)
}

/// Horizontal bars that begin at `origin`.
fn rows_from(rows: &[Row], value: &Axis, origin: f64) -> Part {
    let left = rows.iter().map(|row| width(&row.name)).fold(0.0, f64::max).min(MAX_LABEL_WIDTH) + 12.0;
    let reach = rows.iter().flat_map(|row| row.bar.ci95.into_iter().flatten().chain([row.bar.value]));
    // Bars that can point either way need room for their value on both sides.
    let from = left + if origin > 0.0 { VALUE_WIDTH } else { 0.0 };
    let Some(map) = AxisMap::new(value.scale, reach.chain([origin]), (from, WIDTH - VALUE_WIDTH)) else {
        return placeholder();
    };
    let Some(start) = map.at(origin).filter(|_| !rows.is_empty()) else { return placeholder() };
    let mut bottom = 0.0;
    let drawn: Vec<Html> = rows
        .iter()
        .map(|row| {
            let top = bottom + row.gap;
            bottom = top + BAR_HEIGHT;
            draw_row(row, &map, start, left, top)
        })
        .collect();
    let height = bottom + 6.0;
    let part = html! {
        @for tick in map.horizontal_ticks() {
            path.rule style="stroke-width:1" d=(format!("M{} 0V{}", px(tick.at), px(height))) {}
        }
        @for row in drawn { (row) }
        path.base style="stroke-width:1" d=(format!("M{} 0V{}", px(start), px(height))) {}
    };
    Part::stack(vec![Part { height, drawn: part }, x_axis(&map, &value.title)])
}

fn draw_row(row: &Row, map: &AxisMap, start: f64, left: f64, top: f64) -> Html {
    let line = top + BAR_HEIGHT - 2.5;
    let end = map.at(row.bar.value).unwrap_or(start);
    let whisker = row.bar.ci95.and_then(|[low, high]| Some((map.at(low)?, map.at(high)?)));
    let (low, high) = whisker.unwrap_or((end, end));
    let leftwards = end < start;
    let figure = if leftwards { low.min(end) - 6.0 } else { high.max(end) + 6.0 };
    let (from, wide) = (start.min(end), (end - start).abs().max(1.0));
    html! {
        text.end x=(px(left - 8.0)) y=(px(line)) { (ellipsize(&row.name, MAX_LABEL_WIDTH)) }
        rect class=(row.class) x=(px(from)) y=(px(top)) width=(px(wide)) height=(px(BAR_HEIGHT)) rx="2" {}
        @if let Some((low, high)) = whisker {
            path.whisker style="stroke-width:1.5" d=(format!("M{} {}H{}", px(low), px(top + BAR_HEIGHT / 2.0), px(high))) {}
        }
        text.end[leftwards] x=(px(figure)) y=(px(line)) { (row.figure) }
    }
}

/// Counts over bins. The axis of counts is logarithmic: one long interruption matters beside a million short ones.
pub(super) fn histogram(x: &Axis, bins: &[Bin]) -> Part {
    let (top, bottom, left, right) = (LINE_HEIGHT + 6.0, 300.0, 56.0, WIDTH - 24.0);
    let edges = bins.iter().flat_map(|bin| [bin.from, bin.to]);
    // The axis starts at 0.5, so that a count of 1 is visible.
    let counts = bins.iter().map(|bin| bin.count as f64).filter(|n| *n > 0.0).chain([0.5]);
    let maps =
        AxisMap::new(x.scale, edges, (left, right)).zip(AxisMap::new(Scale::Log, counts, (bottom, top)));
    let Some((across, up)) = maps.filter(|_| bins.iter().any(|bin| bin.count > 0)) else {
        return placeholder();
    };
    let bar = |bin: &Bin| {
        let (from, to) = (across.at(bin.from)?, across.at(bin.to)?);
        let height = up.at(bin.count as f64)?;
        let title = format!("{} to {}: {}", short(bin.from), short(bin.to), bin.count);
        Some(html! {
            rect.s0 x=(px(from + 1.0)) y=(px(height)) width=(px((to - from - 2.0).max(0.5))) height=(px(bottom - height)) {
                title { (title) }
            }
        })
    };
    let drawn = html! {
        text x="0" y="13" { "count" }
        @for tick in up.vertical_ticks() {
            path.rule style="stroke-width:1" d=(format!("M{left} {}H{right}", px(tick.at))) {}
            text.end x=(px(left - 8.0)) y=(px(tick.at + 4.5)) { (tick.text) }
        }
        @for bin in bins { @if let Some(bar) = bar(bin) { (bar) } }
        path.base style="stroke-width:1" d=(format!("M{left} {}H{right}", px(bottom))) {}
    };
    Part::stack(vec![Part { height: bottom + 4.0, drawn }, x_axis(&across, &x.title)])
}
