//! A set of cells, one bit for each. A host has as many cells as CPUs if each vCPU has a pin of its own.

use std::ops::{BitAnd, BitOr, Sub};

const WORDS: usize = 4;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Mask([u128; WORDS]);

impl Mask {
    pub(super) fn one(cell: usize) -> Self {
        let mut set = Self::default();
        set.0[cell / 128] = 1 << (cell % 128);
        set
    }

    pub(super) fn contains(self, cell: usize) -> bool {
        self.0[cell / 128] >> (cell % 128) & 1 == 1
    }

    pub(super) fn is_empty(self) -> bool {
        let [a, b, c, d] = self.0;
        a | b | c | d == 0
    }

    pub(super) fn len(self) -> usize {
        self.0.iter().map(|word| word.count_ones() as usize).sum()
    }

    fn with(self, other: Self, join: impl Fn(u128, u128) -> u128) -> Self {
        let (a, b) = (self.0, other.0);
        Self([join(a[0], b[0]), join(a[1], b[1]), join(a[2], b[2]), join(a[3], b[3])])
    }
}

/// The positions of a set's cells.
pub(super) fn members(mut set: Mask) -> impl Iterator<Item = usize> {
    let mut word = 0;
    std::iter::from_fn(move || {
        while *set.0.get(word)? == 0 {
            word += 1;
        }
        let first = set.0[word].trailing_zeros() as usize;
        set.0[word] &= set.0[word] - 1;
        Some(128 * word + first)
    })
}

impl BitAnd for Mask {
    type Output = Self;

    fn bitand(self, other: Self) -> Self {
        self.with(other, |a, b| a & b)
    }
}

impl BitOr for Mask {
    type Output = Self;

    fn bitor(self, other: Self) -> Self {
        self.with(other, |a, b| a | b)
    }
}

impl Sub for Mask {
    type Output = Self;

    fn sub(self, other: Self) -> Self {
        self.with(other, |a, b| a & !b)
    }
}
