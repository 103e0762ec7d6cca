//! The `loop`, `node` and `page` benchmarks, which print each measured value next to its bound.
//!
//! Both sides of a ratio are measured back to back in one run. A value that cannot be measured fails its row with a reason, and the other
//! steps continue.

mod alternate;
mod busy;
mod daemon;
mod disk;
mod gang;
mod interval;
mod memory;
mod named;
mod noisy;
mod not_full;
mod nothing;
mod page;
mod react;
mod rounds;

use crate::sheet::{Bound, Sheet};
use std::num::NonZeroUsize;
use std::path::Path;
use std::time::Duration;
use trimtab_stats::row::Row;
use trimtab_tests::scenario::progress::Progress;
use trimtab_tests::scenario::rig::{EQUAL, Rig, VCPUS};
use trimtab_tests::scenario::{Result, ScenarioError, report};
use trimtab_tests::testbed::interrupt;
use trimtab_tests::trimtab::Decision;

/// Parts of the benchmarks; each takes a few minutes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Part {
    /// Noisy neighbour, writer of weight 2048: gain of the writer
    Weighted,
    /// Noisy neighbour, equal weights: objective against untouched and against the oracle, rank correlation
    Equal,
    /// Load change to kept decision
    React,
    /// Three equal burners
    Burners,
    /// All idle
    Idle,
    /// Whether the daemon tells good static configurations from bad ones
    Ranking,
    /// A lone writer
    Lone,
    /// The daemon's CPU, memory, startup time and tick jitter
    Daemon,
    /// Spinning MPI guests next to neighbours (benchmark `node`)
    Gang,
    /// Writers on a slow disk (benchmark `node`)
    Disk,
    /// Guests that lend memory (benchmark `node`)
    Memory,
    /// Two writers on a disk that is slow but not full, enforce against observe (benchmark `node`)
    NotFull,
    /// Working guests while an idle one lends memory, enforce against observe (benchmark `node`)
    Lending,
    /// Writers that the CPUs limit, enforce against observe (benchmark `node`)
    CpuLimit,
    /// A writer beside an MPI guest, enforce against observe (benchmark `node`)
    Beside,
    /// Whether the reported interval contains the gain by the guest's own counter (benchmark `node`)
    Interval,
    /// The demo `neighbour` on a busy machine (benchmark `node`)
    BusyNeighbour,
    /// The demo `gang` on a busy machine (benchmark `node`)
    BusyGang,
    /// The demo `disk` on a busy machine (benchmark `node`)
    BusyDisk,
    /// Accuracy and speed of bottleneck detection (benchmark `node`)
    Named,
    /// A lone MPI job with all families enabled (benchmark `node`)
    Job,
    /// A tick over 100 guests with 100 rules (benchmark `node`)
    Rules,
    /// Load time and overhead of the Cockpit page (benchmark `page`)
    Page,
}

/// A set of result rows and the function that measures them. On failure, unfilled rows have no value.
struct Step {
    sheet: fn() -> Sheet,
    measure: fn(&Bench, &mut Sheet) -> Result<()>,
}

impl Part {
    /// Estimated duration.
    fn planned(self) -> Duration {
        Duration::from_secs(match self {
            Self::Weighted => 350,
            Self::Equal | Self::Ranking => 900,
            Self::React => 250,
            Self::Burners | Self::Idle | Self::Lone | Self::Job => 320,
            Self::Daemon => 290,
            Self::Gang | Self::Interval => 660,
            Self::Disk | Self::Memory | Self::NotFull | Self::Lending | Self::CpuLimit | Self::Beside => 240,
            Self::BusyNeighbour => 600,
            Self::BusyGang | Self::BusyDisk => 200,
            Self::Named => 300,
            Self::Rules => 50,
            Self::Page => 480,
        })
    }

    fn steps(self) -> Vec<Step> {
        match self {
            Self::Weighted => vec![Step { sheet: noisy::weighted_sheet, measure: noisy::weighted }],
            Self::Equal => vec![Step { sheet: noisy::equal_sheet, measure: noisy::equal }],
            Self::Ranking => vec![Step { sheet: noisy::ranking_sheet, measure: noisy::ranking }],
            Self::React => vec![Step { sheet: react::sheet, measure: react::measure }],
            Self::Burners => vec![Step { sheet: nothing::burners_sheet, measure: nothing::burners }],
            Self::Idle => vec![Step { sheet: nothing::idle_sheet, measure: nothing::idle }],
            Self::Lone => vec![Step { sheet: nothing::lone_sheet, measure: nothing::lone }],
            Self::Daemon => daemon::steps(),
            Self::Disk => vec![Step { sheet: disk::sheet, measure: disk::measure }],
            Self::Memory => vec![Step { sheet: memory::sheet, measure: memory::measure }],
            Self::NotFull => vec![Step { sheet: not_full::sheet, measure: not_full::measure }],
            Self::Lending => vec![Step { sheet: memory::lending_sheet, measure: memory::lending }],
            Self::CpuLimit => vec![Step { sheet: disk::cpu_limit_sheet, measure: disk::cpu_limit }],
            Self::Beside => vec![Step { sheet: gang::beside_sheet, measure: gang::beside }],
            Self::Interval => vec![Step { sheet: interval::sheet, measure: interval::measure }],
            Self::BusyNeighbour => vec![busy::NEIGHBOUR],
            Self::BusyGang => vec![busy::GANG],
            Self::BusyDisk => vec![busy::DISK],
            Self::Named => vec![Step { sheet: named::sheet, measure: named::measure }],
            Self::Job => vec![Step { sheet: nothing::job_sheet, measure: nothing::job }],
            Self::Rules => vec![Step { sheet: daemon::rules_sheet, measure: daemon::rules }],
            Self::Gang => vec![Step { sheet: gang::sheet, measure: gang::measure }],
            Self::Page => page::steps(),
        }
    }

