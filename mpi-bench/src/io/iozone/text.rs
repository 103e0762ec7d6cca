//! iozone's output formats: the table, throughput mode, and the `-R` report and `-b` worksheet of each.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use super::biff::Sheet;
use super::children::Throughput;
use super::ops::{Op, TESTS};

/// The unit of the results.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unit {
    /// KiB per second.
    Kilobytes,
    /// Records per second.
    Operations,
    /// Microseconds per record.
    Microseconds,
}

impl Unit {
    /// The result, in this unit, of transferring `records` records of `bytes` bytes each in `seconds` seconds.
    #[must_use]
    pub fn figure(self, records: u64, bytes: u64, seconds: f64) -> f64 {
        // Clamp to the clock's resolution of 1 ns.
        let seconds = seconds.max(1e-9);
        match self {
            Self::Kilobytes => (records * bytes) as f64 / 1024.0 / seconds,
            Self::Operations => records as f64 / seconds,
            Self::Microseconds => seconds * 1e6 / records.max(1) as f64,
        }
    }

    fn name(self) -> &'static str {
        if self == Self::Kilobytes { "kB" } else { "ops" }
    }
}

/// The tests in the default table.
pub const TABLE_TESTS: std::ops::Range<usize> = 0..8;
/// The tests that `-E` adds.
pub const EXTENDED_TESTS: std::ops::Range<usize> = 9..13;

/// Widths of the result columns.
const WIDTHS: [usize; 21] = [9, 9, 9, 9, 9, 9, 9, 10, 10, 9, 9, 9, 9, 9, 9, 8, 9, 9, 10, 10, 9];

const HEAD: [&str; 2] = [
    "                                                              random    random     bkwd    record    stride                                    ",
    "              kB  reclen    write  rewrite    read    reread    read     write     read   rewrite      read   fwrite frewrite    fread  freread",
];
const MORE_HEAD: [&str; 2] = [
    "                                                                         ",
    "  pwrite repwrite   pread  repread  pwritev repwritev    preadv repreadv",
];

/// The heading of the table.
#[must_use]
pub fn head(more: bool) -> String {
    let line = |n: usize| format!("{}{}\n", HEAD[n], if more { MORE_HEAD[n] } else { "" });
    line(0) + &line(1)
}

/// The operation that each column measures, from left to right.
pub fn columns(more: bool) -> impl Iterator<Item = &'static Op> {
    let tests = TABLE_TESTS.chain(if more { EXTENDED_TESTS } else { 0..0 });
    tests.flat_map(|test| TESTS[test].iter())
}

/// Formats a table cell: blank for a test that was not selected, `invalid` after data errors.
#[must_use]
pub fn cell(column: usize, figure: Option<Result<f64, u64>>) -> String {
    let width = WIDTHS[column] - 1;
    match figure {
        None => " ".repeat(width + 1),
        Some(Ok(figure)) => format!(" {figure:>width$.0}"),
        Some(Err(_)) => format!(" {:>width$}", "invalid"),
    }
}

/// One result in the table, with the file and record sizes (in bytes) at which it was measured.
#[derive(Debug, Clone, Copy)]
pub struct Cell {
    /// The measurement.
    pub op: &'static Op,
    /// File size.
    pub file: u64,
    /// Record size.
    pub record: u64,
    /// The figure.
    pub figure: f64,
}

/// One measurement's block in the report: its title, the record sizes, and a row of results for each file size.
type Block<'a> = (&'static str, &'a [u64], Vec<(u64, Vec<f64>)>);

fn blocks<'a>(cells: &[Cell], records: &'a [u64]) -> Vec<Block<'a>> {
    let files: BTreeSet<u64> = cells.iter().map(|cell| cell.file).collect();
    let occurs = |op: &&Op| cells.iter().any(|cell| cell.op == *op);
    let row = |op: &Op, file: u64| {
        let mine = cells.iter().filter(|cell| cell.op == op && cell.file == file);
        (file, mine.map(|cell| cell.figure).collect())
    };
    let block = |op: &'static Op| (op.title, records, files.iter().map(|&file| row(op, file)).collect());
    columns(true).filter(occurs).map(block).collect()
}

/// The `-R` report of table mode.
#[must_use]
pub fn report(cells: &[Cell], records: &[u64]) -> String {
    let mut text = String::from("Excel output is below:\n");
    for (title, records, rows) in blocks(cells, records) {
        let heads: Vec<String> = records.iter().map(|record| format!("\"{}\"", record >> 10)).collect();
        let _ = writeln!(text, "\n\"{title} report\"\n        {}", heads.join("  "));
        for (file, figures) in rows {
            let figures: Vec<String> = figures.iter().map(|figure| format!("{figure:.0}")).collect();
            let _ = writeln!(text, "\"{}\"   {} ", file >> 10, figures.join("  "));
        }
    }
    text
}

