//! Measures what MPI guests gain from co-scheduling, and what it costs their neighbours.

use super::{Bench, Bound, Periods, Sheet};
use std::time::Duration;
use trimtab_stats::pairs::{Arm, Pair, Pairs};
use trimtab_stats::row::Estimate;
use trimtab_tests::scenario::Result;
use trimtab_tests::scenario::gang::Gang;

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

pub(crate) fn sheet() -> Sheet {
    Sheet::default()
        .with(RANKS, Bound::AtLeast(3.0), "1")
        .figure("gang.job", RANKS)
        .with(BURNER, Bound::AtLeast(0.9), "1")
        .figure("gang.neighbour", BURNER)
        .with(TWO, Bound::AtLeast(2.5), "1")
        .with(ONE, Bound::AtLeast(0.9), "1")
}

pub(crate) fn measure(bench: &Bench, sheet: &mut Sheet) -> Result<()> {
    let pairs = rounds(bench, ("cpu:2", 2), 5, PATIENCE)?;
    sheet.fill(RANKS, pairs.of(|[job, _]| *job).median_ratio());
    sheet.fill(BURNER, pairs.of(|[_, other]| *other).median_ratio());
    let lesser =
        |Pair { base, changed }: &Pair<[f64; 2]>| f64::min(changed[0] / base[0], changed[1] / base[1]);
    sheet.fill(TWO, Estimate::median(&rounds(bench, ("ranks:2", 2), 3, PATIENCE)?.each(lesser)));
    sheet.fill(ONE, rounds(bench, ("cpu:1", 1), 3, SPARED)?.of(|[_, other]| *other).median_ratio());
    Ok(())
}

pub(crate) fn beside_sheet() -> Sheet {
    Sheet::default().with(WRITER, Bound::AtLeast(0.9), "1").figure("gang.writer", WRITER).with(
        JOB,
        Bound::Reported,
        "1",
    )
}

/// A writer beside an MPI guest.
pub(crate) fn beside(bench: &Bench, sheet: &mut Sheet) -> Result<()> {
    let mut gang = Gang::start(bench.rig.host(), "io", 1)?;
    let [job, writer] = bench.enforce_to_observe("", Periods::USUAL, |length| gang.measure(length))?;
    sheet.fill(JOB, job);
    sheet.fill(WRITER, writer);
    gang.end()
}

/// Both guests' rates, untouched and under a new daemon in each pair.
fn rounds(
    bench: &Bench,
    (load, vcpus): (&str, u32),
    count: u32,
    patience: Duration,
) -> Result<Pairs<[f64; 2]>> {
    let mut gang = Gang::start(bench.rig.host(), load, vcpus)?;
    let pairs = bench.enclosed(&format!("MPI guest beside {load}"), count, |phase| {
        if phase.arm == Arm::Base {
            return gang.measure(WINDOW);
        }
        let (speeds, _, tuned) =
            gang.under_trimtab(&format!("gang-{load}-{}", phase.pair), patience, WINDOW)?;
        bench.tell_tuned(&tuned);
        Ok(speeds)
    })?;
    gang.end().map(|()| pairs)
}
