//! The `mdtest` subcommand: translates mdtest's options into a plan for `io::mdtest` and prints mdtest's output.

use std::fs;
use std::io::ErrorKind;
use std::path::Path;
use std::time::Duration;

use super::launch;
use super::option_table::{OptionSpec, OptionTable, Parsed, flag, value};
use crate::error::{Error, Exit, Result};
use crate::io::files;
use crate::io::head;
use crate::io::mdtest::engine::{self, MAX_DIRECTORIES, Outcome, Plan, Steps};
use crate::io::mdtest::items::Tree;
use crate::io::mdtest::text::{self, Figure};
use crate::janitor::TempPath;
use crate::setup::parse_bytes;
use crate::team::Team;
use crate::{output, say, watchdog};

/// mdtest's options.
#[derive(Debug, Clone)]
pub(super) struct Mdtest;

/// A parsed mdtest command line.
pub(super) type MdtestArgs = Parsed<Mdtest>;

impl OptionTable for Mdtest {
    const OPTIONS: &'static [OptionSpec] = &[
        value(Some('a'), "api", "API", "POSIX, the only one here"),
        value(Some('b'), "branch", "N", "Directories below each directory of the tree (default 1)"),
        flag(Some('C'), "create", "Only make the items; with -T, -E, -U or -r: also those phases"),
        value(Some('d'), "dir", "DIR", "Where; several, joined by @, take turns with -u (default ./out)"),
        flag(Some('D'), "dirs", "Only directories"),
        value(Some('e'), "read-bytes", "BYTES", "Bytes read from each file"),
        flag(Some('E'), "read", "Only read the files"),
        value(Some('f'), "first", "N", "With -l: begin with so many ranks (default 1)"),
        flag(Some('F'), "files", "Only files"),
        value(Some('G'), "signature", "N", "Signature of the data: needed to compare data of an earlier run"),
        value(Some('i'), "iterations", "N", "Repetitions (default 1)"),
        value(Some('I'), "per-dir", "N", "Items of each rank in each directory"),
        value(Some('l'), "last", "N", "Run the test on more and more ranks, up to so many"),
        flag(Some('L'), "leaf-only", "Items only at the lowest level of the tree"),
        value(Some('n'), "items", "N", "Items of each rank"),
        value(Some('N'), "stride", "N", "Ranks from the maker of an item to the one that looks at it"),
        value(Some('p'), "delay", "SECONDS", "Wait before each repetition"),
        flag(Some('P'), "rate-and-time", "Show the time of each phase, too"),
        flag(Some('r'), "remove", "Only remove what an earlier run has left"),
        flag(Some('R'), "random", "Look at the items and read them in random order"),
        value(None, "random-seed", "N", "The seed for -R"),
        value(Some('s'), "step", "N", "With -l: so many ranks more each time (default 1)"),
        flag(Some('S'), "shared", "All ranks have the same files; no directories"),
        flag(
            Some('t'),
            "overhead",
            "Time the way into each rank's directory: there is none, paths are whole",
        ),
        flag(Some('T'), "stat", "Only look at the items"),
        flag(Some('u'), "unique", "A tree for each rank"),
        flag(Some('U'), "rename", "Only rename the directories"),
        flag(Some('v'), "verbose", "Show each repetition"),
        value(Some('V'), "verbosity", "N", "Above 0: as -v"),
        value(Some('w'), "write-bytes", "BYTES", "Bytes written to each file"),
        value(
            Some('W'),
            "stonewall",
            "SECONDS",
            "Then no rank makes more files than the fastest has by then",
        ),
        value(Some('x'), "status-file", "FILE", "Holds how many files each rank has made, for later runs"),
        flag(Some('X'), "verify-read", "Compare what is read"),
        flag(Some('y'), "sync-file", "Sync each file after writing it"),
        flag(Some('Y'), "sync", "Sync everything at the end of each phase, timed"),
        value(Some('z'), "depth", "N", "Levels of the tree below its root (default 0)"),
        flag(Some('Z'), "time", "Show the time of each phase, not the rate"),
        value(None, "dataPacketType", "TYPE", "timestamp, the only one here"),
        value(None, "saveRankPerformanceDetails", "FILE", "Write the figures of each rank as CSV"),
        value(None, "timeout", "SECONDS", "Longest time for one repetition (default none)"),
    ];
    const NOTE: &'static str = "Without any of -C, -T, -E, -U and -r all phases are run.";
}

