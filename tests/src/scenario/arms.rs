//! The arms of the noisy-neighbour scenario, each measured on the same three running guests.

use super::objective::{floor_margin, harmless, weighted_speedup};
use super::paired::{SETTLE, announce};
use super::progress::Progress;
use super::rig::{NAMES, NOISY, Rig, Window};
use super::setting::Setting;
use super::tuning::{Patience, Tuned, Tuning};
use super::{Result, ScenarioError};
use crate::trimtab::Trimtab;
use std::time::{Duration, Instant};
use trimtab_stats::pairs::{Arm, Order, Pair, Pairs, Runner};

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

/// Pairs of untouched and under Trimtab, with a new daemon in each.
pub struct Rounds {
    /// Has the guests' rates.
    pub runner: Runner<Window>,
    /// What each pair's daemon has done.
    pub tuned: Vec<Tuned>,
}

impl Rounds {
    /// None is measured yet.
    pub fn new(order: Order<Window>, planned: u32) -> Self {
        Self { runner: Runner::new(order, planned), tuned: Vec::new() }
    }

    /// Measures one more pair, each arm for `length`. `begins` is told of each arm.
    pub fn add(
        &mut self,
        rig: &Rig,
        progress: &Progress,
        patience: Patience,
        length: Duration,
        mut begins: impl FnMut(Arm),
    ) -> Result<()> {
        self.runner.add(|phase| {
            announce(progress, "the noisy neighbour", phase);
            begins(phase.arm);
            if phase.arm == Arm::Base {
                return rig.measure(length);
            }
            let tuning = Tuning::settle(
                rig.host(),
                &format!("trimtab-state-{}", phase.pair),
                &NAMES,
                patience,
                || {
                    std::thread::sleep(Duration::from_millis(500));
                    Ok(())
                },
            )?;
            let window = rig.measure(length)?;
            self.tuned.push(tuning.end()?);
            rig.apply(&Setting::untouched()).map(|()| window)
        })
    }

    /// One figure of each window.
    pub fn of(&self, figure: impl Fn(&Window) -> f64) -> Pairs<f64> {
        self.runner.pairs.of(figure)
    }

    /// The mean window of each arm.
    pub fn mean(&self) -> Option<Pair<Window>> {
        let mean = |arm: fn(&Pair<Window>) -> Window| Window::mean(&self.runner.pairs.each(arm));
        Some(Pair { base: mean(|pair| pair.base)?, changed: mean(|pair| pair.changed)? })
    }

    /// The number of pairs without a kept decision, whose gain is just noise.
    pub fn nothing_kept(&self) -> usize {
        self.tuned.iter().filter(|tuned| tuned.in_force.is_empty()).count()
    }
}
