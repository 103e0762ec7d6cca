//! The demonstration: the noisy neighbour, untouched and under Trimtab, compared with the best that static tuning can do.

mod render;

use super::budget::{self, Budget};
use super::shown::{Compared, NoGain, Shown};
use super::timeline::{Recorder, Timeline};
use crate::scenario::arms::{Pass, Rounds, Search, Solo, Tried, refine, screen};
use crate::scenario::others::Others;
use crate::scenario::progress::Progress;
use crate::scenario::report;
use crate::scenario::rig::{NAMES, Rig, VCPUS, WEIGHTED, Window};
use crate::scenario::setting::Setting;
use crate::scenario::tuning::Patience;
use crate::scenario::{Result, ScenarioError};
use crate::trimtab::Decision;
use serde::Serialize;
use std::path::Path;
use std::time::{Duration, Instant};
use trimtab_stats::pairs::{Order, Pair};

/// Number of rounds, each measuring untouched and under Trimtab.
const ROUNDS: usize = 3;
/// Length of one measurement.
const WINDOW: Duration = Duration::from_secs(10);
/// Measuring time per static configuration in the screening pass.
const SHORT: Duration = Duration::from_secs(4);
/// Measuring time for a guest running alone.
const ALONE: Duration = Duration::from_secs(6);
/// Promised time limit for the whole demo.
const LIMIT: Duration = Duration::from_secs(600);
/// Promised time limit for the first table.
const FIRST: Duration = Duration::from_secs(180);
/// Time to pause the daemon, measure and stop it.
const ROUND_END: Duration = Duration::from_secs(20);
/// Time to shut the host down and write the report.
const DOWN: Duration = Duration::from_secs(20);
/// Time per static configuration in the second pass.
const SECOND_PASS: Duration = Duration::from_secs(15);
/// Maximum number of configurations in the second pass.
const BEST: usize = 3;
/// Minimum speedup of the writer that counts as a gain.
const FASTER: f64 = 1.2;
/// Estimated duration, for the progress bar.
const PLANNED: Duration = Duration::from_secs(500);

/// One guest's result in an arm. Part of the stable JSON output.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct GuestResult {
    /// Name.
    pub name: String,
    /// `writer` or `burner`.
    pub role: &'static str,
    /// 10^6 bytes per second.
    pub write_mb_per_s: f64,
    /// CPU use, in CPUs.
    pub cpu_cores: f64,
}

/// One arm's result. Part of the stable JSON output.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Arm {
    /// `untouched`, `trimtab`, `oracle`, `solo`.
    pub name: &'static str,
    /// Weighted speedup.
    pub objective: f64,
    /// The guests.
    pub guests: Vec<GuestResult>,
}

/// The demo's result: the stable JSON output, plus fields for the report.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Demo {
    /// The arms.
    pub arms: Vec<Arm>,
    /// Writer's MB/s under Trimtab / untouched, median of the rounds.
    pub writer_gain: f64,
    /// Objective under Trimtab, divided by the oracle's.
    pub objective_vs_oracle: f64,
    /// Every decision of every round, oldest first.
    pub decisions: Vec<DecisionResult>,
    /// The best static configuration that harms no guest; this may be the untouched one.
    pub oracle_setting: String,
    /// Number of static configurations tried.
    #[serde(skip)]
    pub static_settings: usize,
    /// Number of rounds without a kept decision, whose gain is just noise.
    #[serde(skip)]
    pub nothing_kept: usize,
    /// Smallest share of a guest's entitlement floor under Trimtab, >= 1 when the floor holds.
    pub floor_margin: f64,
    /// Set if the writer did not become clearly faster.
    pub no_gain: Option<NoGain>,
    /// What each guest did, second by second.
    pub timeline: Timeline,
}

/// A decision in the JSON form.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct DecisionResult {
    /// Round, from 1.
    pub round: usize,
    /// As reported by the daemon; ids restart in each round.
    #[serde(flatten)]
    pub decision: Decision,
}

fn arm(name: &'static str, objective: f64, guests: &[crate::GuestRates; 3]) -> Arm {
    let guest = |i: usize| GuestResult {
        name: NAMES[i].to_owned(),
        role: if i == 0 { "writer" } else { "burner" },
        write_mb_per_s: guests[i].write_mb_per_s,
        cpu_cores: guests[i].cpu_cores,
    };
    Arm { name, objective, guests: (0..3).map(guest).collect() }
}

/// The context in which measurements run.
struct Stage<'a> {
    rig: &'a Rig,
    progress: &'a Progress,
    recorder: Recorder,
}

