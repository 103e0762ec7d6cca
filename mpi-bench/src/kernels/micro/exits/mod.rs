//! Kernels for the work that leaves a guest, or needs its host's page tables. Computing costs a guest next to nothing; these show what
//! it does pay, and what the host's settings change about that.

mod clock;
mod cpus;
mod first_touch;
mod timer;
mod tlb_miss;
mod unmap;
mod wake_up;
mod window;

use crate::entry::{Entry, entry};

/// These kernels, in the order of `list`.
pub(crate) fn entries() -> [Entry; 6] {
    [
        entry::<first_touch::FirstTouch>(),
        entry::<tlb_miss::TlbMiss>(),
        entry::<wake_up::WakeUp>(),
        entry::<unmap::Unmap>(),
        entry::<timer::Timer>(),
        entry::<clock::Clock>(),
    ]
}
