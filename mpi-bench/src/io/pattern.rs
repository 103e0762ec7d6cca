//! The verifiable data pattern. Every 8-byte word depends on the writer and the run, and one word per 4 KiB, the stamp,
//! also on the file offset.

use std::ops::Range;

use crate::rng::mix;

/// Bytes per stamp.
const PAGE: usize = 4096;
/// Bytes per cache line.
const LINE: usize = 64;

/// The stamp's position within the page at `at`, of length `len`. It moves by a cache line per page: at a fixed position
/// all stamps would share one L1 set, and stamping 1 MiB would take 0.7 us instead of 0.3 (copying it takes 100).
fn stamp_offset(at: usize, len: usize) -> usize {
    let offset = at / PAGE * LINE % PAGE;
    if offset + 8 <= len { offset } else { 0 }
}

/// One writer's bytes in one run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Pattern {
    base: u64,
    scrambled: bool,
}

impl Pattern {
    /// The bytes of `writer` (a rank) in the run called `signature`.
    #[must_use]
    pub fn new(signature: u64, writer: u64) -> Self {
        Self { base: mix(signature.wrapping_add(1)).wrapping_add(mix(!writer)), scrambled: false }
    }

    /// Switches to incompressible data.
    #[must_use]
    pub fn scrambled(self, scrambled: bool) -> Self {
        Self { scrambled, ..self }
    }

    fn stamp_at(self, file_offset: u64) -> u64 {
        self.base.rotate_left(32) ^ file_offset
    }

    /// Word `n` of a buffer, unless it is a stamp. The const parameter keeps the branch out of the loops.
    fn word<const SCRAMBLED: bool>(self, n: u64) -> u64 {
        let word = self.base.wrapping_add(n);
        if SCRAMBLED { mix(word) } else { word }
    }

    /// Fills a buffer for file offset `file_offset`. To reuse it at another offset, [`Pattern::stamp`] is enough.
    pub fn fill(self, buffer: &mut [u8], file_offset: u64) {
        for (i, word) in (0u64..).zip(buffer.chunks_mut(8)) {
            let content = if self.scrambled { self.word::<true>(i) } else { self.word::<false>(i) };
            word.copy_from_slice(&content.to_le_bytes()[..word.len()]);
        }
        self.stamp(buffer, file_offset);
    }

    /// Updates a filled buffer's stamps for file offset `file_offset`.
    #[inline]
    pub fn stamp(self, buffer: &mut [u8], file_offset: u64) {
        let len = buffer.len();
        for at in (0..len).step_by(PAGE) {
            let (range, stamp) = self.stamp_of(at, len, file_offset);
            // A whole stamp takes one store, where a slice would take a call.
            match buffer[range.start..].first_chunk_mut() {
                Some(word) => *word = stamp,
                None => buffer[range.clone()].copy_from_slice(&stamp[..range.len()]),
            }
        }
    }

    /// Position and value of the stamp for the page at `at`, in a buffer of `len` bytes.
    fn stamp_of(self, at: usize, len: usize, file_offset: u64) -> (Range<usize>, [u8; 8]) {
        let from = at + stamp_offset(at, PAGE.min(len - at));
        (from..(from + 8).min(len), self.stamp_at(file_offset + at as u64).to_le_bytes())
    }

    /// Checks only the first and last stamp, which is cheap enough for timed regions.
    #[must_use]
    #[inline]
    pub fn is_stamped(self, buffer: &[u8], file_offset: u64) -> bool {
        let last = buffer.len().saturating_sub(1) / PAGE * PAGE;
        [0, last].iter().all(|&at| {
            let (range, stamp) = self.stamp_of(at, buffer.len(), file_offset);
            match buffer[range.start..].first_chunk() {
                Some(word) => *word == stamp,
                None => buffer[range.clone()] == stamp[..range.len()],
            }
        })
    }

    /// Counts the words that differ from the pattern for file offset `file_offset`.
    #[must_use]
    pub fn wrong_words(self, buffer: &[u8], file_offset: u64) -> u64 {
        if self.scrambled {
            self.compare::<true>(buffer, file_offset)
        } else {
            self.compare::<false>(buffer, file_offset)
        }
    }

