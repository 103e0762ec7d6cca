//! The chance that a request waits for longer than some time, for one thread, for a stage of threads, and for two stages in a row.

use std::sync::LazyLock;

/// The times at which chances are kept, in seconds: steps of √2 from 16 µs to 1 s. They include those of the tuner's `Tail`.
const STEPS: usize = 33;
static TIMES_S: LazyLock<[f64; STEPS]> =
    LazyLock::new(|| std::array::from_fn(|step| 15.625e-6 * (step as f64 / 2.0).exp2()));

/// A thread's waits in the observed time.
#[derive(Debug)]
pub(super) struct Waits {
    /// For each time, the seconds in which more than that was left of a stall.
    left_s: [f64; STEPS],
    /// The number of wake-ups, and for each time of those that waited for longer.
    wakeups: (f64, [f64; STEPS]),
    pub(super) asleep_s: f64,
}

impl Waits {
    pub(super) fn new() -> Self {
        Self { left_s: [0.0; STEPS], wakeups: (0.0, [0.0; STEPS]), asleep_s: 0.0 }
    }

    pub(super) fn add(&mut self, stall_s: f64, is_wakeup: bool) {
        let wakeup = f64::from(u8::from(is_wakeup));
        self.wakeups.0 += wakeup;
        for (step, time_s) in TIMES_S.iter().enumerate().take_while(|(_, time_s)| **time_s < stall_s) {
            self.left_s[step] += stall_s - time_s;
            self.wakeups.1[step] += wakeup;
        }
    }
}

/// The chances of one stage.
#[derive(Debug)]
pub(super) struct Stage([f64; STEPS]);

impl Stage {
    pub(super) fn new() -> Self {
        Self([0.0; STEPS])
    }

    /// Adds a thread that gets this `part` of the requests. One that finds it stalled waits for the rest of the stall, and one that finds
    /// it asleep fares as its wake-ups did.
    pub(super) fn add(&mut self, waits: &Waits, part: f64, observed_s: f64) {
        let per_wakeup = waits.asleep_s / observed_s / waits.wakeups.0.max(1.0);
        for (step, time_s) in TIMES_S.iter().enumerate().take_while(|(_, time_s)| **time_s < observed_s) {
            // Whether a request in the last `time_s` has waited for longer cannot be seen.
            let stalled = waits.left_s[step] / (observed_s - time_s);
            self.0[step] += part * (stalled + per_wakeup * waits.wakeups.1[step]).min(1.0);
        }
    }

    fn beyond(&self, time_s: f64) -> f64 {
        match TIMES_S.partition_point(|it| *it <= time_s) {
            _ if time_s < 0.0 => 1.0,
            0 => self.0[0],
            STEPS => 0.0,
            next => {
                let way = (time_s - TIMES_S[next - 1]) / (TIMES_S[next] - TIMES_S[next - 1]);
                self.0[next - 1] + way * (self.0[next] - self.0[next - 1])
            }
        }
    }

    /// The chance that the waits in this stage and the `next` add up to more than `time_s`, if they are independent.
    pub(super) fn beyond_with(&self, next: &Self, time_s: f64) -> f64 {
        let after_wait = |step: usize| {
            let wait_s = f64::midpoint(TIMES_S[step - 1], TIMES_S[step]);
            (self.0[step - 1] - self.0[step]) * next.beyond(time_s - wait_s)
        };
        (1.0 - self.0[0]) * next.beyond(time_s) + (1..STEPS).map(after_wait).sum::<f64>() + self.0[STEPS - 1]
    }
}
