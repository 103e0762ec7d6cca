//! Measures the time from a load change to a kept decision.

use super::{Bench, Bound, Sheet};
use std::time::{Duration, Instant};
use trimtab_tests::scenario::Result;
use trimtab_tests::scenario::paired::SETTLE;
use trimtab_tests::scenario::rig::{NOISY, WEIGHTED};
use trimtab_tests::trimtab::{Start, Trimtab};

/// Timeout for the decision.
const LIMIT: Duration = Duration::from_secs(150);
/// Number of load changes; single results have ranged from 15 to 65 s.
const CHANGES: usize = 5;
const KEPT: &str = "load change to kept decision, median of 5";
const WORST: &str = "load change to kept decision, worst of 5";

pub(crate) fn sheet() -> Sheet {
    Sheet::default().with(KEPT, Bound::AtMost(20.0), "s").figure("react.median", KEPT).with(
        WORST,
        Bound::AtMost(45.0),
        "s",
    )
}

/// Each load change gets a freshly started daemon and an untouched host.
pub(crate) fn measure(bench: &Bench, sheet: &mut Sheet) -> Result<()> {
    bench.rig.weigh(WEIGHTED)?;
    let mut times = Vec::new();
    for number in 1..=CHANGES {
        bench.progress.step(format!("change {number} of {CHANGES}"));
        times.push(one(bench)?.unwrap_or(f64::INFINITY));
    }
    times.sort_by(f64::total_cmp);
    sheet.fill(KEPT, times.get(CHANGES / 2).copied());
    sheet.fill(WORST, times.last().copied());
    Ok(())
}

/// Seconds from a change of load to the first decision kept after it, if there is one.
fn one(bench: &Bench) -> Result<Option<f64>> {
    bench.rig.load(["idle", "cpu:2", "cpu:2"])?;
    let trimtab = Trimtab::start(bench.rig.host(), &Start::mode("enforce"))?;
    std::thread::sleep(SETTLE + Duration::from_secs(15));
    let known: Vec<u64> = trimtab.decisions()?.iter().map(|d| d.id).collect();
    bench.rig.load(NOISY)?;
    let start = Instant::now();
    let mut kept = None;
    while kept.is_none() && start.elapsed() < LIMIT {
        std::thread::sleep(Duration::from_millis(250));
        let helped = trimtab.decisions()?.into_iter().any(|d| d.verdict == "kept" && !known.contains(&d.id));
        kept = helped.then(|| start.elapsed().as_secs_f64());
    }
    trimtab.stop()?;
    Ok(kept)
}
