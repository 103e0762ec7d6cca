//! Reads lines of the store as rows of a table, with times of the head node's clock. Reads only what is needed, and caches nothing.

use crate::spec::tables::Table;
use crate::store::Alignment;
use crate::tools::number::Decimal;
use crate::tools::{NumberFormat, ObservedFormat, Parser, Row, RowBuilder};
use crate::units;
use rusqlite::types::ValueRef;
use rusqlite::{Connection, OptionalExtension, Result, params};
use std::collections::VecDeque;

/// Lines per query.
const CHUNK: i64 = 2000;
/// How many lines of a process to examine for its number format, and of each of the processes before it.
const FORMAT_LINES: i64 = 10_000;
const OLDER_LINES: i64 = 400;
/// Lines at the beginning that may have headings, which a parser needs to understand later lines.
const HEADINGS: i64 = 4;

/// A process whose output is a table.
#[derive(Clone, Debug)]
pub(crate) struct Process {
    pub(crate) id: i64,
    pub(crate) batch: i64,
    /// `None` for a profiler, which spans runs.
    pub(crate) run: Option<i64>,
    pub(crate) node: String,
    pub(crate) command: String,
    started_us: i64,
    ended_us: Option<i64>,
}

/// The processes whose output belongs to a table: all, those of a batch, or those that ran during a run.
pub(crate) fn processes(
    store: &Connection,
    table: &str,
    batch: Option<i64>,
    run: Option<i64>,
) -> Result<Vec<Process>> {
    // With `+`, SQLite looks a run's processes up by the run, and not among all of the batch.
    let which = match run {
        Some(_) => {
            "(run = ?3 OR run IS NULL) AND +batch = (SELECT batch FROM run WHERE id = ?3 AND batch = coalesce(?2, batch))"
        }
        None => "?3 IS NULL AND (?2 IS NULL OR batch = ?2)",
    };
    let mut select = store.prepare_cached(&format!(
        "SELECT id, batch, run, node, started_us, ended_us, command FROM process \
         WHERE tool = ?1 AND started_us NOT NULL AND {which} ORDER BY id"
    ))?;
    let process = |row: &rusqlite::Row<'_>| {
        Ok(Process {
            id: row.get(0)?,
            batch: row.get(1)?,
            run: row.get(2)?,
            node: row.get(3)?,
            started_us: row.get(4)?,
            ended_us: row.get(5)?,
            command: row.get(6)?,
        })
    };
    select.query_map(params![table, batch, run], process)?.collect()
}

/// Iterates over the rows of several processes.
pub(crate) struct Rows {
    table: Table,
    /// Empty: all columns in the output.
    columns: Vec<String>,
    /// Only rows after the first and up to the second time, by the head node's clock.
    window: Option<(i64, i64)>,
    /// Unit to convert to, for figures that are printed with a compatible one.
    pub(crate) unit: Option<String>,
    left: VecDeque<Process>,
    reading: Option<Reading>,
    /// Number of lines that the table's tool does not print.
    pub(crate) not_understood: u64,
}

/// The process that is being read, and the position in its output.
struct Reading {
    process: Process,
    clock: Alignment,
    parser: Box<dyn Parser>,
    row: RowBuilder,
    next: i64,
    /// Node's clock: nothing after it.
    until_us: i64,
    ended: bool,
}

impl Rows {
    pub(crate) fn new(
        table: Table,
        columns: Vec<String>,
        processes: Vec<Process>,
        window: Option<(i64, i64)>,
    ) -> Self {
        Self { table, columns, window, unit: None, left: processes.into(), reading: None, not_understood: 0 }
    }

    /// Names of the columns. If the output defines them, more may follow.
    pub(crate) fn columns(&self) -> &[String] {
        self.reading.as_ref().map_or(&self.columns, |reading| reading.row.columns())
    }

    /// The next row, with its time by the head node's clock, and its process.
    pub(crate) fn next(&mut self, store: &Connection) -> Result<Option<(Row, &Process)>> {
        loop {
            if self.reading.is_none() {
                let Some(process) = self.left.pop_front() else { return Ok(None) };
                self.reading = Some(self.begin(store, process)?);
            }
            let Some(reading) = &mut self.reading else { continue };
            if let Some(mut record) = reading.row.take() {
                record.at_us = reading.clock.head_us(record.at_us);
                // Borrowed again for the borrow checker, which does not accept it across the loop.
                let process = self.reading.as_ref().map(|reading| &reading.process);
                return Ok(process.map(|process| (record, process)));
            }
            if reading.ended {
                self.reading = None;
            } else {
                self.not_understood += reading.read(store, &self.table, self.unit.as_deref())?;
            }
        }
    }

