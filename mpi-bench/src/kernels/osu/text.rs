//! OSU's output format: a header of comment lines, then one line per message size.

use std::fmt::Write as _;

use serde_json::Value;

use crate::result::Row;

/// The OSU version whose format we follow.
const VERSION: &str = "7.4";
/// Width of the size column, of the number of iterations, and of every other.
const SIZE_WIDTH: usize = 10;
const COUNT_WIDTH: usize = 12;
const WIDTH: usize = 18;

/// Optional columns.
#[derive(Debug, Clone, Default)]
pub struct Columns {
    /// Minimum and maximum latency of a rank, and iterations or the parts of a non-blocking call.
    pub full: bool,
    /// The validation result.
    pub validation: bool,
    /// Percentiles of the latency: 50, 90, 99.
    pub tails: bool,
}

/// Whether the row is a percentile; those columns come last.
fn is_tail(row: &&Row) -> bool {
    matches!(row.metric.as_str(), "p50" | "p90" | "p99")
}

impl Columns {
    /// The rows to show before and after the validation column.
    fn of<'a>(&self, rows: &'a [Row]) -> (Vec<&'a Row>, Vec<&'a Row>) {
        let (tails, others): (Vec<&Row>, Vec<&Row>) = rows.iter().partition(is_tail);
        let is_detail = |row: &Row| {
            matches!(row.metric.as_str(), "min" | "max" | "init" | "wait" | "pure_min" | "pure_max")
        };
        let others = others.into_iter().filter(|row| self.full || !is_detail(row));
        (others.collect(), if self.tails { tails } else { Vec::new() })
    }
}

/// A metric's column heading. Latency keeps the heading of older versions, which parsers look for.
fn heading(metric: &str, alone: bool) -> &'static str {
    match metric {
        "latency" => "Latency (us)",
        "bandwidth" if alone => "Bandwidth (MB/s)",
        "bandwidth" => "MB/s",
        "message_rate" => "Messages/s",
        "avg" => "Avg Latency(us)",
        "min" => "Min Latency(us)",
        "max" => "Max Latency(us)",
        "overall" => "Overall(us)",
        "compute" => "Compute(us)",
        "init" => "Coll. Init(us)",
        "wait" => "MPI_Wait(us)",
        "pure" => "Pure Comm.(us)",
        "pure_min" => "Min Comm.(us)",
        "pure_max" => "Max Comm.(us)",
        "overlap" => "Overlap(%)",
        "p50" => "P50 Tail Lat(us)",
        "p90" => "P90 Tail Lat(us)",
        _ => "P99 Tail Lat(us)",
    }
}

fn size(row: &Row) -> Option<u64> {
    row.params.get("bytes").and_then(Value::as_u64)
}

/// The header lines. `rows` must cover at least one size.
#[must_use]
pub fn head(title: &str, notes: &[&str], rows: &[Row], columns: &Columns) -> String {
    let Some(first) = rows.first() else { return String::new() };
    let mut text = format!("# {title} v{VERSION} (trimtab-bench {})\n", env!("CARGO_PKG_VERSION"));
    let param = |name: &str| first.params.get(name);
    match (param("pairs"), param("window")) {
        (Some(pairs), Some(window)) => {
            let _ = writeln!(text, "# [ pairs: {pairs} ] [ window size: {window} ]");
        }
        // One-sided tests, which have several notes, also omit the leading blank line.
        _ if notes.len() > 1 => {}
        _ => text.insert(0, '\n'),
    }
    if first.metric == "overall" {
        text += "# Overall = Coll. Init + Compute + MPI_Test + MPI_Wait\n\n";
    }
    if let Some(datatype) = param("datatype").and_then(Value::as_str) {
        let _ = writeln!(text, "# Datatype: {datatype}.");
    }
    for note in notes {
        let _ = writeln!(text, "# {note}");
    }
    let rows = &rows[..of_one_size(rows)];
    let alone = rows.len() == 1;
    let (others, tails) = columns.of(rows);
    // Without a size column, the first heading directly follows the `#`.
    let mut line = match size(first) {
        Some(_) => format!("{:<SIZE_WIDTH$}{:>WIDTH$}", "# Size", heading(&first.metric, alone)),
        None => format!("# {}", heading(&first.metric, alone)),
    };
    for row in &others[1..] {
        let _ = write!(line, "{:>WIDTH$}", heading(&row.metric, alone));
        if row.metric == "max" {
            let _ = write!(line, "{:>COUNT_WIDTH$}", "Iterations");
        }
        if row.metric == "init" {
            let _ = write!(line, "{:>WIDTH$}", "MPI_Test(us)");
        }
    }
    if columns.validation {
        let _ = write!(line, "{:>WIDTH$}", "Validation");
    }
    for row in tails {
        let _ = write!(line, "{:>WIDTH$}", heading(&row.metric, alone));
    }
    text + &line + "\n"
}

/// How many of the first rows are of the same size.
fn of_one_size(rows: &[Row]) -> usize {
    rows.iter().take_while(|row| size(row) == size(&rows[0])).count()
}