/// What has been measured so far.
struct Measured {
    rounds: Rounds,
    solo_windows: Vec<[Window; 3]>,
    /// The best static configuration that harms nobody, if there is one.
    oracle: Option<Tried>,
    /// All static configurations tried.
    tried: Vec<Tried>,
    timeline: Timeline,
    /// The CPUs that the rest of the machine took.
    others_cpus: Option<f64>,
}

impl Measured {
    fn new(alone: [Window; 3]) -> Self {
        Self {
            // A closing untouched window would not fit before the first table is due.
            rounds: Rounds::new(Order::BaseFirst, ROUNDS as u32),
            solo_windows: vec![alone],
            oracle: None,
            tried: Vec::new(),
            timeline: Timeline::default(),
            others_cpus: None,
        }
    }

    /// Runs a round with up to `longest` for tuning. Returns the round's duration excluding tuning.
    fn round(&mut self, stage: &mut Stage<'_>, longest: Duration) -> Result<Duration> {
        let Stage { rig, progress, recorder } = stage;
        let start = Instant::now();
        // Most trials that are open by then end within this time.
        let verdict = Duration::from_secs(20);
        let patience =
            Patience { tuning: longest.saturating_sub(verdict), quiet: Duration::from_secs(6), verdict };
        self.rounds
            .add(rig, progress, patience, WINDOW, |arm| recorder.part(arm.pick("untouched", "Trimtab")))?;
        Ok(start
            .elapsed()
            .saturating_sub(self.rounds.tuned.last().map_or(Duration::ZERO, |tuned| tuned.waited)))
    }

    /// Searches for the best static configuration, finishing by `until` on the demo's clock.
    fn search(&mut self, stage: &mut Stage<'_>, solo: &Solo, until: Duration) -> Result<()> {
        let Stage { rig, progress, recorder } = stage;
        let Some(Pair { base: untouched, .. }) = &self.rounds.mean() else { return Ok(()) };
        recorder.part("static configurations");
        let left = until.saturating_sub(progress.elapsed());
        let screening = left.saturating_sub(SECOND_PASS * (BEST as u32 + 1));
        let pass = Pass { length: SHORT, until: Some(Instant::now() + screening), watcher: None };
        self.tried = screen(rig, progress, &Setting::promising(), pass)?;
        let left = until.saturating_sub(progress.elapsed()).as_secs() / SECOND_PASS.as_secs();
        let best = (left as usize).saturating_sub(1).min(BEST);
        let search = Search { solo, weights: WEIGHTED, untouched, best, length: WINDOW };
        self.oracle = refine(rig, progress, &search, &self.tried)?;
        Ok(())
    }

    /// The part of the result that every demo has.
    fn shown(&self, demo: &Demo, solo: &Solo) -> Shown {
        let compared = |i: usize| {
            let unit = if i == 0 { "MB/s" } else { "CPUs" };
            Compared {
                alone: Some(solo.rates[i]),
                ..Compared::of(NAMES[i], unit, &self.rounds.of(|window| window.rates()[i]))
            }
        };
        let decisions = demo.decisions.iter().map(|result| result.decision.clone()).collect();
        Shown { guests: (0..3).map(compared).collect(), decisions, no_gain: demo.no_gain.clone() }
    }

    fn result(&self, solo: &Solo) -> Result<Demo> {
        let nothing = || ScenarioError::Failed("nothing was measured".to_owned());
        let Pair { base: untouched, changed: tuned } = self.rounds.mean().ok_or_else(nothing)?;
        let objective = |w: &Window| solo.objective(WEIGHTED, w);
        let alone: [crate::GuestRates; 3] = std::array::from_fn(|i| {
            let windows: Vec<Window> = self.solo_windows.iter().map(|w| w[i]).collect();
            Window::mean(&windows).unwrap_or(untouched).guests[i]
        });
        let mut arms = vec![
            arm("untouched", objective(&untouched), &untouched.guests),
            arm("trimtab", objective(&tuned), &tuned.guests),
        ];
        // Leaving everything alone is a static configuration too, and always allowed.
        let (oracle_setting, oracle) = self
            .oracle
            .as_ref()
            .filter(|tried| objective(&tried.window) > objective(&untouched))
            .map_or_else(
                || (Setting::untouched().name(), untouched),
                |tried| (tried.setting.name(), tried.window),
            );
        arms.push(arm("oracle", objective(&oracle), &oracle.guests));
        arms.push(arm("solo", 1.0, &alone));
        let writer_gain = self.rounds.of(|window| window.rates()[0]).median_ratio().value.unwrap_or(0.0);
        let nothing_kept = self.rounds.nothing_kept();
        let missing = format!("the writer should be at least {FASTER} times as fast under Trimtab");
        let seen = self.rounds.tuned.last().map(|tuned| tuned.seen.clone()).unwrap_or_default();
        let is_faster = writer_gain >= FASTER && nothing_kept < self.rounds.tuned.len();
        Ok(Demo {
            no_gain: NoGain::unless(is_faster, missing, seen, self.others_cpus),
            objective_vs_oracle: objective(&tuned) / objective(&oracle),
            oracle_setting,
            static_settings: self.tried.len(),
            nothing_kept,
            writer_gain,
            floor_margin: solo.floor(WEIGHTED, &tuned),
            timeline: self.timeline.clone(),
            decisions: self
                .rounds
                .tuned
                .iter()
                .enumerate()
                .flat_map(|(i, t)| {
                    let oldest_first = t.decisions.iter().rev().cloned();
                    oldest_first.map(move |decision| DecisionResult { round: i + 1, decision })
                })
                .collect(),
            arms,
        })
    }
}

