//! The booted KVM host of `cargo xtask ground kvm`, and the tests that run on it.
//!
//! Debian 13 with its own kernel, systemd, AppArmor and polkit boots under emulation. Trimtab's packages are installed with apt, the host
//! is rebooted, and only then do its guests start. Must not: use anything of Trimtab but the files of a release.

mod blame;
mod cards;
mod checkup;
mod cures;
mod families;
mod guest;
mod host;
mod incus;
mod layout;
mod long_job;
mod machine;
mod overcommit;
mod packages;
mod pair;
mod recording;
mod storage;
mod swap;
mod tuning;
mod watching;

use anyhow::{Context, Result};
use blame::Fault;
use clap::ValueEnum;
use guest::{BURNER, Guest, JOB};
use host::Host;
use machine::{Machine, Model};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Instant;
use trimtab_stats::row::Row;

/// A test that runs out of time while the emulator waits for this share of a CPU says nothing about Trimtab.
const STARVED: f64 = 0.3;

/// The tests, in the order in which they run. Those before `status` meet the daemon as it was started at boot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum Test {
    /// Idle and paused guests are not called busy
    Idle,
    /// LAMMPS beside xz, neither of them marked, becomes faster
    Job,
    /// A disk writer beside burners becomes faster
    Writer,
    /// Halt polling is not taken for work
    Polling,
    /// `status` is the same after a boot and after a restart of the daemon
    Status,
    /// With no sysctl changed, LAMMPS is measured to spin and xz is not
    Spinning,
    /// `top` shows the guests in a terminal
    Top,
    /// A guest lends memory and gets it back
    Memory,
    /// A guest's working set and its loss to the host's swap are shown as they are
    Swap,
    /// A saturated guest gets another vCPU
    Vcpus,
    /// An image is built, and an MPI job runs on two virtual nodes
    Cluster,
    /// A job with a data set and a bandwidth runs on Open vSwitch, and is restarted from a checkpoint on NFS
    LongJob,
    /// Nodes get functions of a network card, and give them back. Runs only if named, since the host needs an IOMMU for it
    Cards,
    /// Two guests get cores of their own, near their memory. Runs only if named, since the host needs two NUMA nodes for it
    Layout,
    /// Guests with twice the host's memory keep their speed. Runs only if named, since the host needs little memory for it
    Overcommit,
    /// The same with policy.memory.reclaim, which frees memory ahead of need. Runs only if named
    Offload,
    /// The same guests lose nothing to Trimtab once memory suffices. Runs only if named
    Plenty,
    /// Three cures of the checkup make their kernels of trimtab-bench faster. Runs only if named, since it needs that program
    Cures,
    /// A service's latency falls under Incus as under libvirt. Runs only if named, since it removes libvirt
    Incus,
    /// Purging the packages restores the guests and leaves nothing behind
    Purge,
}

impl Test {
    /// The guests that must be running.
    fn guests(self) -> &'static [Guest] {
        match self {
            Self::Idle | Self::Writer | Self::Polling | Self::Memory | Self::Vcpus | Self::Incus => {
                &guest::ALL
            }
            Self::Job | Self::Status | Self::Spinning | Self::Top | Self::Layout | Self::Purge => {
                &[JOB, BURNER]
            }
            Self::Swap
            | Self::Cures
            | Self::Cluster
            | Self::LongJob
            | Self::Cards
            | Self::Overcommit
            | Self::Offload
            | Self::Plenty => &[],
        }
    }

    /// The machine that it needs, unless the plain one will do.
    fn model(self) -> Option<Model> {
        match self {
            Self::Cards => Some(Model::Card),
            Self::Layout => Some(Model::Numa),
            Self::Overcommit | Self::Offload | Self::Plenty => Some(Model::Small),
            _ => None,
        }
    }

    fn run(self, host: &Host, packages: &Path) -> Result<()> {
        match self {
            Self::Idle => watching::idle(host),
            Self::Job => tuning::job(host),
            Self::Writer => tuning::writer(host),
            Self::Polling => watching::polling(host),
            Self::Status => watching::status(host),
            Self::Spinning => tuning::spinning(host),
            Self::Top => watching::top(host),
            Self::Memory => families::memory(host),
            Self::Swap => swap::run(host),
            Self::Vcpus => families::vcpus(host),
            Self::Cluster => packages::cluster(host),
            Self::LongJob => long_job::run(host),
            Self::Cards => cards::cards(host),
            Self::Layout => layout::layout(host),
            Self::Overcommit => overcommit::protection(host),
            Self::Offload => overcommit::offload(host),
            Self::Plenty => overcommit::plenty(host),
            Self::Cures => cures::run(host, packages),
            Self::Incus => incus::run(host),
            Self::Purge => packages::purge(host),
        }
    }
}

