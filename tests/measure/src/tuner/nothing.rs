//! Workloads with nothing to fix, where Trimtab must neither slow guests down nor keep changing knobs.

use super::{Bench, Bound, Sheet};
use serde::Deserialize;
use std::time::{Duration, Instant};
use trimtab_stats::pairs::Arm;
use trimtab_tests::scenario::Result;
use trimtab_tests::scenario::gang::rounds;
use trimtab_tests::scenario::paired::SETTLE;
use trimtab_tests::scenario::setting::Setting;
use trimtab_tests::scenario::times::rfc3339;
use trimtab_tests::trimtab::{Start, Trimtab};

/// Measuring time under Trimtab.
const UNDER: Duration = Duration::from_secs(180);
/// Measuring time of each baseline, before and after.
const BESIDE: Duration = Duration::from_secs(60);
/// Sliding window for counting changes, in seconds.
const MINUTE: f64 = 60.0;

const BURNERS: &str = "three equal burners";
const IDLE: &str = "all idle";
const LONE: &str = "lone writer";
const JOB: &str = "lone MPI job, all families on";

/// virsh commands that mark the first burner as a gang, and as a plain burner again.
pub(super) const GANG: &str = "metadata burner1 --uri urn:trimtab:guest:1 --key trimtab --live --set '<guest><job gang=\"yes\">x</job></guest>'";
pub(super) const NO_GANG: &str = "metadata burner1 --uri urn:trimtab:guest:1 --key trimtab --live --set '<guest><vcpus independent=\"yes\"/></guest>'";
/// Enables the features that are off by default.
const ALL_ON: &str = "[policy.memory]\nreclaim = true\ntake_below_pct = 100.0\n";

fn loss(case: &str) -> String {
    format!("nothing to fix, {case}: loss")
}

fn worst(case: &str) -> String {
    format!("nothing to fix, {case}: worst guest, under Trimtab / untouched")
}

fn changes(case: &str) -> String {
    format!("nothing to fix, {case}: most changes in a minute after the first")
}

fn sheet(case: &str) -> Sheet {
    Sheet::default()
        .with(loss(case), Bound::AtMost(2.0), "%")
        // No bound: with or without Trimtab, chance decides which of several equal guests is ahead.
        .with(worst(case), Bound::Reported, "1")
        .with(changes(case), Bound::AtMost(1.0), "/min")
}

pub(crate) fn burners_sheet() -> Sheet {
    sheet(BURNERS).figure("still.burners", &loss(BURNERS))
}

pub(crate) fn idle_sheet() -> Sheet {
    sheet(IDLE)
}

pub(crate) fn lone_sheet() -> Sheet {
    sheet(LONE)
}

pub(crate) fn job_sheet() -> Sheet {
    sheet(JOB).figure("still.job", &loss(JOB))
}

/// A lone MPI job, measured in rounds per second.
pub(crate) fn job(bench: &Bench, sheet: &mut Sheet) -> Result<()> {
    bench.rig.host().virsh(&[GANG])?;
    bench.rig.load(["idle", "ranks:2", "idle"])?;
    let job = bench.rig.guest(1);
    case((bench, sheet), JOB, ALL_ON, |length| {
        let (before, start) = (rounds(job)?, Instant::now());
        std::thread::sleep(length);
        Ok([(rounds(job)? - before) / start.elapsed().as_secs_f64()])
    })
}

/// Three equal burners; the rate is their CPU time.
pub(crate) fn burners(bench: &Bench, sheet: &mut Sheet) -> Result<()> {
    bench.rig.load(["cpu:2"; 3])?;
    case((bench, sheet), BURNERS, "", |length| Ok(bench.rig.measure(length)?.cpu()))
}

/// Idle guests, measured in console ticks per second.
pub(crate) fn idle(bench: &Bench, sheet: &mut Sheet) -> Result<()> {
    bench.rig.load(["idle"; 3])?;
    case((bench, sheet), IDLE, "", |length| {
        let (before, start) = (bench.rig.ticks(), Instant::now());
        std::thread::sleep(length);
        let (after, seconds) = (bench.rig.ticks(), start.elapsed().as_secs_f64());
        Ok([0, 1, 2].map(|i| after[i].saturating_sub(before[i]) as f64 / seconds))
    })
}

