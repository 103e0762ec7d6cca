//! The cluster benchmark's `health` parts: how soon a failing host is emptied, and what watching the hardware costs.

use crate::sheet::{Bound, Sheet};
use std::time::Duration;
use trimtab_tests::scenario::Result;
use trimtab_tests::scenario::machines::health::{cost_percent, play};
use trimtab_tests::scenario::progress::Progress;

const WEAK: &str = "weak signs of every kind: cordoned for the last";
const STRONG: &str = "strong signs: 3 guests moved";
const COST: &str = "24 DIMMs, 32 PCIe devices: CPU more than without health";
/// Includes one scan for new devices.
const WATCH: Duration = Duration::from_secs(300);

pub(crate) fn sheet() -> Sheet {
    let sheet = Sheet::default().with(WEAK, Bound::AtMost(30.0), "s");
    sheet.with(STRONG, Bound::AtMost(30.0), "s").figure("health.emptied", STRONG)
}

pub(crate) fn measure(_: &Progress, sheet: &mut Sheet) -> Result<()> {
    [WEAK, STRONG].iter().zip(play()?).for_each(|(row, seconds)| sheet.fill(row, seconds));
    Ok(())
}

pub(crate) fn cost_sheet() -> Sheet {
    Sheet::default().with(COST, Bound::AtMost(0.02), "% core")
}

/// Measures two idle hosts side by side, of which one watches its hardware.
pub(crate) fn cost(_: &Progress, sheet: &mut Sheet) -> Result<()> {
    cost_percent(WATCH).map(|percent| sheet.fill(COST, percent))
}
