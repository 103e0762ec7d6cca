//! Times the placement of 200 nodes that are asked for at once.

use crate::sheet::{Bound, Sheet};
use trimtab_tests::scenario::Result;
use trimtab_tests::scenario::progress::Progress;
use trimtab_tests::scenario::vcluster::crowd::play;

const PLANNING: &str = "200 nodes in 20 clusters at once: all have their place after";

pub(crate) fn sheet() -> Sheet {
    Sheet::default().with(PLANNING, Bound::AtMost(5.0), "s")
}

pub(crate) fn measure(progress: &Progress, sheet: &mut Sheet) -> Result<()> {
    progress.step("20 clusters of 10 nodes");
    sheet.fill(PLANNING, Some(play()?));
    Ok(())
}
