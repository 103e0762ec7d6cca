//! The benchmarks of the tuner on one host: the groups `loop`, `node` and `page`.

pub(crate) mod busy;
pub(crate) mod daemon;
pub(crate) mod disk;
pub(crate) mod gang;
pub(crate) mod interval;
pub(crate) mod memory;
pub(crate) mod named;
pub(crate) mod noisy;
pub(crate) mod not_full;
pub(crate) mod nothing;
pub(crate) mod page;
pub(crate) mod react;

use crate::sheet::{Bound, Sheet};
use std::num::NonZeroU32;
use std::time::Duration;
use trimtab_stats::pairs::{Order, Pairs, Phase, midpoints};
use trimtab_stats::row::Estimate;
use trimtab_tests::scenario::Result;
use trimtab_tests::scenario::paired::{self, observe, switch_mode};
use trimtab_tests::scenario::progress::Progress;
use trimtab_tests::scenario::rig::Rig;
use trimtab_tests::scenario::tuning::Tuned;
use trimtab_tests::trimtab::{Decision, Start, Trimtab};

/// Fills rows of its part.
pub(crate) type Step = fn(&Bench, &mut Sheet) -> Result<()>;

/// The context in which a step runs.
pub(crate) struct Bench<'a> {
    pub(crate) rig: &'a Rig,
    pub(crate) progress: &'a Progress,
    pub(crate) rounds: Option<NonZeroU32>,
}

/// The number and the length of the periods in which `enforce` is compared with `observe`.
#[derive(Clone, Copy, Debug)]
struct Periods {
    /// Periods of `enforce`. Each lies between two of `observe`.
    rounds: u32,
    /// It counts as a whole, with its trials. It has to be long enough for a decision, or no harm could show.
    enforce: Duration,
    observe: Duration,
}

impl Periods {
    /// What fits into four minutes.
    const USUAL: Self =
        Self { rounds: 3, enforce: Duration::from_secs(45), observe: Duration::from_secs(16) };
}

impl Bench<'_> {
    /// The number of rounds that the user has asked for, or else `usual`.
    fn rounds(&self, usual: u32) -> u32 {
        self.rounds.map_or(usual, NonZeroU32::get)
    }

    /// Measures pairs whose changed arm lies between two of the base, and prints each phase's rates.
    fn enclosed<const N: usize>(
        &self,
        what: &str,
        pairs: u32,
        mut measure: impl FnMut(Phase) -> Result<[f64; N]>,
    ) -> Result<Pairs<[f64; N]>> {
        paired::run(self.progress, what, Order::Enclosed(midpoints), pairs, |phase| {
            measure(phase).inspect(|rates| {
                self.progress.say(&format!("  {} {rates:.2?}", phase.arm.pick("untouched", "tuned")));
            })
        })
    }

    /// Returns each of the rates that `measure` gives for a period, under `enforce` over that under `observe`, with one daemon.
    fn enforce_to_observe<const N: usize>(
        &self,
        config: &str,
        periods: Periods,
        mut measure: impl FnMut(Duration) -> Result<[f64; N]>,
    ) -> Result<[Estimate; N]> {
        let trimtab =
            Trimtab::start(self.rig.host(), &Start { config: config.to_owned(), ..Start::mode("observe") })?;
        observe(&trimtab)?;
        let pairs = self.enclosed("observe and enforce", self.rounds(periods.rounds), |phase| {
            switch_mode(&trimtab, phase)?;
            measure(phase.arm.pick(periods.observe, periods.enforce))
        })?;
        self.tell(&trimtab.decisions()?);
        trimtab.stop()?;
        Ok(std::array::from_fn(|at| Estimate::ratio(pairs.of(|rates| rates[at]).mean_ratio())))
    }

    /// Prints decisions, which come newest first, in the order in which they were made.
    fn tell(&self, decisions: &[Decision]) {
        for d in decisions.iter().rev() {
            self.progress.say(&format!("    #{} {} {} | {} | {}", d.id, d.verdict, d.to, d.why, d.outcome));
        }
    }

    /// Prints what a pair's daemon has done.
    fn tell_tuned(&self, tuned: &Tuned) {
        let first =
            tuned.first_kept.map_or_else(|| "-".to_owned(), |time| format!("{:.0} s", time.as_secs_f64()));
        self.progress.say(&format!("    first kept after {first}; in force: {}", tuned.in_force()));
        self.tell(&tuned.decisions);
    }
}