    /// Starts a fresh host, so that no part benefits from an earlier part's lessons or guest state.
    fn rig(self) -> Result<Rig> {
        Rig::new(EQUAL, if self == Self::Burners { [2; 3] } else { VCPUS })
    }
}

/// The parts of the bench `loop`.
const OF_LOOP: [Part; 8] = [
    Part::Weighted,
    Part::Equal,
    Part::Ranking,
    Part::React,
    Part::Burners,
    Part::Idle,
    Part::Lone,
    Part::Daemon,
];

/// The context in which a step runs.
pub(crate) struct Bench<'a> {
    pub(crate) rig: &'a Rig,
    pub(crate) progress: &'a Progress,
    rounds: Option<NonZeroUsize>,
}

impl Bench<'_> {
    /// The number of rounds that the user has asked for, or else `usual`.
    fn rounds(&self, usual: usize) -> usize {
        self.rounds.map_or(usual, NonZeroUsize::get)
    }

    /// Prints decisions, which come newest first, in the order in which they were made.
    fn tell(&self, decisions: &[Decision]) {
        for d in decisions.iter().rev() {
            self.progress.say(&format!("    #{} {} {} | {} | {}", d.id, d.verdict, d.to, d.why, d.outcome));
        }
    }
}

/// Runs `parts`, by default those of `loop`, and rewrites the JSON file after each. Returns whether all bounds are met.
pub(crate) fn run(json: Option<&Path>, parts: &[Part], rounds: Option<NonZeroUsize>) -> Result<bool> {
    let parts = if parts.is_empty() { &OF_LOOP } else { parts };
    let progress = Progress::new(Duration::from_secs(20) + parts.iter().map(|p| p.planned()).sum());
    let mut rows = Vec::new();
    for &part in parts {
        progress.step(format!("{part:?}: starting a private libvirt host with three guests"));
        let rig = part.rig();
        for step in part.steps() {
            rows.extend(run_step(&progress, rig.as_ref(), &step, rounds));
        }
        drop(rig);
        if let Some(file) = json {
            let text =
                serde_json::to_string_pretty(&rows).map_err(|e| ScenarioError::Failed(e.to_string()))?;
            report::write(file, &(text + "\n"))?;
        }
    }
    let missed = rows.iter().filter(|row| !row.passes()).count();
    progress.say(&format!("\n{} numbers, {missed} missed", rows.len()));
    Ok(missed == 0)
}

/// Runs one step, unless the rig failed to start, and prints its rows.
fn run_step(
    progress: &Progress,
    rig: Result<&Rig, &ScenarioError>,
    step: &Step,
    rounds: Option<NonZeroUsize>,
) -> Vec<Row> {
    let mut sheet = (step.sheet)();
    let failed = match rig {
        Ok(rig) => (step.measure)(&Bench { rig, progress, rounds }, &mut sheet).err().map(|e| e.to_string()),
        Err(error) => Some(error.to_string()),
    };
    if let Some(why) = failed {
        interrupt::wait_if_interrupted();
        progress.say(&format!("  not all could be measured: {why}"));
    }
    let rows: Vec<Row> = sheet.rows().collect();
    rows.iter().for_each(|row| progress.say(&row.to_string()));
    rows
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::ValueEnum;
    use std::collections::BTreeSet;

    #[test]
    fn a_step_without_a_host_is_rows_without_a_value() {
        let progress = Progress::new(Duration::ZERO);
        for step in Part::value_variants().iter().flat_map(|part| part.steps()) {
            let rows = run_step(&progress, Err(&ScenarioError::Failed("no host".to_owned())), &step, None);
            assert!(!rows.is_empty() && rows.iter().all(|row| row.value.is_none() && !row.passes()));
        }
    }

    #[test]
    fn every_row_has_a_name_of_its_own() {
        let steps = || Part::value_variants().iter().flat_map(|part| part.steps());
        let rows: Vec<Row> = steps().flat_map(|step| (step.sheet)().rows().collect::<Vec<_>>()).collect();
        let names: BTreeSet<&str> = rows.iter().map(|row| row.name.as_str()).collect();
        assert_eq!(names.len(), rows.len());
    }
}
