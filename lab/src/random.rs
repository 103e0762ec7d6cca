//! Reproducible random numbers. Ranges and shuffles are not rand's, which may give other results for a seed in its next release.

use rand_xoshiro::SplitMix64;
use rand_xoshiro::rand_core::{Rng as _, SeedableRng as _};

/// SplitMix64, which is good enough to shuffle and to simulate.
pub(crate) struct Random(SplitMix64);

impl Random {
    pub(crate) fn new(seed: u64) -> Self {
        Self(SplitMix64::seed_from_u64(seed))
    }

    /// From 0 to below `end`.
    pub(crate) fn below(&mut self, end: usize) -> usize {
        (self.0.next_u64() % end.max(1) as u64) as usize
    }

    /// Normally distributed, mean 0 and standard deviation 1: the sum of twelve uniform numbers, minus 6.
    pub(crate) fn normal(&mut self) -> f64 {
        (0..12).map(|_| (self.0.next_u64() >> 11) as f64 / (1u64 << 53) as f64).sum::<f64>() - 6.0
    }

    pub(crate) fn shuffle<T>(&mut self, items: &mut [T]) {
        for end in (1..items.len()).rev() {
            items.swap(end, self.below(end + 1));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Random;

    #[test]
    fn a_seed_always_gives_the_same_numbers() {
        let (mut random, mut items) = (Random::new(1), [0, 1, 2, 3, 4, 5, 6, 7]);
        assert_eq!((random.below(1000), random.normal()), (465, 1.312_724_422_813_659));
        random.shuffle(&mut items);
        assert_eq!(items, [6, 4, 7, 1, 0, 5, 3, 2]);
    }
}
