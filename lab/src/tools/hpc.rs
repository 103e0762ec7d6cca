//! The text of ior, mdtest, xhpl and the OSU micro benchmarks, as the originals and trimtab-bench print it. A line that does not fit
//! its headings, and a result that failed its check, give text instead of a figure.

use super::{NAME, Parser, RowBuilder, Tool};

/// IOR's table of iterations. Version 3.3 added IOPS and latency.
pub(super) const IOR: Tool = Tool {
    name: "ior",
    version: 1,
    columns: &[
        (NAME, "xfer"),
        ("MiB/s", "write read"),
        ("1/s", "write_iops read_iops"),
        ("s", "write_latency read_latency write_total read_total"),
    ],
    endings: &[],
    command: None,
    parser: |_, _| Box::<Ior>::default(),
};

/// The means of mdtest's summary of rates.
pub(super) const MDTEST: Tool = Tool {
    name: "mdtest",
    version: 1,
    columns: &[(
        "1/s",
        "directory_creation directory_stat directory_rename directory_removal file_creation file_stat file_read file_removal tree_creation tree_removal",
    )],
    endings: &[],
    command: None,
    parser: |tool, _| Box::new(Mdtest { tool, is_rates: false, headings: Vec::new() }),
};

/// HPL's tests, also in hpccoutf.txt.
pub(super) const XHPL: Tool = Tool {
    name: "xhpl",
    version: 1,
    columns: &[(NAME, "variant n"), ("", "nb p q"), ("s", "time"), ("GF/s", "gflops")],
    endings: &[],
    command: None,
    parser: |_, _| Box::new(Xhpl),
};

/// The tables of OSU's tests, with a row for each message size.
pub(super) const OSU: Tool = Tool {
    name: "osu",
    version: 1,
    columns: &[
        (NAME, "size"),
        ("us", "latency min max p50 p90 p99 overall compute pure"),
        ("MB/s", "bandwidth"),
        ("1/s", "message_rate"),
        ("%", "overlap"),
    ],
    endings: &[],
    command: None,
    parser: |_, _| Box::<Osu>::default(),
};

#[derive(Default)]
struct Ior {
    headings: Vec<String>,
}

impl Parser for Ior {
    fn line(&mut self, line: &str, row: &mut RowBuilder) -> bool {
        let words: Vec<&str> = line.split_whitespace().collect();
        match words[..] {
            ["access", "bw(MiB/s)", ..] => self.headings = words.iter().map(|&it| it.to_owned()).collect(),
            // The summary's lines begin like those of the iterations.
            ["Operation", ..] => self.headings.clear(),
            [access @ ("write" | "read"), _, ..] if words.len() == self.headings.len() => {
                for (heading, word) in self.headings.iter().zip(&words) {
                    match heading.as_str() {
                        "bw(MiB/s)" => row.set(access, word),
                        "IOPS" => row.set(&format!("{access}_iops"), word),
                        "Latency(s)" => row.set(&format!("{access}_latency"), word),
                        "total(s)" => row.set(&format!("{access}_total"), word),
                        "xfer(KiB)" => row.name("xfer", word.strip_suffix(".00").unwrap_or(word)),
                        _ => {}
                    }
                }
                row.end();
            }
            [access @ ("write" | "read"), first, ..]
                if !self.headings.is_empty() && (is_figure(first) || first == "invalid:") =>
            {
                row.set(access, line.trim());
                row.end();
            }
            _ => {}
        }
        true
    }
}

fn is_figure(word: &str) -> bool {
    word.parse::<f64>().is_ok()
}

struct Mdtest {
    tool: &'static Tool,
    /// Whether the present summary is of rates, and not of times.
    is_rates: bool,
    /// For each figure of a line, whether it is a mean. Of two, the last is that of the iterations and the first that of the ranks.
    headings: Vec<bool>,
}

impl Parser for Mdtest {
    fn line(&mut self, line: &str, row: &mut RowBuilder) -> bool {
        let words: Vec<&str> = line.split([' ', '\t', ':']).filter(|it| !it.is_empty()).collect();
        match &words[..] {
            ["SUMMARY", rest @ ..] => {
                row.end();
                self.is_rates = rest.first() != Some(&"time");
            }
            ["Operation", rest @ ..] => {
                let figures = rest.iter().filter(|it| matches!(**it, "Max" | "Min" | "Mean" | "Std"));
                self.headings = figures.map(|it| *it == "Mean").collect();
            }
            // With -v, each iteration has such lines, too.
            [item, phase, figures @ ..] if self.is_rates && !line.contains("ops/sec") => {
                let column = format!("{item}_{phase}").to_lowercase();
                let mean =
                    self.headings.iter().rposition(|it| *it).filter(|_| figures.len() == self.headings.len());
                let mean = mean.map_or(line.trim(), |at| figures[at]);
                // Zeros stand for a phase that was not run.
                if self.tool.unit(&column).is_some() && mean != "0.000" {
                    row.set(&column, mean);
                }
            }
            _ => {}
        }
        true
    }
}

