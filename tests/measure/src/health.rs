//! The cluster benchmark's `health` parts: how soon a failing host is emptied, and what watching the hardware costs.

use crate::sheet::{Bound, Sheet, finish};
use std::path::Path;
use std::time::Duration;
use trimtab_tests::scenario::Result;
use trimtab_tests::scenario::machines::health::{cost_percent, play};
use trimtab_tests::scenario::progress::Progress;

/// Runs the scenario as a benchmark. Returns whether all bounds are met.
pub(crate) fn bench(json: Option<&Path>) -> Result<bool> {
    let rows = ["weak signs of every kind: cordoned for the last", "strong signs: 3 guests moved"];
    let progress = Progress::new(Duration::from_secs(60));
    let (mut sheet, seconds) = (Sheet::default(), play());
    for (at, row) in rows.into_iter().enumerate() {
        sheet = sheet.with(row, Bound::AtMost(30.0), "s");
        sheet.fill(row, seconds.as_ref().ok().map(|seconds| seconds[at]));
    }
    let sheet = sheet.figure("health.emptied", rows[1]);
    finish(&progress, &sheet, seconds.err().as_ref(), json)
}

/// Measures two idle hosts side by side, of which one watches its hardware. Returns whether the bound is met.
pub(crate) fn cost(json: Option<&Path>) -> Result<bool> {
    const ROW: &str = "24 DIMMs, 32 PCIe devices: CPU more than without health";
    /// Includes one scan for new devices.
    const WATCH: Duration = Duration::from_secs(300);
    let progress = Progress::new(WATCH);
    let mut sheet = Sheet::default().with(ROW, Bound::AtMost(0.02), "% core");
    sheet.fill(ROW, cost_percent(WATCH)?);
    finish(&progress, &sheet, None, json)
}
