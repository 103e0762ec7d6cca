//! `trimtab-measure`: the benchmarks on private libvirt hosts, which print each measured value next to its bound.
//!
//! Called by `cargo xtask bench`. Needs root, and trimtab-scenario beside it. Cleans up after itself, even on Ctrl-C.

mod balance;
mod cluster;
mod disks;
mod health;
mod job;
mod moved;
mod sheet;
mod tuner;
mod vcluster;

use clap::{Parser, Subcommand};
use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::process::ExitCode;
use trimtab_tests::scenario::{conclude, prepare};

/// Benchmarks on private, real libvirt hosts.
#[derive(Parser)]
#[command(name = "trimtab-measure", version, max_term_width = 110)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Benchmark the control loop against its bounds; exit status 1 if one is missed
    Bench {
        /// Write the results to FILE as [{"name","value","bound","unit","pass"}]
        #[arg(long, value_name = "FILE")]
        json: Option<PathBuf>,
        /// Run only these parts
        #[arg(long, value_enum, value_name = "PART")]
        part: Vec<tuner::Part>,
        /// Rounds of the parts named, not-full, lending, cpu-limit, beside and interval, instead of those that their bounds are for
        #[arg(long, value_name = "N")]
        rounds: Option<NonZeroUsize>,
    },
    /// Measure how fast three hosts detect joins and failures, and the overhead of clustering
    Cluster {
        /// Write the results to FILE as [{"name","value","bound","unit","pass"}]
        #[arg(long, value_name = "FILE")]
        json: Option<PathBuf>,
    },
    /// Move guests between two hosts, and compare actual with predicted times
    Moves {
        /// Write the results to FILE as [{"name","value","bound","unit","pass"}]
        #[arg(long, value_name = "FILE")]
        json: Option<PathBuf>,
    },
    /// Evacuate 100 random pairs of hosts, and count the guests that move
    Disks {
        /// Write the results to FILE as [{"name","value","bound","unit","pass"}]
        #[arg(long, value_name = "FILE")]
        json: Option<PathBuf>,
        /// The number of the first pair, which is also its seed
        #[arg(long, default_value_t = 0, value_name = "N")]
        first: u32,
    },
    /// Benchmark virtual clusters: time to a job's output, image distribution, parking
    Vcluster {
        /// Write the results to FILE as [{"name","value","bound","unit","pass"}]
        #[arg(long, value_name = "FILE")]
        json: Option<PathBuf>,
        /// Run only these parts
        #[arg(long, value_enum, value_name = "PART")]
        part: Vec<vcluster::Part>,
    },
    /// Benchmark an MPI job on two hosts beside burners, and small messages on a full link
    Jobs {
        /// Write the results to FILE as [{"name","value","bound","unit","pass"}]
        #[arg(long, value_name = "FILE")]
        json: Option<PathBuf>,
        /// Run only these parts
        #[arg(long, value_enum, value_name = "PART")]
        part: Vec<job::Part>,
    },
    /// Load one of two hosts until a guest moves, and measure the gain
    Balance {
        /// Write the results to FILE as [{"name","value","bound","unit","pass"}]
        #[arg(long, value_name = "FILE")]
        json: Option<PathBuf>,
    },
    /// Lay signs of failing hardware over a host, and time the response
    Health {
        /// Write the results to FILE as [{"name","value","bound","unit","pass"}]
        #[arg(long, value_name = "FILE")]
        json: Option<PathBuf>,
    },
    /// Measure the CPU time that watching the hardware takes
    HealthCost {
        /// Write the results to FILE as [{"name","value","bound","unit","pass"}]
        #[arg(long, value_name = "FILE")]
        json: Option<PathBuf>,
    },
    /// Flood a host with unauthenticated frames (used by `cluster`)
    #[command(hide = true)]
    Stranger {
        /// Address and port of the host
        address: String,
    },
}

fn main() -> ExitCode {
    let cli = Cli::parse();
    if let Command::Stranger { address } = &cli.command {
        return cluster::stranger(address).map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS);
    }
    if let Err(error) = prepare() {
        return conclude(&Err(error));
    }
    let result = match &cli.command {
        Command::Bench { json, part, rounds } => tuner::run(json.as_deref(), part, *rounds),
        Command::Cluster { json } => cluster::run(json.as_deref()),
        Command::Vcluster { json, part } => vcluster::run(json.as_deref(), part),
        Command::Jobs { json, part } => job::run(json.as_deref(), part),
        Command::Balance { json } => balance::bench(json.as_deref()),
        Command::Health { json } => health::bench(json.as_deref()),
        Command::HealthCost { json } => health::cost(json.as_deref()),
        Command::Moves { json } => moved::moves(json.as_deref()),
        Command::Disks { json, first } => disks::bench((*first).into(), json.as_deref()),
        Command::Stranger { .. } => Ok(true),
    };
    conclude(&result)
}
