//! Builds the list of test steps.

use super::Args;
use super::nextest::Lane;
use crate::{mpi, workspace};
use std::process::Command;

/// The package that needs an MPI library to build.
const MPI: &str = "trimtab-bench";

/// The short set of live tests, one for each part: knobs, tuning, the quota of cgroup v1, moves, the package and virtual clusters.
const SHORT: [&str; 7] = [
    "libvirt::live_knobs_are_turned",
    "daemon::ends::live_every_end_of_enforce",
    "daemon::promises::loaded_every_change_is_on_record",
    "daemon::limits::loaded_a_limit_that_cgroup_v1_refuses",
    "move_cases::disks::live_only_the_local_disk_is_copied",
    "package::live_the_service_is_confined",
    "vcluster::live_a_job_runs",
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
    /// Only a failure counts, and it ends the run.
    Build,
    /// Counts as one test.
    Check,
    /// Counts as the tests that it reports.
    Tests(Lane),
}

/// The checks that take seconds and need no compiler.
pub(super) fn cheap(args: &Args) -> Vec<Step> {
    if args.has_checks() { checks() } else { Vec::new() }
}

/// The checks that take a minute.
pub(super) fn lints(args: &Args) -> Vec<Step> {
    let mut clippy = workspace::all_crates("clippy");
    clippy.args(["--all-targets", "--", "-D", "warnings"]);
    args.has_checks().then(|| check("clippy", clippy)).into_iter().collect()
}

/// The tests, in order.
pub(super) fn tests(args: &Args) -> Vec<Step> {
    if args.mpich {
        return with_mpi(args);
    }
    let mut steps = vec![programs()];
    if !args.live && !args.long {
        // First, because the tests of the released interfaces run trimtab-bench.
        if !args.no_mpi {
            steps.extend(with_mpi(args));
        }
        unit(&mut steps, args);
    }
    let lanes: &[Lane] = match args {
        Args { no_live: true, .. } => &[],
        Args { long: true, .. } => &[Lane::Long],
        _ if args.no_heavy || args.is_short() => &[Lane::Quiet, Lane::Loaded],
        _ => &[Lane::Quiet, Lane::Loaded, Lane::Heavy],
    };
    if args.all && lanes.contains(&Lane::Quiet) {
        steps.push(released_programs());
    }
    for &lane in lanes {
        let mut command = lane.command(&workspace::ALL_CRATES);
        command.args(&args.filter).args(if args.is_short() { &SHORT[..] } else { &[] });
        command.envs(args.require_live.then_some(("TRIMTAB_REQUIRE_LIVE", "1")));
        steps.push(Step::Run {
            name: format!("live tests: {}", lane.name()),
            kind: Kind::Tests(lane),
            command,
        });
    }
    steps
}

/// Runs shellcheck on every tracked file with a .sh suffix or a shell shebang on its first line.
const SCRIPTS: &str = "{ git ls-files '*.sh'; git grep -nE '^#!/(usr/)?bin/(env )?(ba|da)?sh$' | sed -n 's/:1:#!.*//p'; } | \
    sort -u | xargs shellcheck --severity=warning --format=gcc";

/// Format, scripts, licences.
fn checks() -> Vec<Step> {
    let mut steps = vec![check("rustfmt", cargo(&["fmt", "--all", "--check"]))];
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
    steps
}

/// The step that builds the programs used by live tests.
fn programs() -> Step {
    let mut command = workspace::all_crates("build");
    // Including an example enables the same dependency features as the tests use.
    command.args(["--bins", "--example", "sample_cost"]);
    Step::Run { name: "build of the programs".into(), kind: Kind::Build, command }
}

/// The test that needs them would build them itself, but a compiler takes the CPUs from the guests of the tests beside it.
fn released_programs() -> Step {
    let mut command = Command::new(workspace::target_dir().join("debug/trimtab-scenario"));
    command.arg("released");
    Step::Run { name: "build of release 0.1.0".into(), kind: Kind::Build, command }
}

/// Unit, property, rule and doc tests.
fn unit(steps: &mut Vec<Step>, args: &Args) {
    let mut all = Lane::Default.command(&workspace::ALL_CRATES);
    all.args(&args.filter);
    steps.push(plain_tests("unit, property and rule tests", all));
    if args.filter.is_none() {
        let mut doc = workspace::all_crates("test");
        doc.arg("--doc");
        steps.push(check("doc tests", doc));
    }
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
fn with_mpi(args: &Args) -> Vec<Step> {
    let (mut steps, mut first) = (Vec::new(), !args.mpich);
    let all = args.all || args.filter.is_some();
    let wanted = [!args.mpich, args.mpich || (all && !args.no_mpich)];
    for (library, _) in mpi::LIBRARIES.iter().zip(wanted).filter(|(_, is_wanted)| *is_wanted) {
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
        let mut test = Lane::Default.command(&["-p", MPI]);
        library.apply(&mut test);
        let again = !std::mem::take(&mut first);
        if again {
            test.args(["--test", "*"]);
        }
        test.args(&args.filter).arg("--");
        if again || !all {
            test.args(ANY_LIBRARY.iter().flat_map(|name| ["--skip", name]));
        }
        steps.push(plain_tests(&name, test));
    }
    steps
}

fn cargo(args: &[&str]) -> Command {
    let mut command = workspace::cargo();
    command.args(args);
    command
}

fn check(name: &str, command: Command) -> Step {
    Step::Run { name: name.to_owned(), kind: Kind::Check, command }
}

fn plain_tests(name: &str, command: Command) -> Step {
    Step::Run { name: name.to_owned(), kind: Kind::Tests(Lane::Default), command }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mpich_can_be_tested_apart_with_the_same_command() {
        let mpi = |args: Args| -> Vec<String> {
            let shown = tests(&args).into_iter().map(|step| match step {
                Step::Run { name, command, .. } => format!("{name}: {command:?}"),
                Step::Skip { name, .. } => name,
            });
            shown.filter(|step| step.contains("trimtab-bench with")).collect()
        };
        let all = || Args { all: true, ..Args::default() };
        let apart = [Args { no_mpich: true, ..all() }, Args { mpich: true, ..Args::default() }].map(mpi);
        assert_eq!((apart[1].len(), apart.concat()), (1, mpi(all())));
    }

    /// nextest is content with a filter that matches nothing.
    #[test]
    fn each_test_of_the_short_set_exists() {
        for filter in SHORT {
            let (module, name) = filter.rsplit_once("::").unwrap();
            let module = workspace::root().join("tests/tests/live").join(module.replace("::", "/"));
            let text = [module.with_extension("rs"), module.join("mod.rs")].map(std::fs::read_to_string);
            assert!(text.into_iter().flatten().any(|text| text.contains(&format!("fn {name}"))), "{filter}");
        }
    }
}
