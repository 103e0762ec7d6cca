//! Aligned tables that respect the width of the terminal.

use crate::output::{Output, Style};
use crate::text::visible;
use unicode_width::UnicodeWidthStr;

/// Spaces between columns.
const GAP: usize = 2;
/// A column is not cut below this width.
const MIN_WIDTH: usize = 8;

/// Alignment of a column.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Align {
    /// For text.
    Left,
    /// For numbers.
    Right,
}

/// One cell.
#[derive(Clone, Debug)]
pub struct Cell {
    text: String,
    style: Option<Style>,
}

impl Cell {
    /// A cell with an optional colour.
    pub fn styled(text: impl Into<String>, style: Option<Style>) -> Self {
        Self { text: visible(&text.into()).replace('\n', "\\n"), style }
    }
}

impl<T: Into<String>> From<T> for Cell {
    fn from(text: T) -> Self {
        Self::styled(text, None)
    }
}

/// Headings with their alignment, and rows with one cell per heading.
#[derive(Debug)]
pub struct Table {
    aligns: Vec<Align>,
    widths: Vec<usize>,
    /// The first row holds the headings.
    rows: Vec<Vec<Cell>>,
}

impl Table {
    /// An empty table.
    pub fn new(columns: &[(&str, Align)]) -> Self {
        let aligns = columns.iter().map(|(_, align)| *align).collect();
        let mut table = Self { aligns, widths: vec![0; columns.len()], rows: Vec::new() };
        table.row(columns.iter().map(|(heading, _)| Cell::styled(*heading, Some(Style::Bold))).collect());
        table
    }

    /// Adds a row.
    pub fn row(&mut self, cells: Vec<Cell>) {
        debug_assert_eq!(cells.len(), self.aligns.len(), "a cell for each column");
        for (width, cell) in self.widths.iter_mut().zip(&cells) {
            *width = (*width).max(cell.text.width());
        }
        self.rows.push(cells);
    }

    /// The table as text. If it is wider than the terminal, the widest columns are truncated until it fits.
    pub fn render(&self, output: &Output) -> String {
        let mut widths = self.widths.clone();
        if let Some(limit) = output.width {
            shrink(&mut widths, limit);
        }
        self.rows.iter().map(|row| self.line(row, &widths, output)).collect()
    }

    /// Aligns one more row with the table without storing it, for results too long to buffer. Nothing is truncated.
    pub fn render_row(&self, cells: &[Cell]) -> String {
        self.line(cells, &self.widths, &Output::default())
    }

    fn line(&self, cells: &[Cell], widths: &[usize], output: &Output) -> String {
        let cells = cells.iter().zip(&self.aligns).zip(widths);
        let padded: Vec<String> =
            cells.map(|((cell, &align), &width)| pad(cell, align, width, output)).collect();
        format!("{}\n", padded.join(&" ".repeat(GAP)).trim_end())
    }
}

/// Renders rows as plain, left-aligned columns.
pub fn table<const N: usize>(rows: impl IntoIterator<Item = [String; N]>) -> String {
    let mut table = Table { aligns: vec![Align::Left; N], widths: vec![0; N], rows: Vec::new() };
    rows.into_iter().for_each(|row| table.row(row.map(Cell::from).into()));
    table.render(&Output::default())
}

fn shrink(widths: &mut [usize], limit: usize) {
    let gaps = GAP * widths.len().saturating_sub(1);
    while widths.iter().sum::<usize>() + gaps > limit {
        match widths.iter_mut().max_by_key(|width| **width) {
            Some(widest) if *widest > MIN_WIDTH => *widest -= 1,
            _ => return,
        }
    }
}

fn pad(cell: &Cell, align: Align, width: usize, output: &Output) -> String {
    let text = if output.width.is_some() { cut(&cell.text, width) } else { cell.text.clone() };
    let blanks = " ".repeat(width.saturating_sub(text.width()));
    let painted = cell.style.map_or_else(|| text.clone(), |style| output.paint(style, &text));
    match align {
        Align::Left => painted + &blanks,
        Align::Right => blanks + &painted,
    }
}

/// Truncates `text` to at most `width` columns, ending it with an ellipsis if anything was cut off.
fn cut(text: &str, width: usize) -> String {
    if text.width() <= width {
        return text.to_owned();
    }
    let mut short = String::new();
    for c in text.chars() {
        if short.width() + unicode_width::UnicodeWidthChar::width(c).unwrap_or(0) + 1 > width {
            break;
        }
        short.push(c);
    }
    short + "…"
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::ColorWhen;

    fn output(width: Option<usize>) -> Output {
        Output { width, ..Output::new(false, ColorWhen::Never) }
    }

    fn table() -> Table {
        let mut table = Table::new(&[("NAME", Align::Left), ("CPU", Align::Right), ("WHY", Align::Left)]);
        table.row(vec!["vm".into(), "1.50".into(), "waits long for a CPU".into()]);
        table.row(vec!["größe-日本".into(), "12.00".into(), "-".into()]);
        table
    }

    #[test]
    fn columns_are_aligned_by_display_width() {
        let want = "NAME          CPU  WHY\n\
                    vm           1.50  waits long for a CPU\n\
                    größe-日本  12.00  -\n";
        assert_eq!(table().render(&output(None)), want);
    }

    #[test]
    fn escapes_count_towards_the_width() {
        let mut table = Table::new(&[("NAME", Align::Left), ("CPU", Align::Right)]);
        table.row(vec!["a\u{202e}".into(), "1.50".into()]);
        assert_eq!(table.render(&output(None)), "NAME        CPU\na\\u{202e}  1.50\n");
    }

    #[test]
    fn the_widest_column_is_cut_to_the_terminal() {
        let text = table().render(&output(Some(30)));
        assert!(text.lines().all(|line| line.width() <= 30), "{text}");
        assert!(text.contains("waits long…"), "{text}");
    }

    #[test]
    fn a_streamed_row_is_never_truncated() {
        let row = ["vm".into(), "1234567.00".into(), "-".into()];
        assert_eq!(table().render_row(&row), "vm          1234567.00  -\n");
    }

    #[test]
    fn colour_does_not_disturb_the_alignment() {
        let mut table = Table::new(&[("V", Align::Right), ("W", Align::Left)]);
        table.row(vec![Cell::styled("kept", Some(Style::Green)), "x".into()]);
        let text = table.render(&Output::new(false, ColorWhen::Always));
        assert_eq!(text, "   \x1b[1mV\x1b[0m  \x1b[1mW\x1b[0m\n\x1b[32mkept\x1b[0m  x\n");
    }
}
