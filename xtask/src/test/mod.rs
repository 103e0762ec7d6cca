//! `cargo xtask test`: runs the project's checks, quietly unless one fails.
//!
//! Cheap checks come first, and a failure among them ends the run. Live tests start real hosts and come last. A test that cannot run is
//! reported as skipped, with the reason; `--require-live` makes that a failure.

mod leftovers;
mod nextest;
mod report;
mod resume;
mod steps;

use crate::setup::{self, Consent, Purpose};
use crate::{cmd, workspace};
use anyhow::{Result, bail};
use report::Totals;
use resume::PassedSteps;
use std::io::IsTerminal;
use std::process::ExitCode;
use std::time::Instant;
use steps::{Kind, Step};

/// Arguments of `cargo xtask test`.
#[derive(Default, clap::Args)]
pub(crate) struct Args {
    /// Run the tests in the full suite whose name contains this (skips doc tests, and format, lint and licence checks)
    filter: Option<String>,
    /// Every live test but the long ones, and trimtab-bench with both MPI libraries (an hour on two cores)
    #[arg(long)]
    all: bool,
    /// Run only live tests: one per component, or all with --all
    #[arg(long, conflicts_with = "no_live")]
    live: bool,
    /// Run only the long live tests: more rounds and kinds of faults (an hour on two cores)
    #[arg(long, conflicts_with = "no_live")]
    long: bool,
    /// A live or MPI test that lacks something here is a failure, not a skip
    #[arg(long)]
    require_live: bool,
    /// Skip the steps that have already passed with these sources on this system
    #[arg(long)]
    resume: bool,
    /// Install nothing, and skip tests whose packages are missing
    #[arg(long)]
    no_install: bool,
    /// Skip the live tests
    #[arg(long)]
    no_live: bool,
    /// Skip the heavy live tests, each of which keeps two cores busy for minutes
    #[arg(long)]
    no_heavy: bool,
    /// Skip trimtab-bench and its two MPI libraries
    #[arg(long, conflicts_with = "require_live")]
    no_mpi: bool,
    /// Run only the tests of trimtab-bench with MPICH
    #[arg(long, conflicts_with_all = ["live", "long", "no_mpi", "no_mpich"])]
    mpich: bool,
    /// Skip the tests of trimtab-bench with MPICH
    #[arg(long)]
    no_mpich: bool,
}

impl Args {
    fn has_checks(&self) -> bool {
        !self.live && !self.long && !self.mpich && self.filter.is_none()
    }

    /// Whether only the short set of live tests is wanted.
    fn is_short(&self) -> bool {
        !self.all && !self.long && self.filter.is_none()
    }
}

