//! `cargo xtask ground`: runs a command in another environment, either pure cgroup v2 or Debian 13, or tests on a booted KVM host.
//!
//! The first two use this machine's kernel. Changes to the machine are undone however the command exits.

mod cgroup2;
mod debian13;
mod kvm;

pub(crate) use debian13::keeps_cgroups;

use crate::cmd;
use anyhow::{Result, bail};
use clap::ValueEnum;
use std::path::PathBuf;
use std::process::ExitCode;

/// Arguments of `cargo xtask ground`.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// The environment to run the command in
    #[arg(value_enum)]
    ground: Ground,
    /// For kvm: install the packages in DIR instead of building them
    #[arg(long, value_name = "DIR")]
    packages: Option<PathBuf>,
    /// What to run, as root: `cargo xtask test`, `cargo xtask demo`, `bash`. For kvm: the tests, by default all; `-- --help` lists them
    #[arg(last = true, value_name = "COMMAND", required_if_eq_any = [("ground", "cgroup2"), ("ground", "debian13")])]
    command: Vec<String>,
}

/// A system environment to test in.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Ground {
    /// This system with only cgroup v2, as on current distributions. Unused v1 hierarchies are temporarily unmounted
    Cgroup2,
    /// Debian 13 with only cgroup v2, installed under target/ on first use (650 MB). Shares this checkout and its build
    /// directory. Where cgroup v1 is in use, `TRIMTAB_KEEP_CGROUPS=1` runs it on that instead
    Debian13,
    /// Debian 13 booted under emulation, with KVM guests and Trimtab's packages, made under target/ on first use (2 GB). Runs tests of
    /// its own
    Kvm,
}

/// Runs the command and returns its exit status.
pub(crate) fn run(args: &Args) -> Result<ExitCode> {
    if !cmd::is_root() {
        bail!("a test environment needs root for its mounts: run this as root");
    }
    if args.ground == Ground::Kvm {
        return kvm::run(args.packages.as_deref(), &args.command);
    }
    if args.packages.is_some() {
        bail!("--packages is only for `ground kvm`");
    }
    let root = if args.ground == Ground::Debian13 { Some(debian13::root()?) } else { None };
    // A signal stops the command, but this process must survive to restore the mounts.
    let _signals = cmd::SignalGuard::take();
    let taken = if root.is_some() && keeps_cgroups() { None } else { Some(cgroup2::take()?) };
    let mut command = match &root {
        Some(root) => debian13::command(root),
        None => cgroup2::command(),
    };
    let status = cmd::shown(command.args(&args.command));
    let put_back = taken.map_or(Ok(()), cgroup2::Taken::put_back);
    let status = status?;
    put_back?;
    Ok(status.code().and_then(|code| u8::try_from(code).ok()).map_or(ExitCode::FAILURE, ExitCode::from))
}
