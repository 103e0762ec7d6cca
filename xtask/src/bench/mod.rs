//! `cargo xtask bench [GROUP]`: runs the benchmarks and prints each result beside its bound.

mod apps;
mod cluster;
mod hosts;
mod hpcc;
mod io;
mod lab;
mod libraries;
mod node;
mod npb;
mod openblas;
mod ranks;
mod rows;
mod top500;

use crate::setup::{self, Consent, Purpose};
use crate::{cmd, demo, figures, mpi, test, workspace};
use anyhow::{Context, Result, bail};
use clap::ValueEnum;
use serde_json::{Value, json};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use trimtab_stats::row::{Bound, Row};

/// Arguments of `cargo xtask bench`.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// The group to measure (default: all)
    #[arg(value_enum)]
    group: Option<Group>,
    /// Write [{"id","name","value","bound","unit","pass"}] there
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    /// Enter the results that have a figure in docs/figures.toml there, and write the pages anew
    #[arg(long, conflicts_with_all = ["order", "hosts"])]
    record: bool,
    /// Fail instead of installing missing system packages
    #[arg(long)]
    no_install: bool,
    /// Only this part of a group. loop: weighted, equal, ranking, react, burners, idle, lone or daemon;
    /// cluster: plan, places, many, week, waves, live, moves, disks, balance, health
    /// or health-cost; lab: small, agents, lines, store, verdicts, equal, tune, agent or first;
    /// node: gang, disk, memory, not-full, lending, cpu-limit, beside, interval, named, job, rules, busy-neighbour,
    /// busy-gang, busy-disk or simulated; vcluster: spread, guests, crowd, thousand, slurm, survive or filter;
    /// apps: lammps-10, lammps-40, redis-40, postgres, batch, openmp, fio, gromacs, gromacs-busy, memcached, stages,
    /// raxml or sqlite, or several with commas;
    /// jobs: turns or link; ranks: counts, growth, accept, fabrics or threads;
    /// hpcc: avx512, avx2 or baseline, the newest instructions that both programs may use
    #[arg(long, value_name = "NAME")]
    part: Option<String>,
    /// Pairs of runs in groups apps, hpcc, ranks, libraries, top500, npb and io
    #[arg(long, value_name = "N", default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..))]
    pairs: u32,
    /// Order of HPL's matrix in groups top500 and hpcc, from which the latter's other sizes follow; the bounds are for 8000
    #[arg(long, value_name = "N", default_value_t = 8000, value_parser = clap::value_parser!(u32).range(256..))]
    order: u32,
    /// For group npb: where your NPB programs of class A are (cg.A.x, or cg.A.1 and cg.A.2)
    #[arg(long, value_name = "DIR")]
    npb: Option<PathBuf>,
    /// For group libraries: where your libmkl_rt.so, libfftw3.so.3, libopenblas.so.0 and libblis.so.4 are
    #[arg(long, value_name = "DIR")]
    libraries: Option<PathBuf>,
    /// For group io: your IOR, built with the distribution's Open MPI
    #[arg(long, value_name = "PROGRAM")]
    ior: Option<PathBuf>,
    /// For group io: your iozone
    #[arg(long, value_name = "PROGRAM")]
    iozone: Option<PathBuf>,
    /// Simulated hosts in group hosts; the bounds are for 1000, which take half an hour
    #[arg(long, value_name = "N", default_value_t = 1000, value_parser = clap::value_parser!(u32).range(1..))]
    hosts: u32,
    /// In group io: where the files are made, 1 GiB at a time; in group apps: where the logs go (default: below target/)
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// In group lab: your JUBE, to compare with
    #[arg(long, value_name = "DIR")]
    jube: Option<PathBuf>,
    /// In groups ranks, libraries and top500: measure this trimtab-bench, such as the portable one, instead of building it
    #[arg(long, value_name = "PROGRAM")]
    program: Option<PathBuf>,
    #[command(flatten)]
    top500: top500::Programs,
    #[command(flatten)]
    apps: apps::Options,
}

/// Groups of benchmarks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Group {
    /// The control loop on a real libvirt host
    Loop,
    /// The other knobs on a real libvirt host: MPI guests beside neighbours, a slow disk, lent memory; and how bottlenecks are named
    Node,
    /// Real applications in unmarked guests, by their own figures: enforce against observe
    Apps,
    /// An MPI job on two real hosts beside neighbours, and small messages on a full link
    Jobs,
    /// The page in Cockpit: how soon it can be used, and what it costs
    Page,
    /// The policy on simulated hosts for six hours
    Hosts,
    /// Many hosts in virtual time, what planning costs, and three real hosts
    Cluster,
    /// Virtual clusters: how soon a job's output is there, how an image gets to many hosts, how long parking takes
    Vcluster,
    /// trimtab-bench against the distribution's HPC Challenge
    Hpcc,
    /// trimtab-bench on many ranks: messages, growth, the slow node, threads
    Ranks,
    /// trimtab-bench's FFT and DGEMM against your MKL, FFTW, OpenBLAS and BLIS (--libraries)
    Libraries,
    /// trimtab-bench against your HPL and HPCG (--xhpl, --xhpcg)
    Top500,
    /// trimtab-bench against your NPB (--npb)
    Npb,
    /// trimtab-bench against your IOR and iozone (--ior, --iozone)
    Io,
    /// trimtab-lab, also against ReFrame and your JUBE (--jube)
    Lab,
}

