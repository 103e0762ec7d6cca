//! Times how soon Slurm's jobs start on virtual nodes, also after a fault.

use crate::sheet::{Bound, Sheet};
use trimtab_tests::scenario::Result;
use trimtab_tests::scenario::progress::Progress;
use trimtab_tests::scenario::vcluster::slurm::Slurm;

const SRUN: &str = "`srun -N2` on nodes that did not exist, containers in the place of guests: output there";
const SBATCH: &str = "the same by `sbatch`, output in a shared directory";
const KILLED: &str = "a job runs again after one of its nodes was killed";
const FULL: &str = "a job runs again after a host had no room";

pub(crate) fn sheet() -> Sheet {
    Sheet::default()
        .with(SRUN, Bound::AtMost(3.0), "s")
        .with(SBATCH, Bound::Reported, "s")
        .with(KILLED, Bound::AtMost(45.0), "s")
        .with(FULL, Bound::AtMost(40.0), "s")
}

pub(crate) fn measure(progress: &Progress, sheet: &mut Sheet) -> Result<()> {
    progress.step("two hosts with Slurm, whose nodes are containers");
    let slurm = Slurm::with_containers()?;
    [SRUN, SBATCH].iter().zip(slurm.first_jobs()?).for_each(|(row, seconds)| sheet.fill(row, Some(seconds)));
    progress.step("a node is killed");
    sheet.fill(KILLED, Some(slurm.loses_a_node()?));
    progress.step("a host has no room");
    sheet.fill(FULL, Some(slurm.finds_no_room()?));
    slurm.down()
}
