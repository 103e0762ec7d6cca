//! `trimtab-measure`: the benchmarks on private libvirt hosts, which print each measured value next to its bound.
//!
//! Called by `cargo xtask bench`. Needs root, and trimtab-scenario beside it. Cleans up after itself, even on Ctrl-C.

mod balance;
mod cluster;
mod disks;
mod health;
mod job;
mod moved;
mod parts;
mod run;
mod sheet;
mod tuner;
mod vcluster;

use clap::Parser;
use std::process::ExitCode;
use trimtab_tests::scenario::{conclude, prepare};

/// Benchmarks on private, real libvirt hosts; exit status 1 if a bound is missed.
#[derive(Parser)]
#[command(name = "trimtab-measure", version, max_term_width = 110)]
enum Cli {
    /// Measure a group of `cargo xtask bench`
    Bench(run::Options),
    /// Flood a host with unauthenticated frames (used by `cluster`)
    #[command(hide = true)]
    Stranger {
        /// Address and port of the host
        address: String,
    },
}

fn main() -> ExitCode {
    match Cli::parse() {
        Cli::Bench(options) => conclude(&prepare().and_then(|()| run::run(&options))),
        Cli::Stranger { address } => {
            cluster::stranger(&address).map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS)
        }
    }
}
