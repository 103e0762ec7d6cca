//! Whether a guest's busy vCPUs spin while they wait for each other (docs/internals/TUNER.md).
//!
//! A vCPU that does not depend on the others runs the same code whether they have a CPU or not. One that waits for them is found in its
//! waiting loop more often while they have none. The sensor counts that, and this module draws the conclusion.
//!
//! Ranks that compute for many time slices between two messages look independent, and lose little by running apart. The samples cannot
//! show a wait for a rank in another guest.

use serde::{Deserialize, Serialize};
use trimtab_base::units::MonoNs;

/// vCPUs spin if this much more of their samples fall into waiting code while they run apart. Measured: xz up to 0.04, LAMMPS from 0.12.
/// That was in plain processes and emulated guests. Two threads that only compete for memory bandwidth had at most 0.03. Threads that
/// yield after 3,000 spins, as KVM has vCPUs do on AMD, had 0.27 with 0.3 ms of work between barriers, and 0.03 with 1 ms.
const EXCESS: f64 = 0.08;
/// A verdict has to rule out the values this far on the other side of `EXCESS`, by so many standard errors.
const MARGIN: f64 = 0.04;
const ERRORS: f64 = 3.0;
/// vCPUs that are measured to lose this much while apart may well lose everything.
const TIGHT: f64 = 0.8;
/// The weight of evidence that a verdict needs, and the most that is remembered, in samples.
const WEIGHT_MIN: f64 = 200.0;
const WEIGHT_MAX: f64 = 2_000.0;
/// How long a probe lasts at most, and once the program has a firm verdict.
const PROBE_MS: u64 = 12_000;
const CONFIRM_MS: u64 = 4_000;
/// However long a tick is, a probe lasts for more than two: the sensor begins to sample in the first, and has samples in the second.
const PROBE_TICKS: u64 = 3;
/// The pause between two probes is this part of the time for which the guest has run its program, so a stage is noticed within that part
/// of the one before. It is at most the first of these times, or the second if the vCPUs have slept meanwhile.
const PAUSE_PART: u64 = 8;
const PAUSE_MS: u64 = 300_000;
const PAUSE_SLEPT_MS: u64 = 30_000;
/// The programs of one guest that are told apart and remembered.
pub const PROGRAMS: usize = 4;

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
    /// A number for the program that the guest runs: 0 for the first, and the same again when its code returns.
    #[serde(default)]
    pub program: u32,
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

/// What the samples have shown of a program that the guest does not run now.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
struct Earlier {
    program: u32,
    verdict: Coupling,
    /// The weight, and the mean shares together and apart.
    evidence: (f64, f64, f64),
}

/// What the samples of one guest have shown, and when it is probed.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Spin {
    /// The latest verdict on the present program.
    pub verdict: Coupling,
    /// That program, and since when it is known to run.
    pub(crate) program: u32,
    since: Option<MonoNs>,
    /// The programs before it, the latest first.
    earlier: Vec<Earlier>,
    /// Whether the sensor has ever answered for this guest, which takes perf events.
    pub is_sampled: bool,
    /// The weight of the evidence, and the mean shares of waiting code.
    weight: f64,
    together: f64,
    apart: f64,
    /// The samples of the tick before, which stand in if a tick has hardly any of one kind.
    previous: SpinSample,
    /// When the last probe began.
    pub(crate) probed: Option<MonoNs>,
    /// The length of a tick at that time.
    tick_ms: u64,
    has_slept: bool,
}

impl Spin {
    /// Adds a tick, and returns whether the guest has gone over to another program.
    pub(crate) fn add(&mut self, sample: Option<SpinSample>, now: MonoNs) -> bool {
        let next = sample.map(|sample| sample.program).filter(|next| *next != self.program);
        if let Some(next) = next {
            self.turn_to(next, now);
        }
        self.weigh(sample);
        next.is_some()
    }

    fn turn_to(&mut self, program: u32, now: MonoNs) {
        let known = self.earlier.extract_if(.., |it| it.program == program).next().unwrap_or_default();
        let evidence = (self.weight, self.together, self.apart);
        self.earlier.insert(0, Earlier { program: self.program, verdict: self.verdict, evidence });
        self.earlier.truncate(PROGRAMS - 1);
        (self.program, self.verdict, (self.weight, self.together, self.apart)) =
            (program, known.verdict, known.evidence);
        (self.since, self.probed, self.previous) = (Some(now), Some(now), SpinSample::default());
    }

