//! Starts the watchdog and MPI, runs the driver and writes the output. Every rank executes this code.

use std::path::Path;
use std::time::Duration;

use mpi::Threading;

use super::accept::{AcceptOptions, References, hpl_item};
use super::args::RunOptions;
use super::report::{self, Report};
use super::suites::{Chosen, Screen, Selection};
use super::{launcher, roll_call};
use crate::driver::{self, Options, Star, Step};
use crate::error::{Error, Exit, Result};
use crate::kernel::Variant;
use crate::team::Team;
use crate::{cpu, host, janitor, output, placement, print, say, setup, watchdog};

/// Advice to print if the ranks cannot connect. Open MPI's `btl_tcp` tries every interface whose subnet also exists on
/// the peer, and the libvirt and Docker bridges have the same address on all hosts.
fn connection_advice(ranks: i32) -> Option<String> {
    let here: i32 = std::env::var("OMPI_COMM_WORLD_LOCAL_SIZE").ok()?.parse().ok()?;
    let names = host::network::host_only_bridges().join(",");
    (here < ranks && !names.is_empty()).then(|| {
        format!(
            "no answer from the other nodes yet. Open MPI may be looking for them behind {names}, which leads nowhere but to this \
             host. To leave it out: mpirun --mca btl_tcp_if_exclude lo,{names}"
        )
    })
}

/// Runs the selected kernels.
///
/// # Errors
/// See [`with_mpi`].
pub(super) fn run(selection: &Selection, options: &RunOptions) -> Result<Exit> {
    if let Some(newest) = options.instructions {
        cpu::limit(newest);
    }
    if let Some(suite) = selection.accept.as_ref().filter(|_| launcher::rank() == 0) {
        report::fail_first(suite, options);
    }
    let try_paths = |world: &Team| {
        if let Some(patience) = selection.patience(&options.param_map().unwrap_or_default()) {
            roll_call::hold(world, patience, |dead| report::dead_paths(world, selection, options, dead));
        }
    };
    start(selection.timeout(options.timeout, options.size), try_paths, |world| {
        run_on(world, selection, options)
    })
}

/// Starts the watchdog and MPI, then runs `body` on all ranks. Rank 0 prints its error before any rank exits, since
/// launchers then kill the rest.
///
/// # Errors
/// Start-up errors, which the caller prints.
pub(super) fn with_mpi(timeout: Option<Duration>, body: impl FnOnce(&Team) -> Result<Exit>) -> Result<Exit> {
    start(timeout, |_| (), body)
}

/// As [`with_mpi`]; `first` runs before any collective call.
fn start(
    timeout: Option<Duration>,
    first: impl FnOnce(&Team),
    body: impl FnOnce(&Team) -> Result<Exit>,
) -> Result<Exit> {
    launcher::name_library()?;
    // Forks, so it has to precede any thread.
    let _janitor = janitor::start()?;
    watchdog::start(launcher::rank())?;
    watchdog::phase("the start of MPI", timeout);
    // Same level as the originals' MPI_Init. Higher levels make Open MPI take locks, which cost a third of small-message
    // latency. Other threads call MPI only to abort the job after a panic.
    let Some((_universe, _)) = mpi::initialize_with_threading(Threading::Single) else {
        return Err(Error::Environment("MPI did not start".to_owned()));
    };
    let world = Team::new(mpi::topology::SimpleCommunicator::world());
    launcher::reject_singletons(world.size())?;
    watchdog::set_rank(world.rank());
    if let Some(advice) = world.is_root().then(|| connection_advice(world.size())).flatten() {
        watchdog::first_contact(advice);
    }
    first(&world);
    world.barrier();
    watchdog::phase("the preparation", timeout);
    let exit = match body(&world) {
        Ok(exit) => exit,
        Err(error) => {
            if world.is_root() {
                say::warn(&error);
            }
            error.exit()
        }
    };
    watchdog::finished(exit, timeout);
    world.barrier();
    Ok(exit)
}

/// Runs `test` on the first `ranks` ranks while the others sleep, and returns its count of data errors on all of them.
pub(super) fn on_first_ranks(
    world: &Team,
    ranks: u64,
    test: impl FnOnce(&Team) -> Result<u64>,
) -> Result<u64> {
    let takes_part = (world.index() as u64) < ranks;
    let team = world.split(i32::from(!takes_part));
    let errors = if takes_part {
        test(&team)
    } else {
        watchdog::phase("the other ranks' test", None);
        Ok(0)
    };
    world.idle_barrier();
    Ok(world.max_u64(world.agree(errors)?))
}

/// Runs `body`, which messages call `what`, without MPI, a time limit or other threads.
///
/// # Errors
/// `body` fails, or a launcher started several processes.
pub(super) fn without_mpi(what: &str, body: impl FnOnce() -> Result<Exit>) -> Result<Exit> {
    launcher::reject_copies()?;
    let _janitor = janitor::start()?;
    watchdog::leave_on_signal(what);
    body()
}

