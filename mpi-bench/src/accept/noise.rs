//! The verdict on `noise-allreduce`.

use trimtab_stats::text::short;

use super::TOLERANCE;
use crate::document::Document;
use crate::straggler::{self, HARMLESS, KERNEL};
use crate::verdict::Finding;

/// The node that the others wait for. What counts as harmless grows with the tolerance.
pub(super) fn straggler(run: &Document, tolerance: f64) -> Option<Finding> {
    straggler::find(&run.results, HARMLESS * tolerance / TOLERANCE)
}

/// A note on what noise and the allreduce cost all ranks together.
pub(super) fn slowdown(run: &Document) -> Option<String> {
    let row = run.results.iter().find(|row| row.name == KERNEL && row.metric == "slowdown")?;
    let (work_us, slowdown) = (row.params.get("work_us")?.as_f64()?, short(row.value?));
    Some(format!(
        "{work_us} us of work and an allreduce of all ranks take {slowdown} times as long as the work alone"
    ))
}
