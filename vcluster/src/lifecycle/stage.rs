//! The one place where a cluster changes its stage.

use crate::record::{Record, Stage};

impl Stage {
    fn may_follow(self, before: Self) -> bool {
        use Stage::*;
        before == self
            || match self {
                Placing => false,
                Image => before == Placing,
                Boot => before == Image,
                // From `Parking` only if no host has heard of that.
                Ready => matches!(before, Boot | Parking | Unparking | Checkpointing | Restarting),
                Parking => matches!(before, Ready | Unparking),
                // From `Ending` if its job is kept.
                Parked => matches!(before, Parking | Ending),
                Unparking => matches!(before, Parking | Parked),
                Checkpointing => before == Ready,
                Restarting => (Ready..Ending).contains(&before),
                // A mirror shows whatever its coordinator has said last, and ends from there.
                Ending | Gone => true,
            }
    }
}

impl Record {
    /// Changes the stage. A step that [`Stage::may_follow`] does not allow fails every test and simulation that takes it.
    pub(super) fn enter(&mut self, stage: Stage) {
        debug_assert!(stage.may_follow(self.stage), "{} goes from {:?} to {stage:?}", self.name, self.stage);
        self.stage = stage;
    }
}
