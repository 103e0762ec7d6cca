//! Builds the list of test steps. New test files are discovered automatically.

use super::Args;
use crate::{cmd, mpi, workspace};
use anyhow::{Context, Result};
use serde_json::Value;
use std::process::Command;

/// The package that needs an MPI library to build.
const MPI: &str = "trimtab-bench";

/// One live test per component, as (test target, name filter): the lab, tuning, migration, copied disks, the package under systemd
/// and virtual clusters. These run before every commit and in each additional environment.
const ONE_OF_EACH_PART: [(&str, &str); 6] = [
    ("lab", "ssh::"),
    ("live_daemon", "live_every_change_is_on_record_and_can_be_reverted"),
    ("live_moves", "live_a_guest_leaves_its_host"),
    ("live_moves_cases", "live_only_the_local_disk_is_copied"),
    ("live_systemd", ""),
    ("live_vcluster", "live_a_job_runs"),
];

/// One step of a test run.
pub(super) enum Step {
    /// A command to run.
    Run {
        /// Display name.
        name: String,
        /// How the step's result is counted.
        kind: Kind,
        /// What to run.
        command: Command,
    },
    /// A step that cannot run on this machine.
    Skip {
        /// Display name.
        name: String,
        /// The reason for skipping it.
        why: String,
    },
}

/// How the step's result is counted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// Only a failure counts.
    Build,
    /// Counts as one test.
    Check,
    /// Counts as the tests that it reports.
    Tests,
}

/// All steps, in order.
pub(super) fn all(args: &Args) -> Result<Vec<Step>> {
    let mut steps = vec![programs()];
    let (mut live, others): (Vec<String>, Vec<String>) =
        test_targets()?.into_iter().partition(|name| name.starts_with("live_"));
    if args.live {
        // Its tests use a real sshd and real profilers. They need no libvirt host, so they otherwise run with the unit tests.
        live.push("lab".to_owned());
    } else {
        if args.filter.is_none() {
            checks(&mut steps);
        }
        // First, because the tests of the released interfaces run trimtab-bench.
        if !args.no_mpi {
            with_mpi(&mut steps, args);
        }
        unit(&mut steps, args, &others);
    }
    if !args.no_live {
        for target in &live {
            let one = ONE_OF_EACH_PART.iter().find(|(of, _)| of == target);
            let wanted = match (&args.filter, one) {
                (Some(filter), _) => filter,
                (None, _) if args.all => "",
                (None, Some((_, test))) => test,
                (None, None) => continue,
            };
            let mut command = workspace::all_crates("test");
            // These cases mostly wait, and their guests take next to no CPU time.
            let threads = if target == "live_moves_cases" { "--test-threads=3" } else { "--test-threads=1" };
            command.args(["--test", target, "--", wanted, threads]);
            if !args.all && args.filter.is_none() && std::env::var_os("TRIMTAB_FAULTS").is_none() {
                // One fault during a migration instead of four.
                command.env("TRIMTAB_FAULTS", "SourceKilled");
            }
            if args.require_live {
                command.env("TRIMTAB_REQUIRE_LIVE", "1");
            }
            steps.push(Step::Run { name: format!("live tests: {target}"), kind: Kind::Tests, command });
        }
    }
    Ok(steps)
}

/// Runs shellcheck on every tracked file with a .sh suffix or a shell shebang on its first line.
const SCRIPTS: &str = "{ git ls-files '*.sh'; git grep -nE '^#!/(usr/)?bin/(env )?(ba|da)?sh$' | sed -n 's/:1:#!.*//p'; } | \
    sort -u | xargs shellcheck --severity=warning --format=gcc";

/// Format, lints, licences.
fn checks(steps: &mut Vec<Step>) {
    steps.push(check("rustfmt", cargo(&["fmt", "--all", "--check"])));
    let mut clippy = workspace::all_crates("clippy");
    clippy.args(["--all-targets", "--", "-D", "warnings"]);
    steps.push(check("clippy", clippy));
    for (name, program, script) in
        [("shellcheck", "shellcheck", SCRIPTS), ("JavaScript lints and types", "npm", "cockpit/lint.sh")]
    {
        let mut command = Command::new("sh");
        command.args(["-c", script]).current_dir(workspace::root());
        steps.push(if workspace::in_path(program) {
            check(name, command)
        } else {
            Step::Skip { name: name.to_owned(), why: format!("{program} is not installed") }
        });
    }
    if workspace::in_path("cargo-deny") {
        let deny = cargo(&["deny", "--offline", "check", "bans", "licenses", "sources"]);
        steps.push(check("cargo-deny", deny));
    } else {
        // Not counted as a skip, so `--require-live` passes: the result changes only with Cargo.lock.
        println!("note: cargo-deny is not installed, licences of dependencies not checked");
    }
}

