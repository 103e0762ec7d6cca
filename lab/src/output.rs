//! Prints tables for people, as JSON or as CSV.

use crate::cli::OutputFormat;
use crate::failure::Failure;
use rusqlite::Connection;
use rusqlite::types::ValueRef;
use serde_json::{Map, Value};
use std::io::{self, BufWriter, Write};
use trimtab_cli::exit::print_error;
use trimtab_cli::output::{Output, ignore_closed_pipe};
use trimtab_cli::table::{Align, Cell, Table};

type Row = Result<Vec<Value>, Failure>;

/// Prints a line. A closed pipe (`| head`) is not an error.
macro_rules! say {
    ($($text:tt)*) => { $crate::output::line(format_args!($($text)*)) };
}
pub(crate) use say;

/// A table row from values of any types.
macro_rules! cells {
    ($($cell:expr),* $(,)?) => { vec![$(serde_json::json!($cell)),*] };
}
pub(crate) use cells;

/// See [`say`].
pub(crate) fn line(text: std::fmt::Arguments<'_>) {
    if let Err(error) = ignore_closed_pipe(writeln!(io::stdout(), "{text}")) {
        print_error("trimtab-lab", format_args!("output: {error}"));
    }
}

/// Number of rows that determine the widths of the columns.
const SIZING_ROWS: usize = 1000;

/// Prints rows as they come.
pub(crate) fn table(
    format: OutputFormat,
    head: &[String],
    rows: impl Iterator<Item = Row>,
) -> Result<(), Failure> {
    write(format, head, rows, io::stdout().lock())
}

/// Writes the result of an SQL query.
pub(crate) fn write_query(
    format: OutputFormat,
    store: &Connection,
    statement: &str,
    out: impl Write,
) -> Result<(), Failure> {
    let failed = |error: rusqlite::Error| Failure::usage(error.to_string());
    let mut select = store.prepare(statement).map_err(failed)?;
    let head: Vec<String> = select.column_names().map(str::to_owned).collect();
    let mut rows = select.query([]).map_err(failed)?;
    let rows = std::iter::from_fn(|| {
        let row = rows.next().map_err(failed).transpose()?;
        Some(row.and_then(|row| {
            (0..head.len()).map(|column| Ok(value(row.get_ref(column).map_err(failed)?))).collect()
        }))
    });
    write(format, &head, rows, out)
}

fn value(value: ValueRef<'_>) -> Value {
    match value {
        ValueRef::Null => Value::Null,
        ValueRef::Integer(number) => number.into(),
        ValueRef::Real(number) => number.into(),
        ValueRef::Text(text) | ValueRef::Blob(text) => String::from_utf8_lossy(text).into(),
    }
}

fn write(
    format: OutputFormat,
    head: &[String],
    rows: impl Iterator<Item = Row>,
    out: impl Write,
) -> Result<(), Failure> {
    let mut out = BufWriter::new(out);
    let written = match format {
        OutputFormat { json: true, .. } => json(&mut out, head, rows),
        OutputFormat { csv: true, .. } => csv(&mut out, head, rows),
        _ => text(&mut out, head, rows),
    };
    ignore_closed_pipe(written.and_then(|()| out.flush())).map_err(|error| {
        error.downcast::<Failure>().unwrap_or_else(|error| Failure::environment(format!("output: {error}")))
    })
}

/// Prints one JSON document.
pub(crate) fn document(value: &Value) -> Result<(), Failure> {
    Ok(Output { json: true, ..Output::default() }.print(value, |_| String::new())?)
}

fn json(out: &mut impl Write, head: &[String], rows: impl Iterator<Item = Row>) -> io::Result<()> {
    let mut before = "[";
    for row in rows {
        let row: Map<String, Value> = head.iter().cloned().zip(row.map_err(io::Error::other)?).collect();
        write!(out, "{before}\n  {}", Value::from(row))?;
        before = ",";
    }
    writeln!(out, "{}", if before == "[" { "[]" } else { "\n]" })
}