/// Runs the steps that `args` selects and prints the totals.
pub(crate) fn run(args: &Args) -> Result<ExitCode> {
    let totals = run_steps(args)?;
    if let Some(filter) = args.filter.as_ref().filter(|_| totals.tests == 0 && totals.failed.is_empty()) {
        bail!("no test has '{filter}' in its name (long ones need --long, doc tests `cargo test --doc`)");
    }
    Ok(if totals.failed.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Runs the live tests of every lane whose name contains `filter`. Returns whether all have passed.
pub(crate) fn live(filter: &str, no_install: bool) -> Result<bool> {
    let filter = Some(filter.to_owned());
    let args = Args { filter, live: true, require_live: true, no_install, ..Args::default() };
    Ok(run_steps(&args)?.failed.is_empty() & run_steps(&Args { long: true, ..args })?.failed.is_empty())
}

fn run_steps(args: &Args) -> Result<Totals> {
    // Compile while packages are installed. These programs need none of them.
    let build =
        cmd::Beside::start(workspace::build_as_for_tests(&["trimtabd", "trimtab-lab"]).arg("--quiet"))?;
    install_packages(args)?;
    let (passed, mut totals) = (PassedSteps::open(), Totals::default());
    let before = leftovers::Before::now();
    let signals = cmd::SignalGuard::take();
    // Returns whether nothing has failed so far.
    let mut run_all = |steps: Vec<Step>| -> Result<bool> {
        for step in steps {
            signals.check()?;
            let is_needed = matches!(step, Step::Run { kind: Kind::Build, .. });
            totals.add(run_step(step, args.resume, &passed)?);
            if is_needed && !totals.failed.is_empty() {
                break;
            }
        }
        Ok(totals.failed.is_empty())
    };
    if run_all(steps::cheap(args))? {
        println!("Building");
        build.show()?;
        if run_all(steps::lints(args))? {
            run_all(steps::tests(args))?;
        }
        let left = before.left();
        totals.check(&format!("nothing is left behind, but:\n{}", left.join("\n")), left.is_empty());
    }
    if args.require_live {
        totals.require();
    }
    totals.skipped.iter().for_each(|(name, why)| println!("skipped {name}: {why}"));
    let cause = |name| totals.causes.get(name).map_or("", String::as_str);
    for name in &totals.flaky {
        print!("FLAKY  {name}: it has failed, and then passed alone\n{}", cause(name));
    }
    totals.failed.iter().for_each(|name| print!("FAILED {name}\n{}", cause(name)));
    println!("{totals}");
    Ok(totals)
}

/// Installs missing packages if allowed. Otherwise the tests that need them are skipped.
fn install_packages(args: &Args) -> Result<()> {
    let mut purposes = Vec::new();
    if !args.no_live || args.require_live {
        purposes.extend([Purpose::Host, Purpose::Lab, Purpose::Page, Purpose::Dist]);
    }
    if !args.no_live && !args.is_short() {
        purposes.push(Purpose::Vcluster);
    }
    if args.has_checks() {
        purposes.push(Purpose::Lint);
    }
    // The virtual cluster's live test needs MPI too.
    if !args.no_mpi {
        purposes.push(Purpose::Mpi);
    }
    let consent = Consent { yes: false, no_install: args.no_install, dry_run: false };
    setup::ensure_nextest(consent)?;
    match setup::ensure(&purposes, consent) {
        Err(error) if args.require_live => Err(error),
        Err(error) => {
            println!("note: {error:#}");
            Ok(())
        }
        Ok(_) => Ok(()),
    }
}

fn run_step(step: Step, resume: bool, passed: &PassedSteps) -> Result<Totals> {
    let (name, kind, mut command) = match step {
        Step::Skip { name, why } => return Ok(Totals { skipped: vec![(name, why)], ..Totals::default() }),
        Step::Run { name, kind, command } => (name, kind, command),
    };
    if let Some(count) = passed.get(&command).filter(|_| resume && kind != Kind::Build) {
        println!("ok     {name} (passed earlier)");
        let tests = if kind == Kind::Check { 0 } else { count };
        return Ok(Totals { passed: count, tests, ..Totals::default() });
    }
    let started = Instant::now();
    let terminal = std::io::stderr().is_terminal();
    if terminal {
        eprint!("...    {name}");
    }
    let (totals, text) = match kind {
        Kind::Tests(lane) => nextest::run(&name, lane, &mut command)?,
        Kind::Build | Kind::Check => {
            let (output, mut totals) = (cmd::capture(&mut command)?, Totals::default());
            if kind == Kind::Check || !output.ok {
                totals.check(&name, output.ok);
            }
            let text =
                (!output.ok).then(|| format!("$ {}\n{}{}", cmd::line(&command), output.out, output.err));
            (totals, text.unwrap_or_default())
        }
    };
    if terminal {
        // Clear the progress line.
        eprint!("\r\x1b[K");
    }
    let verdict = if totals.failed.is_empty() { "ok    " } else { "FAILED" };
    let tests = if matches!(kind, Kind::Tests(_)) { format!(", {totals}") } else { String::new() };
    print!("{verdict} {name} ({:.1} s{tests})\n{text}", started.elapsed().as_secs_f64());
    passed.set(&command, (totals.failed.is_empty() && totals.skipped.is_empty()).then_some(totals.passed))?;
    Ok(totals)
}
