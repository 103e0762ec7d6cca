//! Times moving and parking, and how evenly the nodes of a cluster are stopped.

use crate::sheet::{Bound, Sheet};
use trimtab_tests::scenario::progress::Progress;
use trimtab_tests::scenario::vcluster::survive::JOB;
use trimtab_tests::scenario::vcluster::survive::rounds::play;
use trimtab_tests::scenario::{Result, ScenarioError};
use trimtab_tests::{Host, Nodes, Site};

const STEP: &str =
    "an MPI job that verifies itself, moved and parked 30 times: longest step while its nodes move";
const PARK: &str = "the same: from `park` to free memory, worst";
const BACK: &str = "the same: from `unpark` to the next step, worst";
const SPREAD: &str = "16 stub nodes on 4 hosts: spread of the moments at which they are stopped, worst of 5";

pub(crate) fn sheet() -> Sheet {
    let sheet = Sheet::default().with(STEP, Bound::AtMost(2.0), "s").figure("vc.move", STEP);
    sheet
        .with(PARK, Bound::AtMost(3.0), "s")
        .figure("vc.park", PARK)
        .with(BACK, Bound::AtMost(5.0), "s")
        .figure("vc.unpark", BACK)
        .with(SPREAD, Bound::AtMost(0.5), "s")
}

pub(crate) fn measure(progress: &Progress, sheet: &mut Sheet) -> Result<()> {
    progress.step("16 stub nodes on 4 hosts");
    sheet.fill(SPREAD, Some(spread()?));
    [STEP, PARK, BACK].iter().zip(play(progress)?).for_each(|(row, seconds)| sheet.fill(row, Some(seconds)));
    Ok(())
}

/// Stubs cannot be saved, so each attempt to park them stops them and lets them go on.
fn spread() -> Result<f64> {
    let site = Site::of(4).vcd(Nodes::Stubs, "[park]\ndir = '$WORK/parked'").start()?;
    site.vc(0, &["up", JOB, "-n", "16", "--mem", "96M"])?;
    let mut worst: f64 = 0.0;
    for round in 0..5 {
        drop(site.vc(0, &["park", JOB]));
        let of = |host: &Host| {
            let log = std::fs::read_to_string(host.dir().join("log/nodes.out")).unwrap_or_default();
            let times = log.lines().filter_map(|line| line.strip_prefix("suspended ")?.parse::<f64>().ok());
            times.skip(4 * round).collect::<Vec<_>>()
        };
        let mut times: Vec<f64> = site.hosts().iter().flat_map(of).collect();
        times.sort_by(f64::total_cmp);
        if times.len() != 16 {
            return Err(ScenarioError::Failed(format!("{} of 16 nodes were stopped", times.len())));
        }
        worst = worst.max(times[15] - times[0]);
    }
    Ok(site.down().map(|()| worst)?)
}
