//! Runs kernels in their variants, repeats laps, combines the ranks' results and withholds unverified ones. It knows no
//! specific kernel and prints only progress.

pub(crate) mod burn_in;
mod laps;
mod progress;
mod repeat;
mod rows;
mod tally;
mod threads;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

pub use laps::corruption_wanted;
pub use repeat::{Repeat, UntilClear};

use crate::counters::{Counters, OfKernel};
use crate::entry::Entry;
use crate::error::{Error, Exit, Kind, Result};
use crate::host::memory;
use crate::kernel::Variant;
use crate::nodes::Nodes;
use crate::result::Outcome;
use crate::rng::Rng;
use crate::setup::{ParamMap, Setup, Size};
use crate::spread::Spread;
use crate::team::Team;
use progress::Progress;

/// Which ranks keep step with each other in the Star variant.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Star {
    /// All ranks, as in HPC Challenge.
    All,
    /// The ranks of a node, so that a slow node does not hold up the others.
    ByNode,
    /// As [`Star::ByNode`], one node at a time.
    InTurns,
}

/// Settings common to all kernels of a run.
#[derive(Debug, Clone)]
pub struct Options {
    /// Variants wanted; `None` means each kernel's own list.
    pub variants: Option<Vec<Variant>>,
    /// How the Star variant runs.
    pub star: Star,
    /// How many laps to run.
    pub repeat: Repeat,
    /// When to run more.
    pub until_clear: Option<UntilClear>,
    /// Number of warm-up laps.
    pub warmup: u32,
    /// Random seed.
    pub seed: u64,
    /// Time limit per phase (setup, one lap, one verification).
    pub timeout: Option<Duration>,
    /// Where kernels put files.
    pub scratch_dir: PathBuf,
    /// Bytes per rank of [`Size::Auto`]: the same for all kernels and variants of a run.
    pub auto_bytes: u64,
}

impl Options {
    /// One lap without a time limit, like the original programs. Only for items that have explicit sizes and create no
    /// files.
    #[must_use]
    pub fn once() -> Self {
        Self {
            variants: None,
            star: Star::All,
            repeat: Repeat::Times(1),
            until_clear: None,
            warmup: 0,
            seed: 1,
            timeout: None,
            scratch_dir: PathBuf::new(),
            auto_bytes: 0,
        }
    }
}

/// One kernel to run.
#[derive(Clone)]
pub struct Item {
    /// The kernel.
    pub entry: Entry,
    /// Problem size.
    pub size: Size,
    /// Parameters, possibly including some for other kernels.
    pub params: ParamMap,
    /// Run the Mpi variant on the first n ranks only, while the others sleep; `None` means all.
    pub ranks: Option<usize>,
    /// Skip the kernel, rather than fail, if it cannot run on this number of ranks. Set for suites.
    pub optional: bool,
}

/// The result of a run. Only rank 0 has outcomes, spreads and counters; `exit` is the same on every rank.
#[derive(Debug)]
pub struct Finished {
    /// One per kernel and variant.
    pub outcomes: Vec<Outcome>,
    /// How the figures of the Star variant differ between ranks and nodes.
    pub spreads: Vec<Spread>,
    /// Counter deltas per kernel and variant, for the JSON's meta.
    pub counters: Vec<OfKernel>,
    /// The error messages that were reported.
    pub errors: Vec<String>,
    /// Exit code, in order of precedence: [`Exit::Usage`] (an invalid parameter ended the run), [`Exit::Environment`] (a
    /// kernel could not run), [`Exit::VerificationFailed`], [`Exit::Verified`].
    pub exit: Exit,
}

/// Runs the items in order and passes each outcome to `show` on rank 0.
///
/// An environment error ends only that kernel; an invalid parameter ends the run. Both go to `warn` on rank 0 and set
/// the exit code, and earlier results are kept. A skipped optional item only goes to `warn`.
///
/// # Errors
/// Usage errors found up front: an unknown parameter or variant, or too few ranks.
pub fn run(
    world: &Team,
    items: &[Item],
    options: &Options,
    mut show: impl FnMut(&Outcome),
    warn: impl FnMut(&str),
) -> Result<Finished> {
    let tell = |step: Step<'_>| {
        if let Step::Ended(outcome) = step {
            show(outcome);
        }
    };
    run_in_steps(world, items, options, tell, warn)
}

/// What rank 0 is told about each kernel.
#[derive(Clone, Copy)]
pub(crate) enum Step<'a> {
    /// It has accepted its parameters, and its laps begin.
    Begun,
    Ended(&'a Outcome),
}

