//! `cargo xtask qualify`: runs what the gate leaves out, area by area, and goes on where an earlier run has stopped.

mod areas;
mod parts;
mod record;

pub(crate) use areas::profiles;

use crate::cmd::SignalGuard;
use crate::setup::{self, Consent, Purpose};
use crate::workspace;
use anyhow::{Context, Result, ensure};
use areas::Area;
use clap::ValueEnum;
use record::Record;
use std::fs::{self, File};
use std::process::ExitCode;

/// Arguments of `cargo xtask qualify`.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// The areas to qualify [default: all, which takes hours]
    #[arg(value_enum, value_name = "AREA")]
    areas: Vec<Area>,
    /// Run nothing, and say which areas have passed with the present sources
    #[arg(long)]
    status: bool,
    /// Discard these areas' results, and run all their tests again
    #[arg(long, conflicts_with = "status")]
    restart: bool,
}

/// Succeeds if each of the areas has passed.
pub(crate) fn run(args: &Args) -> Result<ExitCode> {
    let areas = if args.areas.is_empty() { Area::value_variants() } else { &args.areas };
    if !args.status {
        let dir = record::dir();
        let lock = fs::create_dir_all(&dir).and_then(|()| File::create(dir.join("lock")));
        let lock = lock.with_context(|| format!("cannot write in {}", dir.display()))?;
        lock.try_lock().context("another qualification is running")?;
        setup::ensure_nextest(Consent::default())?;
        setup::ensure(&[Purpose::Host, Purpose::Mpi], Consent::default())?;
        for &area in areas.iter().filter(|_| args.restart) {
            Record::create(record::file(area)?)?;
        }
        let signals = SignalGuard::take();
        for &area in areas {
            let result = qualify(area, &signals);
            signals.check().context("`cargo xtask qualify` can continue this run")?;
            result.unwrap_or_else(|error| eprintln!("error: {area}: {error:#}"));
        }
    }
    let mut have_all_passed = true;
    for &area in areas {
        have_all_passed &= print_status(area)?;
    }
    Ok(if have_all_passed { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn qualify(area: Area, signals: &SignalGuard) -> Result<()> {
    ensure!(
        area != Area::Packages || workspace::in_path("cargo-deny"),
        "cargo-deny is missing: `cargo install --locked cargo-deny`"
    );
    let mut record = Record::open(record::file(area)?)?;
    for &part in area.parts() {
        if !record.is_complete(part) {
            println!("== {area}: {} ({} tests have ended earlier)", part.name(), record.ended(part).count());
            parts::prepare(part)?;
            signals.check()?;
            ensure!(record::file(area)? == record.file, "its sources have changed during the run");
            parts::run(part, &mut record, signals)?;
        }
    }
    Ok(())
}

/// Returns whether the area has passed. It has not if all its tests are meant for another system.
fn print_status(area: Area) -> Result<bool> {
    let record = Record::open(record::file(area)?)?;
    let totals = record.totals();
    let is_complete = totals.passed > 0 && area.parts().iter().all(|&part| record.is_complete(part));
    let verdict = match (totals.failed.is_empty(), is_complete) {
        (false, _) => "FAILED",
        (true, false) => "open",
        (true, true) => "passed",
    };
    println!("{area:<10} {verdict:<7} {totals}");
    totals.skipped.iter().for_each(|(name, why)| println!("    skipped {name}: {why}"));
    totals.failed.iter().for_each(|name| println!("    FAILED {name}"));
    Ok(is_complete && totals.failed.is_empty())
}