struct Xhpl;

impl Parser for Xhpl {
    fn line(&mut self, line: &str, row: &mut RowBuilder) -> bool {
        let words: Vec<&str> = line.split_whitespace().collect();
        match words[..] {
            [variant, n, nb, p, q, time, gflops] if is_variant(variant) => {
                row.end();
                row.name("variant", variant);
                row.name("n", n);
                for (column, word) in [("nb", nb), ("p", p), ("q", q), ("time", time), ("gflops", gflops)] {
                    row.set(column, word);
                }
            }
            [variant, ..] if is_variant(variant) => {
                row.end();
                row.set("gflops", line.trim());
            }
            // xhpl exits with 0 all the same.
            [norm, .., "FAILED"] if norm.starts_with("||Ax-b||") => {
                for column in ["time", "gflops"] {
                    row.set(column, "the residual check FAILED");
                }
            }
            _ => {}
        }
        true
    }
}

/// Whether the word is HPL's code for a test's algorithm, such as `WR11C2R4`.
fn is_variant(word: &str) -> bool {
    matches!(word.as_bytes(), [b'W', b'R' | b'C', b'0'..=b'9', ..])
}

/// OSU's headings without their spaces, and their columns; none for those that are not kept.
const OSU_HEADINGS: [(&str, &str); 24] = [
    ("Size", "size"),
    ("Latency(us)", "latency"),
    ("AvgLatency(us)", "latency"),
    ("MinLatency(us)", "min"),
    ("MaxLatency(us)", "max"),
    ("P50TailLat(us)", "p50"),
    ("P90TailLat(us)", "p90"),
    ("P95TailLat(us)", ""),
    ("P99TailLat(us)", "p99"),
    ("Bandwidth(MB/s)", "bandwidth"),
    ("Bi-Bandwidth(MB/s)", "bandwidth"),
    ("MB/s", "bandwidth"),
    ("Messages/s", "message_rate"),
    ("Overall(us)", "overall"),
    ("Compute(us)", "compute"),
    ("PureComm.(us)", "pure"),
    ("Overlap(%)", "overlap"),
    ("Coll.Init(us)", ""),
    ("MPI_Test(us)", ""),
    ("MPI_Wait(us)", ""),
    ("MinComm.(us)", ""),
    ("MaxComm.(us)", ""),
    ("Iterations", ""),
    ("Validation", ""),
];

#[derive(Default)]
struct Osu {
    /// The columns of the present table, up to the first unknown heading.
    columns: Vec<&'static str>,
    /// Whether all its headings are known, so that a line has a word for each.
    is_whole: bool,
}

impl Parser for Osu {
    fn line(&mut self, line: &str, row: &mut RowBuilder) -> bool {
        if let Some(comment) = line.trim_start().strip_prefix('#') {
            let text: String = comment.split_whitespace().collect();
            let (mut rest, mut columns) = (text.as_str(), Vec::new());
            while let Some((heading, column)) = OSU_HEADINGS.iter().find(|(it, _)| rest.starts_with(it)) {
                rest = &rest[heading.len()..];
                columns.push(*column);
            }
            if !columns.is_empty() || text.starts_with("OSU") {
                *self = Self { columns, is_whole: rest.is_empty() };
            }
            return true;
        }
        let words: Vec<&str> = line.split_whitespace().collect();
        if !words.first().is_some_and(|it| is_figure(it)) {
            return true;
        }
        let fits = words.len() == self.columns.len() || (!self.is_whole && words.len() > self.columns.len());
        let is_valid = fits && !words.contains(&"Fail");
        for (at, column) in self.columns.iter().enumerate().filter(|(_, it)| !it.is_empty()) {
            match *column {
                "size" => row.name(column, words[0]),
                _ => row.set(column, if is_valid { words[at] } else { line.trim() }),
            }
        }
        row.end();
        true
    }
}