/// What to run, and where.
#[derive(Debug, clap::Args)]
pub struct Options {
    /// The tests to run [default: all, or none with --shell]
    #[arg(value_enum, value_name = "TEST")]
    tests: Vec<Test>,
    /// Instead of these tests, boot two hosts, and move guests between them on NFS and LVM
    #[arg(long, conflicts_with_all = ["tests", "json", "shell"])]
    storage: bool,
    /// Instead of these tests, run `trimtabctl checkup` without the packages, and apply its cures
    #[arg(long, conflicts_with_all = ["tests", "storage"])]
    checkup: bool,
    /// Write the figures to FILE as [{"name","value","bound","unit","pass"}]
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    /// After the tests, open a shell on the host
    #[arg(long)]
    shell: bool,
    /// At the end, pause the host instead of ending it. It ends three hours after its start
    #[arg(long)]
    keep: bool,
    /// Go on with the host that was kept, and with the packages that it has
    #[arg(long)]
    resume: bool,
    /// The directory of the host's image
    #[arg(long, hide = true)]
    image: PathBuf,
    /// The directory of the packages
    #[arg(long, hide = true)]
    packages: PathBuf,
}

/// Runs the tests and prints their results.
///
/// # Errors
/// The figures cannot be written.
pub fn run(options: &Options) -> Result<ExitCode> {
    if options.storage {
        return Ok(
            storage::run(options).map_or_else(|fault| ExitCode::from(fault as u8), |()| ExitCode::SUCCESS)
        );
    }
    let image = &options.image;
    let model = options.tests.iter().find_map(|test| test.model()).unwrap_or(Model::Plain);
    println!("{} the host", if options.resume { "Resuming" } else { "Booting" });
    let machine = if options.resume {
        Machine::resume(image, options.keep, model)
    } else {
        Machine::boot(image, options.keep, model)
    };
    let host = match machine {
        Ok(machine) => Host::new(machine),
        Err(error) => {
            println!("FAULT OF THE TEST ENVIRONMENT: {error:#}");
            return Ok(ExitCode::from(Fault::Ground as u8));
        }
    };
    let fault = if options.checkup {
        step(&host, "checkup", Fault::Trimtab, || checkup::run(&host, &options.packages)).err()
    } else {
        let prepared = if options.resume { Ok(()) } else { prepare(&host, options) };
        prepared.err().or_else(|| test(&host, options))
    };
    if let Some(file) = &options.json {
        let rows: &[Row] = &host.figures();
        std::fs::write(file, serde_json::to_string_pretty(rows)?)
            .with_context(|| file.display().to_string())?;
    }
    // A host that is at fault may not answer.
    let _ = host.machine.save("journal.log", "journalctl --no-pager --lines 5000 --output short-precise");
    println!("Its console, its journal and the recordings are in {}", host.machine.dir().display());
    if options.shell {
        host.machine.ssh(&[]).status()?;
    }
    Ok(fault.map_or(ExitCode::SUCCESS, |fault| ExitCode::from(fault as u8)))
}

fn prepare(host: &Host, options: &Options) -> Result<(), Fault> {
    step(host, "making guests", Fault::Ground, || host.define_guests())?;
    step(host, "installing the packages", Fault::Trimtab, || {
        packages::install(&host.machine, &options.packages, &["trimtab", "trimtab-vc"])
    })?;
    step(host, "rebooting", Fault::Trimtab, || host.machine.reboot())
}

