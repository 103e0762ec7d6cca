//! `trimtab-scenario`: runs demos, live benchmarks and experiment hosts on private libvirt hosts.
//!
//! Called by `cargo xtask demo`, `bench` and `hosts`. Needs root. Cleans up after itself, even on Ctrl-C.

use clap::{Parser, Subcommand, ValueEnum};
use std::num::NonZeroUsize;
use std::os::unix::process::ExitStatusExt;
use std::path::PathBuf;
use std::process::ExitCode;
use trimtab_tests::scenario::{
    apps, balance, bench, cluster, demo, disks, exit_status, finish, hosts, job, machines, moved, shares,
    turns, vcluster,
};
use trimtab_tests::site::containers;
use trimtab_tests::{Testbed, released, testbed};

/// Scenarios on a private, real libvirt host.
#[derive(Parser)]
#[command(name = "trimtab-scenario", version, max_term_width = 110)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Show guests untouched and under Trimtab; exit status 1 when there is no gain
    Demo {
        /// Scenario to show
        #[arg(long, value_enum, default_value_t)]
        scenario: Scenario,
        /// Write the arms, gains and decisions to FILE as JSON
        #[arg(long, value_name = "FILE")]
        json: Option<PathBuf>,
        /// File for the HTML report [default: target/demo/report.html]
        #[arg(long, value_name = "FILE")]
        report: Option<PathBuf>,
    },
    /// Benchmark the control loop against its bounds; exit status 1 if one is missed
    Bench {
        /// Write the results to FILE as [{"name","value","bound","unit","pass"}]
        #[arg(long, value_name = "FILE")]
        json: Option<PathBuf>,
        /// Run only these parts
        #[arg(long, value_enum, value_name = "PART")]
        part: Vec<bench::Part>,
        /// Rounds of the parts named, not-full, lending, cpu-limit, beside and interval, instead of those that their bounds are for
        #[arg(long, value_name = "N")]
        rounds: Option<NonZeroUsize>,
    },
    /// Benchmark the tuner with real applications in unmarked guests; exit status 1 if a bound is missed
    Apps(apps::bench::Options),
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
        part: Vec<job::bench::Part>,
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
    /// Proxy libvirt's RPC and disrupt a migration's Finish call (used by tests)
    #[command(hide = true)]
    Finish {
        /// Address of the target's libvirtd
        target: String,
        /// File that names the fault to inject
        order: PathBuf,
    },
    /// Start containers in place of guests (used by `vcluster`)
    #[command(hide = true)]
    Nodes {
        /// Only write a line to the console, without starting a container
        #[arg(long)]
        hollow: bool,
    },
    /// Call the services of a test host too often, or with too much (used by tests)
    #[command(hide = true, subcommand)]
    Calls(vcluster::calls::Calls),
    /// Build the programs of release 0.1.0 (used by `cargo xtask test`)
    #[command(hide = true)]
    Released,
    /// Flood a host with unauthenticated frames (used by `cluster`)
    #[command(hide = true)]
    Stranger {
        /// Address and port of the host
        address: String,
    },
    /// Start two libvirt hosts with guests and run a command, which can reach them with `node NAME`
    Hosts {
        /// Start trimtab-vcd on the hosts instead of guests
        #[arg(long)]
        clusters: bool,
        /// Start guests that can run trimtab-bench, some with a flaw
        #[arg(long, conflicts_with = "clusters")]
        mpi: bool,
        /// Command to run
        #[arg(last = true, required = true, value_name = "COMMAND")]
        command: Vec<String>,
    },
}

/// The available demos.
#[derive(Clone, Copy, Default, ValueEnum)]
enum Scenario {
    /// A writer next to two burners, compared with the best static configuration; up to 10 minutes
    #[default]
    Neighbour,
    /// LAMMPS beside xz and Redis, none of them marked; 3 minutes
    Apps,
    /// An MPI guest beside a burner; 2 minutes
    Gang,
    /// An MPI job on two hosts, each node beside a burner; 4 minutes
    Job,
    /// Three writers that saturate one disk; 2 minutes
    Disk,
    /// A host that is short of CPU moves a guest to another host; 3 minutes
    Balance,
    /// An MPI job goes on while its host is emptied, and after it was parked for an urgent one; 2 minutes
    Survive,
}

