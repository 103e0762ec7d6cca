//! Alternating untouched and tuned measurements, shared by both noisy-neighbour benchmarks.

use super::{Bench, Bound, Sheet};
use std::time::Duration;
use trimtab_stats::sample::median;
use trimtab_tests::scenario::Result;
use trimtab_tests::scenario::arms::{Patience, Solo, Tuned, under_trimtab};
use trimtab_tests::scenario::rig::Window;

const ROUNDS: usize = 3;
/// Generous, because small gains take several trials of up to 90 s each, and real hosts run for weeks.
const PATIENCE: Patience = Patience {
    tuning: Duration::from_secs(150),
    quiet: Duration::from_secs(45),
    // No trial takes longer.
    verdict: Duration::from_secs(100),
};
/// Length of one measurement.
pub(super) const WINDOW: Duration = Duration::from_secs(12);

/// One tuned measurement and its baseline.
pub(super) struct Round {
    /// Mean of the windows before and after, which cancels linear drift.
    pub(super) untouched: Window,
    pub(super) tuned: Tuned,
}

/// All rounds; each starts with an empty journal.
pub(super) struct Rounds(pub(super) Vec<Round>);

pub(super) fn harmed(case: &str) -> String {
    format!("{case}: nobody harmed beyond the noise, worst round")
}

fn part(case: &str) -> String {
    format!("{case}: part of the floor that the worst guest got")
}

fn nothing(case: &str) -> String {
    format!("{case}: rounds of {ROUNDS} with nothing kept")
}

fn in_force(case: &str, round: usize) -> String {
    format!("{case}, round {round}: kept decisions in force")
}

/// Adds the rows that [`Rounds::fill`] fills.
pub(super) fn promise(mut sheet: Sheet, case: &str) -> Sheet {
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

impl Rounds {
    pub(super) fn run(bench: &Bench) -> Result<Self> {
        (1..=ROUNDS).map(|round| Round::run(bench, round)).collect::<Result<_>>().map(Self)
    }

    /// The mean of all untouched windows.
    pub(super) fn untouched(&self) -> Option<Window> {
        let windows: Vec<Window> = self.0.iter().map(|round| round.untouched).collect();
        Window::mean(&windows)
    }

    /// Maps each round to a value.
    pub(super) fn each(&self, value: impl Fn(&Round) -> f64) -> Vec<f64> {
        self.0.iter().map(value).collect()
    }

    /// Fills in the floor margins and the number of kept decisions. If none was kept, a round's gain is just noise.
    pub(super) fn fill(&self, sheet: &mut Sheet, case: &str, solo: &Solo, weights: [u32; 3]) {
        // The constraint must hold in every round, so report the worst.
        let fares = self.each(|r| solo.harmless(weights, &r.untouched, &r.tuned.window));
        sheet.fill(&harmed(case), fares.into_iter().min_by(f64::total_cmp));
        sheet.fill(&part(case), median(&self.each(|r| solo.floor(weights, &r.tuned.window))));
        let kept = self.each(|r| r.tuned.in_force.len() as f64);
        sheet.fill(&nothing(case), Some(kept.iter().filter(|&&n| n == 0.0).count() as f64));
        for (i, n) in kept.into_iter().enumerate() {
            sheet.fill(&in_force(case, i + 1), Some(n));
        }
    }
}

impl Round {
    fn run(bench: &Bench, round: usize) -> Result<Self> {
        bench.progress.step(format!("round {round}: untouched"));
        let before = bench.rig.measure(WINDOW)?;
        let tuned = under_trimtab(bench.rig, bench.progress, round, (PATIENCE, WINDOW))?;
        bench.progress.step(format!("round {round}: untouched again"));
        let after = bench.rig.measure(WINDOW)?;
        let untouched = Window::mean(&[before, after]).unwrap_or(before);
        let this = Self { untouched, tuned };
        this.tell(bench, round);
        Ok(this)
    }

    fn tell(&self, bench: &Bench, round: usize) {
        let (before, after) = (self.untouched.rates(), self.tuned.window.rates());
        let first =
            self.tuned.first_kept.map_or_else(|| "-".to_owned(), |t| format!("{:.0} s", t.as_secs_f64()));
        bench.progress.say(&format!(
            "  round {round}: writer {:.1} -> {:.1} MB/s, burners {:.2}+{:.2} -> {:.2}+{:.2} CPU, first kept after {first}",
            before[0], after[0], before[1], before[2], after[1], after[2],
        ));
        bench.progress.say(&format!("    in force: {}", self.tuned.in_force()));
        bench.tell(&self.tuned.decisions);
    }
}