/// Parts without a figure, each with the live tests that it runs.
const TESTS: [(Group, &str, &str); 12] = [
    (Group::Cluster, "faults", "moves::"),
    (Group::Cluster, "still", "no_guest_moves"),
    (Group::Cluster, "power", "machines::power::"),
    (Group::Lab, "faults", "lab::"),
    (Group::Vcluster, "faults", "vcluster::faults::"),
    (Group::Vcluster, "images", "vcluster::images::"),
    (Group::Vcluster, "networks", "vcluster::networks::"),
    (Group::Vcluster, "array", "an_array_runs"),
    (Group::Vcluster, "site", "a_site_with_another_provider"),
    (Group::Vcluster, "plain-site", "a_site_with_cgroups"),
    (Group::Vcluster, "park-faults", "each_fault_of_parking"),
    (Group::Vcluster, "move-faults", "_of_a_move"),
];

impl Group {
    fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }

    /// A failing placeholder row for a group that could not be measured.
    fn failed(self) -> Value {
        json!(Row::new(format!("group {}", self.name()), None, Bound::Reported, "1"))
    }

    /// Has trimtab-measure run the group, or one part of it, on real hosts. `more` is what it needs besides a host.
    fn live(self, part: Option<&str>, more: &[Purpose], consent: Consent) -> Result<Vec<Value>> {
        setup::ensure(&[&[Purpose::Host], more].concat(), consent)?;
        let mut program = demo::benchmark("trimtab-measure", "bench")?;
        self.rows_of(program.arg(self.name()).args(part.map(|part| format!("--part={part}"))))
    }

    /// Runs a program that prints its own table, and reads the rows that it writes for `--json`. One that ends early keeps those that it
    /// has written, and gets one that fails.
    fn rows_of(self, program: &mut Command) -> Result<Vec<Value>> {
        let file = workspace::target_dir().join(format!("bench-{}.json", self.name()));
        fs::write(&file, "[]").with_context(|| format!("cannot write {}", file.display()))?;
        let status = cmd::shown(program.arg("--json").arg(&file))?;
        let Value::Array(mut rows) = read_json(&file)? else { bail!("{} is not a list", file.display()) };
        let has_missed = status.code() == Some(1) && !are_met(&rows);
        if !status.success() && !has_missed {
            eprintln!("error: the {} bench ended early ({status})", self.name());
            rows.push(self.failed());
        }
        Ok(rows)
    }
}

impl Args {
    /// The rows of a group.
    fn measure(&self, group: Group) -> Result<Vec<Value>> {
        let (consent, part) =
            (Consent { no_install: self.no_install, ..Consent::default() }, self.part.as_deref());
        if let Some((.., filter)) = TESTS.iter().find(|(of, name, _)| *of == group && part == Some(name)) {
            println!(
                "This part has no figures: `cargo xtask test --live {filter}`, and the same with --long"
            );
            return Ok(Vec::from_iter((!test::live(filter, self.no_install)?).then(|| group.failed())));
        }
        match group {
            Group::Loop => group.live(part, &[], consent),
            Group::Node => node::run(part, consent),
            Group::Apps => self.apps.run(part, self.pairs, self.dir.as_deref(), consent),
            Group::Jobs => group.live(part, &[Purpose::Mpi], consent),
            Group::Page => group.live(part, &[Purpose::Page], consent),
            Group::Hosts => hosts::run(self.hosts),
            Group::Cluster => cluster::run(part, consent),
            Group::Vcluster => group.live(part, &[Purpose::Vcluster], consent),
            Group::Hpcc => {
                setup::ensure(&[Purpose::Mpi, Purpose::Hpcc], consent)?;
                hpcc::run(hpcc::Scale { pairs: self.pairs, n: self.order }, part)
            }
            Group::Ranks => {
                setup::ensure(&[Purpose::Hpcc], consent)?;
                ranks::run(self.program(consent)?, part, self.pairs)
            }
            Group::Libraries => {
                let dir = self.libraries.as_deref().context("--libraries DIR was not given")?;
                libraries::run(&self.program(consent)?, dir, self.pairs)
            }
            Group::Top500 => self.top500.run(&self.program(consent)?, self.pairs, self.order),
            Group::Npb => {
                setup::ensure(&[Purpose::Mpi], consent)?;
                npb::run(self.npb.as_deref().context("--npb DIR was not given")?, self.pairs)
            }
            Group::Io => {
                setup::ensure(&[Purpose::Mpi], consent)?;
                let programs = io::Programs { ior: self.ior.as_deref(), iozone: self.iozone.as_deref() };
                io::run(programs, self.dir.as_deref(), self.pairs)
            }
            Group::Lab => {
                setup::ensure(&[Purpose::Lab], consent)?;
                lab::run(part, self.jube.as_deref(), consent)
            }
        }
    }

