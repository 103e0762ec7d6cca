//! Light and dark colours, text measurement, and elements shared by several kinds of charts.

use std::fmt::Write as _;

use maud::{Html, html};

/// Width of the drawing area, without the margin.
pub(super) const WIDTH: f64 = 800.0;

/// Height of a line of text.
pub(super) const LINE_HEIGHT: f64 = 18.0;

/// How many series have a colour of their own. Further ones repeat them dashed.
pub(super) const SERIES: usize = 8;

/// How many steps the colours of a grid have.
pub(super) const STEPS: usize = 13;

/// Selector, property, colour on light, colour on dark.
const COLOURS: &[(&str, &str, &str, &str)] = &[
    (".paper", "fill", "#fcfcfb", "#1a1a19"),
    ("text", "fill", "#3d3c39", "#d6d5cc"),
    (".title", "fill", "#0b0b0b", "#ffffff"),
    (".rule", "stroke", "#e1e0d9", "#33332f"),
    (".base", "stroke", "#a5a49c", "#62615a"),
    (".whisker", "stroke", "#0b0b0b", "#ffffff"),
    (".good", "fill", "#2a78d6", "#3987e5"),
    (".bad", "fill", "#e34948", "#e66767"),
    (".plain", "fill", "#b4b3ab", "#6b6a63"),
    (".good-line", "stroke", "#2a78d6", "#3987e5"),
    (".bad-line", "stroke", "#e34948", "#e66767"),
    (".plain-line", "stroke", "#8b8a82", "#8b8a82"),
];

/// Fill and stroke of the series, light and dark.
const SERIES_COLOURS: [(&str, &str); SERIES] = [
    ("#2a78d6", "#3987e5"),
    ("#eb6834", "#d95926"),
    ("#1baf7a", "#199e70"),
    ("#4a3aa7", "#9085e9"),
    ("#eda100", "#c98500"),
    ("#e87ba4", "#d55181"),
    ("#008300", "#2fa02f"),
    ("#e34948", "#e66767"),
];

/// From low to high values in the light theme. The dark theme reverses it, so that low values stay close to the background.
const GRID_COLOURS: [&str; STEPS] = [
    "#cde2fb", "#b7d3f6", "#9ec5f4", "#86b6ef", "#6da7ec", "#5598e7", "#3987e5", "#2a78d6", "#256abf",
    "#1c5cab", "#184f95", "#104281", "#0d366b",
];

/// From this step of [`GRID_COLOURS`] on, text is white.
const DARK_FROM: usize = 6;

/// The style of all charts. Each colour is written out: not every viewer knows CSS variables.
pub(super) fn style() -> String {
    let mut light = String::from(
        ".chart text{font:13px system-ui,-apple-system,'Segoe UI',Roboto,'Liberation Sans',sans-serif}\
         .chart .title{font-size:15px;font-weight:600}.chart .end{text-anchor:end}.chart .middle{text-anchor:middle}\
         .chart path{fill:none;stroke-width:2;stroke-linejoin:round}.chart .band{opacity:.16}",
    );
    let mut dark = String::new();
    let mut rule = |selector: &str, property: &str, on_light: &str, on_dark: &str| {
        // Writing to a String cannot fail.
        let _ = write!(light, ".chart {selector}{{{property}:{on_light}}}");
        if on_light != on_dark {
            let _ = write!(dark, ".chart {selector}{{{property}:{on_dark}}}");
        }
    };
    for (selector, property, on_light, on_dark) in COLOURS {
        rule(selector, property, on_light, on_dark);
    }
    for (at, (on_light, on_dark)) in SERIES_COLOURS.iter().enumerate() {
        rule(&format!(".s{at}"), "fill", on_light, on_dark);
        rule(&format!(".l{at}"), "stroke", on_light, on_dark);
    }
    for at in 0..STEPS {
        rule(&format!(".q{at}"), "fill", GRID_COLOURS[at], GRID_COLOURS[STEPS - 1 - at]);
        let ink = |step: usize| if step < DARK_FROM { "#0b0b0b" } else { "#ffffff" };
        rule(&format!(".t{at}"), "fill", ink(at), ink(STEPS - 1 - at));
    }
    format!("{light}@media(prefers-color-scheme:dark){{{dark}}}")
}

