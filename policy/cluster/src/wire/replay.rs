//! Replay protection with a sliding window.

/// How far out of order a frame may arrive.
const WINDOW: u64 = u128::BITS as u64;

/// The frames seen from one sender.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Replay {
    boot: u32,
    /// Highest count of that boot.
    last: u64,
    /// Bit n is set if frame `last - n` has been seen.
    seen: u128,
}

impl Replay {
    /// Marks a frame as seen, and returns whether it was new.
    pub(super) fn is_new(&mut self, boot: u32, count: u64) -> bool {
        if boot > self.boot {
            *self = Self { boot, last: count, seen: 1 };
            return true;
        }
        if boot < self.boot {
            return false;
        }
        if count > self.last {
            let shift = count - self.last;
            self.seen = if shift < WINDOW { self.seen << shift } else { 0 } | 1;
            self.last = count;
            return true;
        }
        let age = self.last - count;
        let bit = if age < WINDOW { 1 << age } else { return false };
        let new = self.seen & bit == 0;
        self.seen |= bit;
        new
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn late_frames_are_taken_once_and_old_ones_never() {
        let mut seen = Replay::default();
        assert!(seen.is_new(3, 10) && !seen.is_new(3, 10));
        assert!(seen.is_new(3, 12) && seen.is_new(3, 11) && !seen.is_new(3, 11) && !seen.is_new(3, 10));
        assert!(seen.is_new(3, 200) && !seen.is_new(3, 72), "out of the window");
        assert!(seen.is_new(3, 73));
        assert!(seen.is_new(4, 1) && !seen.is_new(3, 201), "the daemon was started again");
    }

    proptest! {
        #[test]
        fn no_frame_is_taken_twice(frames in proptest::collection::vec((0..3u32, 0..300u64), 0..400)) {
            let mut seen = Replay::default();
            let mut taken = std::collections::BTreeSet::new();
            for (boot, count) in frames {
                if seen.is_new(boot, count) {
                    prop_assert!(taken.insert((boot, count)));
                }
            }
        }
    }
}