    fn begin(&self, store: &Connection, process: Process) -> Result<Reading> {
        let clock = Alignment::of(store, process.batch, &process.node, process.started_us, process.ended_us)?;
        let (from_us, until_us) =
            self.window.map_or((i64::MIN, i64::MAX), |(from, to)| (clock.node_us(from), clock.node_us(to)));
        let next = if from_us == i64::MIN { 1 } else { first_after(store, process.id, from_us)? };
        let mut parser = self.table.parser(&process.command);
        let mut row =
            if self.columns.is_empty() { RowBuilder::open() } else { RowBuilder::of(self.columns.clone()) };
        if next > 1 {
            for (_, _, is_error, line) in lines(store, process.id, 1, HEADINGS.min(next - 1))? {
                parser.stream(is_error);
                parser.line(&line, &mut row);
            }
            if next > HEADINGS + 1 {
                parser.skipped();
            }
            // Drops the rows of these lines: they are outside the window.
            row.end();
            while row.take().is_some() {}
        }
        Ok(Reading { process, clock, parser, row, next, until_us, ended: false })
    }
}

impl Reading {
    /// Parses more lines. Returns how many were not understood.
    fn read(&mut self, store: &Connection, table: &Table, unit: Option<&str>) -> Result<u64> {
        let lines = lines(store, self.process.id, self.next, CHUNK)?;
        let mut not_understood = 0;
        let count = lines.len() as i64;
        for (n, at_us, is_error, line) in lines {
            if at_us > self.until_us {
                self.ended = true;
                break;
            }
            (self.row.now_us, self.row.now_line) = (at_us, n);
            self.parser.stream(is_error);
            let checked = self.row.bare().len();
            not_understood += u64::from(!self.parser.line(&line, &mut self.row));
            let mut needs_formats = self.row.needs_formats();
            for at in &self.row.bare()[checked..] {
                needs_formats = needs_formats
                    || first_in_batch(store, table, &self.row.columns()[*at], self.process.id)?
                        .is_some_and(|(_, first)| first.unit.is_some() || first.marks.is_presumed());
            }
            if needs_formats {
                let mut formats = formats(store, table, self.row.columns(), self.process.id)?;
                for format in &mut formats {
                    let can_be = |unit: &&str| units::printed_factor(format.unit.as_deref()?, unit);
                    let unit = unit.filter(|unit| can_be(unit).is_some()).map(str::to_owned);
                    format.unit = unit.or(format.unit.take());
                    format.decimal = table.decimal().or(format.decimal);
                    format.contradicts &= table.decimal().is_none();
                }
                self.row.set_formats(formats);
                self.parser.line(&line, &mut self.row);
            }
            self.next = n + 1;
        }
        if count < CHUNK || self.ended {
            self.ended = true;
            self.parser.end(&mut self.row);
        }
        Ok(not_understood)
    }
}

/// Determines the number format of each column from the output of a process. The unit is the first one in the batch, so that a run that
/// printed `980 MB/s` can be compared with one that printed `1.1 GB/s`.
fn formats(store: &Connection, table: &Table, columns: &[String], process: i64) -> Result<Vec<NumberFormat>> {
    let observe = |columns: &[String], process: i64, most: i64, seen| -> Result<Vec<ObservedFormat>> {
        let (mut row, mut parser, mut next) =
            (RowBuilder::learning(columns.to_vec(), seen), table.parser(""), 1);
        while next <= most && !row.seen().iter().all(|seen| seen.marks.is_settled()) {
            let lines = lines(store, process, next, CHUNK.min(most))?;
            let Some((last, ..)) = lines.last() else { break };
            next = last + 1;
            for (_, _, is_error, line) in &lines {
                parser.stream(*is_error);
                parser.line(line, &mut row);
                while row.take().is_some() {}
            }
        }
        Ok(row.seen().to_vec())
    };
    let own = observe(columns, process, FORMAT_LINES, vec![ObservedFormat::default(); columns.len()])?;
    let mut formats: Vec<NumberFormat> = own.iter().map(ObservedFormat::format).collect();
    // A program that prints one figure per run has its column spread over runs and nodes. `1.900` after a run with `980` is not 1.9.
    // Every process is held against the first one, so that no two of a batch are read in different ways.
    let mut previous = store.prepare_cached(
        "SELECT id FROM process WHERE (batch, tool, node) = (SELECT batch, tool, node FROM process WHERE id = ?1) \
         AND id < ?1 ORDER BY id DESC LIMIT 8",
    )?;
    for (at, (format, own)) in
        formats.iter_mut().zip(&own).enumerate().filter(|(_, (_, own))| own.knows_unit())
    {
        let Some((first, number)) = first_in_batch(store, table, &columns[at], process)? else { continue };
        format.unit = number.unit;
        let column = &columns[at..=at];
        let first_is_presumed = number.marks.is_presumed() && {
            let marks = observe(column, first, OLDER_LINES, vec![ObservedFormat::default()])?.remove(0).marks;
            marks.is_presumed() && marks.decimal().is_some()
        };
        let has_points = own.marks.is_settled() && format.decimal == Some(Decimal::Point);
        if has_points || !own.marks.is_presumed() && !first_is_presumed {
            continue;
        }
        let mut together = observe(column, first, OLDER_LINES, vec![own.clone()])?;
        for other in previous.query_map([process], |row| row.get(0))? {
            together = observe(column, other?, OLDER_LINES, together)?;
        }
        let decimal = together[0].marks.decimal();
        if own.marks.is_presumed() && format.decimal.is_none() && together[0].marks.is_settled() {
            format.decimal = decimal;
        } else if own.marks.is_presumed() {
            format.decimal = format.decimal.filter(|own| decimal == Some(*own));
        } else {
            format.contradicts = decimal != Some(Decimal::Point);
        }
    }
    Ok(formats)
}

