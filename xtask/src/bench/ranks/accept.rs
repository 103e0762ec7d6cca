//! Whether `suite accept` names the one of 16 nodes that is 15 % slower, and no other. The nodes are namespaces of this machine
//! (nodes.sh), so they are tested in turns.

use super::super::read_json;
use super::Bench;
use crate::{cmd, mpi};
use anyhow::{Context, Result, bail};
use std::collections::BTreeSet;
use std::fs;
use std::process::Command;
use trimtab_stats::row::{Bound, Row};
use trimtab_stats::sample::median;

const NODES: u32 = 16;
const RUNS: u32 = 20;
/// Small enough for half a minute.
const SIZES: [&str; 5] = ["dgemm.n=500", "stream.n=100000", "bytes=32k", "repetitions=6", "rounds=3"];

pub(super) fn run(bench: &Bench) -> Result<Vec<Row>> {
    if !cmd::is_root() {
        bail!("part accept makes namespaces, which needs root");
    }
    let script = bench.dir.join("nodes.sh");
    fs::write(&script, include_str!("nodes.sh"))?;
    bench.preloaded("thief", include_str!("thief.c"))?;
    let (mut found, mut wronged, mut slower) = (0, 0, Vec::new());
    for run in 0..RUNS {
        let (fault, slow) = (if run % 2 == 0 { "cpu" } else { "link" }, run * 7 % NODES);
        let file = bench.dir.join(format!("{run}.json"));
        let mut command = Command::new("unshare");
        mpi::LIBRARIES[0].as_root(&mut command);
        command.args(["--net", "--mount", "sh"]).arg(&script).args([
            &NODES.to_string(),
            fault,
            &slow.to_string(),
        ]);
        command.arg(&bench.program).args(["suite", "accept", "--in-turns", "--json"]).arg(&file);
        let output = cmd::capture(command.args(SIZES.map(|size| format!("--param={size}"))))?;
        let document = read_json(&file).with_context(|| output.err)?;
        let findings = document["acceptance"]["findings"].as_array().context("no verdict")?;
        let nodes = findings.iter().flat_map(|finding| finding["nodes"].as_array()).flatten();
        let mut named: BTreeSet<&str> = nodes.filter_map(|node| node.as_str()).collect();
        println!("  {fault} of n{slow}: named {named:?}");
        let speeds = document["spreads"][0]["nodes"].as_array().into_iter().flatten();
        let speeds: Vec<f64> = speeds.filter_map(|node| node["value"].as_f64()).collect();
        let speed = speeds.get(slow as usize).zip(median(&speeds)).filter(|_| fault == "cpu");
        slower.extend(speed.map(|(own, peers)| 100.0 * (1.0 - own / peers)));
        found += u32::from(named.remove(format!("n{slow}").as_str()));
        wronged += u32::from(!named.is_empty());
    }
    Ok(vec![
        Row::new("how much slower the slow CPU was, median", median(&slower), Bound::Reported, "%"),
        Row::new("runs of 20 that name the slow node", f64::from(found), Bound::AtLeast(19.0), "1")
            .figure("ranks.accept.slow"),
        Row::new("runs of 20 that name a healthy node", f64::from(wronged), Bound::AtMost(1.0), "1")
            .figure("ranks.accept.healthy"),
    ])
}
