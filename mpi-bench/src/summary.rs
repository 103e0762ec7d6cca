//! The one-screen summary: headline metrics by variant on the left, and by small, medium and large message size on the
//! right.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use trimtab_stats::text::{short, size};

use crate::keys::{Key, keyed, message_size};
use crate::registry;
use crate::result::Row;
use crate::spec::Variant;

/// Width of a table's first column, and of a figure.
const NAME: usize = 19;
const FIGURE: usize = 8;

/// A line of either table: what it is, three figures, their unit.
struct Line {
    name: String,
    figures: [Option<f64>; 3],
    unit: String,
}

impl Line {
    fn text(&self) -> String {
        let figures = self.figures.map(|f| f.map_or_else(String::new, short));
        text(&self.name, &figures, &self.unit)
    }
}

fn text(name: &str, figures: &[String; 3], unit: &str) -> String {
    let figures: String = figures.iter().map(|figure| format!("{figure:>FIGURE$}")).collect();
    format!("{name:<NAME$}{figures} {unit:<5}")
}

/// Renders the summary.
#[must_use]
pub fn screen(rows: &[Row]) -> String {
    let headlines: Vec<(String, Key, &Row)> = keyed(rows).into_iter().filter_map(headline).collect();
    let (sized, single): (Vec<_>, Vec<_>) =
        headlines.into_iter().partition(|(_, key, row)| message_size(key, row).is_some());
    let (mut left, mut right) = (by_variant(&single), over_size(&sized));
    // The end of a long left table goes below the right one, after an empty line and its head.
    let moved = left.len().saturating_sub(right.len() + 2) / 2;
    if moved > 0 && !right.is_empty() {
        right.extend([String::new(), left[0].clone()]);
        right.extend(left.split_off(left.len() - moved));
    }
    let mut screen = String::new();
    for at in 0..left.len().max(right.len()) {
        let [left, right] = [&left, &right].map(|lines| lines.get(at).map_or("", String::as_str));
        let _ = writeln!(screen, "{}", format!("{left:<51}{right}").trim_end());
    }
    screen
}

/// The row with its label, if it is a headline metric that varies by message size at most.
fn headline((key, row): (Key, &Row)) -> Option<(String, Key, &Row)> {
    let spec = registry::find(&key.name)?.spec;
    let (_, word) = spec.headlines().into_iter().find(|(metric, _)| metric.name == key.metric)?;
    let plain = key.which.is_empty() || message_size(&key, row).is_some();
    plain.then(|| (format!("{} {word}", key.name).trim_end().to_owned(), key, row))
}

fn by_variant(rows: &[(String, Key, &Row)]) -> Vec<String> {
    let mut lines: Vec<Line> = Vec::new();
    for (name, key, row) in rows {
        if !lines.iter().any(|line| line.name == *name) {
            lines.push(Line { name: name.clone(), figures: [None; 3], unit: row.unit.clone() });
        }
        let place = Variant::ALL.iter().position(|variant| *variant == key.variant);
        if let Some((line, place)) = lines.iter_mut().find(|line| line.name == *name).zip(place) {
            line.figures[place] = row.value;
        }
    }
    let head = text("", &["one rank", "each", "all"].map(str::to_owned), "");
    with_head(head, &lines)
}

fn over_size(rows: &[(String, Key, &Row)]) -> Vec<String> {
    let sizes_of = |name: &str| -> BTreeSet<u64> {
        rows.iter().filter(|row| row.0 == name).filter_map(|(_, key, row)| message_size(key, row)).collect()
    };
    let mut names: Vec<&String> = rows.iter().map(|row| &row.0).collect();
    names.dedup();
    let common = names.iter().map(|name| sizes_of(name)).reduce(|a, b| &a & &b).unwrap_or_default();
    let common: Vec<u64> = common.into_iter().collect();
    let (Some(first), Some(last)) = (common.first(), common.last()) else { return Vec::new() };
    let chosen = [*first, common[common.len() / 2], *last];
    let line = |name: &&String| {
        let mine = || rows.iter().filter(|row| row.0 == **name);
        let at = |bytes: u64| {
            mine()
                .find(|(_, key, row)| message_size(key, row) == Some(bytes))
                .and_then(|(_, _, row)| row.value)
        };
        let unit = mine().next().map_or_else(String::new, |(_, _, row)| row.unit.clone());
        Line { name: (*name).clone(), figures: chosen.map(at), unit }
    };
    let lines: Vec<Line> = names.iter().map(line).collect();
    with_head(text("message of", &chosen.map(size), ""), &lines)
}

fn with_head(head: String, lines: &[Line]) -> Vec<String> {
    if lines.is_empty() {
        Vec::new()
    } else {
        std::iter::once(head).chain(lines.iter().map(Line::text)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::screen;
    use crate::keys::tests::{row, sized};

    #[test]
    fn figures_stand_by_variant_and_by_size() {
        let mut rows = vec![row("gflops", 8, &[12.34]), row("time", 8, &[0.5])];
        rows.extend([4, 64, 1024].map(|bytes| sized("osu-latency", bytes, bytes as f64 / 8.0)));
        let screen = screen(&rows);
        let lines: Vec<Vec<&str>> = screen.lines().map(|line| line.split_whitespace().collect()).collect();
        assert_eq!(lines[0], ["one", "rank", "each", "all", "message", "of", "4", "64", "1K"], "{screen}");
        assert_eq!(lines[1], ["hpl", "12.3", "GF/s", "osu-latency", "0.5", "8", "128", "us"], "{screen}");
        assert_eq!(lines.len(), 2, "{screen}");
        assert!(screen.lines().all(|line| line.len() <= 100));
    }
}
