//! `cargo xtask bench top500`: trimtab-bench against the user's own builds of HPL and HPCG, with the same input files.

use super::hpcc::{empty, input, launcher, run_timed};
use super::openblas::Cpu;
use super::rows::{Comparison, outcome, tag_with_cpu};
use crate::{mpi, workspace};
use anyhow::{Context, Result, ensure};
use serde_json::Value;
use std::fs;
use std::path::{Path, PathBuf, absolute};
use trimtab_stats::pairs::{Arm, Order, Runner};

/// Each program's best counts.
const BLOCK_SIZES: [u32; 3] = [192, 256, 384];
/// The reference needs 190 MB for each rank, which no cache holds.
const HPCG_INPUT: &str = "\n\n64 64 64\n0\n";

/// The originals, built with the distribution's Open MPI.
#[derive(Default, clap::Args)]
#[group(skip)]
pub(super) struct Programs {
    /// For group top500: your HPL
    #[arg(long, value_name = "PROGRAM")]
    pub(super) xhpl: Option<PathBuf>,
    /// For group top500: your HPCG
    #[arg(long, value_name = "PROGRAM")]
    pub(super) xhpcg: Option<PathBuf>,
}

impl Programs {
    /// Runs the pairs and prints the table.
    pub(super) fn run(&self, ours: &Path, pairs: u32, order: u32) -> Result<Vec<Value>> {
        let dir = workspace::target_dir().join("bench-top500");
        let (mut rows, cpu) = (Vec::new(), Cpu::detect(None)?);
        for (theirs, name, ranks, bound, id) in [
            (&self.xhpl, "xhpl", 2, 1.03, "top500.xhpl.2"),
            (&self.xhpcg, "xhpcg", 1, 1.3, "top500.xhpcg.1"),
            (&self.xhpcg, "xhpcg", 2, 1.3, "top500.xhpcg.2"),
        ] {
            let Some(theirs) = theirs else { continue };
            let rate = |program: &Path, arguments: &[&str]| {
                empty(&dir)?;
                fs::write(dir.join("HPL.dat"), input(order, &BLOCK_SIZES, (1, ranks)))?;
                fs::write(dir.join("hpcg.dat"), HPCG_INPUT)?;
                let mut command = launcher(&mpi::LIBRARIES[0], &dir, ranks);
                command.arg(absolute(program)?).args(arguments).env("OMP_NUM_THREADS", "1");
                run_timed(&program.display().to_string(), &mut command)?;
                best_rate(
                    &fs::read_dir(&dir)?
                        .map(|file| fs::read_to_string(file?.path()))
                        .collect::<Result<String, _>>()?,
                )
            };
            let rates = Runner::new(Order::Swapped, pairs).run(|phase| match phase.arm {
                Arm::Base => anyhow::Ok(outcome(rate(theirs, &[]))),
                Arm::Changed => Ok(outcome(rate(ours, &[name]))),
            })?;
            let row = Comparison::of_rates(&format!("{name}, -n {ranks}"), Some(bound), &rates);
            rows.push(row.figure(id.to_owned()));
        }
        Ok(tag_with_cpu(&cpu.title(cpu.newest()), Comparison::table(&rows)))
    }
}

/// The highest GF/s in the output of either program.
fn best_rate(text: &str) -> Result<f64> {
    ensure!(text.contains("PASSED") && !text.contains("FAILED"), "a result is not valid");
    let lines = text.lines().filter(|line| line.starts_with("WR") || line.contains("result is VALID"));
    lines
        .filter_map(|line| line.rsplit([' ', '=']).next()?.parse().ok())
        .reduce(f64::max)
        .context("no rate was written")
}