/// Runs the demo, prints its tables, and writes the report and optionally JSON. Returns whether there was a gain.
pub fn run(json: Option<&Path>, report_file: &Path) -> Result<bool> {
    let progress = Progress::new(PLANNED);
    progress.step("starting a private libvirt host with three guests");
    let rig = Rig::new(WEIGHTED, VCPUS)?;
    let others = Others::watch(rig.host())?;
    let mut stage = Stage { rig: &rig, progress: &progress, recorder: Recorder::start(rig.pids()) };
    stage.recorder.part("each alone");
    let alone = Instant::now();
    let (mut solo, windows) = Solo::measure(&rig, &progress, ALONE)?;
    let alone = alone.elapsed();
    let mut measured = Measured::new(windows);
    let longest = budget::first(FIRST, progress.elapsed(), WINDOW + ROUND_END);
    let round = measured.round(&mut stage, longest)?;
    let mut first = measured.result(&solo)?.arms;
    first.retain(|arm| arm.name != "oracle"); // not searched yet
    progress.say(&format!(
        "After {}, first round:
{}",
        of(progress.elapsed(), FIRST),
        render::table(&first)
    ));
    // Add a quarter in case the machine gets busier.
    let budget = Budget { limit: LIMIT, closing: alone * 5 / 4 + DOWN, round: round * 5 / 4 };
    measured.search(&mut stage, &solo, budget.begin(ROUNDS - 1))?;
    loop {
        let (rounds, longest) = budget.rounds(progress.elapsed(), ROUNDS - measured.rounds.tuned.len());
        if rounds == 0 {
            break;
        }
        measured.round(&mut stage, longest)?;
    }
    stage.recorder.part("each alone");
    let (again, windows) = Solo::measure(&rig, &progress, ALONE)?;
    measured.solo_windows.push(windows);
    solo = solo.between(&again);
    measured.timeline = stage.recorder.finish();
    measured.others_cpus = others.taken();
    let demo = measured.result(&solo)?;
    progress.step("taking the host down");
    drop(rig);
    report::json(json, &demo)?;
    let (time, rounds) = (of(progress.elapsed(), LIMIT), measured.rounds.tuned.len());
    progress.say(&format!("\nAfter {time}, {rounds} of {ROUNDS} rounds:\n{}", render::table(&demo.arms)));
    let shown = measured.shown(&demo, &solo);
    shown.tell(&progress, render::story(&demo, &shown.decisions, &measured.tried, &solo), report_file)
}

/// Formats `97 s (promised within 180 s)`.
fn of(elapsed: Duration, limit: Duration) -> String {
    format!("{:.0} s (promised within {} s)", elapsed.as_secs_f64(), limit.as_secs())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::GuestRates;
    use crate::scenario::tuning::Tuned;

    #[test]
    fn a_gain_needs_a_faster_writer_and_a_kept_decision() {
        let window = |write_mb_per_s| Window {
            guests: [GuestRates { cpu_cores: 0.5, write_mb_per_s }; 3],
            errors: [0.0; 3],
            burners_error: 0.0,
            capacity: 2.0,
        };
        for (mb_per_s, in_force, is_gain) in
            [(200.0, vec![1], true), (110.0, vec![1], false), (200.0, vec![], false)]
        {
            let mut measured = Measured::new([window(200.0); 3]);
            measured.rounds.runner.pairs.0.push(Pair { base: window(100.0), changed: window(mb_per_s) });
            measured.rounds.tuned.push(Tuned { in_force, ..Tuned::default() });
            let demo = measured.result(&Solo { rates: [200.0, 1.0, 1.0], cpu: [1.0; 3] }).unwrap();
            assert_eq!(demo.no_gain.is_none(), is_gain, "{demo:?}");
        }
    }
}
