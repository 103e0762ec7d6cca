//! The cluster benchmark's `disks` part: how many guests move where that is safe.

use crate::sheet::{Bound, Sheet, finish};
use std::path::Path;
use std::time::Duration;
use trimtab_tests::scenario::Result;
use trimtab_tests::scenario::disks::random::{AT_ONCE, play};
use trimtab_tests::scenario::progress::Progress;

const MOVED: &str = "100 random pairs of hosts, where a safe move exists: moved";

/// Runs the `disks` part of the cluster benchmark. Returns whether its bound is met.
pub(crate) fn bench(first_seed: u64, json: Option<&Path>) -> Result<bool> {
    let progress = Progress::new(Duration::from_secs(900));
    let mut sheet = Sheet::default().with(MOVED, Bound::AtLeast(90.0), "%").figure("move.safe-moved", MOVED);
    let first = first_seed / AT_ONCE;
    progress.step(format!("100 pairs, from number {}", first * AT_ONCE));
    let tally = play(first..first + 100 / AT_ONCE);
    if let Ok(tally) = &tally {
        tally.lines.iter().for_each(|line| progress.say(&format!("  {line}")));
        sheet.fill(MOVED, Some(100.0 * f64::from(tally.moved) / f64::from(tally.movable)));
    }
    finish(&progress, &sheet, tally.err().as_ref(), json)
}