/// Runs the selected kernels once MPI is up. All ranks return the same error.
pub(super) fn run_on(world: &Team, selection: &Selection, options: &RunOptions) -> Result<Exit> {
    world.agree(check_paths(world, options, selection))?;
    let accept = selection.accept.as_ref();
    let references = world
        .on_root(|| accept.map_or(Ok(References::default()), |it| it.references(options.json.as_deref())))?;
    accept.map_or(Ok(()), |suite| suite.check_memory(world))?;
    let timeout = selection.timeout(options.timeout, options.size);
    warn_of_shared_cpus(world);
    let Chosen { mut items, hpl, .. } = choose(selection, options, world)?;
    if accept.is_some_and(|suite| world.any(suite.needs_hpl(&references))) {
        items.push(hpl_item(&items[0]));
    }
    let auto_bytes = setup::auto_bytes(driver::free_bytes_per_rank(world)?);
    let hpcc = selection.hpcc_output().map(|output| (output, hpl));
    let mut report = Report::new(world, &items, (options, accept), auto_bytes, hpcc);
    let screen = selection.screen();
    let show = |text: &str| report::show(options, selection, text);
    let settings = Options {
        variants: options.variant.clone().or_else(|| accept.map(|_| vec![Variant::Star, Variant::Mpi])),
        star: accept.map_or(Star::All, AcceptOptions::star),
        repeat: options.repeat_rule(accept.map_or(1, AcceptOptions::laps)),
        until_clear: accept.filter(|_| options.repeat.is_none()).map(AcceptOptions::until_clear),
        warmup: options.warmup,
        seed: options.seed,
        timeout,
        scratch_dir: options.dir.clone(),
        auto_bytes,
    };
    let tell = |step: Step<'_>| match step {
        Step::Begun => report.begin(),
        Step::Ended(outcome) => {
            if screen == Screen::Figures || !outcome.verified {
                show(&print::outcome(outcome));
            }
            report.add(outcome);
        }
    };
    let mut finished = driver::run_in_steps(world, &items, &settings, tell, |words| say::warn(&words))?;
    if let Some(plan) = accept.and_then(AcceptOptions::burn_in).filter(|_| finished.exit != Exit::Usage) {
        if world.is_root() {
            report.conclude(&finished, &references);
            report.before_burn_in();
        }
        let nodes = driver::burn_in::run(world, &hpl_item(&items[0]), &settings, plan);
        report.add_burn_in(&nodes.unwrap_or_else(|error| {
            finished.errors.push(format!("the burn-in cannot begin: {error}"));
            finished.exit = Exit::Environment;
            Vec::new()
        }));
    }
    watchdog::phase("the report", timeout);
    let mut rejected = false;
    if world.is_root() {
        rejected = !report.conclude(&finished, &references);
        show(&report.closing(screen));
    }
    world.agree(report.finish(world, &finished))?;
    Ok(if world.any(rejected) && finished.exit == Exit::Verified {
        Exit::VerificationFailed
    } else {
        finished.exit
    })
}

/// Warns if ranks share a CPU: they busy-wait for each other, which distorts the results. Collective.
fn warn_of_shared_cpus(world: &Team) {
    let ranks = world.gather_on_root(&host::rank_meta(world.rank()));
    if world.is_root() {
        for line in placement::shared_cpus(&ranks) {
            say::warn(&format!("warning: ranks share CPUs, which slows them down: {line}"));
        }
    }
}

/// Resolves the selection and reports the kernels that need more ranks.
fn choose(selection: &Selection, options: &RunOptions, world: &Team) -> Result<Chosen> {
    let params = options.param_map()?;
    let chosen = selection.choose(options.size, &params, world)?;
    if world.is_root() {
        for remark in &chosen.remarks {
            say::warn(remark);
        }
        let least = chosen.left_out.iter().map(|entry| entry.spec.min_ranks).min();
        if let Some(least) = least {
            let names: Vec<&str> = chosen.left_out.iter().map(|entry| entry.spec.name).collect();
            let text = format!("left out, for they need {least} ranks or more: {}", names.join(", "));
            say::err(&(print::wrapped(&format!("trimtab-bench: {text}")) + "\n"));
        }
    }
    if chosen.items.is_empty() {
        return Err(Error::Usage(format!("no kernel of this suite runs on {} ranks", world.size())));
    }
    Ok(chosen)
}

/// Checks up front that `--dir` exists on every rank and that rank 0 can write the output files.
fn check_paths(world: &Team, options: &RunOptions, selection: &Selection) -> Result<()> {
    let directory = |option: &str, path: &Path| match path.is_dir() {
        true => Ok(()),
        false => Err(Error::Usage(format!("{option}: {} is not a directory", path.display()))),
    };
    directory("--dir", &options.dir)?;
    if !world.is_root() {
        return Ok(());
    }
    options.pictures.check()?;
    if let Some(json) = &options.json {
        match json.parent() {
            Some(parent) if parent != Path::new("") => directory("--json", parent)?,
            _ => {}
        }
        output::check(json)?;
    }
    let junit = selection.accept.as_ref().and_then(|suite| suite.junit.as_deref());
    selection.hpcc_output().into_iter().chain(junit).try_for_each(output::check)
}
