//! `cargo xtask bench libraries --libraries DIR`: trimtab-bench's FFT and DGEMM on one core, against the fastest of the user's libraries.

use super::hpcc::run_timed;
use super::openblas::Cpu;
use super::rows::{Comparison, Figure, best_lap, outcome, tag_with_cpu};
use crate::{cmd, workspace};
use anyhow::{Result, bail};
use serde_json::Value;
use std::fs;
use std::path::Path;
use std::process::Command;
use trimtab_stats::pairs::{Arm, Order, Runner};
use trimtab_stats::sample::median;

const BLAS: &[&str] = &["libmkl_rt.so", "libopenblas.so.0", "libblis.so.4"];
const FFT: &[&str] = &["libmkl_rt.so", "libfftw3.so.3"];
/// The kernel, its parameter and that one's value, the libraries, and the bound.
const CASES: [(&str, &str, &str, &[&str], f64); 3] =
    [("fft", "log_n", "20", FFT, 1.05), ("fft", "log_n", "23", FFT, 1.05), ("dgemm", "n", "3000", BLAS, 1.0)];
/// The best of them counts.
const LAPS: &str = "2";

/// Runs `pairs` rounds of each case and prints the table.
pub(super) fn run(program: &Path, dir: &Path, pairs: u32) -> Result<Vec<Value>> {
    let cpu = Cpu::detect(None)?;
    let work = workspace::target_dir().join("bench-libraries");
    let (source, caller) = (work.join("library.c"), work.join("library"));
    fs::create_dir_all(&work)?;
    fs::write(&source, include_str!("library.c"))?;
    cmd::output(Command::new("cc").args(["-O2", "-o"]).args([&caller, &source]).args(["-ldl", "-lm"]))?;
    let on_one_core = |program: &Path| {
        let mut command = Command::new("taskset");
        command.args(["-c", "0"]).arg(program).current_dir(&work).env("OMP_NUM_THREADS", "1");
        command.envs(cpu.sets.first().and_then(|(_, core)| *core).map(|core| ("OPENBLAS_CORETYPE", core)));
        command
    };
    let mut rows = Vec::new();
    for (kernel, name, size, libraries, bound) in CASES {
        let libraries: Vec<&str> = libraries.iter().copied().filter(|file| dir.join(file).exists()).collect();
        if libraries.is_empty() {
            bail!("{} has no library for {kernel}", dir.display());
        }
        let ours = || {
            let mut command = on_one_core(program);
            command.args([
                "run",
                kernel,
                "--variant=single",
                "--json=-",
                "--repeat",
                LAPS,
                &format!("--param={name}={size}"),
            ]);
            outcome(run_timed(kernel, &mut command).and_then(|text| best_lap(&text, "gflops")))
        };
        let theirs = |file: &&str| {
            let output = run_timed(file, on_one_core(&caller).arg(dir.join(file)).args([kernel, size, LAPS]));
            outcome(output.and_then(|text| Ok(text.trim().parse()?)))
        };
        let rounds = Runner::new(Order::Swapped, pairs).run(|phase| match phase.arm {
            Arm::Base => anyhow::Ok(libraries.iter().map(theirs).collect()),
            // One run stands against every library.
            Arm::Changed => Ok(vec![ours(); libraries.len()]),
        })?;
        // A library that has failed is taken for the best, so that the row fails.
        let typical = |at: usize| {
            let rates: Result<Vec<f64>, String> = rounds.0.iter().map(|pair| pair.base[at].clone()).collect();
            rates.ok().and_then(|rates| median(&rates)).unwrap_or(f64::INFINITY)
        };
        let best = (0..libraries.len()).max_by(|a, b| typical(*a).total_cmp(&typical(*b))).unwrap_or(0);
        let rates = rounds.of(|rates: &Vec<Figure>| rates[best].clone());
        let title = format!("{kernel}, {name}={size}, to {}", libraries[best]);
        rows.push(
            Comparison::of_rates(&title, Some(bound), &rates).figure(format!("libraries.{kernel}.{size}")),
        );
    }
    Ok(tag_with_cpu(&cpu.title(cpu.newest()), Comparison::table(&rows)))
}