/// The step that builds the programs used by live tests.
fn programs() -> Step {
    let mut command = workspace::all_crates("build");
    // Including an example enables the same dependency features as the tests use.
    command.args(["--bins", "--example", "sample_cost"]);
    Step::Run { name: "build of the programs".into(), kind: Kind::Build, command }
}

/// Unit, property, rule and doc tests.
fn unit(steps: &mut Vec<Step>, args: &Args, files: &[String]) {
    let mut all = workspace::all_crates("test");
    all.args(["--no-fail-fast", "--lib", "--bins"]);
    all.args(files.iter().flat_map(|file| ["--test", file])).arg("--").args(&args.filter);
    steps.push(tests("unit, property and rule tests", all));
    let mut doc = workspace::all_crates("test");
    doc.args(["--doc", "--"]).args(&args.filter);
    steps.push(tests("doc tests", doc));
}

/// Slow tests that do not depend on the MPI library: detection of corrupted results, NPB reference values, the original
/// benchmarks' command lines, errors for bad input and full disks, and plots. They run only with the first library,
/// whose ranks yield while waiting. Kernel verification and job termination are tested with both.
const ANY_LIBRARY: [&str; 8] = [
    "damaged_every_kernel_is_caught",
    "npb::",
    "npb_cfd::",
    "field::",
    "field_io::",
    "wrong_",
    "a_full_file_system",
    "pictures::",
];

/// trimtab-bench with each MPI library, each in its own build directory. Lints and unit tests once: they call no MPI.
fn with_mpi(steps: &mut Vec<Step>, args: &Args) {
    let mut first = true;
    let all = args.all || args.filter.is_some();
    for library in mpi::LIBRARIES.iter().take(if all { mpi::LIBRARIES.len() } else { 1 }) {
        let name = format!("trimtab-bench with {}", library.name);
        if let Err(why) = library.usable() {
            steps.push(Step::Skip { name, why });
            continue;
        }
        if args.filter.is_none() && first {
            let mut clippy = cargo(&["clippy", "--locked", "-p", MPI, "--all-targets"]);
            library.apply(&mut clippy);
            clippy.args(["--", "-D", "warnings"]);
            steps.push(check(&format!("clippy of {name}"), clippy));
        }
        let mut test = cargo(&["test", "--locked", "-p", MPI, "--no-fail-fast"]);
        library.apply(&mut test);
        let again = !std::mem::take(&mut first);
        if again {
            test.args(["--test", "*"]);
        }
        // One job at a time: ranks spin while they wait, and on fewer cores than ranks each message then costs a time slice.
        test.args(["--", "--test-threads=1"]).args(&args.filter);
        if again || !all {
            test.args(ANY_LIBRARY.iter().flat_map(|name| ["--skip", name]));
        }
        steps.push(tests(&name, test));
    }
}

fn cargo(args: &[&str]) -> Command {
    let mut command = workspace::cargo();
    command.args(args);
    command
}

fn check(name: &str, command: Command) -> Step {
    Step::Run { name: name.to_owned(), kind: Kind::Check, command }
}

fn tests(name: &str, command: Command) -> Step {
    Step::Run { name: name.to_owned(), kind: Kind::Tests, command }
}

/// Lists the integration test targets, except trimtab-bench's. Those named `live_*` start real hosts.
fn test_targets() -> Result<Vec<String>> {
    let text = cmd::output(&mut cargo(&["metadata", "--no-deps", "--offline", "--format-version", "1"]))?;
    let metadata: Value = serde_json::from_str(&text).context("cargo metadata is not JSON")?;
    let packages = metadata["packages"].as_array().context("cargo metadata without packages")?;
    let ours = packages.iter().filter(|package| package["name"] != MPI);
    let targets = ours.filter_map(|package| package["targets"].as_array()).flatten();
    let tests = targets.filter(|target| target["kind"][0] == "test");
    Ok(tests.filter_map(|target| target["name"].as_str().map(str::to_owned)).collect())
}
