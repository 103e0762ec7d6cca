//! Reads `mpstat -o JSON`, `iostat -o JSON` and `sadf -j` into the same columns as their tables.
//!
//! sysstat prints each row on a line of its own. Reading by lines keeps the time of each row, and works for a profiler that never
//! finishes its document.

use super::super::row::MalformedRow;
use super::{NAME, RowBuilder, Tool, figure, has_interval, heading, leaves_out_first};
use crate::json::unquoted;
use serde_json::{Map, Value};

type Fields = Map<String, Value>;

/// What the first report of a document covers.
#[derive(Clone, Copy, PartialEq, Eq)]
enum First {
    Interval,
    SinceBoot,
    /// mpstat's is an interval if a second one follows.
    Unknown,
}

pub(super) struct Reports {
    tool: &'static Tool,
    first: First,
    /// Reports begun in this document; `None` if its beginning was skipped.
    count: Option<u64>,
    /// The rows of a first report that is [`First::Unknown`].
    held: Vec<Fields>,
    /// A row that is not valid JSON. It is refused only if another line follows, since the tool may have been killed mid-line.
    malformed: Option<MalformedRow>,
}

impl Reports {
    pub(super) fn new(tool: &'static Tool, command: &str) -> Self {
        let first = match tool.name {
            "iostat" if !leaves_out_first(tool.name, command) => First::SinceBoot,
            "mpstat" if has_interval(tool.name, command) != Some(true) => First::Unknown,
            _ => First::Interval,
        };
        Self { tool, first, count: None, held: Vec::new(), malformed: None }
    }

    /// Parses a line; false if it is not part of the tool's JSON.
    pub(super) fn line(&mut self, line: &str, row: &mut RowBuilder) -> bool {
        let line = line.trim_start();
        if !line.starts_with(['{', '}', ']', '"']) || matches!(self.tool.name, "vmstat" | "pidstat") {
            return false;
        }
        if let Some(malformed) = self.malformed.take() {
            row.refuse(self.tool.columns().map(|(column, _)| column), &malformed);
        }
        let line = line.trim_end().trim_end_matches(',');
        if line.starts_with("\"statistics\"") {
            (self.count, self.held) = (Some(0), Vec::new());
        } else if line == "{" {
            self.count = self.count.map(|count| count + 1);
            std::mem::take(&mut self.held).iter().for_each(|fields| self.row(fields, row));
        } else if let Some(start) = line.find("{\"").filter(|_| !line.ends_with(['{', '['])) {
            let covers =
                if self.count.is_some_and(|count| count <= 1) { self.first } else { First::Interval };
            match (serde_json::from_str(&line[start..]), covers) {
                (_, First::SinceBoot) => {}
                (Ok(fields), First::Interval) => self.row(&fields, row),
                (Ok(fields), First::Unknown) => self.held.push(fields),
                (Err(_), _) => {
                    self.malformed =
                        Some(MalformedRow { at_us: row.now_us, number: row.now_line, text: line.to_owned() });
                }
            }
        }
        true
    }

    fn row(&self, fields: &Fields, row: &mut RowBuilder) {
        let is_memory = fields.contains_key("memfree");
        let nested = fields.values().filter_map(Value::as_object).flatten();
        for (key, value) in fields.iter().chain(nested) {
            let name = match key.as_str() {
                "cpu" | "iface" => key.to_uppercase(),
                // With `mpstat -T`, a CPU's row names its node too.
                "node" if !fields.contains_key("cpu") => "NODE".to_owned(),
                "disk_device" => "Device".to_owned(),
                "disk-device" => "DEV".to_owned(),
                "inactive" if is_memory => "kbinact".to_owned(),
                key if key.ends_with("-percent") => key.replace("-percent", ""),
                key if is_memory => format!("kb{key}"),
                key => key.to_owned(),
            };
            // sadf leaves out the `/s` of rates.
            let Some(heading) =
                heading(self.tool, &name).or_else(|| heading(self.tool, &format!("{name}/s")))
            else {
                continue;
            };
            match (heading.unit, unquoted(value).as_str()) {
                // mpstat 12.1.2 calls the total -1.
                (NAME, "-1") => row.name(heading.column, "all"),
                (NAME, text) => row.name(heading.column, text),
                (_, text) => row.set_value(heading.column, || figure(text, &heading)),
            }
        }
        row.end();
    }
}
