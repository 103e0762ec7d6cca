//! Whether `suite accept`, with its default options, names each fault of eight nodes in two racks, and passes them when they are healthy.

use super::super::read_json;
use super::Bench;
use crate::{cmd, workspace};
use anyhow::{Context, Result, ensure};
use std::process::Command;
use std::time::Instant;
use trimtab_stats::row::{Bound, Row};

const RUNS: usize = 20;
/// The nodes share this machine's cores, and their NICs carry 20 Mbit/s.
const SIZES: [&str; 4] = ["dgemm.n=100", "stream.n=65536", "bytes=32k", "repetitions=6"];
/// A fault as racks.sh takes it, and what a finding has to say.
const DEAD_PATH: (&str, &str) = ("drop 3 6 10", "n3 - n6");
const FAULTS: [(&str, &str); 4] = [
    ("BROKEN=bit", "n3 - n6"),
    ("uplink 6", "[n1 n2 n3 n4] - [n5 n6 n7 n8]: link bandwidth"),
    ("BROKEN=slow", "n3: memory bandwidth"),
    ("BROKEN=cell", "stream did not verify: rank 2 on n3"),
];

pub(super) fn run(bench: &Bench) -> Result<Vec<Row>> {
    ensure!(cmd::is_root(), "part fabrics makes namespaces, which needs root");
    let named = |(fault, place)| -> Result<f64> {
        Ok(findings(bench, fault)?.iter().any(|text| text.contains::<&str>(place)).into())
    };
    let failed = |fabric| -> Result<f64> {
        (0..RUNS).map(|_| Ok(f64::from(!findings(bench, fabric)?.is_empty()))).sum()
    };
    let begin = Instant::now();
    let (dead, seconds) = (named(DEAD_PATH)?, begin.elapsed().as_secs_f64());
    let faults = dead + FAULTS.into_iter().map(named).sum::<Result<f64>>()?;
    Ok(vec![
        Row::new("faults of 5 that are named", faults, Bound::AtLeast(5.0), "1")
            .figure("ranks.fabrics.named"),
        Row::new("a run with a dead path", seconds, Bound::AtMost(60.0), "s").figure("ranks.fabrics.hang"),
        Row::new("runs of 20 that fail a flat fabric", failed("true")?, Bound::AtMost(1.0), "1")
            .figure("ranks.fabrics.flat"),
        Row::new("runs of 20 that fail a 2:1 fabric", failed("uplink 40")?, Bound::AtMost(1.0), "1")
            .figure("ranks.fabrics.oversubscribed"),
    ])
}

/// The findings of one run.
fn findings(bench: &Bench, fault: &str) -> Result<Vec<String>> {
    super::empty(&bench.dir)?;
    let mut command = Command::new("unshare");
    command
        .args(["--net", "--mount", "sh"])
        .arg(workspace::root().join("mpi-bench/tests/mpi/fabric/racks.sh"));
    command.arg(fault).arg(&bench.program).args(["suite", "accept", "--json=run.json"]);
    let output =
        cmd::capture(command.args(SIZES.map(|size| format!("--param={size}"))).current_dir(&bench.dir))?;
    let document = read_json(&bench.dir.join("run.json")).with_context(|| output.err)?;
    let all = document["acceptance"]["findings"].as_array().context("no verdict")?;
    let texts: Vec<String> = all.iter().map(|finding| finding["text"].to_string()).collect();
    println!("  {fault}: [{}]", texts.join(", "));
    Ok(texts)
}
