//! The benchmarks of trimtab-lab, each result beside its bound: `cargo xtask bench lab`.
//!
//! Runs the program as a user would. What needs real guests is measured by the experiments beside this directory.

mod agent;
mod equal;
mod peers;
mod rig;
mod sizes;
#[path = "../../tests/lab/sshd.rs"]
mod sshd;

use clap::{Parser, ValueEnum};
use std::path::PathBuf;
use std::process::ExitCode;
use trimtab_lab::simulation;
use trimtab_stats::row::Bound::{AtLeast, AtMost};
use trimtab_stats::row::Row;

/// Measure trimtab-lab
#[derive(Parser)]
struct Cli {
    /// Write [{"name","value","bound","unit","pass"}] there
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    /// Only these parts
    #[arg(long, value_enum, value_name = "PART")]
    part: Vec<Part>,
    /// ReFrame's program, to compare with
    #[arg(long, value_name = "PROGRAM")]
    reframe: Option<PathBuf>,
    /// JUBE's program, to compare with
    #[arg(long, value_name = "PROGRAM")]
    jube: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Part {
    /// 100 small jobs, also with ReFrame and JUBE
    Small,
    /// 1,000 runs on 64 agents
    Agents,
    /// Lines that are taken and stored, and their room
    Lines,
    /// A store of 10 million lines
    Store,
    /// How often equal arms are called different, and a true difference found
    Verdicts,
    /// The same of equal arms on this machine, 40 batches
    Equal,
    /// What `tune` finds
    Tune,
    /// The agent's size, memory and CPU time
    Agent,
    /// From `run` of the local example to its first picture
    First,
}

impl Part {
    fn rows(self, cli: &Cli) -> Vec<Row> {
        match self {
            Self::Small => peers::small_jobs(cli.reframe.as_deref(), cli.jube.as_deref()),
            Self::Agents => sizes::agents(),
            Self::Lines => sizes::lines(),
            Self::Store => sizes::store(),
            Self::Verdicts => verdicts(),
            Self::Equal => equal::equal(),
            Self::Tune => tune(),
            Self::Agent => agent::agent(),
            Self::First => agent::first_picture(),
        }
    }
}

fn verdicts() -> Vec<Row> {
    let equal = simulation::called_different(1000, 1.0, 0.03) * 100.0;
    let found = simulation::called_different(1000, 1.05, 0.03) * 100.0;
    vec![
        Row::new("two equal arms called different, 1,000 simulated batches", equal, AtMost(8.0), "%")
            .figure("lab.false-verdicts"),
        Row::new("a true difference of 5 % found at 3 % noise", found, AtLeast(95.0), "%"),
    ]
}

fn tune() -> Vec<Row> {
    let (few, more) = (simulation::tuned(200, 0.05), simulation::tuned(200, 0.10));
    vec![
        Row::new(
            "tune: share of the true best at 5 % of the runs, median of 200",
            few[100],
            AtLeast(0.97),
            "1",
        ),
        Row::new("tune: the same at 10 %, 10th percentile", more[20], AtLeast(0.90), "1"),
    ]
}

fn main() -> ExitCode {
    let cli = Cli::parse();
    let parts = if cli.part.is_empty() { Part::value_variants().to_vec() } else { cli.part.clone() };
    let mut rows: Vec<Row> = Vec::new();
    for part in parts {
        for row in part.rows(&cli) {
            println!("{row}");
            rows.push(row);
        }
        if let Some(file) = &cli.json {
            std::fs::write(file, format!("{:#}\n", serde_json::json!(rows)))
                .expect("the file can be written");
        }
    }
    if rows.iter().all(Row::passes) { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
