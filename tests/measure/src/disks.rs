//! The cluster benchmark's `disks` part: how many guests move where that is safe.

use crate::sheet::{Bound, Sheet};
use trimtab_tests::scenario::Result;
use trimtab_tests::scenario::disks::random::{AT_ONCE, play};
use trimtab_tests::scenario::progress::Progress;

const MOVED: &str = "100 random pairs of hosts, where a safe move exists: moved";

pub(crate) fn sheet() -> Sheet {
    Sheet::default().with(MOVED, Bound::AtLeast(90.0), "%").figure("move.safe-moved", MOVED)
}

pub(crate) fn measure(progress: &Progress, first_seed: u64, sheet: &mut Sheet) -> Result<()> {
    let first = first_seed / AT_ONCE;
    progress.step(format!("100 pairs, from number {}", first * AT_ONCE));
    let tally = play(first..first + 100 / AT_ONCE)?;
    tally.lines.iter().for_each(|line| progress.say(&format!("  {line}")));
    sheet.fill(MOVED, 100.0 * f64::from(tally.moved) / f64::from(tally.movable));
    Ok(())
}