/// A lone writer; the rate is its throughput.
pub(crate) fn lone(bench: &Bench, sheet: &mut Sheet) -> Result<()> {
    bench.rig.load(["io", "idle", "idle"])?;
    case((bench, sheet), LONE, "", |length| Ok([bench.rig.measure(length)?.rates()[0]]))
}

/// Measures one workload untouched, under Trimtab and untouched again. `rate` measures the relevant guests.
fn case<const N: usize>(
    (bench, sheet): (&Bench, &mut Sheet),
    name: &str,
    config: &str,
    rate: impl Fn(Duration) -> Result<[f64; N]>,
) -> Result<()> {
    std::thread::sleep(SETTLE);
    let pairs = bench.enclosed(name, 1, |phase| {
        if phase.arm == Arm::Base {
            return rate(BESIDE);
        }
        let trimtab =
            Trimtab::start(bench.rig.host(), &Start { config: config.to_owned(), ..Start::mode("enforce") })?;
        let under = rate(UNDER)?;
        bench.tell(&trimtab.decisions()?);
        sheet
            .fill(&changes(name), most_a_minute(&trimtab.json::<Vec<Turned>>(&["decisions", "-n", "1000"])?));
        trimtab.restore()?;
        trimtab.stop()?;
        bench.rig.apply(&Setting::untouched()).map(|()| under)
    })?;
    let together = pairs.of(|rates| rates.iter().sum::<f64>()).ratio_of_means();
    sheet.fill(&loss(name), together.map(|ratio| 100.0 * (1.0 - ratio)));
    sheet.fill(
        &worst(name),
        (0..N).filter_map(|i| pairs.of(|rates| rates[i]).ratio_of_means()).min_by(f64::total_cmp),
    );
    Ok(())
}

/// When a decision was made and closed, and its verdict.
#[derive(Clone, Debug, Deserialize)]
struct Turned {
    time: String,
    verdict: String,
    closed: Option<String>,
}

/// The largest number of changes in any minute, ignoring the very first. A reverted decision counts twice.
fn most_a_minute(decisions: &[Turned]) -> Option<f64> {
    let mut times = Vec::new();
    for d in decisions {
        times.push(rfc3339(&d.time)?);
        if d.verdict == "reverted" {
            times.push(rfc3339(d.closed.as_ref()?)?);
        }
    }
    times.sort_by(f64::total_cmp);
    let after_first = times.get(1..).unwrap_or_default();
    let from = |start: &f64| after_first.iter().filter(|t| (*start..start + MINUTE).contains(*t)).count();
    Some(after_first.iter().map(from).max().unwrap_or(0) as f64)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn turned(time: u32, back: Option<u32>) -> Turned {
        let at = |s: u32| format!("2026-11-20T09:{:02}:{:02}.000Z", s / 60, s % 60);
        let verdict = if back.is_some() { "reverted" } else { "kept" };
        Turned { time: at(time), verdict: verdict.to_owned(), closed: Some(at(back.unwrap_or(time + 10))) }
    }

    #[test]
    fn changes_are_counted_both_ways_in_the_worst_minute() {
        let most = |turns: &[Turned]| most_a_minute(turns).unwrap();
        assert_eq!(most(&[]), 0.0);
        assert_eq!(most(&[turned(5, None)]), 0.0, "the first is free");
        assert_eq!(most(&[turned(5, Some(15))]), 1.0, "its way back is not");
        assert_eq!(most(&[turned(90, Some(100)), turned(5, Some(15))]), 2.0, "newest first, as they come");
        assert_eq!(most(&[turned(5, None), turned(50, None), turned(109, None), turned(110, None)]), 2.0);
        let unclosed = Turned { closed: None, ..turned(5, Some(15)) };
        assert_eq!(most_a_minute(&[unclosed]), None, "unknown is not none");
    }
}
