//! The distribution of a guest's stalls: how long a request that reaches it at a random moment waits for host CPUs.
//!
//! A mean wait hides a rare long stall. One of 30 ms in every 100 adds little to the mean over hundreds of time slices, and delays a third
//! of all requests.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use trimtab_base::units::{GuestId, MonoNs};

/// The shortest wait that is told from none, and the number of steps by a factor of √2 from there to the longest, which is 0.7 s.
const SHORTEST_S: f64 = 0.0625e-3;
const STEPS: i32 = 28;
/// The stored value of a chance of 1.
const CERTAIN: f64 = 10_000.0;
/// A tick's stalls count for at least this much of the mean, and those after a pause for more. After this time nothing is left of it.
const NEWEST: f64 = 0.25;
const FORGOTTEN_S: f64 = 30.0;

/// The chance that a request waits for longer than each of a fixed series of times.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tail(Vec<u16>);

fn step_s(step: usize) -> f64 {
    SHORTEST_S * std::f64::consts::SQRT_2.powi(i32::try_from(step).unwrap_or(STEPS).min(STEPS))
}

impl Tail {
    /// `beyond` gives the chance that a request waits for longer than so many seconds.
    pub fn of(beyond: impl Fn(f64) -> f64) -> Self {
        Self::of_chances((0..STEPS as usize).map(|step| beyond(step_s(step))))
    }

    fn of_chances(chances: impl Iterator<Item = f64>) -> Self {
        let stored = chances.map(|chance| (chance.clamp(0.0, 1.0) * CERTAIN).round() as u16);
        Self(stored.take_while(|chance| *chance > 0).collect())
    }

    fn chance(&self, step: usize) -> f64 {
        self.0.get(step).map_or(0.0, |chance| (f64::from(*chance) / CERTAIN).min(1.0))
    }

    /// The wait in seconds that this `part` of the requests does not exceed.
    pub fn quantile_s(&self, part: f64) -> f64 {
        let rest = 1.0 - part;
        let Some(step) = (0..self.0.len()).rfind(|step| self.chance(*step) > rest) else { return 0.0 };
        let way = (self.chance(step) - rest) / (self.chance(step) - self.chance(step + 1));
        step_s(step) + way * (step_s(step + 1) - step_s(step))
    }

    /// The mean wait of the slowest tenth of the requests. It follows both p90 and p99, and scatters less than either.
    pub fn slowest_tenth_s(&self) -> f64 {
        (0..20).map(|n| self.quantile_s(0.9025 + 0.005 * f64::from(n))).sum::<f64>() / 20.0
    }
}

/// A guest's stalls during one tick, or their mean over several.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Stalls {
    /// How long requests wait.
    pub tail: Tail,
    /// The part of its waiting in which each other guest had the CPU. The rest is due to the host's processes, its own threads or its limit.
    pub by: BTreeMap<GuestId, f64>,
}

impl Stalls {
    /// Moves this mean towards a tick's stalls by `weight`.
    fn approach(&mut self, new: &Self, weight: f64) {
        let mix = |old: f64, new: f64| old + weight * (new - old);
        let steps = 0..self.tail.0.len().max(new.tail.0.len());
        self.tail = Tail::of_chances(steps.map(|step| mix(self.tail.chance(step), new.tail.chance(step))));
        new.by.keys().for_each(|id| _ = self.by.entry(*id).or_default());
        self.by.iter_mut().for_each(|(id, part)| *part = mix(*part, new.by.get(id).copied().unwrap_or(0.0)));
        self.by.retain(|_, part| *part >= 0.01);
    }

    /// The wait in seconds that 99 of 100 requests do not exceed.
    pub fn p99_s(&self) -> f64 {
        self.tail.quantile_s(0.99)
    }

    /// The guest that has caused most of the waiting, and its part.
    pub fn cause(&self) -> Option<(GuestId, f64)> {
        self.by.iter().map(|(id, part)| (*id, *part)).max_by(|a, b| a.1.total_cmp(&b.1))
    }
}

/// Adds a tick to the mean of a guest's latest stalls, which comes with the time of the last.
pub(crate) fn remember(mean: &mut Option<(Stalls, MonoNs)>, new: Option<&Stalls>, now: MonoNs) {
    mean.take_if(|(_, at)| now.secs_since(*at) > FORGOTTEN_S);
    if let Some(new) = new {
        let (mean, at) = mean.get_or_insert_with(|| (new.clone(), now));
        mean.approach(new, (NEWEST + now.secs_since(*at) / FORGOTTEN_S).min(1.0));
        *at = now;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A thread that stands still for `stall_ms` in every `period_ms`.
    fn stalled(stall_ms: f64, period_ms: f64) -> Tail {
        Tail::of(|seconds| (stall_ms - 1e3 * seconds).max(0.0) / period_ms)
    }

    #[test]
    fn the_same_mean_has_a_long_or_a_short_tail() {
        for (stall_ms, period_ms) in [(30.0, 100.0), (3.0, 10.0), (0.6, 2.0)] {
            let tail = stalled(stall_ms, period_ms);
            let found = [tail.quantile_s(0.9), tail.slowest_tenth_s(), tail.quantile_s(0.99)];
            for (found_s, rest) in found.into_iter().zip([0.1, 0.05, 0.01]) {
                let ratio = 1e3 * found_s / (stall_ms - rest * period_ms);
                assert!((0.95..1.2).contains(&ratio), "{stall_ms} ms, {rest}: {ratio}");
            }
            assert_eq!(tail.quantile_s(0.5), 0.0);
        }
        assert_eq!(Tail::default().slowest_tenth_s(), 0.0);
        assert!(Tail::of(|_| 1.0).quantile_s(0.99) > 0.7);
    }

    #[test]
    fn a_mean_forgets_a_neighbour_that_has_gone() {
        let [gone, new] = [1, 2].map(|n| GuestId([n; 16]));
        let mut mean = Stalls { tail: stalled(30.0, 100.0), by: [(gone, 1.0)].into() };
        let now = Stalls { tail: stalled(3.0, 10.0), by: [(new, 0.8)].into() };
        (0..20).for_each(|_| mean.approach(&now, 0.3));
        assert!(mean.p99_s() < 4e-3 && mean.by.len() == 1, "{mean:?}");
        assert!(mean.cause().is_some_and(|(id, part)| id == new && (part - 0.8).abs() < 0.01));
    }
}