fn csv(out: &mut impl Write, head: &[String], mut rows: impl Iterator<Item = Row>) -> io::Result<()> {
    out.write_all(&csv_line(head.to_vec())?)?;
    rows.try_for_each(|row| {
        out.write_all(&csv_line(row.map_err(io::Error::other)?.iter().map(plain).collect())?)
    })
}

/// One line is encoded at a time, because the errors of `csv` would hide that a pipe is closed.
fn csv_line(cells: Vec<String>) -> io::Result<Vec<u8>> {
    // A single empty cell is an empty line, for which `csv` would write two quotes.
    if cells.len() <= 1 && cells.iter().all(String::is_empty) {
        return Ok(b"\n".to_vec());
    }
    let mut line = csv::Writer::from_writer(Vec::new());
    line.write_record(cells.into_iter().map(without_formula))?;
    line.into_inner().map_err(csv::IntoInnerError::into_error)
}

/// Marks a cell as text if a spreadsheet would run it as a formula (OWASP, "CSV Injection").
fn without_formula(mut cell: String) -> String {
    if cell.trim_start().starts_with(['=', '+', '-', '@']) && !cell.parse().is_ok_and(f64::is_finite) {
        cell.insert(0, '\'');
    }
    cell
}

fn text(out: &mut impl Write, head: &[String], mut rows: impl Iterator<Item = Row>) -> io::Result<()> {
    let first: Vec<_> =
        rows.by_ref().take(SIZING_ROWS).collect::<Result<_, _>>().map_err(io::Error::other)?;
    let align = |column: usize| {
        let numeric = first.iter().all(|row| row[column].is_number() || row[column].is_null());
        if numeric { Align::Right } else { Align::Left }
    };
    let cells = |row: &[Value]| row.iter().map(|value| Cell::from(shown(value))).collect::<Vec<_>>();
    let columns: Vec<_> =
        head.iter().enumerate().map(|(column, name)| (name.as_str(), align(column))).collect();
    let mut table = Table::new(&columns);
    first.iter().for_each(|row| table.row(cells(row)));
    out.write_all(table.render(&Output::default()).as_bytes())?;
    rows.try_for_each(|row| {
        out.write_all(table.render_row(&cells(&row.map_err(io::Error::other)?)).as_bytes())
    })
}

/// Without quotes; nothing for null.
pub(crate) fn plain(value: &Value) -> String {
    if value.is_null() { String::new() } else { crate::json::unquoted(value) }
}

fn shown(value: &Value) -> String {
    match value {
        Value::Null => "-".to_owned(),
        Value::Number(number) if number.is_f64() => {
            trimtab_stats::text::significant(number.as_f64().unwrap_or_default())
        }
        other => plain(other).replace(['\n', '\t'], " "),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    #[test]
    fn no_cell_of_a_csv_file_is_a_formula() {
        let row = [json!("=3+3"), json!(-1.5), json!("-2"), json!(" @x"), json!("-2+A1,"), json!("a=b")];
        let mut out = Vec::new();
        super::csv(&mut out, &["+h".to_owned()], [Ok(row.to_vec())].into_iter()).unwrap();
        assert_eq!(String::from_utf8(out).unwrap(), "'+h\n'=3+3,-1.5,-2,' @x,\"'-2+A1,\",a=b\n");
    }

    #[test]
    fn only_separators_and_quotes_are_quoted() {
        let cells = [json!("a \"b\""), json!("a\nb"), json!("a\rb"), json!(null), json!(" #a;b")];
        let mut out = Vec::new();
        super::csv(&mut out, &["h".to_owned()], cells.into_iter().map(|cell| Ok(vec![cell]))).unwrap();
        assert_eq!(String::from_utf8(out).unwrap(), "h\n\"a \"\"b\"\"\"\n\"a\nb\"\n\"a\rb\"\n\n #a;b\n");
    }
}
