//! Renders a result file as HTML: charts, host details and a collapsible table of all results.

use serde_json::Value;
use trimtab_stats::page::{Block, Page, Table};
use trimtab_stats::text::{bytes, significant};

use crate::burn_in;
use crate::charts;
use crate::document::Document;
use crate::keys::keyed;
use crate::placement::shared_cpus;
use crate::spread::Spread;

/// The `meta` keys to show, with their labels.
const FACTS: [(&str, &str); 9] = [
    ("started", "started"),
    ("world_size", "ranks"),
    ("size", "size"),
    ("host", "host"),
    ("cpu", "CPU"),
    ("hypervisor", "hypervisor"),
    ("kernel", "kernel"),
    ("mpi_library", "MPI library"),
    ("version", "trimtab-bench"),
];

/// The keys of `meta.nodes` to show.
const NODE_FACTS: [&str; 8] =
    ["name", "ranks", "cpu", "cpu_features", "cpus", "memory_kib", "mhz", "governor"];

/// The page for `--html`.
#[must_use]
pub fn of_run(document: &Document) -> Page {
    let meta = |key: &str| document.meta.get(key);
    let plain = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    let label =
        meta("label").filter(|label| !label.is_null()).or(meta("host")).map_or_else(String::new, plain);
    let failed = document.results.iter().filter(|row| !row.verified).count();
    let verified = match failed {
        0 if document.results.is_empty() => "There are no figures.".to_owned(),
        0 => format!("All {} figures are verified.", document.results.len()),
        _ => format!("{failed} of {} figures did not verify and are withheld.", document.results.len()),
    };
    let mut blocks = vec![Block::Text(verified)];
    if let Some(verdict) = &document.acceptance {
        let findings = verdict.findings.iter().map(|finding| finding.text.clone());
        let notes = verdict.notes.iter().map(|note| format!("note: {note}"));
        blocks
            .splice(..0, [Block::Heading(verdict.headline()), Block::List(findings.chain(notes).collect())]);
    }
    let warnings = shared_cpus(meta("ranks").and_then(Value::as_array).map_or(&[], Vec::as_slice));
    if !warnings.is_empty() {
        blocks.push(Block::List(
            warnings.into_iter().map(|line| format!("ranks share CPUs: {line}")).collect(),
        ));
    }
    let fact = |(key, name): &(&str, &str)| Some(vec![(*name).to_owned(), plain(meta(key)?)]);
    let mut facts: Vec<Vec<String>> = FACTS.iter().filter_map(fact).collect();
    if let Some(kib) = meta("memory_kib").and_then(Value::as_u64) {
        facts.push(vec!["memory".to_owned(), bytes(kib << 10)]);
    }
    blocks.extend(charts::of_document(document).into_iter().map(Block::Chart));
    if let Some(table) = burn_in::table(document) {
        blocks.push(Block::Details("Each node's burn-in".to_owned(), vec![Block::Table(table)]));
    }
    blocks.push(Block::Details(
        "Where it ran".to_owned(),
        vec![Block::Table(Table { head: vec![String::new(); 2], rows: facts })],
    ));
    if let Some(nodes) = meta("nodes").and_then(Value::as_array) {
        let cells = |node: &Value| NODE_FACTS.map(|key| node.get(key).map_or_else(String::new, plain)).into();
        let table =
            Table { head: NODE_FACTS.map(str::to_owned).into(), rows: nodes.iter().map(cells).collect() };
        let spreads = Block::List(document.spreads.iter().map(Spread::line).collect());
        blocks.push(Block::Details("Nodes and ranks".to_owned(), vec![Block::Table(table), spreads]));
    }
    blocks.push(Block::Details("Every figure".to_owned(), vec![Block::Table(figures(document))]));
    Page { title: format!("trimtab-bench: {label}"), blocks }
}

fn figures(document: &Document) -> Table {
    let head = ["kernel", "variant", "metric", "", "mean", "95 % interval", "unit"];
    let rows = keyed(&document.results).into_iter().map(|(key, row)| {
        let mean = row.value.map_or_else(|| "-".to_owned(), significant);
        let interval =
            row.ci95.map_or_else(String::new, |[l, h]| format!("{} .. {}", significant(l), significant(h)));
        vec![key.name, key.variant.name().to_owned(), key.metric, key.which, mean, interval, row.unit.clone()]
    });
    Table { head: head.map(str::to_owned).into(), rows: rows.collect() }
}