    fn compare<const SCRAMBLED: bool>(self, buffer: &[u8], file_offset: u64) -> u64 {
        let mut wrong = 0;
        for (at, piece) in (0..).step_by(PAGE).zip(buffer.chunks(PAGE)) {
            let (stamped, stamp) = self.stamp_of(at, buffer.len(), file_offset);
            let (words, rest) = piece.as_chunks::<8>();
            let expected = |i: u64| {
                if at + 8 * i as usize == stamped.start {
                    u64::from_le_bytes(stamp)
                } else {
                    self.word::<SCRAMBLED>(at as u64 / 8 + i)
                }
            };
            let mut n = 0;
            for word in words {
                let word = u64::from_le_bytes(*word);
                wrong += u64::from(word != expected(n));
                n += 1;
            }
            wrong += u64::from(*rest != expected(n).to_le_bytes()[..rest.len()]);
        }
        wrong
    }
}

/// Whether these bytes, from `file_offset` on, are nothing but zeros and transfers of some patterns, whatever their size.
pub(crate) fn is_disposable(bytes: &[u8], file_offset: u64) -> bool {
    let word = |at: usize| Some(u64::from_le_bytes(*bytes.get(at..)?.first_chunk()?));
    // The length of the transfer that begins at `from`. Its first word is a stamp, which gives the pattern away.
    let transfer = |from: usize| {
        let offset = file_offset + from as u64;
        let pattern = Pattern { base: (word(from)? ^ offset).rotate_right(32), scrambled: false };
        let fits = |at: &usize| {
            let n = *at as u64 / 8;
            let is_word = |at: usize, n| {
                [pattern.word::<false>(n), pattern.word::<true>(n)].map(Some).contains(&word(from + at))
            };
            let is_stamp = word(from + at) == Some(pattern.stamp_at(offset + (at / PAGE * PAGE) as u64));
            let begins_next = *at > 0 && is_word(at + 8, 1);
            is_word(*at, n) || is_stamp && !begins_next
        };
        let length = 8 * (0..).step_by(8).take_while(fits).count();
        // Any word is the stamp of some pattern, so it takes a second one.
        (length > 8).then_some(length)
    };
    let mut at = 0;
    while let Some(first) = word(at) {
        let Some(length) = (first == 0).then_some(8).or_else(|| transfer(at)) else { return false };
        at += length;
    }
    bytes[at..].iter().all(|byte| *byte == 0)
}

#[cfg(test)]
mod tests {
    use super::{Pattern, is_disposable};
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn what_is_filled_is_right_and_any_changed_byte_is_wrong(
            len in 1usize..20_000, file_offset in 0u64..1 << 50, writer in 0u64..1000, at in any::<prop::sample::Index>(),
            scrambled in any::<bool>(),
        ) {
            let pattern = Pattern::new(7, writer).scrambled(scrambled);
            let mut buffer = vec![0; len];
            pattern.fill(&mut buffer, 0);
            pattern.stamp(&mut buffer, file_offset);
            prop_assert!(pattern.is_stamped(&buffer, file_offset));
            prop_assert_eq!(pattern.wrong_words(&buffer, file_offset), 0);
            let at = at.index(len);
            buffer[at] ^= 0x10;
            prop_assert_eq!(pattern.wrong_words(&buffer, file_offset), 1);
        }

        #[test]
        fn transfers_and_holes_are_told_from_other_data(
            words in prop_oneof![2usize..2000, Just(512), Just(513), Just(40_000)], file_offset in 0u64..1 << 40, scrambled in any::<bool>(),
            at in any::<prop::sample::Index>(),
        ) {
            let mut file = vec![0; 5 * 8 * words];
            // The third transfer is a hole.
            for (n, transfer) in file.chunks_mut(8 * words).enumerate().filter(|(n, _)| *n != 2) {
                Pattern::new(7, n as u64 / 4).scrambled(scrambled).fill(transfer, file_offset + (n * 8 * words) as u64);
            }
            prop_assert!(is_disposable(&file, file_offset));
            let at = at.index(file.len());
            file[at] ^= 0x10;
            prop_assert!(!is_disposable(&file, file_offset));
        }

        #[test]
        fn another_place_writer_or_run_is_noticed(file_offset in 0u64..1 << 40, other in 0u64..1 << 40) {
            let mut buffer = vec![0; 512];
            Pattern::new(1, 2).fill(&mut buffer, file_offset);
            prop_assert_eq!(Pattern::new(1, 2).is_stamped(&buffer, other), file_offset == other);
            prop_assert!(!Pattern::new(1, 3).is_stamped(&buffer, file_offset));
            prop_assert!(!Pattern::new(2, 2).is_stamped(&buffer, file_offset));
        }
    }
}
