//! Times the start and the refusal of a cluster of 1,000 nodes.

use crate::sheet::{Bound, Sheet};
use trimtab_tests::scenario::Result;
use trimtab_tests::scenario::progress::Progress;
use trimtab_tests::scenario::vcluster::thousand::play;

const UP: &str = "1,000 stub nodes on 20 hosts: all up after";
const REFUSED: &str = "1,000 nodes that do not fit on 20 hosts: refused after";

pub(crate) fn sheet() -> Sheet {
    Sheet::default().with(UP, Bound::Reported, "s").with(REFUSED, Bound::AtMost(1.0), "s")
}

pub(crate) fn measure(progress: &Progress, sheet: &mut Sheet) -> Result<()> {
    progress.step("1,000 nodes on 20 hosts");
    [REFUSED, UP].iter().zip(play()?).for_each(|(row, seconds)| sheet.fill(row, Some(seconds)));
    Ok(())
}
