//! `cargo xtask bench io --ior PROGRAM --iozone PROGRAM`: compares trimtab-bench with the user's IOR and iozone, which
//! not every distribution ships.
//!
//! Both sides get the same options, file size, directory, ranks and binding, and each reads back its own file. A failed
//! or unverified run fails its rows without stopping the benchmark.
//!
//! iozone needs `HAVE_PREAD` and `HAVE_PREADV` when it is built, or it lacks tests 9 to 12.

mod figures;
mod scratch;

use super::hpcc::{build, launcher, launcher_bound, run_timed};
use super::rows::{Comparison, Figures, figure, outcome};
use crate::cmd::SignalGuard;
use crate::{mpi, workspace};
use anyhow::{Context, Result, bail};
use scratch::Scratch;
use serde_json::Value;
use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use trimtab_stats::pairs::{Arm, Order, Pairs, Runner};

/// Minimum ratio.
const BOUND: f64 = 0.97;
/// IOR's ranks, and iozone's processes in throughput mode.
const RANKS: &str = "2";
/// File size per rank, in a notation that all programs accept.
const FILE: &str = "256m";
const RECORD: &str = "1m";
/// Times that IOR writes and reads; the median counts.
const REPETITIONS: &str = "3";

/// IOR's option for `O_DIRECT`, which not every file system has.
const DIRECT: &str = "--posix.odirect";

/// The IOR option sets to compare.
const IOR: [&[&str]; 5] = [
    &["-a", "POSIX", "-e"],
    &["-a", "POSIX", "-F", "-e"],
    &["-a", "POSIX", "-e", DIRECT],
    &["-a", "MPIIO", "-e"],
    &["-a", "MPIIO", "-c", "-e"],
];

/// The user's programs.
#[derive(Clone, Copy, Debug)]
pub(super) struct Programs<'a> {
    /// IOR.
    pub(super) ior: Option<&'a Path>,
    /// iozone.
    pub(super) iozone: Option<&'a Path>,
}

/// The program and mode of a case.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    /// IOR with these options.
    Ior(&'static [&'static str]),
    /// iozone's table, one process.
    Iozone,
    /// iozone's throughput mode.
    Throughput,
}

/// One comparison.
struct Case {
    kind: Kind,
    program: PathBuf,
}

/// The configuration shared by both programs.
struct Setting {
    library: &'static mpi::Library,
    trimtab: PathBuf,
    dir: Scratch,
}

/// Runs the pairs and prints the table.
pub(super) fn run(programs: Programs<'_>, dir: Option<&Path>, pairs: u32) -> Result<Vec<Value>> {
    let default = workspace::target_dir().join("bench-io");
    let library = &mpi::LIBRARIES[0];
    let trimtab = build(library)?;
    let signals = SignalGuard::take();
    let setting = Setting { library, trimtab, dir: Scratch::below(dir.unwrap_or(&default))? };
    let cases = cases(programs, setting.dir.supports_direct())?;
    let mut runners = Vec::from_iter(cases.iter().map(|case| (case, Runner::new(Order::Swapped, pairs))));
    let place = setting.dir.path().display();
    for pair in 0..pairs {
        println!("I/O, pair {} of {pairs}: {FILE} a rank by {RECORD} in {place}", pair + 1);
        for (case, runner) in &mut runners {
            runner.add(|phase| {
                let figures = outcome(setting.dir.settle().and_then(|()| match phase.arm {
                    Arm::Base => setting.original(case.kind, &case.program),
                    Arm::Changed => setting.trimtab(case.kind),
                }));
                signals.check().map(|()| figures)
            })?;
        }
    }
    let rows: Vec<Comparison> = runners.iter().flat_map(|(case, runner)| case.rows(&runner.pairs)).collect();
    Ok(Comparison::table(&rows))
}

/// The cases for the given programs.
fn cases(programs: Programs<'_>, direct: bool) -> Result<Vec<Case>> {
    let mut kinds = Vec::new();
    if let Some(ior) = programs.ior.map(program).transpose()? {
        let meant = IOR.iter().filter(|args| direct || !args.contains(&DIRECT));
        kinds.extend(meant.map(|args| (Kind::Ior(args), ior.clone())));
        if !direct {
            println!("No rows for {DIRECT}: the file system has no direct I/O");
        }
    }
    if let Some(iozone) = programs.iozone.map(program).transpose()? {
        kinds.extend([(Kind::Iozone, iozone.clone()), (Kind::Throughput, iozone)]);
    }
    Ok(kinds.into_iter().map(|(kind, program)| Case { kind, program }).collect())
}

/// Makes a program's path absolute, since it runs in another directory. A bare name is left to PATH.
fn program(named: &Path) -> Result<PathBuf> {
    if named.components().count() == 1 && !named.is_file() {
        return Ok(named.to_path_buf());
    }
    let place = named.canonicalize().with_context(|| format!("cannot open {}", named.display()))?;
    if !place.is_file() {
        bail!("{} is not a program", named.display());
    }
    Ok(place)
}

