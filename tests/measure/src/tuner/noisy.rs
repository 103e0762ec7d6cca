//! The noisy neighbour: gain of the writer, objective against untouched and against the oracle, rank correlation of the live
//! objective with the true one.

use super::rounds::{Rounds, WINDOW, harmed, promise};
use super::{Bench, Bound, Sheet};
use std::time::Duration;
use trimtab_stats::sample::{median, rank_correlation};
use trimtab_tests::scenario::Result;
use trimtab_tests::scenario::arms::{Pass, Search, Solo, Tried, refine, screen};
use trimtab_tests::scenario::rig::{EQUAL, WEIGHTED, Window};
use trimtab_tests::scenario::setting::Setting;
use trimtab_tests::trimtab::{Start, Trimtab};

const ALONE: Duration = Duration::from_secs(12);
const SCREENING: Duration = Duration::from_secs(4);
/// Number of runs for the rank correlation.
const RUNS: usize = 3;

const WEIGHTS: &str = "noisy neighbour";
const WRITER: &str = "noisy neighbour: writer, tuned / untouched";
const OBJECTIVE: &str = "noisy neighbour: objective, tuned / untouched";
const EVEN: &str = "equal weights";
const GAIN: &str = "equal weights: objective, tuned / untouched";

fn against() -> String {
    format!("equal weights: objective, tuned / best of {} static listed", Setting::all().len())
}

fn correlation() -> String {
    format!(
        "rank correlation of live and true objective, {} settings, median of {RUNS}",
        Setting::all().len()
    )
}

pub(super) fn weighted_sheet() -> Sheet {
    let sheet = Sheet::default().with(WRITER, Bound::AtLeast(1.6), "1").figure("noisy.writer", WRITER).with(
        OBJECTIVE,
        Bound::Reported,
        "1",
    );
    promise(sheet, WEIGHTS).figure("noisy.harm", &harmed(WEIGHTS))
}

/// Measures the gain with a writer of weight 2048.
pub(super) fn weighted(bench: &Bench, sheet: &mut Sheet) -> Result<()> {
    bench.rig.weigh(WEIGHTED)?;
    let (solo, _) = Solo::measure(bench.rig, bench.progress, ALONE)?;
    let rounds = Rounds::run(bench)?;
    let objective = |w: &Window| solo.objective(WEIGHTED, w);
    let writer = rounds.each(|r| r.tuned.window.rates()[0] / r.untouched.rates()[0]);
    let gains = rounds.each(|r| objective(&r.tuned.window) / objective(&r.untouched));
    sheet.fill(WRITER, median(&writer));
    sheet.fill(OBJECTIVE, median(&gains));
    rounds.fill(sheet, WEIGHTS, &solo, WEIGHTED);
    Ok(())
}

pub(super) fn equal_sheet() -> Sheet {
    let sheet =
        Sheet::default().with(GAIN, Bound::AtLeast(1.05), "1").with(against(), Bound::AtLeast(0.90), "1");
    promise(sheet, EVEN).figure("equal.best", &against())
}

/// Measures the gain with equal weights, and compares it with the best static configuration.
pub(super) fn equal(bench: &Bench, sheet: &mut Sheet) -> Result<()> {
    let (first, _) = Solo::measure(bench.rig, bench.progress, ALONE)?;
    let tried = screened(bench, None, &first)?;
    let rounds = Rounds::run(bench)?;
    let oracle = oracle(bench, &first, &rounds, &tried)?;
    let (again, _) = Solo::measure(bench.rig, bench.progress, ALONE)?;
    let solo = first.between(&again);
    let objective = |w: &Window| solo.objective(EQUAL, w);
    let gains = rounds.each(|r| objective(&r.tuned.window) / objective(&r.untouched));
    sheet.fill(GAIN, median(&gains));
    rounds.fill(sheet, EVEN, &solo, EQUAL);
    // Leaving everything alone is a static configuration too, and always allowed.
    let best = oracle
        .iter()
        .map(|t| (t.setting.name(), objective(&t.window)))
        .chain(median(&rounds.each(|r| objective(&r.untouched))).map(|u| (Setting::untouched().name(), u)))
        .max_by(|a, b| a.1.total_cmp(&b.1));
    if let Some((name, value)) = &best {
        bench.progress.say(&format!("  best static configuration: {name}, objective {value:.3}"));
    }
    let tuned = median(&rounds.each(|r| objective(&r.tuned.window)));
    sheet.fill(&against(), best.and_then(|(_, best)| Some(tuned? / best)));
    Ok(())
}

pub(super) fn ranking_sheet() -> Sheet {
    Sheet::default().with(correlation(), Bound::AtLeast(0.8), "1").figure("objective.rank", &correlation())
}

/// Measures how well the daemon's live objective ranks static configurations, compared with the true objective.
pub(super) fn ranking(bench: &Bench, sheet: &mut Sheet) -> Result<()> {
    let mut found = Vec::new();
    for run in 1..=RUNS {
        let state_dir = Some(bench.rig.host().dir().join(format!("trimtab-state-watch{run}")));
        let watcher = Trimtab::start(bench.rig.host(), &Start { state_dir, ..Start::mode("observe") })?;
        // The daemon sees each guest alone once.
        let (solo, _) = Solo::measure(bench.rig, bench.progress, ALONE)?;
        let tried = screened(bench, Some(&watcher), &solo)?;
        watcher.stop()?;
        let pairs = tried.iter().filter_map(|t| Some((t.live?, solo.objective(EQUAL, &t.window))));
        let pairs: Vec<(f64, f64)> = pairs.collect();
        // A run counts only if every configuration was measured.
        found.extend(rank_correlation(&pairs).filter(|_| pairs.len() == Setting::all().len()));
        bench.progress.say(&format!("  rank correlations so far: {found:.3?}"));
    }
    sheet.fill(&correlation(), median(&found).filter(|_| found.len() == RUNS));
    Ok(())
}

/// Measures and prints every static configuration, optionally with an observing daemon.
fn screened(bench: &Bench, watcher: Option<&Trimtab>, solo: &Solo) -> Result<Vec<Tried>> {
    let pass = Pass { length: SCREENING, watcher, ..Pass::default() };
    let tried = screen(bench.rig, bench.progress, &Setting::all(), pass)?;
    for t in &tried {
        let rates = t.window.rates();
        bench.progress.say(&format!(
            "  {:<18} {:6.1} MB/s {:.2}+{:.2} CPU, objective {:.3}, live {}, floor {:.2}",
            t.setting.name(),
            rates[0],
            rates[1],
            rates[2],
            solo.objective(EQUAL, &t.window),
            t.live.map_or_else(|| "-".to_owned(), |live| format!("{live:.3}")),
            solo.floor(EQUAL, &t.window)
        ));
    }
    Ok(tried)
}

/// The best static configuration that harms nobody.
fn oracle(bench: &Bench, solo: &Solo, rounds: &Rounds, tried: &[Tried]) -> Result<Option<Tried>> {
    let Some(untouched) = &rounds.untouched() else { return Ok(None) };
    let search = Search { solo, weights: EQUAL, untouched, best: 10, length: WINDOW };
    refine(bench.rig, bench.progress, &search, tried)
}
