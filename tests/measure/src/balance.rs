//! The cluster benchmark's `balance` part: what the guests of an overloaded host gain from a move, and how soon.

use crate::sheet::{Bound, Sheet};
use trimtab_tests::scenario::Result;
use trimtab_tests::scenario::balance::{self, MEASURED};
use trimtab_tests::scenario::progress::Progress;

const GAIN: &str = "4 busy guests on one of 2 hosts with a CPU each: guests' CPU after / before";
const SETTLED: &str = "the same: from the first load to the last move";

pub(crate) fn sheet() -> Sheet {
    let sheet = Sheet::default().with(GAIN, Bound::AtLeast(1.8), "x").figure("balance.gain", GAIN);
    sheet.with(SETTLED, Bound::AtMost(180.0), "s")
}

pub(crate) fn measure(progress: &Progress, sheet: &mut Sheet) -> Result<()> {
    let balance = balance::measure(progress, MEASURED)?;
    sheet.fill(GAIN, balance.after / balance.before);
    sheet.fill(SETTLED, balance.settled_s);
    Ok(())
}