/// The `-b` worksheet of table mode.
#[must_use]
pub fn worksheet(command: &str, cells: &[Cell], records: &[u64]) -> Vec<u8> {
    let mut sheet = Sheet::default();
    sheet.text((0, 0), command);
    sheet.text((2, 0), "The top row is records sizes, the left column is file sizes");
    let mut row = 3;
    for (title, records, rows) in blocks(cells, records) {
        sheet.text((row, 0), &format!("{title} Report"));
        for (column, record) in (1..).zip(records) {
            sheet.number((row + 1, column), (record >> 10) as f64);
        }
        row += 2;
        for (file, figures) in rows {
            sheet.number((row, 0), (file >> 10) as f64);
            for (column, figure) in (1..).zip(figures) {
                sheet.number((row, column), figure.round());
            }
            row += 1;
        }
    }
    sheet.finish()
}

/// A measurement of throughput mode.
#[derive(Debug)]
pub struct Line {
    /// Number of its test.
    pub test: usize,
    /// Index of the measurement within the test.
    pub op: usize,
    /// Pad the process count to two digits.
    wide: bool,
    /// Padding in the "Children see" and "Parent sees" lines.
    tabs: [&'static str; 2],
    /// Row title in the report.
    title: &'static str,
}

const fn line(test: usize, op: usize, wide: bool, tabs: [&'static str; 2], title: &'static str) -> Line {
    Line { test, op, wide, tabs, title }
}

const SINGLE_TABS: [&str; 2] = ["\t", "\t"];

/// The measurements of throughput mode, in iozone's order.
pub const LINES: [Line; 13] = [
    line(0, 0, true, SINGLE_TABS, "Initial write"),
    line(0, 1, true, SINGLE_TABS, "Rewrite"),
    line(1, 0, true, ["\t\t", "\t\t"], "Read"),
    line(1, 1, false, SINGLE_TABS, "Re-read"),
    line(3, 0, false, SINGLE_TABS, "Reverse Read"),
    line(5, 0, false, SINGLE_TABS, "Stride read"),
    line(2, 0, false, SINGLE_TABS, "Random read"),
    line(8, 0, false, SINGLE_TABS, "Mixed workload"),
    line(2, 1, false, SINGLE_TABS, "Random write"),
    line(9, 0, false, SINGLE_TABS, "Pwrite"),
    line(10, 0, false, SINGLE_TABS, "Pread"),
    line(6, 0, true, ["\t", "\t\t"], "Fwrite"),
    line(7, 0, true, ["\t", "\t\t"], "Fread"),
];

impl Line {
    /// What is measured.
    #[must_use]
    pub fn op(&self) -> &'static Op {
        &TESTS[self.test][self.op]
    }
}

/// Output options of throughput mode.
#[derive(Debug, Clone, Copy)]
pub struct ThroughputFormat {
    /// kB or operations.
    pub unit: Unit,
    /// `process` or `thread`.
    pub child: &'static str,
    /// Print a line per child.
    pub each: bool,
    /// Record size in bytes.
    pub record: u64,
}

/// The output of one measurement and the children's total rate, which is `None` after data errors.
#[must_use]
pub fn throughput(line: &Line, together: &Throughput, style: ThroughputFormat) -> (String, Option<f64>) {
    let ThroughputFormat { unit, child, each, record } = style;
    let (count, spans) = (together.spans.len(), &together.spans);
    let number = if line.wide { format!("{count:>2}") } else { count.to_string() };
    let (workers, [children, parent]) = (line.op().workers, line.tabs);
    let wrong: u64 = spans.iter().map(|span| span.wrong).sum();
    if wrong > 0 {
        return (format!("\n\t{count} {workers}: invalid: {wrong} records wrong\n"), None);
    }
    let rates: Vec<f64> =
        spans.iter().map(|span| unit.figure(span.records, record, span.end - span.begin)).collect();
    let moved = |records: u64| unit.figure(records, record, 1.0);
    let sum: f64 = rates.iter().sum();
    let all = moved(spans.iter().map(|span| span.records).sum()) / together.seconds.max(1e-9);
    let least = rates.iter().copied().fold(f64::INFINITY, f64::min);
    let most = rates.iter().copied().fold(0.0, f64::max);
    let (average, name) = (sum / count as f64, unit.name());
    let fewest = moved(spans.iter().map(|span| span.records).min().unwrap_or(0));
    let mut text = format!(
        "\n\tChildren see throughput for {number} {workers} {children}= {sum:>10.2} {name}/sec\n\
         \tParent sees throughput for {number} {workers} {parent}= {all:>10.2} {name}/sec\n\
         \tMin throughput per {child} \t\t\t= {least:>10.2} {name}/sec \n\
         \tMax throughput per {child} \t\t\t= {most:>10.2} {name}/sec\n\
         \tAvg throughput per {child} \t\t\t= {average:>10.2} {name}/sec\n\
         \tMin xfer \t\t\t\t\t= {fewest:>10.2} {name}\n"
    );
    for (n, (span, rate)) in spans.iter().zip(&rates).enumerate().filter(|_| each) {
        let moved = moved(span.records);
        let _ = writeln!(
            text,
            "\tChild[{n}] xfer count = {moved:>10.2} {name}, Throughput = {rate:>10.2} {name}/sec"
        );
    }
    (text, Some(sum))
}

/// Each measurement's total rate for each process count.
pub type Totals = Vec<(&'static Line, Vec<f64>)>;

fn titles(style: ThroughputFormat) -> [String; 3] {
    let plural = if style.child == "thread" { "threads" } else { "processes" };
    let unit = if style.unit == Unit::Kilobytes { "kBytes/sec" } else { "ops/sec" };
    [
        format!("Throughput report Y-axis is type of test X-axis is number of {plural}"),
        format!("Record size = {} kBytes ", style.record >> 10),
        format!("Output is in {unit}"),
    ]
}

/// The `-R` report of throughput mode.
#[must_use]
pub fn throughput_report(seen: &Totals, style: ThroughputFormat) -> String {
    let mut text: String = titles(style).iter().map(|title| format!("\"{title}\"\n")).collect();
    for (line, sums) in seen {
        let sums: String = sums.iter().map(|sum| format!(" {sum:>10.2} ")).collect();
        let _ = writeln!(text, "\n\"{:>15} \"{sums}", line.title);
    }
    text + "\n"
}

/// The `-b` worksheet of throughput mode.
#[must_use]
pub fn throughput_worksheet(command: &str, seen: &Totals, style: ThroughputFormat) -> Vec<u8> {
    let mut sheet = Sheet::default();
    sheet.text((0, 0), command);
    for (row, title) in (1..).zip(titles(style)) {
        sheet.text((row, 0), title.trim_end());
    }
    for (row, (line, sums)) in (4..).zip(seen) {
        sheet.text((row, 0), &format!("{:>15} ", line.title));
        for (column, sum) in (2..).zip(sums) {
            sheet.number((row, column), *sum);
        }
    }
    sheet.finish()
}

#[cfg(test)]
mod tests {
    use super::{
        Cell, LINES, ThroughputFormat, Unit, cell, columns, head, report, throughput, throughput_report,
    };
    use crate::io::iozone::children::Throughput;
    use crate::io::iozone::run::Span;

    #[test]
    fn a_full_line_has_as_many_words_as_the_heading() {
        for (more, words) in [(false, 13), (true, 21)] {
            let line: String =
                columns(more).enumerate().map(|(at, _)| cell(at, Some(Ok(99_999_999.4)))).collect();
            assert_eq!(line.split_whitespace().count(), words);
            assert_eq!(
                head(more).lines().nth(1).map(|line| line.split_whitespace().count()),
                Some(words + 2)
            );
        }
        assert_eq!((cell(15, None), cell(0, Some(Err(3)))), (" ".repeat(8), "  invalid".to_owned()));
    }

    #[test]
    fn the_blocks_have_a_row_for_each_file_size() {
        let op = columns(false).next().expect("write");
        let cells = [(64, 4, 7.4), (64, 8, 8.6), (128, 4, 9.0)].map(|(file, record, figure)| Cell {
            op,
            file: file << 10,
            record: record << 10,
            figure,
        });
        let expected = "Excel output is below:\n\n\"Writer report\"\n        \"4\"  \"8\"\n\"64\"   7  9 \n\"128\"   9 \n";
        assert_eq!(report(&cells, &[4 << 10, 8 << 10]), expected);
    }

    #[test]
    fn throughput_is_said_as_by_iozone() {
        let span = |records, end| Span { begin: 1.0, end, records, wrong: 0 };
        let together = Throughput { spans: vec![span(4, 2.0), span(2, 1.5)], seconds: 2.0 };
        let style = ThroughputFormat { unit: Unit::Kilobytes, child: "process", each: true, record: 4096 };
        let (text, sum) = throughput(&LINES[2], &together, style);
        let lines: Vec<&str> = text.lines().collect();
        assert_eq!(lines[1], "\tChildren see throughput for  2 readers \t\t=      32.00 kB/sec");
        assert_eq!(lines[2], "\tParent sees throughput for  2 readers \t\t=      12.00 kB/sec");
        assert_eq!(lines[3], "\tMin throughput per process \t\t\t=      16.00 kB/sec ");
        assert_eq!(lines[6], "\tMin xfer \t\t\t\t\t=       8.00 kB");
        assert_eq!(lines[8], "\tChild[1] xfer count =       8.00 kB, Throughput =      16.00 kB/sec");
        assert_eq!(sum, Some(32.0));
        let report = throughput_report(&vec![(&LINES[0], vec![514_339.91, 2.0])], style);
        assert!(
            report
                .ends_with("\"Output is in kBytes/sec\"\n\n\"  Initial write \"  514339.91        2.00 \n\n")
        );
    }

    #[test]
    fn figures_in_every_unit() {
        let figures = [Unit::Kilobytes, Unit::Operations, Unit::Microseconds].map(|u| u.figure(8, 2048, 0.5));
        assert_eq!(figures, [32.0, 16.0, 62_500.0]);
    }
}