/// The validated options.
struct Options {
    plan: Plan,
    dirs: Vec<String>,
    /// Number of test directories per repetition, each with its own tree.
    loops: u64,
    iterations: u64,
    delay: Duration,
    timeout: Option<Duration>,
}

fn number(args: &MdtestArgs, name: &str) -> Result<Option<u64>> {
    args.get(name, "a number from 0", |text| text.parse().ok().or_else(|| parse_bytes(text)))
}

fn steps(args: &MdtestArgs) -> Result<Steps> {
    let steps = Steps {
        create: args.is_set("create")?,
        stat: args.is_set("stat")?,
        read: args.is_set("read")?,
        rename: args.is_set("rename")?,
        remove: args.is_set("remove")?,
    };
    let some = steps.create || steps.stat || steps.read || steps.rename || steps.remove;
    Ok(if some { steps } else { Plan::default().steps })
}

/// Returns the items per directory and the number of test directories.
fn sizes(args: &MdtestArgs, tree: &Tree) -> Result<(u64, u64)> {
    let wrong = |why: String| Err(Error::Usage(why));
    let some = |name| Ok::<_, Error>(number(args, name)?.filter(|n| *n > 0));
    match (some("items")?, some("per-dir")?) {
        // Like mdtest, only build the tree.
        (None, None) => Ok((0, 1)),
        (None, Some(per_dir)) => Ok((per_dir, 1)),
        (Some(items), None) if items < tree.with_items() => {
            wrong(format!("-n {items}: there are {} directories to fill", tree.with_items()))
        }
        (Some(items), None) => Ok((items / tree.with_items(), 1)),
        (Some(items), Some(per_dir)) if args.is_set("unique")? || items % per_dir != 0 => {
            wrong(format!("-I {per_dir}: does not go with -u and -n, and must divide -n {items}"))
        }
        (Some(items), Some(per_dir)) => Ok((per_dir, items / per_dir)),
    }
}

impl Options {
    fn new(args: &MdtestArgs) -> Result<Self> {
        let only = |name, known: &[&str]| {
            let expected = format!("{}, there is nothing else here", known[0]);
            let known = |text: &str| known.iter().any(|known| text.eq_ignore_ascii_case(known)).then_some(());
            args.get(name, &expected, known)
        };
        only("api", &["POSIX"])?;
        only("dataPacketType", &["timestamp", "t"])?;
        let tree = Tree {
            branch: number(args, "branch")?.unwrap_or(1),
            depth: args.get("depth", "a number from 0", |text| text.parse().ok())?.unwrap_or(0),
            leaf_only: args.is_set("leaf-only")?,
        };
        if tree.len() > MAX_DIRECTORIES || (tree.branch == 0 && tree.depth > 0) {
            return Err(Error::Usage(format!(
                "-b {} -z {}: expected 1 to a million directories",
                tree.branch, tree.depth
            )));
        }
        let (per_dir, loops) = sizes(args, &tree)?;
        let (steps, shared) = (steps(args)?, args.is_set("shared")?);
        let (dirs, files) = (args.is_set("dirs")?, args.is_set("files")?);
        let size =
            |name| Ok::<_, Error>(usize::try_from(number(args, name)?.unwrap_or(0)).unwrap_or(usize::MAX));
        let (write, read) = (size("write-bytes")?, size("read-bytes")?);
        if steps.read && write < read && steps.create {
            return Err(Error::Usage(format!("-e {read}: only {write} bytes are written (-w)")));
        }
        let signature = args.get("signature", "a number", |text| text.parse::<i64>().ok())?.unwrap_or(0);
        let random = args.is_set("random")?.then_some(number(args, "random-seed")?.unwrap_or(1));
        let plan = Plan {
            steps,
            dirs: (dirs || !files) && !shared,
            files: files || !dirs,
            tree,
            per_dir,
            unique: args.is_set("unique")?,
            shared,
            stride: number(args, "stride")?.unwrap_or(0),
            write,
            read,
            verify: args.is_set("verify-read")? || steps.create,
            signature: signature.cast_unsigned(),
            sync: args.is_set("sync-file")?,
            sync_all: args.is_set("sync")?,
            random,
            stonewall: args.seconds("stonewall")?.filter(|time| !time.is_zero()),
            made: None,
        };
        let dirs: Vec<String> = args.text("dir").unwrap_or("./out").split('@').map(str::to_owned).collect();
        if dirs.len() > 1 && (!plan.unique || plan.stride > 0) {
            return Err(Error::Usage("-d: several directories need -u, and no -N".to_owned()));
        }
        Ok(Self {
            plan,
            dirs,
            loops,
            iterations: number(args, "iterations")?.unwrap_or(1).max(1),
            delay: args.seconds("delay")?.unwrap_or_default(),
            timeout: args.timeout()?,
        })
    }

