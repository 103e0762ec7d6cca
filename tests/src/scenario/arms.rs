//! The arms of the noisy-neighbour scenario, each measured on the same three running guests.

use super::objective::{floor_margin, harmless, weighted_speedup};
use super::progress::Progress;
use super::rig::{NAMES, NOISY, Rig, Window};
use super::setting::Setting;
use super::{Result, ScenarioError};
use crate::testbed::wait_for;
use crate::trimtab::{Decision, HeldBack, Start, Trimtab};
use std::time::{Duration, Instant};

/// Time for throughput to stabilise after a change of loads or knobs.
pub const SETTLE: Duration = Duration::from_secs(2);

/// Switches to `observe`, and waits until the guests are as they were.
pub fn observe(trimtab: &Trimtab) -> Result<()> {
    trimtab.ctl(&["mode", "observe"])?;
    trimtab.given_back()?;
    std::thread::sleep(SETTLE);
    Ok(())
}

/// Each guest's performance when it runs alone.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Solo {
    /// MB/s of the writer, CPUs of the burners.
    pub rates: [f64; 3],
    /// CPU use of each guest, in CPUs.
    pub cpu: [f64; 3],
}

impl Solo {
    /// Measures each guest while the others idle. Leaves the `NOISY` loads running.
    pub fn measure(rig: &Rig, progress: &Progress, length: Duration) -> Result<(Self, [Window; 3])> {
        let mut windows = Vec::new();
        for (alone, name) in NAMES.iter().enumerate() {
            progress.step(format!("{name} alone"));
            let loads = std::array::from_fn(|i| if i == alone { NOISY[i] } else { "idle" });
            rig.load(loads)?;
            std::thread::sleep(SETTLE);
            windows.push(rig.measure(length)?);
        }
        rig.load(NOISY)?;
        std::thread::sleep(SETTLE);
        let windows = [windows[0], windows[1], windows[2]];
        let rates = std::array::from_fn(|i| windows[i].rates()[i]);
        let cpu = std::array::from_fn(|i| windows[i].cpu()[i]);
        Ok((Self { rates, cpu }, windows))
    }

    /// Averages two measurements from the start and end of a run, which cancels linear drift.
    #[must_use]
    pub fn between(&self, other: &Self) -> Self {
        Self {
            rates: std::array::from_fn(|i| f64::midpoint(self.rates[i], other.rates[i])),
            cpu: std::array::from_fn(|i| f64::midpoint(self.cpu[i], other.cpu[i])),
        }
    }

    /// The objective of a window.
    pub fn objective(&self, weights: [u32; 3], window: &Window) -> f64 {
        weighted_speedup(&weights.map(f64::from), &window.rates(), &self.rates)
    }

    /// The worst guest's CPU time relative to its floor; at least 1 if all floors hold.
    pub fn floor(&self, weights: [u32; 3], window: &Window) -> f64 {
        floor_margin(&weights.map(f64::from), &window.cpu(), &self.cpu, window.capacity)
    }

    /// Scores the worst guest against an untouched window, by the daemon's rule; at least 1 if no guest is harmed.
    pub fn harmless(&self, weights: [u32; 3], untouched: &Window, window: &Window) -> f64 {
        harmless(&weights.map(f64::from), &window.seen(), &untouched.seen(), &self.cpu, window.capacity)
    }
}

/// A static configuration and its measured result.
#[derive(Clone, Debug, PartialEq)]
pub struct Tried {
    /// The configuration.
    pub setting: Setting,
    /// The guests' measured rates.
    pub window: Window,
    /// The daemon's estimate of the objective in that window, if a daemon was observing.
    pub live: Option<f64>,
}

/// Parameters of one pass over static configurations.
#[derive(Clone, Copy, Default)]
pub struct Pass<'a> {
    /// Measuring time per configuration.
    pub length: Duration,
    /// Deadline for starting another configuration.
    pub until: Option<Instant>,
    /// A daemon in `observe` mode whose live objective is recorded as well.
    pub watcher: Option<&'a Trimtab>,
}

/// Measures the configurations in turn, until the deadline.
pub fn screen(rig: &Rig, progress: &Progress, settings: &[Setting], pass: Pass) -> Result<Vec<Tried>> {
    let mut tried = Vec::new();
    for (n, setting) in settings.iter().enumerate() {
        if pass.until.is_some_and(|until| Instant::now() >= until) {
            break;
        }
        progress.step(format!("static configuration {} of {}: {}", n + 1, settings.len(), setting.name()));
        rig.apply(setting)?;
        std::thread::sleep(SETTLE);
        let (window, live) = match pass.watcher {
            None => (rig.measure(pass.length)?, None),
            Some(trimtab) => watched(rig, trimtab, pass.length)?,
        };
        tried.push(Tried { setting: setting.clone(), window, live });
    }
    rig.apply(&Setting::untouched())?;
    Ok(tried)
}