/// As [`run`], and also tells when a kernel begins.
pub(crate) fn run_in_steps(
    world: &Team,
    items: &[Item],
    options: &Options,
    mut tell: impl FnMut(Step<'_>),
    mut warn: impl FnMut(&str),
) -> Result<Finished> {
    check_usage(world, items, options)?;
    let (items, warnings) = threads::assign(world, items);
    if world.is_root() {
        warnings.iter().for_each(|words| warn(words));
    }
    let of_item = |(at, item)| variants(item, options).into_iter().map(move |v| (at, item, v));
    let runs: Vec<(usize, &Item, Variant)> = items.iter().enumerate().flat_map(of_item).collect();
    let mut progress = Progress::new(world.is_root(), runs.len());
    let mut finished = Finished {
        outcomes: Vec::new(),
        spreads: Vec::new(),
        counters: Vec::new(),
        errors: Vec::new(),
        exit: Exit::Verified,
    };
    let nodes = &Nodes::of(world);
    let mut rng = Rng::new(options.seed);
    for (at, item, variant) in runs {
        let single_rank = i32::try_from(rng.below(world.len() as u64)).unwrap_or_default();
        progress.begin(item.entry.spec.name, variant);
        let counters = Counters::start();
        let run = laps::Run { world, nodes, item, variant, single_rank, options };
        match run.execute(|| tell(Step::Begun)) {
            Ok((outcome, spreads)) => {
                finished.spreads.extend(spreads);
                let outcome = Outcome { item: at, ..outcome };
                finished.counters.extend(counter_entry(world, &outcome, counters));
                if !outcome.verified && finished.exit == Exit::Verified {
                    finished.exit = Exit::VerificationFailed;
                }
                if world.is_root() {
                    progress.suspend(|| tell(Step::Ended(&outcome)));
                    finished.outcomes.push(outcome);
                }
            }
            Err(error) => {
                let left_out = item.optional && error.kind() == Kind::Unsupported;
                let text = if left_out { format!("left out: {error}") } else { error.to_string() };
                if world.is_root() {
                    progress.suspend(|| warn(&text));
                    finished.errors.push(text);
                }
                if !left_out {
                    finished.exit = error.exit();
                }
            }
        }
        progress.end();
        if finished.exit == Exit::Usage {
            break;
        }
    }
    Ok(finished)
}

/// The item's variants, filtered by `--variant`.
fn variants(item: &Item, options: &Options) -> Vec<Variant> {
    let own = item.entry.spec.variants;
    own.iter()
        .copied()
        .filter(|v| options.variants.as_ref().is_none_or(|wanted| wanted.contains(v)))
        .collect()
}

fn check_usage(world: &Team, items: &[Item], options: &Options) -> Result<()> {
    // An input file can make thousands of items of one kernel.
    let specs: BTreeMap<_, _> = items.iter().map(|item| (item.entry.spec.name, item.entry.spec)).collect();
    for item in items {
        let spec = item.entry.spec;
        if world.size() < spec.min_ranks {
            return Err(Error::Usage(format!(
                "{} needs at least {} ranks, there are {} (start it with mpirun -n {})",
                spec.name,
                spec.min_ranks,
                world.size(),
                spec.min_ranks
            )));
        }
        if !item.optional && variants(item, options).is_empty() {
            let own: Vec<&str> = spec.variants.iter().map(|v| v.name()).collect();
            return Err(Error::Usage(format!("{} has no such variant, only {}", spec.name, own.join(", "))));
        }
        for name in item.params.keys() {
            let known = specs.values().any(|spec| {
                let bare =
                    name.strip_prefix(spec.name).and_then(|rest| rest.strip_prefix('.')).unwrap_or(name);
                spec.params.iter().any(|p| p.name == bare)
            });
            if !known {
                return Err(Error::Usage(format!(
                    "--param {name}: no kernel of this run has that parameter"
                )));
            }
        }
    }
    if items.iter().all(|item| variants(item, options).is_empty()) {
        return Err(Error::Usage("no kernel of this suite has such a variant".to_owned()));
    }
    Ok(())
}

/// Counter deltas of all ranks for one outcome; `None` on ranks other than 0.
fn counter_entry(world: &Team, outcome: &Outcome, counters: Counters) -> Option<OfKernel> {
    let ranks = world.gather_on_root(&counters.delta());
    world.is_root().then(|| OfKernel::new(outcome.spec.name, outcome.variant, ranks))
}

/// Builds the kernel's view of the run for this rank's team.
fn setup_for<'a>(run: &laps::Run<'a>, team: &'a Team, free_bytes_per_rank: u64) -> Setup<'a> {
    Setup {
        team,
        variant: run.variant,
        seed: run.options.seed,
        spec: run.item.entry.spec,
        size: run.item.size,
        params: &run.item.params,
        auto_bytes: run.options.auto_bytes,
        free_bytes_per_rank,
        scratch_dir: &run.options.scratch_dir,
    }
}

/// Free memory per rank, assuming equal shares within a node; the minimum over all ranks. Collective.
///
/// # Errors
/// /proc/meminfo cannot be read on some rank.
pub fn free_bytes_per_rank(world: &Team) -> Result<u64> {
    let mine = world.agree(memory::limits())?;
    let node = world.node().gather(&mine);
    Ok(world.min_u64(memory::share(&mine, &node)))
}
