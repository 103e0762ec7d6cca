//! Send and receive buffers with a verifiable pattern.

use crate::error::Result;
use crate::memory::{Array, Pages, Plain};

/// [`pattern`] repeats after this many bytes.
pub(super) const PERIOD: usize = 128;

/// The byte that `rank` sends at offset `at`. It has seven bits so that the sum of two cannot overflow, which MPI
/// libraries handle differently (Open MPI 4.1 with AVX saturates).
pub(super) fn pattern(rank: usize, at: usize) -> u8 {
    (rank.wrapping_mul(31).wrapping_add(at.wrapping_mul(7)).wrapping_add(1) & 0x7f) as u8
}

/// The buffers of one rank.
pub(super) struct Buffers<T: Plain> {
    pub(super) out: Array<T>,
    pub(super) into: Array<T>,
}

impl<T: Plain + From<u8> + PartialEq> Buffers<T> {
    /// Allocates `out` elements to send and `into` to receive.
    pub(super) fn new(out: usize, into: usize) -> Result<Self> {
        Ok(Self { out: Array::zeroed(out, Pages::Default)?, into: Array::zeroed(into, Pages::Default)? })
    }

    /// Writes this rank's pattern to both buffers, so that stale data cannot pass as received.
    pub(super) fn mark(&mut self, rank: usize, out: usize, into: usize) {
        self.mark_with(|at| pattern(rank, at), out, into);
    }

    /// Like [`Self::mark`], with a custom pattern.
    pub(super) fn mark_with(&mut self, mark: impl Fn(usize) -> u8, out: usize, into: usize) {
        for (at, value) in self.out[..out].iter_mut().enumerate() {
            *value = mark(at).into();
        }
        for (at, value) in self.into[..into].iter_mut().enumerate() {
            *value = mark(at).into();
        }
    }

    /// Counts mismatches among the first `len` received elements. `expected` returns `None` for "don't care".
    pub(super) fn wrong(&self, len: usize, expected: impl Fn(usize) -> Option<T>) -> u64 {
        let wrong = |(at, value): &(usize, &T)| expected(*at).is_some_and(|right| right != **value);
        self.into[..len].iter().enumerate().filter(wrong).count() as u64
    }
}

#[cfg(test)]
mod tests {
    use super::{Buffers, pattern};

    #[test]
    fn own_marks_are_wrong_for_every_other_rank() {
        let mut buffers = Buffers::<u8>::new(16, 16).expect("memory");
        buffers.mark(3, 16, 16);
        assert_eq!(buffers.wrong(16, |at| Some(pattern(3, at))), 0);
        for other in [0, 1, 2, 4] {
            assert_eq!(buffers.wrong(16, |at| Some(pattern(other, at))), 16);
        }
        assert_eq!(buffers.wrong(16, |_| None), 0);
    }
}