/// Measures while asking the daemon for its live objective once a second.
fn watched(rig: &Rig, trimtab: &Trimtab, length: Duration) -> Result<(Window, Option<f64>)> {
    std::thread::scope(|scope| {
        let measuring = scope.spawn(|| rig.measure(length));
        let start = Instant::now();
        let mut seen = Vec::new();
        while start.elapsed() < length {
            std::thread::sleep(Duration::from_secs(1));
            seen.extend(trimtab.status()?.objective);
        }
        let window =
            measuring.join().map_err(|_| ScenarioError::Failed("the measurement panicked".to_owned()))??;
        Ok((window, trimtab_stats::sample::mean(&seen)))
    })
}

/// Parameters of the search for the best static configuration.
#[derive(Clone, Copy, Debug)]
pub struct Search<'a> {
    /// Each guest's performance when it runs alone.
    pub solo: &'a Solo,
    /// Weights of the guests.
    pub weights: [u32; 3],
    /// The baseline, with no knob changed.
    pub untouched: &'a Window,
    /// Number of candidates that get a second pass.
    pub best: usize,
    /// Measuring time in the second and third pass.
    pub length: Duration,
}

/// Returns the best static configuration that harms no guest, if there is one.
///
/// `first` is the screening pass. Its short windows are noisy, so only clearly harmful configurations are dropped. The winner of the second
/// pass is measured once more, because the best of several noisy windows is usually just the luckiest.
pub fn refine(rig: &Rig, progress: &Progress, search: &Search, first: &[Tried]) -> Result<Option<Tried>> {
    let Search { solo, weights, untouched, best, length } = *search;
    let by_objective = |a: &&Tried, b: &&Tried| {
        solo.objective(weights, &a.window).total_cmp(&solo.objective(weights, &b.window))
    };
    let fares = |t: &&Tried| solo.harmless(weights, untouched, &t.window);
    let mut candidates: Vec<&Tried> = first.iter().filter(|t| fares(t) >= 0.9).collect();
    candidates.sort_by(|a, b| by_objective(b, a));
    let settings: Vec<Setting> = candidates.iter().take(best).map(|t| t.setting.clone()).collect();
    let pass = Pass { length, ..Pass::default() };
    let again = screen(rig, progress, &settings, pass)?;
    for t in &again {
        let (mb_per_s, burners) = (t.window.rates()[0], t.window.seen().burners);
        progress.say(&format!(
            "  {:<18} {mb_per_s:6.1} MB/s, burners {:.3} (+-{:.3}) CPU in the mean, objective {:.3}, harms {} ({:.3})",
            t.setting.name(),
            burners.cpu,
            burners.error,
            solo.objective(weights, &t.window),
            if fares(&t) >= 1.0 { "nobody" } else { "somebody" },
            fares(&t)
        ));
    }
    let Some(winner) = again.iter().filter(|t| fares(t) >= 1.0).max_by(by_objective) else { return Ok(None) };
    Ok(screen(rig, progress, std::slice::from_ref(&winner.setting), pass)?.pop())
}

/// The result of a run under Trimtab.
#[derive(Clone, Debug, PartialEq)]
pub struct Tuned {
    /// The guests' rates after tuning had settled.
    pub window: Window,
    /// All decisions up to the end of the window, newest first.
    pub decisions: Vec<Decision>,
    /// Ids of the decisions in force when the window began.
    pub in_force: Vec<u64>,
    /// Time from the daemon's start to its first kept decision.
    pub first_kept: Option<Duration>,
    /// Time the daemon was given before the measurement.
    pub waited: Duration,
    /// The daemon's diagnosis of each guest at that point.
    pub seen: Vec<HeldBack>,
}

impl Tuned {
    /// Describes the decisions in force during the measurement.
    pub fn in_force(&self) -> String {
        let named = self.decisions.iter().rev().filter(|d| self.in_force.contains(&d.id)).map(|d| {
            let until = if d.verdict == "kept" { "" } else { " (taken back within the window)" };
            format!("#{} {}{until}", d.id, d.to)
        });
        let named: Vec<String> = named.collect();
        if named.is_empty() { "nothing".to_owned() } else { named.join(", ") }
    }
}

