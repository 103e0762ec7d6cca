//! trimtab-lab: runs experiments on hosts and guests, keeps every line they print, and compares the results.
//!
//! `validate` reads the experiment file (`spec`), `plan` lists the runs, and `batch` executes them through sessions with the nodes (`remote`, with
//! `agent/` on the other side) and stores what they print (`store`). Output is parsed only when figures are needed: `tools` knows the
//! formats, `records` reads lines as rows, `measure` computes figures, `compare` compares arms.

mod batch;
mod cli;
mod clock;
mod commands;
mod compare;
mod failure;
pub mod fuzzing;
mod gate;
mod identify;
mod json;
mod knobs;
mod measure;
mod output;
mod overhead;
mod pictures;
mod plan;
mod random;
mod records;
mod remote;
mod samples;
pub mod simulation;
mod spec;
mod sql;
mod store;
mod tools;
mod tune;
mod units;
mod validate;

use std::process::ExitCode;

/// The program.
pub fn main(version: &'static str) -> ExitCode {
    match commands::run(&trimtab_cli::arguments::parse(version)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            eprintln!("{failure}");
            failure.code()
        }
    }
}