    /// The trimtab-bench to measure.
    fn program(&self, consent: Consent) -> Result<PathBuf> {
        setup::ensure(&[Purpose::Mpi], consent)?;
        self.program
            .as_ref()
            .map_or_else(|| hpcc::build(&mpi::LIBRARIES[0]), |path| Ok(std::path::absolute(path)?))
    }

    /// The missing option, if the group needs a program that the user has to supply.
    fn missing_option(&self, group: Group) -> Option<&'static str> {
        match group {
            Group::Npb if self.npb.is_none() => Some("--npb DIR"),
            Group::Libraries if self.libraries.is_none() => Some("--libraries DIR"),
            Group::Top500 if self.top500.xhpl.is_none() && self.top500.xhpcg.is_none() => {
                Some("--xhpl PROGRAM or --xhpcg PROGRAM")
            }
            Group::Io if self.ior.is_none() && self.iozone.is_none() => {
                Some("--ior PROGRAM or --iozone PROGRAM")
            }
            _ => None,
        }
    }

    /// The requested group, or else all groups whose programs are available.
    fn groups(&self) -> Result<Vec<Group>> {
        let Some(group) = self.group else {
            let (lacking, there): (Vec<_>, Vec<_>) =
                Group::value_variants().iter().partition(|group| self.missing_option(**group).is_some());
            for group in lacking {
                println!(
                    "Group {group:?} is left out: {} was not given",
                    self.missing_option(group).unwrap_or_default()
                );
            }
            return Ok(there);
        };
        match self.missing_option(group) {
            Some(option) => bail!("group {} needs {option}", group.name()),
            None => Ok(vec![group]),
        }
    }
}

/// Runs the groups, rewriting the JSON after each. A missed bound or failed group gives exit code 1 but does not stop
/// the others.
pub(crate) fn run(args: &Args) -> Result<ExitCode> {
    let mut rows = Vec::new();
    for group in args.groups()? {
        let new = args.measure(group).unwrap_or_else(|error| {
            eprintln!("error: group {}: {error:#}", group.name());
            vec![group.failed()]
        });
        // After Ctrl-C, do not start the next group.
        cmd::SignalGuard::take().check()?;
        if args.record {
            figures::record(&new)?;
        }
        rows.extend(new);
        if let Some(file) = &args.json {
            let text = serde_json::to_string_pretty(&rows)?;
            fs::write(file, text + "\n").with_context(|| format!("cannot write {}", file.display()))?;
        }
    }
    Ok(if are_met(&rows) { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn are_met(rows: &[Value]) -> bool {
    rows.iter().all(|row| row["pass"] == true)
}

/// Reads a JSON file.
fn read_json(file: &Path) -> Result<Value> {
    let text = fs::read_to_string(file).with_context(|| format!("cannot read {}", file.display()))?;
    serde_json::from_str(&text).with_context(|| format!("{} is not JSON", file.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn args(group: Option<Group>, npb: Option<&str>) -> Args {
        let npb = npb.map(PathBuf::from);
        let none = None;
        Args {
            group,
            json: None,
            record: false,
            no_install: true,
            part: None,
            pairs: 5,
            order: 8000,
            hosts: 1000,
            npb,
            libraries: none.clone(),
            ior: none.clone(),
            iozone: none.clone(),
            dir: none.clone(),
            program: none.clone(),
            top500: top500::Programs::default(),
            jube: none,
            apps: apps::Options::default(),
        }
    }

    #[test]
    fn groups_without_their_programs_are_left_out_or_refused() {
        let groups = args(None, Some("/npb")).groups().expect("groups");
        assert_eq!(
            groups,
            [
                Group::Loop,
                Group::Node,
                Group::Apps,
                Group::Jobs,
                Group::Page,
                Group::Hosts,
                Group::Cluster,
                Group::Vcluster,
                Group::Hpcc,
                Group::Ranks,
                Group::Npb,
                Group::Lab
            ]
        );
        let error = args(Some(Group::Io), None).groups().expect_err("no programs");
        assert_eq!(error.to_string(), "group io needs --ior PROGRAM or --iozone PROGRAM");
        assert_eq!(args(Some(Group::Hpcc), None).groups().expect("groups"), [Group::Hpcc]);
    }

    #[test]
    fn a_program_that_ends_early_keeps_its_rows_and_misses() {
        for (pass, status, count, is_met) in
            [(true, 0, 1, true), (false, 1, 1, false), (true, 1, 2, false), (true, 2, 2, false)]
        {
            let script = format!(r#"echo '[{{"pass": {pass}}}]' > "$2"; exit {status}"#);
            let rows = Group::Npb.rows_of(Command::new("sh").args(["-c", &script, "sh"])).expect("rows");
            assert_eq!((rows.len(), are_met(&rows)), (count, is_met), "{pass}, {status}");
        }
    }
}