    /// The directory of a rank.
    fn dir(&self, rank: usize) -> &str {
        &self.dirs[rank % self.dirs.len()]
    }

    fn tops(&self, rank: usize, iteration: u64) -> Vec<String> {
        let dir = self.dir(rank).trim_end_matches('/');
        (0..self.loops).map(|n| format!("{dir}/test-dir.{iteration}-{n}")).collect()
    }
}

/// Runs the subcommand.
///
/// # Errors
/// Errors from before MPI starts; later ones are printed here.
pub(super) fn run(args: &MdtestArgs) -> Result<Exit> {
    let mut options = Options::new(args)?;
    launch::with_mpi(options.timeout, |team| run_on(team, args, &mut options))
}

fn say(team: &Team, text: &str) {
    if team.is_root() {
        say::out(text);
    }
}

/// The rank counts to run the test with (`-f`, `-l`, `-s`).
fn rank_counts(args: &MdtestArgs, all: u64) -> Result<Vec<u64>> {
    let [first, last, step] = ["first", "last", "step"].map(|name| number(args, name));
    let (first, last, step) = (first?, last?.filter(|last| *last > 0), step?);
    match last {
        None if first.is_some() || step.is_some() => Err(Error::Usage("-f and -s: go with -l".to_owned())),
        None => Ok(vec![all]),
        Some(last) if last > all || first.is_some_and(|first| first == 0 || first > last) => Err(
            Error::Usage(format!("-l {last}: expected -f (at least 1) to the {all} ranks that there are")),
        ),
        Some(last) => {
            let step = usize::try_from(step.unwrap_or(1).max(1)).unwrap_or(usize::MAX);
            Ok((first.unwrap_or(1)..=last).step_by(step).collect())
        }
    }
}

fn run_on(world: &Team, args: &MdtestArgs, options: &mut Options) -> Result<Exit> {
    let rank_counts = rank_counts(args, world.len() as u64)?;
    let details = args.text("saveRankPerformanceDetails").map(Path::new).filter(|_| world.is_root());
    world.agree(details.map_or(Ok(()), output::check))?;
    let status = args.text("status-file").map(Path::new);
    if let Some(path) = status.filter(|_| !options.plan.steps.create) {
        options.plan.made =
            Some(files::read_count(world, path, "the number of files that a run with -C has made")?);
    }
    let own = Path::new(options.dir(world.index()));
    let is_made = world.index() < options.dirs.len() && options.plan.steps.create && !own.exists();
    let made = if is_made { create_directories(own, options.plan.steps.remove) } else { Ok(Vec::new()) };
    let temporary = world.agree(made)?;
    say(world, &banner(world, options));
    if options.plan.per_dir == 0 && world.is_root() {
        say::warn(&"neither -n nor -I: there are no items");
    }
    let mut wrong = 0;
    for ranks in rank_counts {
        wrong += launch::on_first_ranks(world, ranks, |team| run_part(team, args, options, details))?;
    }
    drop(temporary);
    say(world, &format!("-- finished at {} --\n", now()));
    Ok(if wrong > 0 { Exit::VerificationFailed } else { Exit::Verified })
}

