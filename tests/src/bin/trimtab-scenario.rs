//! `trimtab-scenario`: runs demos, real applications and experiment hosts on private libvirt hosts.
//!
//! Called by `cargo xtask demo`, `bench` and `hosts`. Needs root. Cleans up after itself, even on Ctrl-C.

use clap::{Parser, Subcommand, ValueEnum};
use std::os::unix::process::ExitStatusExt;
use std::path::PathBuf;
use std::process::ExitCode;
use trimtab_tests::scenario::{conclude, finish, hosts, prepare, vcluster};
use trimtab_tests::site::containers;
use trimtab_tests::{apps, demo, testbed};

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
    /// Benchmark the tuner with real applications in unmarked guests; exit status 1 if a bound is missed
    Apps(apps::bench::Options),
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
    /// The same under OpenStack Nova; needs Debian 13; 7 minutes
    Nova,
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
    if let Err(error) = prepare() {
        return conclude(&Err(error));
    }
    let result = match &cli.command {
        Command::Demo { scenario, json, report } => {
            let default = testbed::image::target_dir().join("demo/report.html");
            let run = match scenario {
                Scenario::Neighbour => demo::neighbour::run,
                Scenario::Apps => apps::demo::run,
                Scenario::Nova => apps::demo::run_under_nova,
                Scenario::Gang => demo::gang::run,
                Scenario::Job => demo::job::run,
                Scenario::Disk => demo::disk::run,
                Scenario::Balance => demo::balance::run,
                Scenario::Survive => demo::survive::run,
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
        Command::Finish { .. } | Command::Nodes { .. } | Command::Calls(_) => Ok(true),
    };
    conclude(&result)
}
