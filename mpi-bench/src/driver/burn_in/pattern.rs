//! Memory with known contents. No two words are equal, so a fault in addressing shows, and every other round inverts each bit.

use crate::crew::Crew;
use crate::error::Result;
use crate::memory::{Array, Pages};
use crate::rng::Rng;

/// Odd, so that its multiples differ: 2^64 divided by the golden ratio.
const STRIDE: u64 = 0x9e37_79b9_7f4a_7c15;

pub(super) struct Pattern {
    words: Array<u64>,
    seed: u64,
}

impl Pattern {
    /// The pages stay untouched, so that each lies on the NUMA node of the thread that writes it.
    pub(super) fn new(bytes: u64, seed: u64) -> Result<Self> {
        Ok(Self { words: Array::untouched((bytes / 8).max(1) as usize, Pages::Huge)?, seed })
    }

    /// The word at each position in this round.
    fn contents(&self, round: u64) -> impl Fn(u64) -> u64 + use<> {
        let first = Rng::new(self.seed.wrapping_add(round / 2)).below(u64::MAX);
        move |at| at.wrapping_mul(STRIDE).wrapping_add(first) ^ (round % 2).wrapping_neg()
    }

    /// Has each thread do `job` with its words and the position of their first, and returns the first complaint.
    fn in_parts(
        &mut self,
        crew: &Crew,
        job: impl Fn(u64, &mut [u64]) -> Option<String> + Sync,
    ) -> Option<String> {
        let share = self.words.len().div_ceil(crew.threads());
        let parts = self.words.chunks_mut(share).zip((0..).step_by(share));
        let mut parts: Vec<_> = parts.map(|(words, from)| (from, words, None)).collect();
        crew.each(&mut parts, |(from, words, complaint)| *complaint = job(*from, words));
        parts.into_iter().find_map(|(_, _, complaint)| complaint)
    }

    pub(super) fn write(&mut self, crew: &Crew, round: u64) {
        let right = self.contents(round);
        self.in_parts(crew, |from, words| {
            words.iter_mut().zip(from..).for_each(|(word, at)| *word = right(at));
            None
        });
    }

    /// Describes the first word that has changed since it was written.
    pub(super) fn fault(&mut self, crew: &Crew, round: u64) -> Option<String> {
        let right = self.contents(round);
        self.in_parts(crew, |from, words| {
            let (word, at) = words.iter().copied().zip(from..).find(|&(word, at)| word != right(at))?;
            Some(format!(
                "memory has changed: byte {} holds {word:#018x} instead of {:#018x}",
                8 * at,
                right(at)
            ))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stuck_bit_shows_within_two_rounds_and_a_lost_write_at_once() {
        let (crew, mut pattern) = (Crew::new(3).unwrap(), Pattern::new(8000, 1).unwrap());
        for (at, bit) in [(0, 0), (334, 17), (999, 63)] {
            let faults = [0, 1].map(|round| {
                pattern.write(&crew, round);
                assert_eq!(pattern.fault(&crew, round), None);
                assert!([1, 2].iter().all(|later| pattern.fault(&crew, round + later).is_some()));
                pattern.words[at] |= 1 << bit;
                pattern.fault(&crew, round)
            });
            let place = format!("byte {} holds", 8 * at);
            assert_eq!(faults.iter().flatten().filter(|text| text.contains(&place)).count(), 1, "{faults:?}");
        }
    }
}
