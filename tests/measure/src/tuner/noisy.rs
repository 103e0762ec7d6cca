//! The noisy neighbour: gain of the writer, objective against untouched and against the oracle, rank correlation of the live
//! objective with the true one.

use super::{Bench, Bound, Sheet};
use std::time::Duration;
use trimtab_stats::pairs::{Order, Pair};
use trimtab_stats::row::Estimate;
use trimtab_stats::sample::{median, rank_correlation};
use trimtab_tests::scenario::Result;
use trimtab_tests::scenario::arms::{Pass, Rounds, Search, Solo, Tried, refine, screen};
use trimtab_tests::scenario::rig::{EQUAL, WEIGHTED, Window};
use trimtab_tests::scenario::setting::Setting;
use trimtab_tests::scenario::tuning::Patience;
use trimtab_tests::trimtab::{Start, Trimtab};

const ROUNDS: u32 = 3;
/// Generous, because small gains take several trials of up to 90 s each, and real hosts run for weeks.
const PATIENCE: Patience = Patience {
    tuning: Duration::from_secs(150),
    quiet: Duration::from_secs(45),
    // No trial takes longer.
    verdict: Duration::from_secs(100),
};
/// Length of one measurement.
const WINDOW: Duration = Duration::from_secs(12);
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

fn harmed(case: &str) -> String {
    format!("{case}: nobody harmed beyond the noise, worst round")
}

fn part(case: &str) -> String {
    format!("{case}: part of the floor that the worst guest got")
}

fn nothing(case: &str) -> String {
    format!("{case}: rounds of {ROUNDS} with nothing kept")
}

fn in_force(case: &str, round: u32) -> String {
    format!("{case}, round {round}: kept decisions in force")
}

/// Adds the rows that [`fill`] fills.
fn promise(mut sheet: Sheet, case: &str) -> Sheet {
    sheet = sheet.with(harmed(case), Bound::AtLeast(1.0), "1").with(part(case), Bound::Reported, "1").with(
        nothing(case),
        Bound::Reported,
        "rounds",
    );
    for round in 1..=ROUNDS {
        sheet = sheet.with(in_force(case, round), Bound::Reported, "1");
    }
    sheet
}

fn rounds(bench: &Bench) -> Result<Rounds> {
    let mean = |before: &Window, after: &Window| Window::mean(&[*before, *after]).unwrap_or(*before);
    let mut rounds = Rounds::new(Order::Enclosed(mean), ROUNDS);
    for round in 0..ROUNDS as usize {
        rounds.add(bench.rig, bench.progress, PATIENCE, WINDOW, |_| ())?;
        let Pair { base, changed } = rounds.runner.pairs.of(Window::rates).0[round];
        bench
            .progress
            .say(&format!("  the writer's MB/s and the burners' CPUs: {base:.2?} -> {changed:.2?}"));
        bench.tell_tuned(&rounds.tuned[round]);
    }
    Ok(rounds)
}

/// Fills in the floor margins and the number of kept decisions. If none was kept, a round's gain is just noise.
fn fill(sheet: &mut Sheet, case: &str, rounds: &Rounds, solo: &Solo, weights: [u32; 3]) {
    let pairs = &rounds.runner.pairs;
    // The constraint must hold in every round, so report the worst.
    let fares = pairs.each(|pair| solo.harmless(weights, &pair.base, &pair.changed));
    sheet.fill(&harmed(case), fares.into_iter().min_by(f64::total_cmp));
    sheet.fill(&part(case), Estimate::median(&pairs.each(|pair| solo.floor(weights, &pair.changed))));
    sheet.fill(&nothing(case), rounds.nothing_kept() as f64);
    for (round, tuned) in (1..).zip(&rounds.tuned) {
        sheet.fill(&in_force(case, round), tuned.in_force.len() as f64);
    }
}

pub(crate) fn weighted_sheet() -> Sheet {
    let sheet = Sheet::default().with(WRITER, Bound::AtLeast(1.6), "1").figure("noisy.writer", WRITER).with(
        OBJECTIVE,
        Bound::Reported,
        "1",
    );
    promise(sheet, WEIGHTS).figure("noisy.harm", &harmed(WEIGHTS))
}

/// Measures the gain with a writer of weight 2048.
pub(crate) fn weighted(bench: &Bench, sheet: &mut Sheet) -> Result<()> {
    bench.rig.weigh(WEIGHTED)?;
    let (solo, _) = Solo::measure(bench.rig, bench.progress, ALONE)?;
    let rounds = rounds(bench)?;
    sheet.fill(WRITER, rounds.of(|window| window.rates()[0]).median_ratio());
    sheet.fill(OBJECTIVE, rounds.of(|window| solo.objective(WEIGHTED, window)).median_ratio());
    fill(sheet, WEIGHTS, &rounds, &solo, WEIGHTED);
    Ok(())
}

pub(crate) fn equal_sheet() -> Sheet {
    let sheet =
        Sheet::default().with(GAIN, Bound::AtLeast(1.05), "1").with(against(), Bound::AtLeast(0.90), "1");
    promise(sheet, EVEN).figure("equal.best", &against())
}

/// Measures the gain with equal weights, and compares it with the best static configuration.
pub(crate) fn equal(bench: &Bench, sheet: &mut Sheet) -> Result<()> {
    let (first, _) = Solo::measure(bench.rig, bench.progress, ALONE)?;
    let tried = screened(bench, None, &first)?;
    let rounds = rounds(bench)?;
    let oracle = oracle(bench, &first, &rounds, &tried)?;
    let (again, _) = Solo::measure(bench.rig, bench.progress, ALONE)?;
    let solo = first.between(&again);
    let objective = |w: &Window| solo.objective(EQUAL, w);
    sheet.fill(GAIN, rounds.of(objective).median_ratio());
    fill(sheet, EVEN, &rounds, &solo, EQUAL);
    let medians = rounds.of(objective).by_arm(median);
    // Leaving everything alone is a static configuration too, and always allowed.
    let best = oracle
        .iter()
        .map(|t| (t.setting.name(), objective(&t.window)))
        .chain(medians.map(|medians| (Setting::untouched().name(), medians.base)))
        .max_by(|a, b| a.1.total_cmp(&b.1));
    if let Some((name, value)) = &best {
        bench.progress.say(&format!("  best static configuration: {name}, objective {value:.3}"));
    }
    sheet.fill(&against(), best.and_then(|(_, best)| Some(medians?.changed / best)));
    Ok(())
}

pub(crate) fn ranking_sheet() -> Sheet {
    Sheet::default().with(correlation(), Bound::AtLeast(0.8), "1").figure("objective.rank", &correlation())
}

/// Measures how well the daemon's live objective ranks static configurations, compared with the true objective.
pub(crate) fn ranking(bench: &Bench, sheet: &mut Sheet) -> Result<()> {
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
    let Some(Pair { base: untouched, .. }) = &rounds.mean() else { return Ok(None) };
    let search = Search { solo, weights: EQUAL, untouched, best: 10, length: WINDOW };
    refine(bench.rig, bench.progress, &search, tried)
}