/// Runs the chosen tests until the ground fails. A failure of Trimtab counts more than a later one of the ground.
fn test(host: &Host, options: &Options) -> Option<Fault> {
    let is_chosen = |test: &&Test| {
        let is_usual = test.model().is_none() && !matches!(test, Test::Cures | Test::Incus);
        options.tests.contains(test) || (options.tests.is_empty() && !options.shell && is_usual)
    };
    let (mut passed, mut failed, mut first) = (0, 0, None);
    for test in Test::value_variants().iter().filter(is_chosen) {
        let fault = steadily(host, *test, &options.packages).err();
        first = first.or(fault);
        match fault {
            None => passed += 1,
            Some(Fault::Trimtab) => failed += 1,
            Some(Fault::Ground) => break,
        }
    }
    let discarded = host.discarded.borrow();
    println!("{passed} passed, {failed} failed, {} runs discarded", discarded.len());
    discarded.iter().for_each(|report| println!("  discarded: {report}"));
    first
}

/// Starts the guests that a test needs, and runs it. After a time-out that the crash of the host or of a guest explains, that
/// is reset, and the test gets a second chance.
fn steadily(host: &Host, test: Test, packages: &Path) -> Result<(), Fault> {
    let run = || {
        let missed = host.missed();
        let result = test.run(host, packages);
        blame::with_misses(result, host.missed() - missed)?;
        packages::no_complaints(host)
    };
    let attempt = || {
        step(host, "undoing the test before", Fault::Trimtab, || host.reset())?;
        step(host, "starting guests", Fault::Trimtab, || host.start_guests(test.guests()))?;
        step(host, &format!("{test:?}").to_lowercase(), Fault::Trimtab, run)
    };
    match attempt() {
        Err(Fault::Ground) if host.machine.fault().is_some() => {
            let reset = || host.machine.reset().and_then(|()| packages::forget_complaints(host));
            step(host, "resetting the host", Fault::Ground, reset)?;
            attempt()
        }
        // One crash of a guest may be the emulator's. For two in one test, Trimtab is suspected.
        Err(Fault::Ground) if end_crashed_guest(host) => attempt().map_err(|fault| {
            if host.machine.fault().is_some() || !end_crashed_guest(host) {
                return fault;
            }
            println!("FAILED: a guest has crashed in both attempts");
            Fault::Trimtab
        }),
        result => result,
    }
}

/// Switches a crashed guest off, so that it is started again. Returns whether there was one.
fn end_crashed_guest(host: &Host) -> bool {
    host.crashed_guest().is_some_and(|name| host.run(&format!("virsh destroy {name}")).is_ok())
}

/// Runs one step and reports it. A failure is `suspect`'s, unless [`blame::blame`] excuses it.
fn step(host: &Host, name: &str, suspect: Fault, work: impl FnOnce() -> Result<()>) -> Result<(), Fault> {
    println!("{name} ...");
    let (start, waited_s) = (Instant::now(), host.machine.waited_s());
    let result = work();
    let took_s = start.elapsed().as_secs_f64();
    let Err(error) = result else {
        println!("ok {name} ({took_s:.0} s)");
        return Ok(());
    };
    let waited = waited_s.and_then(|before| Ok((host.machine.waited_s()? - before) / took_s)).ok();
    let starved = |share| format!("its threads waited for {share:.1} CPUs: it needs two to itself");
    let crash = || host.crashed_guest().map(|name| format!("{name} has crashed"));
    let ground = host.machine.fault().or_else(crash).or(waited.filter(|share| *share > STARVED).map(starved));
    let (fault, report) = blame::blame(&format!("{name} ({took_s:.0} s)"), suspect, &error, ground);
    println!("{report}");
    if fault == Fault::Ground {
        host.discarded.borrow_mut().extend(report.lines().next().map(str::to_owned));
    }
    Err(fault)
}