/// Runs all repetitions on `team` and returns the number of items that failed verification.
fn run_part(team: &Team, args: &MdtestArgs, options: &Options, details: Option<&Path>) -> Result<u64> {
    let status = args.text("status-file").map(Path::new);
    say(team, &items(options, team.len() as u64));
    let (mut outcomes, mut ranks) = (Vec::new(), Vec::new());
    for iteration in 0..options.iterations {
        watchdog::phase(&format!("repetition {iteration} of mdtest"), options.timeout);
        std::thread::sleep(options.delay);
        let outcome = repeat(team, options, &options.tops(team.index(), iteration))?;
        let mine: Vec<(u64, f64)> = outcome.timings.iter().map(|timing| timing.own).collect();
        ranks.push(team.gather_on_root(&mine));
        if args.is_set("verbose")? || number(args, "verbosity")?.unwrap_or(0) > 0 {
            say(team, &text::repetition(&outcome));
        }
        outcomes.push(outcome);
    }
    watchdog::phase("the report", options.timeout);
    let status = status.filter(|_| options.plan.steps.create && team.is_root());
    let most = outcomes.last().map_or(0, |outcome: &Outcome| outcome.made);
    let most = team.max_u64(most);
    team.agree(status.map_or(Ok(()), |path| output::write(path, &most.to_string())))?;
    team.agree(details.map_or(Ok(()), |path| output::write(path, &text::details(&outcomes, &ranks))))?;
    let figures = match (args.is_set("rate-and-time")?, args.is_set("time")?) {
        (true, _) => &[Figure::Rate, Figure::Time][..],
        (false, true) => &[Figure::Time],
        (false, false) => &[Figure::Rate],
    };
    for figure in figures {
        say(team, &text::summary(&options.plan, &outcomes, *figure));
    }
    let wrong: u64 = outcomes.iter().flat_map(|outcome| &outcome.timings).map(|timing| timing.wrong).sum();
    if wrong > 0 {
        say(team, &format!("\nERROR: {wrong} items were not what they must be\n"));
    }
    Ok(wrong)
}

fn now() -> String {
    jiff::ZonedDateTime::now().strftime("%m/%d/%Y %H:%M:%S").to_string()
}

/// Like `mkdir -p`. With `temporary`, returns guards that remove the new directories, deepest first, if they are empty.
fn create_directories(path: &Path, temporary: bool) -> Result<Vec<TempPath>> {
    let is_missing = |dir: &&Path| *dir != Path::new("") && !dir.exists();
    let missing: Vec<&Path> = path.ancestors().take_while(is_missing).collect();
    let mut made = Vec::new();
    for dir in missing.into_iter().rev() {
        match TempPath::dir(dir.into()) {
            Ok(new) => made.push(new),
            // Another rank was faster.
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
            Err(error) => return Err(Error::io("make directory", dir)(error)),
        }
    }
    made.reverse();
    if !temporary {
        made.drain(..).for_each(TempPath::keep);
    }
    Ok(made)
}

/// The banner printed before the results. Collective.
fn banner(team: &Team, options: &Options) -> String {
    let ranks = team.len() as u64;
    let per_node = team.ranks_per_node();
    let mut args = std::env::args();
    let command = args.next().unwrap_or_default() + &args.map(|arg| format!(" '{arg}'")).collect::<String>();
    format!(
        "-- started at {} --\n\nmdtest-{} was launched with {ranks} total task(s) on {} node(s)\n\
         Command line used: {command}\n{}",
        now(),
        head::VERSION,
        ranks.div_ceil(per_node),
        head::Place::of(Path::new(options.dir(0))).text(),
    )
}

/// The line that states the number of tasks and items.
fn items(options: &Options, ranks: u64) -> String {
    let plan = &options.plan;
    let items = ranks * plan.per_dir * plan.tree.with_items() * options.loops;
    let count = match (plan.dirs, plan.files) {
        _ if plan.shared => "1 file".to_owned(),
        (true, true) => format!("{items} files/directories"),
        (true, false) => format!("{items} directories"),
        (false, _) => format!("{items} files"),
    };
    format!("{ranks} tasks, {count}\n")
}

/// Runs one repetition. If it both creates and removes, its directories are cleaned up even after an error.
fn repeat(team: &Team, options: &Options, tops: &[String]) -> Result<Outcome> {
    let (steps, makes) = (options.plan.steps, team.index() < options.dirs.len());
    let mut temporary = Vec::new();
    let make = |temporary: &mut Vec<TempPath>| -> Result<()> {
        for top in tops.iter().filter(|top| !Path::new(top).exists()) {
            let made = match steps.remove {
                true => TempPath::tree(top.into()).map(|tree| temporary.push(tree)),
                false => fs::create_dir(top),
            };
            made.map_err(Error::io("make directory", top))?;
        }
        Ok(())
    };
    team.agree(if makes && steps.create { make(&mut temporary) } else { Ok(()) })?;
    let outcome = engine::run(team, &options.plan, tops)?;
    let remove = || tops.iter().try_for_each(|top| fs::remove_dir(top).map_err(Error::io("remove", top)));
    team.agree(if makes && steps.remove { remove() } else { Ok(()) })?;
    Ok(outcome)
}
