//! The cluster benchmark's `balance` part: what the guests of an overloaded host gain from a move, and how soon.

use crate::sheet::{Bound, Sheet, finish};
use std::path::Path;
use std::time::Duration;
use trimtab_tests::scenario::Result;
use trimtab_tests::scenario::balance::{MEASURED, measure};
use trimtab_tests::scenario::progress::Progress;

const GAIN: &str = "4 busy guests on one of 2 hosts with a CPU each: guests' CPU after / before";
const SETTLED: &str = "the same: from the first load to the last move";

/// Runs the benchmark. Returns whether all bounds are met.
pub(crate) fn bench(json: Option<&Path>) -> Result<bool> {
    let progress = Progress::new(Duration::from_secs(170));
    let mut sheet = Sheet::default().with(GAIN, Bound::AtLeast(1.8), "x").figure("balance.gain", GAIN).with(
        SETTLED,
        Bound::AtMost(180.0),
        "s",
    );
    let balance = measure(&progress, MEASURED);
    if let Ok(balance) = &balance {
        sheet.fill(GAIN, Some(balance.after / balance.before));
        sheet.fill(SETTLED, Some(balance.settled_s));
    }
    finish(&progress, &sheet, balance.err().as_ref(), json)
}
