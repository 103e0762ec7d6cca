//! `cargo xtask bench ranks [--part NAME]`: trimtab-bench on more ranks than this machine has cores, judged by counts where times would
//! mean nothing.

mod accept;
mod counts;
mod fabrics;

use super::hpcc::{empty, launcher, launcher_bound, run_timed};
use super::openblas::Cpu;
use super::read_json;
use super::rows::{Comparison, best_lap, outcome, table, tag_with_cpu};
use crate::{cmd, mpi, workspace};
use anyhow::{Context, Result, bail};
use serde_json::Value;
use std::path::{Path, PathBuf};
use std::process::Command;
use trimtab_stats::pairs::{Arm, Order, Runner};
use trimtab_stats::row::{Bound, Row};

const PARTS: [&str; 5] = ["counts", "growth", "accept", "fabrics", "threads"];

/// The program, and a directory to work in.
struct Bench {
    program: PathBuf,
    dir: PathBuf,
}

impl Bench {
    /// Compiles NAME.so, for `LD_PRELOAD`.
    fn preloaded(&self, name: &str, code: &str) -> Result<PathBuf> {
        let [source, library] = ["c", "so"].map(|end| self.dir.join(name).with_extension(end));
        std::fs::write(&source, code)?;
        cmd::output(Command::new("cc").args(["-O1", "-shared", "-fPIC", "-o"]).args([&library, &source]))?;
        Ok(library)
    }
}

/// Runs one part, or all.
pub(super) fn run(program: PathBuf, part: Option<&str>, pairs: u32) -> Result<Vec<Value>> {
    if part.is_some_and(|part| !PARTS.contains(&part)) {
        bail!("the group ranks has no such part, but {}", PARTS.join(", "));
    }
    let bench = Bench { program, dir: workspace::target_dir().join("bench-ranks") };
    let mut all = Vec::new();
    for name in PARTS.into_iter().filter(|name| part.is_none_or(|part| part == *name)) {
        empty(&bench.dir)?;
        all.extend(match name {
            "counts" => table(&counts::run(&bench)?),
            "growth" => table(&growth(&bench)?),
            "accept" => table(&accept::run(&bench)?),
            "fabrics" => table(&fabrics::run(&bench)?),
            _ => Comparison::table(&[threads(&bench, pairs)?]),
        });
    }
    Ok(tag_with_cpu(&Cpu::detect(None)?.name, all))
}

/// A launcher for more ranks than there are cores.
fn oversubscribed(dir: &Path, ranks: u32) -> Command {
    let mut command = launcher_bound(&mpi::LIBRARIES[0], dir, ranks, "none");
    command.args(["--oversubscribe", "--mca", "mpi_yield_when_idle", "1"]);
    command
}

/// What `suite quick` writes and needs on ten times the ranks.
fn growth(bench: &Bench) -> Result<Vec<Row>> {
    let sizes = |ranks: u32| -> Result<[f64; 3]> {
        let file = bench.dir.join(format!("{ranks}.json"));
        let mut command = oversubscribed(&bench.dir, ranks);
        command.arg(&bench.program).args(["suite", "quick", "--json"]).arg(&file);
        run_timed(&format!("suite quick on {ranks} ranks"), &mut command)?;
        let document = read_json(&file)?;
        let ranks = document["meta"]["ranks"].as_array().into_iter().flatten();
        let memory = ranks.filter_map(|rank| rank["beyond_arrays_kib"].as_f64()).reduce(f64::max);
        let rows = document["results"].as_array().context("no results")?.len();
        let sizes = [rows as f64, file.metadata()?.len() as f64, memory.context("no memory of a rank")?];
        println!("  {} rows, {} bytes, {} KiB beyond the arrays", sizes[0], sizes[1], sizes[2]);
        Ok(sizes)
    };
    let (few, many) = (sizes(2)?, sizes(20)?);
    let row = |(at, (what, most)): (usize, (&str, f64))| {
        let name = format!("suite quick on 20 ranks to 2: {what}");
        Row::new(name, many[at] / few[at], Bound::AtMost(most), "1").figure(format!("ranks.growth.{what}"))
    };
    Ok([("rows", 10.0), ("json", 10.0), ("memory", 2.0)].into_iter().enumerate().map(row).collect())
}

/// HPL on one rank of two threads, against two ranks.
fn threads(bench: &Bench, pairs: u32) -> Result<Comparison> {
    let library = &mpi::LIBRARIES[0];
    let hpl = |mut command: Command, threads: &str| {
        command.env("OMP_NUM_THREADS", threads).arg(&bench.program).args([
            "run",
            "hpl",
            "--param=n=8000",
            "--json=-",
        ]);
        outcome(
            run_timed(&format!("HPL with {threads} in a rank"), &mut command)
                .and_then(|text| best_lap(&text, "gflops")),
        )
    };
    let rates = Runner::new(Order::Swapped, pairs).run(|phase| match phase.arm {
        Arm::Base => anyhow::Ok(hpl(launcher(library, &bench.dir, 2), "1")),
        Arm::Changed => Ok(hpl(launcher_bound(library, &bench.dir, 1, "none"), "2")),
    })?;
    let row = Comparison::of_rates("HPL, 1 rank of 2 threads to 2 ranks", Some(0.95), &rates);
    Ok(row.figure("ranks.threads".to_owned()))
}
