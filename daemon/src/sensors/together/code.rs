//! Learns which code a vCPU runs while it waits for another (docs/internals/TUNER.md).
//!
//! An address is reduced to the number of a bin as soon as it is read. Only counts leave this module.

use trimtab_tuner::spin::SpinSample;

/// The number of bins is 2 to this power.
const BIN_BITS: u32 = 11;
pub(super) const BINS: usize = 1 << BIN_BITS;
/// Code waits if its share of the samples is this many times as large while the vCPUs run apart.
const WAITING_TIMES: f32 = 1.3;
/// The samples of each kind that have to be learned first, and the number at which all are halved, so that old samples fade.
const SAMPLES_MIN: u16 = 60;
const SAMPLES_MAX: u16 = 4_000;

/// A few instructions, and whatever others have the same hash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Bin(usize);

impl Bin {
    /// The bin of 64 bytes of a guest's code. What qemu's emulator translates that into is about eight times as long.
    pub(super) fn of(address: u64, is_translated: bool) -> Self {
        let line = address >> if is_translated { 9 } else { 6 };
        Self((line.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> (u64::BITS - BIN_BITS)) as usize)
    }

    /// Its number, below [`BINS`].
    pub(super) fn number(self) -> usize {
        self.0
    }
}

struct Histogram {
    bins: Vec<u16>,
    samples: u16,
}

impl Default for Histogram {
    fn default() -> Self {
        Self { bins: vec![0; BINS], samples: 0 }
    }
}

impl Histogram {
    fn share(&self, bin: Bin) -> f32 {
        f32::from(self.bins[bin.0]) / f32::from(self.samples)
    }

    fn add(&mut self, bin: Bin) {
        self.bins[bin.0] += 1;
        self.samples += 1;
        if self.samples >= SAMPLES_MAX {
            self.bins.iter_mut().for_each(|count| *count /= 2);
            self.samples = self.bins.iter().sum();
        }
    }
}

/// Where one vCPU has been found. Each has its own, since every rank has its code at other addresses.
#[derive(Default)]
pub(super) struct Code {
    together: Histogram,
    apart: Histogram,
}

impl Code {
    /// Counts a tick's samples, each with whether all vCPUs ran, and then learns them. In that order chance cannot pass for waiting.
    pub(super) fn count(&mut self, samples: &[(Bin, bool)], sum: &mut SpinSample) {
        let has_learned = self.together.samples.min(self.apart.samples) >= SAMPLES_MIN;
        for &(bin, is_together) in samples.iter().filter(|_| has_learned) {
            let hits = if is_together { &mut sum.together } else { &mut sum.apart };
            hits.samples += 1;
            hits.waiting += u32::from(self.apart.share(bin) > WAITING_TIMES * self.together.share(bin));
        }
        for &(bin, is_together) in samples {
            (if is_together { &mut self.together } else { &mut self.apart }).add(bin);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How much more of the samples wait while apart, in a program of 300 lines that spins for this percentage of that time.
    fn excess(spins_pct: u64) -> f64 {
        let (mut code, mut sum, mut seed) = (Code::default(), SpinSample::default(), 1u64);
        let mut below = |end: u64| {
            seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            (seed >> 33) % end
        };
        for _ in 0..40 {
            let sample = |_| {
                let is_together = below(5) == 0;
                let line = if !is_together && below(100) < spins_pct { 9_000 } else { below(300) };
                (Bin::of(64 * line, false), is_together)
            };
            code.count(&(0..500).map(sample).collect::<Vec<_>>(), &mut sum);
        }
        let [together, apart] =
            [sum.together, sum.apart].map(|it| f64::from(it.waiting) / f64::from(it.samples));
        (apart - together) / (1.0 - together)
    }

    #[test]
    fn the_part_that_spins_is_found_and_chance_is_not() {
        for pct in [0, 30, 90] {
            assert!((excess(pct) - pct as f64 / 100.0).abs() < 0.04, "{pct} %: {}", excess(pct));
        }
    }
}