/// The first of the earlier processes of a batch that has a number in a column, and the format of that number.
fn first_in_batch(
    store: &Connection,
    table: &Table,
    column: &str,
    process: i64,
) -> Result<Option<(i64, ObservedFormat)>> {
    let mut select = store.prepare_cached(
        "SELECT id FROM process WHERE (batch, tool) = (SELECT batch, tool FROM process WHERE id = ?1) AND id < ?1 ORDER BY id",
    )?;
    let mut select_lines = store.prepare_cached("SELECT text FROM line WHERE process = ?1 ORDER BY n")?;
    let mut row = RowBuilder::learning(vec![column.to_owned()], vec![ObservedFormat::default()]);
    let mut parser = table.parser("");
    for older in select.query_map([process], |row| row.get::<_, i64>(0))? {
        let older = older?;
        for line in select_lines.query_map([older], |row| row.get_ref(0).map(text))? {
            parser.line(&strip_terminal_codes(line?), &mut row);
            row.take();
            if row.seen()[0].knows_unit() {
                return Ok(Some((older, row.seen()[0].clone())));
            }
        }
    }
    Ok(None)
}

/// A line's text. What is not UTF-8 is shown with replacement characters.
pub(crate) fn text(value: ValueRef<'_>) -> String {
    match value {
        ValueRef::Text(text) | ValueRef::Blob(text) => String::from_utf8_lossy(text).into_owned(),
        _ => String::new(),
    }
}

/// A line as a terminal would show it: without colours, and only the last text if it was overwritten.
fn strip_terminal_codes(text: String) -> String {
    if !text.bytes().any(|byte| matches!(byte, b'\r' | b'\x1b' | 0xef)) {
        return text;
    }
    let mut parts = text.trim_start_matches('\u{feff}').split("\x1b[");
    let mut plain = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        plain += part.split_once(|c: char| ('@'..='~').contains(&c)).map_or("", |(_, rest)| rest);
    }
    plain.trim_end_matches('\r').rsplit('\r').next().unwrap_or_default().to_owned()
}

/// Number, time by the node's clock, whether it is from standard error, and text of some lines.
pub(crate) fn lines(
    store: &Connection,
    process: i64,
    first: i64,
    count: i64,
) -> Result<Vec<(i64, i64, bool, String)>> {
    let mut select = store.prepare_cached(
        "SELECT n, at_us, stream = 2, text FROM line WHERE process = ?1 AND n >= ?2 ORDER BY n LIMIT ?3",
    )?;
    let line = |row: &rusqlite::Row<'_>| {
        Ok((row.get(0)?, row.get(1)?, row.get(2)?, strip_terminal_codes(text(row.get_ref(3)?))))
    };
    select.query_map([process, first, count], line)?.collect()
}

/// Number of the first line after a time of the node's clock, by binary search.
fn first_after(store: &Connection, process: i64, node_us: i64) -> Result<i64> {
    let last = "SELECT n FROM line WHERE process = ?1 ORDER BY n DESC LIMIT 1";
    let last: Option<i64> = store.prepare_cached(last)?.query_row([process], |row| row.get(0)).optional()?;
    let (mut low, mut high) = (1, last.unwrap_or(0) + 1);
    let mut select = store.prepare_cached("SELECT at_us FROM line WHERE process = ?1 AND n = ?2")?;
    while low < high {
        let middle = (low + high) / 2;
        let at_us: i64 = select.query_row([process, middle], |row| row.get(0))?;
        if at_us > node_us { high = middle } else { low = middle + 1 }
    }
    Ok(low)
}

#[cfg(test)]
mod tests;
