//! `cargo xtask`: set up, test, demonstrate, measure and package Trimtab with one command each.
//!
//! Must build with only a Rust toolchain (no MPI, libclang or libvirt). Scenarios, hosts and measurements belong in
//! tests/ and mpi-bench/; this program only launches them.

mod bench;
mod cmd;
mod demo;
mod dist;
mod figures;
mod ground;
mod hosts;
mod machine;
mod mpi;
mod qualify;
mod setup;
mod suite;
mod test;
mod workspace;

use clap::{Parser, Subcommand};
use std::process::ExitCode;

/// Build, test, demonstrate, measure and package Trimtab.
#[derive(Parser)]
#[command(name = "cargo xtask", bin_name = "cargo xtask", version, max_term_width = 110)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Install the system packages that the other commands need (Debian 12/13, Ubuntu 24.04)
    Setup(setup::Args),
    /// Run the gate: format, lints, unit and rule tests, and a few simulated and live tests
    Test(test::Args),
    /// Run everything that the gate leaves out, by area. Can be stopped and continued
    Qualify(qualify::Args),
    /// Show Trimtab at work on a private, real libvirt host: the noisy-neighbour scenario
    Demo(demo::Args),
    /// Run the benchmarks, and compare each result with its bound
    Bench(Box<bench::Args>),
    /// Write docs/reference/PERFORMANCE.md and the README's figures from docs/figures.toml
    Figures(figures::Args),
    /// Start two private libvirt hosts with guests and run a command, such as an experiment
    Hosts(hosts::Args),
    /// Run a command in another environment (pure cgroup v2, Debian 13), or tests on a booted KVM host
    Ground(ground::Args),
    /// Build target/dist: an apt repository, the daemon's .rpm for RHEL 9, an Ansible role, and trimtabctl and trimtab-bench as single files
    Dist(dist::Args),
}

fn main() -> ExitCode {
    let result = match Cli::parse().command {
        Command::Setup(args) => setup::run(&args),
        Command::Test(args) => test::run(&args),
        Command::Qualify(args) => qualify::run(&args),
        Command::Demo(args) => demo::run(&args),
        Command::Bench(args) => bench::run(&args),
        Command::Figures(args) => figures::run(&args),
        Command::Hosts(args) => hosts::run(&args),
        Command::Ground(args) => ground::run(&args),
        Command::Dist(args) => dist::run(&args),
    };
    result.unwrap_or_else(|error| {
        eprintln!("error: {error:#}");
        ExitCode::from(2)
    })
}
