//! Replay protection with a sliding window.

/// How far out of order a frame may arrive. A sender counts its frames to all hosts, so while one waits 20 s on a full link, a host that
/// polls 64 others each second uses up most of this.
const WINDOW: u64 = 2048;

/// The frames seen from one sender.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Replay {
    boot: u32,
    /// Highest count of that boot.
    last: u64,
    /// Bit `count % WINDOW` is set if that frame of the window has been seen.
    seen: [u64; WINDOW as usize / 64],
}

/// The word and the bit of a frame.
fn place(count: u64) -> (usize, u64) {
    ((count % WINDOW / 64) as usize, 1 << (count % 64))
}

impl Replay {
    /// Marks a frame as seen, and returns whether it was new.
    pub(super) fn is_new(&mut self, boot: u32, count: u64) -> bool {
        if boot > self.boot || boot == self.boot && count.saturating_sub(self.last) >= WINDOW {
            *self = Self { boot, last: count, ..Self::default() };
        }
        if boot < self.boot || self.last.saturating_sub(count) >= WINDOW {
            return false;
        }
        while self.last < count {
            self.last += 1;
            let (word, bit) = place(self.last);
            self.seen[word] &= !bit;
        }
        let (word, bit) = place(count);
        let is_new = self.seen[word] & bit == 0;
        self.seen[word] |= bit;
        is_new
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
        assert!(seen.is_new(3, 1500) && seen.is_new(3, 13) && !seen.is_new(3, 12));
        assert!(seen.is_new(3, 2120) && seen.is_new(3, 2060) && !seen.is_new(3, 72), "out of the window");
        assert!(seen.is_new(3, 73));
        assert!(seen.is_new(4, 1) && !seen.is_new(3, 2121), "the daemon was started again");
    }

    proptest! {
        #[test]
        fn no_frame_is_taken_twice(frames in proptest::collection::vec((0..3u32, 0..300u64), 0..400)) {
            let mut seen = Replay::default();
            let mut taken = std::collections::BTreeSet::new();
            for (boot, count) in frames {
                if seen.is_new(boot, count * 16) {
                    prop_assert!(taken.insert((boot, count)));
                }
            }
        }
    }
}
