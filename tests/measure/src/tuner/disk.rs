//! Measures how writers of different weights share a saturated disk, and that they lose nothing on one that is not.

use super::{Bench, Bound, Periods, Sheet};
use rustix::process::Signal;
use std::time::{Duration, Instant};
use trimtab_tests::scenario::Result;
use trimtab_tests::scenario::writers::{FAST, SLOW, WEIGHTS, Writers, off};
use trimtab_tests::trimtab::{Decision, Start, Trimtab};

/// Length of one measurement.
const WINDOW: Duration = Duration::from_secs(15);
/// Timeout for a decision that stays, and for rebalancing after a load change.
const PATIENCE: Duration = Duration::from_secs(120);
/// Time for the limits to follow a change in the disk's speed, even a sevenfold one.
const SETTLE: Duration = Duration::from_secs(20);
/// How long the disk hangs.
const HANGS: Duration = Duration::from_secs(10);

/// Names of the workloads: with O_DIRECT, and through page caches.
const CASES: [&str; 2] = ["3 writers on a 40 MB/s disk", "the same through page caches"];
const LEAVES: &str = "one of them goes idle: until the others have its part";
const RETURNS: &str = "it comes back: until all have their parts";
const HUNG: &str = "the disk hangs for 10 s: until all have their parts";
const FASTER: &str = "the disk becomes faster than the CPUs: their sum, tuned / untouched";
const CPU_LIMIT: &str = "3 writers that the CPUs limit: their sum, enforce / observe";

fn deviation(case: &str) -> String {
    format!("{case}: largest deviation of their parts from their weights")
}

fn untouched(case: &str) -> String {
    format!("{case}: deviation, untouched")
}

fn sum(case: &str) -> String {
    format!("{case}: their sum, tuned / untouched")
}

pub(crate) fn sheet() -> Sheet {
    let with = |sheet: Sheet, case: &str| {
        let sheet = sheet.with(untouched(case), Bound::Reported, "%");
        sheet.with(deviation(case), Bound::AtMost(8.0), "%").with(sum(case), Bound::AtLeast(0.95), "1")
    };
    let sheet = CASES.into_iter().fold(Sheet::default(), with);
    let sheet = sheet.with(LEAVES, Bound::AtMost(5.0), "s").with(RETURNS, Bound::AtMost(5.0), "s");
    let [direct, cached] = CASES;
    sheet
        .with(HUNG, Bound::Reported, "s")
        .with(FASTER, Bound::AtLeast(0.9), "1")
        .figure("disk.shares", &deviation(direct))
        .figure("disk.sum", &sum(direct))
        .figure("disk.cached", &deviation(cached))
}

pub(crate) fn measure(bench: &Bench, sheet: &mut Sheet) -> Result<()> {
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
    let fast_untouched = sum_on_fast_disk(&mut writers, Duration::from_secs(2))?;
    set(&writers, 0)?;
    bench.progress.step("3 writers on one disk: under Trimtab");
    let state_dir = Some(host.dir().join("trimtab-disk"));
    let trimtab = Trimtab::start(host, &Start { state_dir, ..Start::mode("enforce") })?;
    let start = Instant::now();
    while start.elapsed() < PATIENCE && !trimtab.decisions()?.iter().any(Decision::is_in_force) {
        std::thread::sleep(Duration::from_secs(1));
    }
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
    bench.progress.step("the disk becomes fast");
    sheet.fill(FASTER, Some(sum_on_fast_disk(&mut writers, SETTLE)? / fast_untouched));
    bench.tell(&trimtab.decisions()?);
    trimtab.stop()?;
    writers.end()
}

/// Sets up the slow disk and the writers' loads for `CASES[case]`.
fn set(writers: &Writers<'_>, case: usize) -> Result<()> {
    writers.deliver(SLOW)?;
    if case == 1 {
        return writers.cached();
    }
    Ok(writers.guests.iter().try_for_each(|guest| guest.load("io"))?)
}

/// Makes the disk faster than the CPUs, and measures the writers' sum in MB/s after `settle`.
fn sum_on_fast_disk(writers: &mut Writers<'_>, settle: Duration) -> Result<f64> {
    writers.deliver(FAST)?;
    std::thread::sleep(settle);
    Ok(writers.measure(WINDOW)?.iter().sum())
}

pub(crate) fn cpu_limit_sheet() -> Sheet {
    Sheet::default().with(CPU_LIMIT, Bound::AtLeast(0.9), "1").figure("disk.cpu-sum", CPU_LIMIT)
}

/// The writers on a disk that is faster than their CPUs.
pub(crate) fn cpu_limit(bench: &Bench, sheet: &mut Sheet) -> Result<()> {
    let mut writers = Writers::start(bench.rig.host())?;
    writers.deliver(FAST)?;
    let [sum] =
        bench.enforce_to_observe("", Periods::USUAL, |length| Ok([writers.measure(length)?.iter().sum()]))?;
    sheet.fill(CPU_LIMIT, sum);
    writers.end()
}
