//! Whether a guest's busy vCPUs spin while they wait for each other (docs/internals/algorithms/spinning.md).
//!
//! A vCPU that does not depend on the others runs the same code whether they have a CPU or not. One that waits for them is found in its
//! waiting loop more often while they have none. The sensor counts that, and this module draws the conclusion.

use serde::{Deserialize, Serialize};
use trimtab_base::units::MonoNs;

/// vCPUs spin if this much more of their samples fall into waiting code while they run apart. Measured: xz up to 0.04, LAMMPS from 0.12.
const EXCESS: f64 = 0.08;
/// A verdict has to rule out the values this far on the other side of `EXCESS`, by so many standard errors.
const MARGIN: f64 = 0.04;
const ERRORS: f64 = 3.0;
/// vCPUs that are measured to lose this much while apart may well lose everything.
const TIGHT: f64 = 0.8;
/// The weight of evidence that a verdict needs, and the most that is remembered, in samples.
const WEIGHT_MIN: f64 = 200.0;
const WEIGHT_MAX: f64 = 2_000.0;
/// With this much more of its samples in code that was never seen while all vCPUs ran, a guest runs another program.
const OTHER_PROGRAM: f64 = 0.3;
/// How long a probe lasts at most, and once it has confirmed a verdict.
const PROBE_MS: u64 = 12_000;
const CONFIRM_MS: u64 = 4_000;
/// The pause between two probes, and that for a guest whose vCPUs have slept meanwhile.
const PAUSE_MS: u64 = 300_000;
const PAUSE_MIN_MS: u64 = 30_000;

/// Samples of the vCPUs' instruction pointers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hits {
    /// All of them.
    pub samples: u32,
    /// Those in code that earlier samples have found more often while the vCPUs ran apart.
    pub waiting: u32,
}

impl Hits {
    fn share(self) -> f64 {
        f64::from(self.waiting.min(self.samples)) / f64::from(self.samples.max(1))
    }
}

/// The samples of one tick. It holds no address.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SpinSample {
    /// While all busy vCPUs had a CPU.
    pub together: Hits,
    /// While one of them had none.
    pub apart: Hits,
}

/// How a guest's busy vCPUs depend on each other.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Coupling {
    /// They may or may not spin.
    #[default]
    Unknown,
    /// Their CPU time is work.
    Independent,
    /// They spin. If that was measured, this is the part of the CPU time that is lost while one of them has no CPU.
    Spinning(Option<f64>),
}

impl Coupling {
    /// Whether the vCPUs are measured to do next to nothing while they run apart.
    pub(crate) fn is_tight(self) -> bool {
        matches!(self, Self::Spinning(Some(loss)) if loss >= TIGHT)
    }

    /// The part of the CPU time that is known to be lost while the vCPUs run apart. The admin's mark stands for all of it.
    pub fn loss_apart(self) -> f64 {
        if let Self::Spinning(loss) = self { loss.unwrap_or(1.0) } else { 0.0 }
    }
}

/// What the samples of one guest have shown, and when it is probed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Spin {
    /// The latest verdict.
    pub verdict: Coupling,
    /// Whether the sensor has ever answered for this guest, which takes perf events.
    pub is_sampled: bool,
    /// The weight of the evidence, and the mean shares of waiting code.
    weight: f64,
    together: f64,
    apart: f64,
    /// The samples of the tick before, which stand in if a tick has hardly any of one kind.
    previous: SpinSample,
    /// When the last probe began.
    probed: Option<MonoNs>,
    has_slept: bool,
    /// How often a verdict was lost to another program. Each may cost a trial, so the probes get rarer.
    doubts: u32,
}

