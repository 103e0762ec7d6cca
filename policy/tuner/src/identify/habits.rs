//! Learns what is normal for each kind of load, by nearest-centroid clustering.
//!
//! A backup always waits for its disk and a database rarely does, so no single threshold fits both. A guest's activity
//! is normalised per CPU second, which contention hardly affects. Each cluster, called a habit, tracks how much time
//! such a load usually loses to each cause.

use super::Finding;
use crate::rates::GuestRates;
use serde::{Deserialize, Serialize};
use trimtab_base::units::MonoNs;

/// The feature vector of a window, scaled so that a distance of 1.0 is significant.
pub type Shape = [f64; 5];
/// The fraction of its time that a guest loses to each of `CAUSES`.
pub type Losses = [f64; 5];

const CAUSES: [&str; 5] = [
    "waits for CPUs",
    "is kept from running by its quota",
    "waits for each disk request",
    "reads its programs from the disk",
    "reads from its swap",
];

/// A window further than this from every habit starts a new one. Tuned on 184 windows of 9 loads.
const MAX_DISTANCE: f64 = 0.6;
/// A habit averages over at most this many windows, so that it can drift. It reports no anomalies before `MIN_WINDOWS`.
const MAX_WINDOWS: f64 = 600.0;
const MIN_WINDOWS: f64 = 24.0;
/// A loss is anomalous at this many standard deviations above its mean.
const SIGMAS: f64 = 4.0;
const MIN_DEVIATION: f64 = 0.05;
/// The maximum number of habits. The least observed one is evicted first.
const HABITS_MAX: usize = 64;
/// The disk latency, major faults per second and swap-in rate that each map to a loss of 0.5.
const SLOW_REQUEST_S: f64 = 0.02;
const FAULTS: f64 = 100.0;
const SWAPPED_KIB: f64 = 1_000.0;

/// One window of one guest.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Window {
    /// The guest's activity.
    pub shape: Shape,
    /// The time that it lost, by cause.
    pub losses: Losses,
}

impl Window {
    /// The window of an active guest; `None` if too little is known. `faults` and `swapped_kib` are per second.
    pub fn of(finding: &Finding, rates: &GuestRates, faults: f64, swapped_kib: f64) -> Option<Self> {
        let f = &finding.features;
        if !finding.role.is_active() || f.run <= 0.0 {
            return None;
        }
        let vcpus = f.roles.iter().filter(|role| !role.role.is_service());
        let (count, wanted) = vcpus.fold((0.0, 0.0), |(n, sum), role| (n + 1.0, sum + role.wanted()));
        let requests = f.ops_per_s.unwrap_or(0.0);
        let bytes = f.disk_bps.unwrap_or(0.0);
        let reads = rates.disk.map_or(0.0, |disk| {
            disk.read_bytes_per_s / (disk.read_bytes_per_s + disk.write_bytes_per_s).max(1.0)
        });
        let io = (requests / f.run).min(1e6);
        let shape = [
            2.0 * wanted / f64::max(count, 1.0),
            (1.0 + io).log2() / 3.0,
            if requests >= 1.0 { (1.0 + bytes / 1024.0 / requests).log2() / 3.0 } else { 0.0 },
            if requests >= 1.0 { 1.5 * reads } else { 0.0 },
            2.0 * f.service().0 / f.run,
        ];
        let half = |value: f64, half: f64| value / (value + half);
        let latency = f.in_flight.map_or(0.0, |flying| flying / requests.max(1.0));
        let losses = [
            1.0 - finding.cpu_speed().unwrap_or(1.0),
            half(f.throttled, f.run),
            half(latency, SLOW_REQUEST_S),
            half(faults, FAULTS),
            half(swapped_kib, SWAPPED_KIB),
        ];
        Some(Self { shape, losses })
    }
}

/// A kind of load.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Habit {
    centre: Shape,
    windows: f64,
    /// Mean and mean square of each loss.
    usual: [(f64, f64); 5],
}

/// A loss far above what is usual for such a load.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Anomaly {
    cause: usize,
    /// The loss as a multiple of the usual one.
    pub factor: f64,
}

impl std::fmt::Display for Anomaly {
    /// Worded to follow the guest's name.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let cause = CAUSES.get(self.cause).copied().unwrap_or_default();
        write!(f, "{cause} {:.1} times as much as such a load usually does", self.factor)
    }
}

/// The habit that a guest currently matches. It changes only after two consecutive windows agree.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct CurrentHabit {
    /// The habit's index.
    pub habit: Option<usize>,
    next: Option<usize>,
    /// When the guest last switched habits.
    pub changed: Option<MonoNs>,
}

impl CurrentHabit {
    /// Records the habit of the latest window; `None` means that the guest is idle.
    pub fn update(&mut self, habit: Option<usize>, now: MonoNs) {
        if habit.is_none() || self.habit.is_none() {
            *self = Self { habit, ..Self::default() };
        } else if habit != self.habit && habit == self.next {
            *self = Self { habit, next: None, changed: Some(now) };
        } else {
            self.next = habit;
        }
    }
}

/// All habits learned on this host.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Habits(Vec<Habit>);

fn distance(a: &Shape, b: &Shape) -> f64 {
    a.iter().zip(b).map(|(a, b)| (a - b).powi(2)).sum::<f64>().sqrt()
}

