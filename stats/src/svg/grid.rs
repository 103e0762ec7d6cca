//! Heat maps and their colour scale.

use maud::{Html, html};

use super::paint::{LINE_HEIGHT, Part, STEPS, WIDTH, ellipsize, placeholder, px, width};
use crate::text::short;

/// Longer labels are truncated; in pixels.
const MAX_LABEL_WIDTH: f64 = 160.0;
/// Values further apart than this factor are coloured by their logarithms.
const LOG_THRESHOLD: f64 = 20.0;
/// The scale spans at least this fraction of the highest value, so that noise does not look like a pattern.
const MIN_RANGE: f64 = 0.05;

/// Maps a value to the index of its colour.
struct ColourScale {
    low: f64,
    high: f64,
    log: bool,
}

impl ColourScale {
    fn new(values: impl Iterator<Item = f64>) -> Option<Self> {
        let (low, high) = values
            .filter(|v| v.is_finite())
            .fold((f64::INFINITY, f64::NEG_INFINITY), |(low, high), v| (low.min(v), high.max(v)));
        (low <= high).then(|| {
            let log = low > 0.0 && high / low > LOG_THRESHOLD;
            let room = (high.abs() * MIN_RANGE).max(f64::MIN_POSITIVE);
            if high - low >= room {
                return Self { low, high, log };
            }
            let middle = f64::midpoint(low, high);
            Self { low: middle - room / 2.0, high: middle + room / 2.0, log }
        })
    }

    fn of(&self, value: f64) -> usize {
        let share = match self.log {
            true => (value / self.low).ln() / (self.high / self.low).ln(),
            false => (value - self.low) / (self.high - self.low),
        };
        (share.clamp(0.0, 1.0) * (STEPS - 1) as f64).round() as usize
    }
}

pub(super) fn draw(
    value: &str,
    (x, columns): &(String, Vec<String>),
    (y, rows): &(String, Vec<String>),
    values: &[Vec<Option<f64>>],
) -> Part {
    let Some(steps) = ColourScale::new(values.iter().flatten().flatten().copied()) else {
        return placeholder();
    };
    let left = rows.iter().chain([y]).map(|name| width(name)).fold(0.0, f64::max).min(MAX_LABEL_WIDTH) + 12.0;
    let widest = values.iter().flatten().flatten().map(|v| width(&short(*v))).fold(0.0, f64::max) + 10.0;
    let wide = ((WIDTH - left) / columns.len().max(1) as f64).min(widest.max(24.0));
    let numbers = wide >= widest;
    let high = if numbers { 24.0 } else { wide.min(24.0) };
    let top = 2.0 * LINE_HEIGHT + 4.0;
    let across = label_stride(columns, wide, |name| width(name) + 8.0);
    let down = label_stride(rows, high, |_| LINE_HEIGHT - 3.0);
    let drawn = html! {
        text x="0" y=(px(top - 7.0)) { (y) }
        text x=(px(left)) y="13" { (x) }
        @for (at, name) in columns.iter().enumerate().step_by(across) {
            text.middle x=(px(left + (at as f64 + 0.5) * wide)) y=(px(top - 7.0)) { (ellipsize(name, MAX_LABEL_WIDTH)) }
        }
        @for (at, name) in rows.iter().enumerate().step_by(down) {
            text.end x=(px(left - 8.0)) y=(px(top + (at as f64 + 0.5) * high + 4.5)) { (ellipsize(name, MAX_LABEL_WIDTH)) }
        }
        @for (row, line) in values.iter().enumerate() {
            @for (column, value) in line.iter().enumerate() {
                @if let Some(value) = value {
                    @let (x, y) = (left + column as f64 * wide, top + row as f64 * high);
                    rect class=(format!("q{}", steps.of(*value))) x=(px(x)) y=(px(y)) width=(px(wide - 1.0)) height=(px(high - 1.0)) {
                        title { (rows.get(row).map_or("", String::as_str)) ", " (columns.get(column).map_or("", String::as_str)) ": " (short(*value)) }
                    }
                    @if numbers {
                        text class=(format!("middle t{}", steps.of(*value))) x=(px(x + wide / 2.0)) y=(px(y + 16.5)) { (short(*value)) }
                    }
                }
            }
        }
    };
    let height = top + rows.len() as f64 * high + 12.0;
    Part::stack(vec![Part { height, drawn }, Part { height: 40.0, drawn: scale(&steps, value, left) }])
}

/// Returns n such that labels on every n-th cell do not overlap.
fn label_stride(names: &[String], cell: f64, needs: impl Fn(&str) -> f64) -> usize {
    let widest = names.iter().map(|name| needs(name)).fold(0.0, f64::max).min(MAX_LABEL_WIDTH);
    let least = (widest / cell).ceil().max(1.0) as usize;
    [1, 2, 4, 5, 8, 10, 16, 20, 32, 50].into_iter().find(|&n| n >= least).unwrap_or(least)
}

/// Draws the colour scale, labelled at both ends.
fn scale(steps: &ColourScale, value: &str, left: f64) -> Html {
    let low = short(steps.low);
    let from = left + width(&low) + 8.0;
    let to = from + 16.0 * STEPS as f64;
    html! {
        text x=(px(left)) y="13" { (low) }
        @for at in 0..STEPS {
            rect class=(format!("q{at}")) x=(px(from + 16.0 * at as f64)) y="3" width="16" height="12" {}
        }
        text x=(px(to + 8.0)) y="13" { (short(steps.high)) "   " (value) @if steps.log { " (logarithmic)" } }
    }
}

#[cfg(test)]
mod tests {
    use super::{ColourScale, STEPS, label_stride};

    #[test]
    fn the_scale_reaches_from_the_lowest_to_the_highest() {
        let steps = ColourScale::new([90.0, 95.0, 100.0].into_iter()).expect("values");
        assert_eq!([90.0, 95.0, 100.0].map(|v| steps.of(v)), [0, STEPS / 2, STEPS - 1]);
        let far = ColourScale::new([1.0, 10.0, 100.0].into_iter()).expect("values");
        assert_eq!(far.of(10.0), STEPS / 2, "by factors");
        let alike = ColourScale::new([100.0, 100.5].into_iter()).expect("values");
        assert!(alike.of(100.5) - alike.of(100.0) <= 2, "noise is no pattern");
        assert!(ColourScale::new([0.0, 0.0].into_iter()).is_some_and(|steps| steps.of(0.0) < STEPS));
    }

    #[test]
    fn names_are_left_out_where_they_would_touch() {
        let names: Vec<String> = (0..64).map(|n| n.to_string()).collect();
        assert_eq!(label_stride(&names, 60.0, |_| 24.0), 1);
        assert_eq!(label_stride(&names, 10.0, |_| 24.0), 4);
    }
}
