//! Measures what MPI guests gain from co-scheduling, and what it costs their neighbours.

use super::alternate::{self, Periods};
use super::{Bench, Bound, Sheet};
use std::time::Duration;
use trimtab_stats::sample::median;
use trimtab_tests::scenario::Result;
use trimtab_tests::scenario::pair::Pair;

/// Length of one measurement.
const WINDOW: Duration = Duration::from_secs(8);
/// Timeout for a kept decision; `SPARED` is the wait where no decision is expected.
const PATIENCE: Duration = Duration::from_secs(120);
const SPARED: Duration = Duration::from_secs(60);

const RANKS: &str = "MPI guest beside a burner: its rounds, tuned / untouched, median of 5";
const BURNER: &str = "MPI guest beside a burner: the burner's CPU, tuned / untouched, median of 5";
const TWO: &str = "two MPI guests: rounds of the one that gains less, tuned / untouched, median of 3";
const WRITER: &str = "MPI guest beside a writer: the writer's MB/s, enforce / observe";
const JOB: &str = "MPI guest beside a writer: its own rounds, enforce / observe";
const ONE: &str = "MPI guest beside one busy vCPU: its CPU, tuned / untouched, median of 3";

pub(super) fn sheet() -> Sheet {
    Sheet::default()
        .with(RANKS, Bound::AtLeast(3.0), "1")
        .figure("gang.job", RANKS)
        .with(BURNER, Bound::AtLeast(0.9), "1")
        .figure("gang.neighbour", BURNER)
        .with(TWO, Bound::AtLeast(2.5), "1")
        .with(ONE, Bound::AtLeast(0.9), "1")
}

pub(super) fn measure(bench: &Bench, sheet: &mut Sheet) -> Result<()> {
    let gains = rounds(bench, ("cpu:2", 2), 5, PATIENCE)?;
    sheet.fill(RANKS, median(&each(&gains, |[job, _]| job)));
    sheet.fill(BURNER, median(&each(&gains, |[_, other]| other)));
    let gains = rounds(bench, ("ranks:2", 2), 3, PATIENCE)?;
    sheet.fill(TWO, median(&each(&gains, |[one, other]| one.min(other))));
    let gains = rounds(bench, ("cpu:1", 1), 3, SPARED)?;
    sheet.fill(ONE, median(&each(&gains, |[_, other]| other)));
    Ok(())
}

pub(super) fn beside_sheet() -> Sheet {
    Sheet::default().with(WRITER, Bound::AtLeast(0.9), "1").figure("gang.writer", WRITER).with(
        JOB,
        Bound::Reported,
        "1",
    )
}

/// A writer beside an MPI guest.
pub(super) fn beside(bench: &Bench, sheet: &mut Sheet) -> Result<()> {
    let mut pair = Pair::start(bench.rig.host(), "io", 1)?;
    let [job, writer] = alternate::run(bench, "", Periods::USUAL, |length| pair.measure(length))?;
    sheet.fill(JOB, job);
    sheet.fill(WRITER, writer);
    pair.end()
}

fn each(gains: &[[f64; 2]], of: impl Fn([f64; 2]) -> f64) -> Vec<f64> {
    gains.iter().copied().map(of).collect()
}

/// Returns, per round, both guests' rates under Trimtab relative to untouched windows just before and after.
fn rounds(
    bench: &Bench,
    (load, vcpus): (&str, u32),
    rounds: usize,
    patience: Duration,
) -> Result<Vec<[f64; 2]>> {
    let mut pair = Pair::start(bench.rig.host(), load, vcpus)?;
    let mut gains = Vec::new();
    let mut before = pair.measure(WINDOW)?;
    for round in 1..=rounds {
        bench.progress.step(format!("MPI guest beside {load}, round {round} of {rounds}"));
        let tuned = pair.under_trimtab(&format!("gang-{load}-{round}"), patience, WINDOW)?;
        let after = pair.measure(WINDOW)?;
        let gain = [0, 1].map(|i| tuned.speeds[i] / f64::midpoint(before[i], after[i]));
        let first = tuned.first_kept.map_or_else(|| "-".to_owned(), |t| format!("{:.0} s", t.as_secs_f64()));
        bench.progress.say(&format!(
            "  beside {load}, round {round}: job {:.0} -> {:.0}, neighbour {:.2} -> {:.2}, first kept after {first}",
            before[0], tuned.speeds[0], before[1], tuned.speeds[1]
        ));
        bench.tell(&tuned.decisions);
        gains.push(gain);
        before = after;
    }
    pair.end()?;
    Ok(gains)
}