impl Case {
    fn rows(&self, pairs: &Pairs<Figures>) -> Vec<Comparison> {
        let originals = pairs.0.iter().filter_map(|pair| pair.base.as_ref().ok());
        let (head, names) = match self.kind {
            Kind::Ior(args) => (format!("ior {}", args.join(" ")), vec!["write", "read"]),
            Kind::Iozone => ("iozone".to_owned(), figures::columns(originals)),
            Kind::Throughput => (
                format!("iozone -t {RANKS}"),
                figures::THROUGHPUT_LABELS.iter().map(|(_, name)| *name).collect(),
            ),
        };
        let row = |name: &str| {
            let rates = pairs.of(|figures| figure(figures, name));
            Comparison::of_rates(&format!("{head} {name} MiB/s"), Some(BOUND), &rates)
                .figure(format!("io.{}.{name}", head.replace(' ', "")))
        };
        names.into_iter().map(row).collect()
    }
}

impl Setting {
    fn original(&self, kind: Kind, program: &Path) -> Result<BTreeMap<String, f64>> {
        let name = program.file_name().unwrap_or(program.as_os_str()).to_string_lossy();
        self.figures(kind, &name, &[program.as_os_str()])
    }

    fn trimtab(&self, kind: Kind) -> Result<BTreeMap<String, f64>> {
        let subcommand = if matches!(kind, Kind::Ior(_)) { "ior" } else { "iozone" };
        self.figures(kind, "trimtab-bench", &[self.trimtab.as_os_str(), subcommand.as_ref()])
    }

    /// Runs either program and parses its rates; their options and output are the same.
    fn figures(&self, kind: Kind, name: &str, program: &[&OsStr]) -> Result<BTreeMap<String, f64>> {
        match kind {
            Kind::Ior(args) => self.ior(name, program, args),
            Kind::Iozone => {
                let mut command = launcher(self.library, self.dir.path(), 1);
                // -E adds the pread and pwrite tests, if the build has them.
                command.args(program).args(["-E", "-f", "data", "-s", FILE, "-r", RECORD]);
                let output = run_timed(name, &mut command)?;
                figures::table(&output).with_context(|| format!("no table in what {name} printed:\n{output}"))
            }
            Kind::Throughput => {
                // No binding: the children that iozone starts would all share one core.
                let mut command = launcher_bound(self.library, self.dir.path(), 1, "none");
                command.args(program).args(["-t", RANKS, "-x"]).args(figures::THROUGHPUT_TESTS);
                Ok(figures::throughput(&run_timed(name, command.args(["-s", FILE, "-r", RECORD]))?))
            }
        }
    }

    fn ior(&self, name: &str, program: &[&OsStr], args: &[&str]) -> Result<BTreeMap<String, f64>> {
        let summary = self.dir.path().join("summary.json");
        let mut command: Command =
            launcher(self.library, self.dir.path(), RANKS.parse().context("number of ranks")?);
        command.args(program).args(["-t", RECORD, "-b", FILE, "-w", "-r", "-i", REPETITIONS]).args(args);
        command.args(["-o", "data", "-O", "summaryFile=summary.json,summaryFormat=JSON"]);
        run_timed(name, &mut command)?;
        let document = super::read_json(&summary)?;
        // Remove it, so that a program that writes no summary cannot inherit this one.
        fs::remove_file(&summary).with_context(|| format!("cannot remove {}", summary.display()))?;
        Ok(figures::ior(&document))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use trimtab_stats::pairs::Pair;

    fn lines(kind: Kind, base: Figures, changed: Figures) -> Vec<String> {
        let rows =
            Case { kind, program: PathBuf::from("program") }.rows(&Pairs(vec![Pair { base, changed }]));
        rows.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn a_failed_run_costs_its_rows_and_nothing_else() {
        let rates = |write: f64| Ok(BTreeMap::from([("write".to_owned(), write), ("read".to_owned(), 9.0)]));
        let good = lines(Kind::Ior(IOR[1]), rates(2.0), rates(3.0));
        assert!(good[0].starts_with("ior -a POSIX -F -e write MiB/s"), "{good:?}");
        assert!(good[0].ends_with("ok (original 2.0000, trimtab 3.0000)"), "{good:?}");
        let bad = lines(Kind::Ior(IOR[0]), rates(2.0), Err("no space".to_owned()));
        assert!(bad.iter().all(|line| line.ends_with("MISSED (trimtab: no space)")), "{bad:?}");
    }

    #[test]
    fn without_direct_io_there_is_no_such_case() {
        let programs = Programs { ior: Some(Path::new("ior")), iozone: Some(Path::new("iozone")) };
        let kinds = |direct| -> Vec<Kind> {
            cases(programs, direct).expect("names for PATH").iter().map(|case| case.kind).collect()
        };
        assert_eq!(kinds(true).len(), 7);
        assert!(!kinds(false).contains(&Kind::Ior(IOR[2])));
        assert!(program(Path::new("/no/such/ior")).is_err());
        assert!(program(Path::new("/tmp")).is_err());
    }
}