    /// The sensor keeps learning which code waits, so only shares of the same or of neighbouring ticks are compared (Mantel and
    /// Haenszel's weights).
    fn weigh(&mut self, sample: Option<SpinSample>) {
        let previous = std::mem::replace(&mut self.previous, sample.unwrap_or_default());
        let Some(sample) = sample else { return };
        self.is_sampled = true;
        let fuller = |now: Hits, before: Hits| if now.samples < before.samples / 10 { before } else { now };
        let (together, apart) =
            (fuller(sample.together, previous.together), fuller(sample.apart, previous.apart));
        let (one, other) = (f64::from(together.samples), f64::from(apart.samples));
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

    /// Whether any of the guest's recent programs spins.
    pub(crate) fn has_spun(&self) -> bool {
        let mut verdicts = self.earlier.iter().map(|it| it.verdict).chain([self.verdict]);
        verdicts.any(|verdict| matches!(verdict, Coupling::Spinning(_)))
    }

    pub(crate) fn is_probe_due(&self, now: MonoNs) -> bool {
        let part_ms =
            self.since.filter(|_| self.is_sampled).map_or(PAUSE_MS, |at| now.ms_since(at) / PAUSE_PART);
        let pause_ms = part_ms.min(if self.has_slept { PAUSE_SLEPT_MS } else { PAUSE_MS });
        self.probed.is_none_or(|at| now.ms_since(at) >= self.probe_ms() + pause_ms)
    }

    pub(crate) fn begin_probe(&mut self, now: MonoNs, tick_ms: u64) {
        (self.probed, self.tick_ms, self.has_slept) = (Some(now), tick_ms, false);
        self.since.get_or_insert(now);
    }

    /// Whether the first probe of this program is under way, which may give a verdict without any change.
    pub(crate) fn may_yet_tell(&self, now: MonoNs) -> bool {
        self.is_probed(now) && self.probed == self.since
    }

    /// Whether a probe is under way.
    pub(crate) fn is_probed(&self, now: MonoNs) -> bool {
        self.probed.is_some_and(|at| now.ms_since(at) < self.probe_ms())
    }

    /// A probe only has to name the program, once there are enough samples of that.
    fn probe_ms(&self) -> u64 {
        let is_open = self.is_sampled && self.weight < 4.0 * WEIGHT_MIN;
        (PROBE_TICKS * self.tick_ms).max(if is_open { PROBE_MS } else { CONFIRM_MS })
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
            spin.add(Some(SpinSample { together, apart, program: 0 }), MonoNs(0));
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
    fn a_probe_is_long_enough_for_a_sample_at_any_length_of_a_tick() {
        for tick_ms in [250, 1_000, 2_000, 30_000] {
            let mut spin = Spin::default();
            spin.begin_probe(MonoNs(0), tick_ms);
            assert!(spin.is_probed(MonoNs(0).after_ms(2 * tick_ms + 50)), "{tick_ms}");
        }
    }

    #[test]
    fn a_program_that_returns_has_its_verdict_at_once() {
        let mut spin = Spin::default();
        let mut run = |program, waiting, ticks| {
            let [together, apart] = [180, waiting].map(|waiting| Hits { samples: 900, waiting });
            let sample = SpinSample { together, apart, program };
            let samples = std::iter::once(SpinSample { program, ..SpinSample::default() });
            samples.chain(vec![sample; ticks]).for_each(|it| _ = spin.add(Some(it), MonoNs(0)));
            (spin.verdict.loss_apart() > 0.0, spin.verdict == Coupling::Independent, spin.has_spun())
        };
        assert_eq!(run(0, 600, 3), (true, false, true));
        assert_eq!(run(1, 180, 0), (false, false, true));
        assert_eq!(run(1, 180, 3), (false, true, true));
        assert_eq!(run(0, 600, 0), (true, false, true));
        assert_eq!(run(1, 180, 0), (false, true, true));
        let later: Vec<bool> = (2..5).map(|program| run(program, 180, 3).2).collect();
        assert_eq!(later, [true, true, false]);
    }
}
