//! Draws charts as SVG. Text is set in the viewer's own font, so nothing here knows its exact width: room is left instead.

mod axis;
mod bars;
mod grid;
mod lines;
mod paint;

use maud::{Html, html};

use crate::chart::{Chart, Plot};
use paint::{Part, WIDTH, ellipsize, px};

const MARGIN: f64 = 16.0;
const HEAD: f64 = 34.0;

/// The chart as a file of its own, which follows the reader's choice of light or dark.
#[must_use]
pub fn file(chart: &Chart) -> String {
    picture(chart, &html! { style { (Html::from_already_escaped(style())) } }).into_string()
}

/// The chart as a part of a page that has [`style`].
pub(crate) fn inline(chart: &Chart) -> Html {
    picture(chart, &Html::default())
}

/// The CSS shared by all charts on a page.
pub(crate) fn style() -> String {
    paint::style()
}

fn picture(chart: &Chart, style: &Html) -> Html {
    let Part { height, drawn } = match &chart.plot {
        Plot::Lines { x, panels, marks } => lines::draw(x, panels, marks),
        Plot::Bars { value, series, groups } => bars::from_zero(value, series, groups),
        Plot::Ratios { value, rows } => bars::around_one(value, rows),
        Plot::Grid { value, x, y, values } => grid::draw(value, x, y, values),
        Plot::Histogram { x, bins } => bars::histogram(x, bins),
    };
    let (wide, high) = (WIDTH + 2.0 * MARGIN, height + HEAD + 2.0 * MARGIN);
    let picture = html! {
        svg.chart xmlns="http://www.w3.org/2000/svg" width=(px(wide)) height=(px(high))
            viewBox=(format!("0 0 {} {}", px(wide), px(high))) role="img" aria-label=(chart.title) {
            (style)
            rect.paper width="100%" height="100%" {}
            g transform=(format!("translate({MARGIN} {MARGIN})")) {
                text.title x="0" y="14" { (ellipsize(&chart.title, WIDTH * 0.85)) }
                g transform=(format!("translate(0 {HEAD})")) { (drawn) }
            }
        }
    };
    Html::from_already_escaped(picture.into_string().replace(is_forbidden, "\u{fffd}"))
}

/// Whether XML has no way to write the character, not even escaped.
fn is_forbidden(c: char) -> bool {
    (c < ' ' && !matches!(c, '\t' | '\n' | '\r')) || matches!(c, '\u{fffe}' | '\u{ffff}')
}

#[cfg(test)]
mod tests;