/// How long the daemon may tune before the result is measured.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Patience {
    /// Longest wait for decisions.
    pub tuning: Duration,
    /// Tuning has settled once a decision is kept and no trial has run for this long.
    pub quiet: Duration,
    /// After `tuning`: longest wait for the verdict on a trial that is still open.
    pub verdict: Duration,
}

/// Starts a daemon in `enforce` mode with an empty journal, lets it settle, measures, restores the knobs and stops it. The window never
/// overlaps a trial, so only kept changes count.
pub fn under_trimtab(
    rig: &Rig,
    progress: &Progress,
    round: usize,
    (patience, length): (Patience, Duration),
) -> Result<Tuned> {
    progress.step(format!("round {round}: Trimtab looks, tries and keeps"));
    let state = rig.host().dir().join(format!("trimtab-state-{round}"));
    let start = Instant::now();
    let trimtab = Trimtab::start(rig.host(), &Start { state_dir: Some(state), ..Start::mode("enforce") })?;
    let first_kept = settle(&trimtab, start, patience)?;
    let waited = start.elapsed();
    let seen = NAMES.iter().map(|name| trimtab.held_back(name)).collect::<Result<_, _>>()?;
    let in_force = hold_still(&trimtab)?;
    progress.step(format!("round {round}: under Trimtab"));
    let window = rig.measure(length)?;
    let decisions = trimtab.decisions()?;
    trimtab.restore()?;
    trimtab.stop()?;
    rig.apply(&Setting::untouched())?;
    Ok(Tuned { window, decisions, in_force, first_kept, waited, seen })
}

fn open(decisions: &[Decision]) -> bool {
    decisions.iter().any(|d| d.verdict == "pending")
}

fn kept(decisions: &[Decision]) -> impl Iterator<Item = u64> {
    decisions.iter().filter(|d| d.verdict == "kept").map(|d| d.id)
}

/// Waits until tuning has settled or timed out. Returns the time to the first kept decision.
fn settle(trimtab: &Trimtab, start: Instant, patience: Patience) -> Result<Option<Duration>> {
    let mut first_kept = None;
    let mut quiet_since = Instant::now();
    loop {
        std::thread::sleep(Duration::from_millis(500));
        let decisions = trimtab.decisions()?;
        let waited = start.elapsed();
        if open(&decisions) {
            quiet_since = Instant::now();
        }
        if first_kept.is_none() && kept(&decisions).next().is_some() {
            first_kept = Some(waited);
        }
        let settled = first_kept.is_some() && quiet_since.elapsed() >= patience.quiet;
        let tired = waited >= patience.tuning && !open(&decisions);
        if settled || tired || waited >= patience.tuning + patience.verdict {
            return Ok(first_kept);
        }
    }
}

/// Pauses the daemon, which reverts any open trial, and returns the ids of the decisions still in force.
fn hold_still(trimtab: &Trimtab) -> Result<Vec<u64>> {
    trimtab.ctl(&["pause"])?;
    let decisions = wait_for("the end of the open trial", Duration::from_secs(20), || {
        let decisions = trimtab.decisions().map_err(|e| e.to_string())?;
        if open(&decisions) { Err("a decision is pending".to_owned()) } else { Ok(decisions) }
    })?;
    std::thread::sleep(SETTLE);
    Ok(kept(&decisions).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decision(id: u64, verdict: &str) -> Decision {
        Decision {
            id,
            time: String::new(),
            guest: "writer".into(),
            knob: "priority".into(),
            from: String::new(),
            to: format!("cpu.shares={id}"),
            changes: Vec::new(),
            why: String::new(),
            expected: 0.1,
            before: None,
            after: None,
            verdict: verdict.into(),
            outcome: String::new(),
            closed: None,
        }
    }

    #[test]
    fn in_force_is_what_was_kept_when_the_window_began() {
        let guests = [crate::GuestRates { cpu_cores: 0.0, write_mb_per_s: 0.0 }; 3];
        let tuned = |in_force| Tuned {
            window: Window { guests, errors: [0.0; 3], burners_error: 0.0, capacity: 2.0 },
            decisions: vec![decision(3, "kept"), decision(2, "reverted"), decision(1, "kept")],
            in_force,
            first_kept: None,
            waited: Duration::ZERO,
            seen: Vec::new(),
        };
        assert_eq!(tuned(vec![]).in_force(), "nothing");
        assert_eq!(
            tuned(vec![2, 1]).in_force(),
            "#1 cpu.shares=1, #2 cpu.shares=2 (taken back within the window)"
        );
    }
}