impl Habits {
    /// The number of habits.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether no habit has been learned yet.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The index of the closest habit, if any is close enough.
    pub fn nearest(&self, shape: &Shape) -> Option<usize> {
        let all = self.0.iter().enumerate().map(|(n, habit)| (n, distance(&habit.centre, shape)));
        all.filter(|(_, far)| *far <= MAX_DISTANCE).min_by(|a, b| a.1.total_cmp(&b.1)).map(|(n, _)| n)
    }

    /// Returns the window's anomaly, or learns from the window if it has none.
    pub fn update(&mut self, window: &Window) -> Option<Anomaly> {
        let at = self.nearest(&window.shape).unwrap_or_else(|| self.add(window.shape));
        let habit = self.0.get_mut(at)?;
        let anomaly = habit.anomaly(&window.losses);
        if anomaly.is_none() {
            habit.learn(window);
        }
        anomaly
    }

    /// The index of the habit that a window of this shape would evict. The new habit takes it over, and all others keep theirs.
    pub(crate) fn evicted_by(&self, shape: &Shape) -> Option<usize> {
        if self.0.len() < HABITS_MAX || self.nearest(shape).is_some() {
            return None;
        }
        self.0.iter().enumerate().min_by(|a, b| a.1.windows.total_cmp(&b.1.windows)).map(|(n, _)| n)
    }

    fn add(&mut self, centre: Shape) -> usize {
        let habit = Habit { centre, windows: 0.0, usual: [(0.0, 0.0); 5] };
        if let Some(at) = self.evicted_by(&centre) {
            self.0[at] = habit;
            return at;
        }
        self.0.push(habit);
        self.0.len() - 1
    }
}

impl Habit {
    fn learn(&mut self, window: &Window) {
        self.windows = (self.windows + 1.0).min(MAX_WINDOWS);
        let part = 1.0 / self.windows;
        for (centre, value) in self.centre.iter_mut().zip(window.shape) {
            *centre += (value - *centre) * part;
        }
        for ((mean, square), loss) in self.usual.iter_mut().zip(window.losses) {
            *mean += (loss - *mean) * part;
            *square += (loss * loss - *square) * part;
        }
    }

    fn anomaly(&self, losses: &Losses) -> Option<Anomaly> {
        if self.windows < MIN_WINDOWS {
            return None;
        }
        let off = |((cause, loss), (mean, square)): ((usize, &f64), &(f64, f64))| {
            let deviation = (square - mean * mean).max(0.0).sqrt().max(MIN_DEVIATION);
            let factor = loss / mean.max(0.01);
            ((loss - mean) / deviation, Anomaly { cause, factor })
        };
        let all = losses.iter().enumerate().zip(&self.usual).map(off);
        all.filter(|(off, _)| *off > SIGMAS).max_by(|a, b| a.0.total_cmp(&b.0)).map(|(_, anomaly)| anomaly)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn window(kind: f64, wait: f64) -> Window {
        Window { shape: [kind, 0.0, 0.0, 0.0, 0.0], losses: [wait, 0.0, 0.0, 0.0, 0.0] }
    }

    #[test]
    fn what_is_much_for_one_is_usual_for_the_other() {
        let mut habits = Habits::default();
        for _ in 0..30 {
            assert_eq!((habits.update(&window(0.0, 0.05)), habits.update(&window(2.0, 0.5))), (None, None));
        }
        assert_eq!(habits.len(), 2);
        let anomaly = habits.update(&window(0.1, 0.5)).unwrap();
        assert_eq!(anomaly.to_string(), "waits for CPUs 10.0 times as much as such a load usually does");
        assert_eq!(habits.update(&window(2.1, 0.5)), None);
        // A lasting anomaly does not become normal.
        assert!((0..600).all(|_| habits.update(&window(0.0, 0.5)).is_some()));
        let text = serde_json::to_string(&habits).unwrap();
        assert_eq!(serde_json::from_str::<Habits>(&text).unwrap(), habits);
    }

    #[test]
    fn an_eviction_leaves_the_other_habits_their_indices() {
        let mut habits = Habits::default();
        let kinds = Vec::from_iter((0..HABITS_MAX).map(|n| window(2.0 * n as f64, 0.0)));
        for kind in kinds.iter().chain(&kinds[..3]).chain(&kinds[4..]) {
            habits.update(kind);
        }
        let new = window(-2.0, 0.0);
        assert_eq!((habits.evicted_by(&new.shape), habits.evicted_by(&kinds[3].shape)), (Some(3), None));
        habits.update(&new);
        assert_eq!(habits.nearest(&new.shape), Some(3));
        for (n, kind) in kinds.iter().enumerate() {
            assert_eq!(habits.nearest(&kind.shape), (n != 3).then_some(n));
        }
    }

    proptest! {
        #[test]
        fn any_windows_are_borne(windows in proptest::collection::vec((0.0..40.0f64, 0.0..1.0f64), 0..300)) {
            let mut habits = Habits::default();
            for (kind, wait) in windows {
                let anomaly = habits.update(&window(kind, wait));
                prop_assert!(anomaly.is_none_or(|anomaly| anomaly.factor > 1.0 && anomaly.factor.is_finite()));
            }
            prop_assert!(habits.len() <= HABITS_MAX);
        }
    }
}