/// Returns the command's exit status, or as a shell does, 128 plus the signal that has ended it.
fn run_beside_hosts(command: &[String], load: hosts::Load) -> ExitCode {
    let result = hosts::run(command, load);
    testbed::interrupt::wait_if_interrupted();
    let status = result.inspect_err(|error| eprintln!("error: {error}")).ok();
    let code = status.and_then(|status| status.code().or_else(|| Some(128 + status.signal()?)));
    ExitCode::from(code.and_then(|code| u8::try_from(code).ok()).unwrap_or(2))
}

fn main() -> ExitCode {
    let cli = Cli::parse();
    if let Command::Stranger { address } = &cli.command {
        return cluster::stranger(address).map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS);
    }
    if let Command::Finish { target, order } = &cli.command {
        return finish::serve(target, order).map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS);
    }
    if let Command::Nodes { hollow } = &cli.command {
        return containers::serve(*hollow).map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS);
    }
    if let Command::Calls(calls) = &cli.command {
        let made = calls.make().inspect_err(|error| eprintln!("error: {error}"));
        return made.map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS);
    }
    if let Command::Released = &cli.command {
        let built = released::programs().inspect_err(|error| eprintln!("error: {error}"));
        return built.map_or(ExitCode::FAILURE, |_| ExitCode::SUCCESS);
    }
    if let Err(missing) = Testbed::available() {
        eprintln!("error: {missing}");
        return ExitCode::from(2);
    }
    if let Err(error) = testbed::interrupt::take_down_on_signals() {
        eprintln!("error: {error}");
        return ExitCode::from(2);
    }
    let result = match &cli.command {
        Command::Demo { scenario, json, report } => {
            let default = testbed::image::target_dir().join("demo/report.html");
            let run = match scenario {
                Scenario::Neighbour => demo::run,
                Scenario::Apps => apps::demo::run,
                Scenario::Gang => turns::run,
                Scenario::Job => job::demo::run,
                Scenario::Disk => shares::run,
                Scenario::Balance => balance::run,
                Scenario::Survive => vcluster::survive::demo::run,
            };
            run(json.as_deref(), report.as_deref().unwrap_or(&default))
        }
        Command::Hosts { command, clusters, mpi } => {
            let load = match (clusters, mpi) {
                (true, _) => hosts::Load::Clusters,
                (_, true) => hosts::Load::Mpi,
                _ => hosts::Load::Guests,
            };
            return run_beside_hosts(command, load);
        }
        Command::Apps(options) => apps::bench::run(options),
        Command::Cluster { json } => cluster::run(json.as_deref()),
        Command::Vcluster { json, part } => vcluster::run(json.as_deref(), part),
        Command::Jobs { json, part } => job::bench::run(json.as_deref(), part),
        Command::Balance { json } => balance::bench(json.as_deref()),
        Command::Health { json } => machines::health::bench(json.as_deref()),
        Command::HealthCost { json } => machines::health::cost(json.as_deref()),
        Command::Moves { json } => moved::moves(json.as_deref()),
        Command::Disks { json, first } => disks::random::bench((*first).into(), json.as_deref()),
        Command::Stranger { .. }
        | Command::Finish { .. }
        | Command::Nodes { .. }
        | Command::Calls(_)
        | Command::Released => Ok(true),
        Command::Bench { json, part, rounds } => bench::run(json.as_deref(), part, *rounds),
    };
    testbed::interrupt::wait_if_interrupted();
    if let Err(error) = &result {
        eprintln!("error: {error}");
    }
    ExitCode::from(exit_status(&result))
}
