//! Why a guest is to move, and what a move has to gain.

/// The smallest reduction in CPU wait that justifies a move, in cores.
pub(super) const MIN_GAIN_CORES: f64 = 0.10;
/// A move must recoup its cost within this time.
pub(super) const PAYBACK_S: f64 = 600.0;

/// Why a target is needed, which determines how strictly hosts are checked.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Purpose {
    /// An evacuation: only memory and constraints count.
    Must,
    /// A new guest: an overloaded host is better than none.
    Start,
    /// An optional move: the target must not end up short of CPU.
    Room,
    /// A move off an overloaded host, whose CPU wait drops by this many cores.
    Relief(f64),
}

impl Purpose {
    pub(super) fn is_must(self) -> bool {
        self == Self::Must
    }
}