impl Spin {
    /// Adds a tick. The sensor keeps learning which code waits, so only shares of the same or of neighbouring ticks are compared (Mantel
    /// and Haenszel's weights).
    pub(crate) fn add(&mut self, sample: Option<SpinSample>) {
        let previous = std::mem::replace(&mut self.previous, sample.unwrap_or_default());
        let Some(sample) = sample else { return };
        self.is_sampled = true;
        let fuller = |now: Hits, before: Hits| if now.samples < before.samples / 10 { before } else { now };
        let (together, apart) =
            (fuller(sample.together, previous.together), fuller(sample.apart, previous.apart));
        let (one, other) = (f64::from(together.samples), f64::from(apart.samples));
        if self.verdict == Coupling::Independent
            && other >= WEIGHT_MIN
            && apart.share() > self.apart + OTHER_PROGRAM
        {
            (self.verdict, self.weight, self.doubts) =
                (Coupling::Unknown, 0.0, self.doubts.saturating_add(1));
        }
        if one * other <= 0.0 {
            return;
        }
        let weight = one * other / (one + other);
        let trust = weight / (self.weight + weight);
        self.together += trust * (together.share() - self.together);
        self.apart += trust * (apart.share() - self.apart);
        self.weight = (self.weight + weight).min(WEIGHT_MAX);
        self.verdict = self.judge().unwrap_or(self.verdict);
    }

    fn judge(&self) -> Option<Coupling> {
        let (excess, share) = (self.apart - self.together, f64::midpoint(self.apart, self.together));
        let doubt = ERRORS * (share * (1.0 - share) / self.weight).sqrt();
        let verdict = if excess >= EXCESS {
            Coupling::Spinning(Some(excess / (1.0 - self.together)))
        } else {
            Coupling::Independent
        };
        (self.weight >= WEIGHT_MIN && doubt < (excess - EXCESS).abs() + MARGIN).then_some(verdict)
    }

    /// Notes that the vCPUs are not busy, so that another program may follow.
    pub(crate) fn sleeps(&mut self) {
        self.has_slept = true;
    }

    pub(crate) fn is_probe_due(&self, now: MonoNs) -> bool {
        self.probed.is_none_or(|at| {
            now.ms_since(at) >= if self.has_slept { PAUSE_MIN_MS << self.doubts.min(3) } else { PAUSE_MS }
        })
    }

    /// Begins a probe, whose samples will outweigh the earlier ones.
    pub(crate) fn begin_probe(&mut self, now: MonoNs) {
        (self.probed, self.has_slept, self.weight) = (Some(now), false, self.weight.min(WEIGHT_MIN / 2.0));
    }

    /// Whether a probe is under way. Without perf events it ends early, too.
    pub(crate) fn is_probed(&self, now: MonoNs) -> bool {
        let is_settled = !self.is_sampled || self.weight >= 4.0 * WEIGHT_MIN;
        self.probed.is_some_and(|at| now.ms_since(at) < if is_settled { CONFIRM_MS } else { PROBE_MS })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The verdict after these ticks of (samples, waiting) together and apart.
    fn after(ticks: &[[(u32, u32); 2]]) -> Coupling {
        let mut spin = Spin::default();
        for tick in ticks {
            let [together, apart] = tick.map(|(samples, waiting)| Hits { samples, waiting });
            spin.add(Some(SpinSample { together, apart }));
        }
        spin.verdict
    }

    #[test]
    fn the_loss_is_the_work_that_is_missing_while_apart() {
        let loss = after(&[[(200, 40), (600, 360)]; 3]).loss_apart();
        assert!((loss - 0.5).abs() < 1e-9, "{loss}");
        assert_eq!(after(&[[(200, 40), (600, 130)]; 3]), Coupling::Independent);
    }

    #[test]
    fn vcpus_that_were_never_seen_together_or_apart_are_not_called_independent() {
        assert_eq!(after(&[[(0, 0), (9000, 0)]; 50]), Coupling::Unknown);
        assert_eq!(after(&[[(9000, 0), (2, 0)]; 50]), Coupling::Unknown);
    }

    #[test]
    fn shares_that_change_in_both_kinds_of_sample_are_no_spinning() {
        assert_eq!(
            after(&[[(900, 90), (100, 10)], [(100, 35), (900, 315)]].repeat(5)),
            Coupling::Independent
        );
    }

    #[test]
    fn a_tick_of_turns_is_compared_with_the_next_without() {
        assert_eq!(after(&[[(900, 180), (0, 0)], [(0, 0), (900, 180)]]), Coupling::Independent);
    }

    #[test]
    fn another_program_ends_the_verdict() {
        assert_eq!(
            after(&[[(900, 180), (900, 180)], [(0, 0), (900, 180)], [(0, 0), (900, 800)]]),
            Coupling::Unknown
        );
    }
}
