//! Time series of the guests' cumulative work, and the rates derived from them.

use super::{Result, ScenarioError, times};
use crate::trimtab::Decision;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};
use trimtab_stats::chart::{Axis, Chart, Mark, Panel, Plot, Tone};

/// The work history of `N` guests.
#[derive(Debug)]
pub struct Course<const N: usize> {
    begin: Instant,
    /// The start in seconds since the epoch, for aligning decisions.
    begun: f64,
    /// When each part of the run began, and its name.
    parts: Vec<(f64, &'static str)>,
    /// Seconds since `begin`, and each guest's cumulative work.
    seen: Vec<(f64, [f64; N])>,
}

impl<const N: usize> Default for Course<N> {
    fn default() -> Self {
        let begun = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0.0, |t| t.as_secs_f64());
        Self { begin: Instant::now(), begun, parts: Vec::new(), seen: Vec::new() }
    }
}

impl<const N: usize> Course<N> {
    /// Seconds since the beginning.
    pub fn now(&self) -> f64 {
        self.begin.elapsed().as_secs_f64()
    }

    /// Marks the start of a part of the run.
    pub fn part(&mut self, name: &'static str) {
        self.parts.push((self.now(), name));
    }

    /// Notes each guest's cumulative work.
    pub fn look(&mut self, done: [f64; N]) {
        self.seen.push((self.now(), done));
    }

    /// Samples `done`, each guest's cumulative work, once a second until `length` has passed or `enough` returns true.
    pub fn watch(
        &mut self,
        length: Duration,
        done: impl Fn() -> Result<[f64; N]>,
        mut enough: impl FnMut() -> Result<bool>,
    ) -> Result<()> {
        let start = Instant::now();
        loop {
            self.look(done()?);
            if start.elapsed() >= length || enough()? {
                return Ok(());
            }
            std::thread::sleep(Duration::from_secs(1).min(length.saturating_sub(start.elapsed())));
        }
    }

    /// Measures each guest's work per second over `length`.
    pub fn measure(&mut self, length: Duration, done: impl Fn() -> Result<[f64; N]>) -> Result<[f64; N]> {
        let first = self.seen.len();
        self.watch(length, done, || Ok(false))?;
        let [(begin, before), .., (end, after)] = self.seen[first..] else {
            return Err(ScenarioError::Failed("a window needs two looks".to_owned()));
        };
        Ok(std::array::from_fn(|i| (after[i] - before[i]) / (end - begin)))
    }

    /// The work per second of guest `i` from the last look before `time`, in seconds since the epoch, to the last look of all.
    pub fn speed_since(&self, i: usize, time: f64) -> Option<f64> {
        let (from, before) = self.seen.iter().rfind(|(at, _)| self.begun + at <= time)?;
        let (to, after) = self.seen.last().filter(|(to, _)| to > from)?;
        Some((after[i] - before[i]) / (to - from))
    }

    /// The speed of guest `i` over time.
    pub fn line(&self, i: usize) -> Vec<(f64, f64)> {
        let speed = |two: &[(f64, [f64; N])]| {
            let [(from, before), (to, after)] = two else { return None };
            (to - from > 0.5).then(|| (*to, (after[i] - before[i]) / (to - from)))
        };
        self.seen.windows(2).filter_map(speed).collect()
    }

    /// The [`timeline`] of this run.
    pub fn timeline(&self, panels: Vec<Panel>, decisions: &[Decision]) -> Chart {
        timeline(self.begun, &self.parts, panels, decisions)
    }
}

/// Charts speeds over a run, with marks for its parts and for each decision's trial. `begun` is the origin, in seconds since the epoch.
pub fn timeline(begun: f64, parts: &[(f64, &str)], panels: Vec<Panel>, decisions: &[Decision]) -> Chart {
    let part = |(from, name): &(f64, &str)| Mark {
        from: *from,
        to: None,
        text: (*name).to_owned(),
        tone: Tone::Plain,
    };
    let since = |time: &str| times::rfc3339(time).map(|at| at - begun);
    let decision = |d: &Decision| {
        let tone = if d.is_in_force() { Tone::Good } else { Tone::Bad };
        let to = d.closed.as_deref().and_then(since);
        Some(Mark { from: since(&d.time)?, to, text: format!("#{} {}", d.id, d.verdict), tone })
    };
    let marks = parts.iter().map(part).chain(decisions.iter().filter_map(decision)).collect();
    Chart {
        name: "timeline".to_owned(),
        title: "Speed of each guest, and each decision from its trial to its verdict".to_owned(),
        plot: Plot::Lines { x: Axis::time("time since the guests are up"), panels, marks },
    }
}
