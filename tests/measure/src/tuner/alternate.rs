//! Compares `enforce` with `observe` in alternating periods of one daemon, so that the cost of watching and the machine's drift cancel.
//!
//! A period of `enforce` counts as a whole, with its trials. It has to be long enough for a decision, or no harm could show.

use super::Bench;
use std::time::Duration;
use trimtab_stats::sample::paired_ratio;
use trimtab_tests::scenario::Result;
use trimtab_tests::scenario::arms::observe;
use trimtab_tests::trimtab::{Start, Trimtab};

/// The number and the length of the periods.
#[derive(Clone, Copy, Debug)]
pub(super) struct Periods {
    /// Periods of `enforce`. Each lies between two of `observe`.
    pub(super) rounds: usize,
    pub(super) enforce: Duration,
    pub(super) observe: Duration,
}

impl Periods {
    /// What fits into four minutes.
    pub(super) const USUAL: Self =
        Self { rounds: 3, enforce: Duration::from_secs(45), observe: Duration::from_secs(16) };
}

/// Returns each of the rates that `measure` gives for a period, under `enforce` over that under `observe`.
pub(super) fn run<const N: usize>(
    bench: &Bench,
    config: &str,
    periods: Periods,
    mut measure: impl FnMut(Duration) -> Result<[f64; N]>,
) -> Result<[Option<f64>; N]> {
    let trimtab =
        Trimtab::start(bench.rig.host(), &Start { config: config.to_owned(), ..Start::mode("observe") })?;
    observe(&trimtab)?;
    let mut pairs: [Vec<(f64, f64)>; N] = std::array::from_fn(|_| Vec::new());
    let mut before = measure(periods.observe)?;
    let rounds = bench.rounds(periods.rounds);
    for round in 1..=rounds {
        bench.progress.step(format!("enforce and observe, round {round} of {rounds}"));
        trimtab.ctl(&["mode", "enforce"])?;
        let under = measure(periods.enforce)?;
        observe(&trimtab)?;
        let after = measure(periods.observe)?;
        bench.progress.say(&format!("  observe {before:.2?}, enforce {under:.2?}, observe {after:.2?}"));
        for (i, pairs) in pairs.iter_mut().enumerate() {
            pairs.push((under[i], f64::midpoint(before[i], after[i])));
        }
        before = after;
    }
    bench.tell(&trimtab.decisions()?);
    trimtab.stop()?;
    let ratios = pairs.map(|pairs| paired_ratio(&pairs));
    for (value, [low, high]) in ratios.iter().flatten().filter_map(|it| Some((it.value, it.ci95?))) {
        bench.progress.say(&format!("  enforce / observe: {value:.3}, 95 % interval {low:.3} to {high:.3}"));
    }
    Ok(ratios.map(|ratio| ratio.map(|ratio| ratio.value)))
}