/// The figures of one size; those that did not verify are not shown.
#[must_use]
pub fn line(rows: &[Row], columns: &Columns) -> String {
    let Some(first) = rows.first() else { return String::new() };
    let figure = |row: &Row| row.value.unwrap_or(f64::NAN);
    let (others, tails) = columns.of(rows);
    let mut text = match size(first) {
        Some(bytes) => format!("{bytes:<SIZE_WIDTH$}{:>WIDTH$.2}", figure(first)),
        None => format!("{:>width$.2}", figure(first), width = WIDTH - 1),
    };
    for row in &others[1..] {
        let _ = write!(text, "{:>WIDTH$.2}", figure(row));
        if row.metric == "max" {
            let iterations = row.params.get("iterations").and_then(Value::as_u64).unwrap_or(0);
            let _ = write!(text, "{iterations:>COUNT_WIDTH$}");
        }
        // The time in MPI_Test, which OSU too calls only with -t.
        if row.metric == "init" {
            let _ = write!(text, "{:>WIDTH$.2}", figure(row) * 0.0);
        }
    }
    if columns.validation {
        let _ = write!(text, "{:>WIDTH$}", if first.verified { "Pass" } else { "Fail" });
    }
    for row in tails {
        let _ = write!(text, "{:>WIDTH$.2}", figure(row));
    }
    text + "\n"
}

/// The table of one kernel's verified rows; `None` if there are none.
pub(super) fn table(title: &str, notes: &[&str], rows: &[Row]) -> Option<String> {
    rows.first()?;
    let columns = Columns::default();
    let lines = rows.chunks(of_one_size(rows)).map(|rows| line(rows, &columns));
    Some(head(title, notes, rows, &columns) + &lines.collect::<String>())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::{Columns, head, line, table};
    use crate::kernel::Variant;
    use crate::result::Row;

    fn row(metric: &str, value: f64, params: &[(&str, u64)]) -> Row {
        Row {
            name: "osu-x".to_owned(),
            variant: Variant::Mpi,
            params: params
                .iter()
                .map(|(key, value)| ((*key).to_owned(), (*value).into()))
                .collect::<BTreeMap<_, _>>(),
            metric: metric.to_owned(),
            unit: "us".to_owned(),
            value: Some(value),
            ci95: None,
            samples: vec![value],
            verified: true,
            residual: None,
        }
    }

    #[test]
    fn columns_are_where_parsers_of_osu_expect_them() {
        let rows =
            [row("latency", 0.583, &[("bytes", 1)]), row("latency", 5630.914, &[("bytes", 4_194_304)])];
        let text = table("OSU MPI Latency Test", &["Datatype: MPI_CHAR."], &rows).expect("rows");
        let lines: Vec<&str> = text.lines().collect();
        assert!(lines[0].is_empty() && lines[1].starts_with("# OSU MPI Latency Test v7"), "{text}");
        assert_eq!(lines[1].split(" v").count(), 2, "parsers cut the line there");
        assert_eq!(lines[2], "# Datatype: MPI_CHAR.");
        assert_eq!(lines[3], "# Size          Latency (us)");
        assert_eq!(lines[4], "1                       0.58");
        assert_eq!(lines[5], "4194304              5630.91");
        let one_sided = table("OSU", &["Window creation: MPI_Win_allocate", "Datatype: MPI_CHAR."], &rows);
        assert!(one_sided.expect("rows").starts_with("# OSU v7"));
    }

    #[test]
    fn several_metrics_share_a_line() {
        let pairs = [("bytes", 1), ("pairs", 2), ("window", 64)];
        let rows = [row("bandwidth", 3.0, &pairs), row("message_rate", 3e6, &pairs)];
        let text = table("OSU", &[], &rows).expect("rows");
        assert!(text.contains(
            "# [ pairs: 2 ] [ window size: 64 ]\n# Size                  MB/s        Messages/s\n"
        ));
        assert!(text.ends_with("1                       3.00        3000000.00\n"), "{text}");
        assert_eq!(table("OSU", &[], &[]), None);
    }

    #[test]
    fn collectives_show_what_is_asked_for() {
        let rows = |params: &[(&str, u64)]| {
            let metrics =
                [("avg", 1.0), ("min", 0.5), ("max", 2.0), ("p50", 1.1), ("p90", 1.2), ("p99", 1.3)];
            metrics.map(|(metric, value)| row(metric, value, params))
        };
        let sized = rows(&[("bytes", 8), ("iterations", 1000)]);
        let text = table("OSU", &[], &sized).expect("rows");
        assert!(text.ends_with("# Size       Avg Latency(us)\n8                       1.00\n"), "{text}");
        let all = Columns { full: true, validation: true, tails: true };
        let head = head("OSU", &[], &sized, &all);
        assert!(
            head.ends_with(
                "# Size       Avg Latency(us)   Min Latency(us)   Max Latency(us)  Iterations        Validation  \
                 P50 Tail Lat(us)  P90 Tail Lat(us)  P99 Tail Lat(us)\n"
            ),
            "{head}"
        );
        let mut wrong = sized;
        (wrong[0].value, wrong[0].verified) = (None, false);
        let shown = line(&wrong, &all);
        assert!(shown.starts_with("8                        NaN              0.50"), "{shown}");
        assert!(shown.contains("        1000              Fail              1.10"), "{shown}");
        let barrier = table("OSU", &[], &rows(&[("iterations", 1000)])).expect("rows");
        assert!(barrier.ends_with("# Avg Latency(us)\n             1.00\n"), "{barrier}");
    }
}
