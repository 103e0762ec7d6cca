//! Times moving and parking, 30 times each.

use super::{JOB, Job, SOON, busier, evacuate, failed};
use crate::scenario::Result;
use crate::scenario::bench::{Bound, Sheet};
use crate::scenario::progress::Progress;
use crate::testbed::wait_for;
use crate::{Host, Nodes, Site};
use std::time::{Duration, Instant};

const ROUNDS: usize = 30;
const STEP: &str =
    "an MPI job that verifies itself, moved and parked 30 times: longest step while its nodes move";
const PARK: &str = "the same: from `park` to free memory, worst";
const BACK: &str = "the same: from `unpark` to the next step, worst";
const SPREAD: &str = "16 stub nodes on 4 hosts: spread of the moments at which they are stopped, worst of 5";

pub(in crate::scenario::vcluster) fn rows(sheet: Sheet) -> Sheet {
    let sheet = sheet.with(STEP, Bound::AtMost(2.0), "s").figure("vc.move", STEP);
    sheet
        .with(PARK, Bound::AtMost(3.0), "s")
        .figure("vc.park", PARK)
        .with(BACK, Bound::AtMost(5.0), "s")
        .figure("vc.unpark", BACK)
        .with(SPREAD, Bound::AtMost(0.5), "s")
}

pub(in crate::scenario::vcluster) fn measure(progress: &Progress, sheet: &mut Sheet) -> Result<()> {
    progress.step("16 stub nodes on 4 hosts");
    sheet.fill(SPREAD, Some(spread()?));
    [STEP, PARK, BACK].iter().zip(play(progress)?).for_each(|(row, seconds)| sheet.fill(row, Some(seconds)));
    Ok(())
}

/// Moves one job and parks another, 30 times each. Returns the worst seconds of a step while nodes move, of parking, and of unparking.
///
/// # Errors
/// Also if a job's result is wrong.
pub fn play(progress: &Progress) -> Result<[f64; 3]> {
    progress.step("an MPI job on two hosts");
    let site = super::site().start()?;
    let (job, mut moves) = (Job::start(&site)?, 0);
    while moves < ROUNDS {
        progress.step(format!("{moves} moves so far"));
        moves += evacuate(&site, busier(&site))?;
    }
    let step_s = job.finish(&site)?;
    let (job, mut park_s, mut back_s) = (Job::start(&site)?, 0.0, 0.0);
    for round in 0..ROUNDS {
        progress.step(format!("parked {round} times so far"));
        // At another point of a step each time.
        std::thread::sleep(Duration::from_millis(37 * round as u64 % 300));
        let [park, back] = park_and_unpark(&site, &job)?;
        (park_s, back_s) = (park.max(park_s), back.max(back_s));
    }
    job.finish(&site)?;
    site.down()?;
    Ok([step_s, park_s, back_s])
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
            return failed(format!("{} of 16 nodes were stopped", times.len()));
        }
        worst = worst.max(times[15] - times[0]);
    }
    Ok(site.down().map(|()| worst)?)
}

/// The seconds until no guest is left, and those from `unpark` to the next step.
fn park_and_unpark(site: &Site, job: &Job) -> Result<[f64; 2]> {
    let begin = Instant::now();
    site.vc(0, &["park", JOB])?;
    let park_s = begin.elapsed().as_secs_f64();
    if site.guests() != [0, 0] {
        return failed("a parked cluster has guests");
    }
    let begin = Instant::now();
    site.vc(0, &["unpark", JOB])?;
    // The first lines may be from before it was parked.
    let known = job.steps().len() + 5;
    let next =
        wait_for("a step", SOON, || job.steps().get(known).map(|(at, ..)| *at).ok_or_else(|| site.logs()))?;
    Ok([park_s, next.duration_since(begin).as_secs_f64()])
}
