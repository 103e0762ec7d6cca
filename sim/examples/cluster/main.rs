//! Measures the cluster's promised numbers in virtual time, and what planning costs in real time. `cargo xtask bench cluster` runs it.
//!
//! `cluster [--part NAME] [--json FILE]`: one part, or all.

mod times;

use std::process::ExitCode;
use trimtab_sim::bench::{self, places};
use trimtab_stats::row::Row;

type Part = fn() -> Vec<Row>;

const PARTS: [(&str, Part); 5] = [
    ("plan", times::plan),
    ("places", || places::each_for_itself(10_000)),
    ("many", || bench::many(1000)),
    ("week", || [0, 5].into_iter().flat_map(bench::week).collect()),
    ("waves", || bench::waves(1000, 6)),
];

fn main() -> ExitCode {
    match run(&std::env::args().skip(1).collect::<Vec<_>>()) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::from(2)
        }
    }
}

/// Whether every bound is met.
fn run(args: &[String]) -> Result<bool, String> {
    let value = |flag: &str| args.iter().position(|arg| arg == flag).and_then(|at| args.get(at + 1));
    let wanted = value("--part");
    let chosen: Vec<_> =
        PARTS.iter().filter(|(name, _)| wanted.is_none_or(|wanted| wanted == name)).collect();
    if chosen.is_empty() {
        let names: Vec<_> = PARTS.iter().map(|(name, _)| *name).collect();
        return Err(format!(
            "there is no part '{}': {}",
            wanted.map_or("", String::as_str),
            names.join(", ")
        ));
    }
    let mut rows: Vec<Row> = Vec::new();
    for (_, part) in chosen {
        for row in part() {
            println!("{row}");
            rows.push(row);
        }
        if let Some(file) = value("--json") {
            let text = serde_json::to_string_pretty(&rows).map_err(|error| error.to_string())?;
            std::fs::write(file, text).map_err(|error| format!("{file}: {error}"))?;
        }
    }
    Ok(rows.iter().all(Row::passes))
}
