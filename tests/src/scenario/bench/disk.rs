//! Measures how writers of different weights share a saturated disk.

use super::{Bench, Bound, Sheet};
use crate::scenario::Result;
use crate::scenario::writers::{FAST, SLOW, WEIGHTS, Writers, off};
use crate::trimtab::{Start, Trimtab};
use rustix::process::Signal;
use std::time::{Duration, Instant};

/// Length of one measurement.
const WINDOW: Duration = Duration::from_secs(15);
/// Timeout for an accepted decision, and for rebalancing after a load change.
const PATIENCE: Duration = Duration::from_secs(60);
/// Time for the limits to follow a change in the disk's speed, even a sevenfold one.
const SETTLE: Duration = Duration::from_secs(20);
/// How long the disk hangs.
const HANGS: Duration = Duration::from_secs(10);

/// Names of the workloads, indexed as in `set`.
const CASES: [&str; 3] =
    ["3 writers on a 40 MB/s disk", "the same through page caches", "the same, CPUs the limit"];
const LEAVES: &str = "one of them goes idle: until the others have its part";
const RETURNS: &str = "it comes back: until all have their parts";
const HUNG: &str = "the disk hangs for 10 s: until all have their parts";

fn deviation(case: &str) -> String {
    format!("{case}: largest deviation of their parts from their weights")
}

fn untouched(case: &str) -> String {
    format!("{case}: deviation, untouched")
}

fn sum(case: &str) -> String {
    format!("{case}: their sum, tuned / untouched")
}

pub(super) fn sheet() -> Sheet {
    let bounds = [(8.0, 0.95), (8.0, 0.95), (10.0, 0.9)];
    let with = |sheet: Sheet, (case, (most, least)): (&str, (f64, f64))| {
        let sheet = sheet.with(untouched(case), Bound::Reported, "%");
        sheet.with(deviation(case), Bound::AtMost(most), "%").with(sum(case), Bound::AtLeast(least), "1")
    };
    let sheet = CASES.into_iter().zip(bounds).fold(Sheet::default(), with);
    let sheet = sheet.with(LEAVES, Bound::AtMost(5.0), "s").with(RETURNS, Bound::AtMost(5.0), "s");
    let [direct, cached, cpus] = CASES;
    sheet
        .with(HUNG, Bound::Reported, "s")
        .figure("disk.shares", &deviation(direct))
        .figure("disk.sum", &sum(direct))
        .figure("disk.cached", &deviation(cached))
        .figure("disk.cpu-shares", &deviation(cpus))
        .figure("disk.cpu-sum", &sum(cpus))
}

pub(super) fn measure(bench: &Bench, sheet: &mut Sheet) -> Result<()> {
    let host = bench.rig.host();
    let mut writers = Writers::start(host)?;
    // Measure all baselines first, since limits last as long as the daemon runs.
    let mut before = Vec::new();
    for (n, case) in CASES.into_iter().enumerate() {
        bench.progress.step(format!("{case}: untouched"));
        set(&writers, n)?;
        before.push(writers.measure(WINDOW)?);
    }
    set(&writers, 0)?;
    bench.progress.step("3 writers on one disk: under Trimtab");
    let state_dir = Some(host.dir().join("trimtab-disk"));
    let trimtab = Trimtab::start(host, &Start { state_dir, ..Start::mode("enforce") })?;
    let start = Instant::now();
    while start.elapsed() < PATIENCE && !trimtab.decisions()?.iter().any(|d| d.verdict == "accepted") {
        std::thread::sleep(Duration::from_secs(1));
    }
    for d in trimtab.decisions()?.iter().rev() {
        bench.progress.say(&format!("    #{} {} {} | {} | {}", d.id, d.verdict, d.to, d.why, d.outcome));
    }
    trimtab.ctl(&["pause"])?;
    for (n, case) in CASES.into_iter().enumerate() {
        bench.progress.step(format!("{case}: under Trimtab"));
        if n > 0 {
            set(&writers, n)?;
            std::thread::sleep(SETTLE);
        }
        let (was, is) = (before[n], writers.measure(WINDOW)?);
        bench.progress.say(&format!("  {case}, MB/s: {was:.1?} -> {is:.1?}"));
        sheet.fill(&untouched(case), Some(100.0 * off(was, WEIGHTS)));
        sheet.fill(&deviation(case), Some(100.0 * off(is, WEIGHTS)));
        sheet.fill(&sum(case), Some(is.iter().sum::<f64>() / was.iter().sum::<f64>()));
    }
    set(&writers, 0)?;
    std::thread::sleep(SETTLE);
    let all = before[0].iter().sum();
    bench.progress.step("one of them idles, and comes back; the disk hangs");
    writers.guests[1].load("idle")?;
    sheet.fill(LEAVES, writers.until_fair([WEIGHTS[0], 0, WEIGHTS[2]], all, PATIENCE)?);
    writers.guests[1].load("io")?;
    sheet.fill(RETURNS, writers.until_fair(WEIGHTS, all, PATIENCE)?);
    writers.server().signal(Signal::STOP)?;
    std::thread::sleep(HANGS);
    writers.server().signal(Signal::CONT)?;
    sheet.fill(HUNG, writers.until_fair(WEIGHTS, all, PATIENCE)?);
    trimtab.stop()?;
    writers.end()
}

/// Sets up the disk speed and the writers' loads for `CASES[case]`.
fn set(writers: &Writers<'_>, case: usize) -> Result<()> {
    writers.deliver(if case == 2 { FAST } else { SLOW })?;
    if case == 1 {
        return writers.cached();
    }
    Ok(writers.guests.iter().try_for_each(|guest| guest.load("io"))?)
}