/// Estimates the width of a text in pixels. Errs on the wide side, because the viewer chooses the font.
pub(super) fn width(text: &str) -> f64 {
    let of = |c: char| match c {
        'i' | 'j' | 'l' | 't' | 'f' | 'I' | '.' | ',' | ':' | ';' | '\'' | '|' | '!' | ' ' | '(' | ')'
        | '[' | ']' => 4.6,
        'm' | 'w' | 'M' | 'W' | '%' | '@' => 12.0,
        c if c.is_ascii_uppercase() => 9.4,
        c if c.is_ascii() => 7.8,
        _ => 13.0,
    };
    text.chars().map(of).sum()
}

/// Shortens a text to fit into `room` pixels.
pub(super) fn ellipsize(text: &str, room: f64) -> String {
    if width(text) <= room {
        return text.to_owned();
    }
    let mut ellipsize = text.to_owned();
    while ellipsize.pop().is_some() && width(&ellipsize) + 13.0 > room {}
    ellipsize + "…"
}

/// Pixels as an attribute.
pub(super) fn px(value: f64) -> String {
    let text = format!("{value:.1}");
    text.strip_suffix(".0").map_or(text.clone(), str::to_owned)
}

/// A piece of a chart with its origin at (0, 0), and its height.
pub(super) struct Part {
    pub(super) height: f64,
    pub(super) drawn: Html,
}

impl Part {
    /// Stacks parts vertically.
    pub(super) fn stack(parts: Vec<Self>) -> Self {
        let mut height = 0.0;
        let drawn = html! {
            @for part in parts {
                g transform=(format!("translate(0 {})", px(height))) { (part.drawn) }
                ({ height += part.height; "" })
            }
        };
        Self { height, drawn }
    }
}

/// Shown in place of a chart that has no data.
pub(super) fn placeholder() -> Part {
    Part { height: 24.0, drawn: html! { text x="0" y="13" { "no figures" } } }
}

/// Draws a legend from colour indices and names, wrapping as needed. Empty for a single series.
pub(super) fn legend(names: &[(usize, &str)], room: f64) -> Part {
    if names.len() < 2 {
        return Part { height: 0.0, drawn: Html::default() };
    }
    let (mut x, mut y) = (0.0, 0.0);
    let mut placed = Vec::new();
    for (series, name) in names {
        let name = ellipsize(name, room - 20.0);
        let wide = width(&name) + 36.0;
        if x > 0.0 && x + wide - 18.0 > room {
            (x, y) = (0.0, y + LINE_HEIGHT);
        }
        placed.push((x, y, *series, name));
        x += wide;
    }
    let drawn = html! {
        @for (x, y, series, name) in &placed {
            path class=(stroke(*series)) stroke-dasharray=[dashes(*series)] d=(format!("M{} {}h14", px(*x), px(y + 9.0))) {}
            text x=(px(x + 18.0)) y=(px(y + 13.0)) { (name) }
        }
    };
    Part { height: y + LINE_HEIGHT + 6.0, drawn }
}

/// The stroke of a series.
pub(super) fn stroke(series: usize) -> String {
    format!("l{}", series % SERIES)
}

/// The dash pattern for a series that has to reuse a colour.
pub(super) fn dashes(series: usize) -> Option<&'static str> {
    (series >= SERIES).then_some("5 3")
}

#[cfg(test)]
mod tests {
    use super::{ellipsize, legend, width};

    #[test]
    fn a_text_is_cut_to_its_room() {
        assert_eq!(ellipsize("short", 100.0), "short");
        let ellipsize = ellipsize("a name that is far too long", 80.0);
        assert!(ellipsize.ends_with('…') && width(&ellipsize) <= 80.0, "{ellipsize}");
    }

    #[test]
    fn a_legend_breaks_into_lines() {
        let name = "a".repeat(20);
        let height = |names: usize| legend(&vec![(0, name.as_str()); names], 400.0).height;
        assert_eq!(height(1), 0.0);
        assert!(height(2) < height(4));
    }
}
