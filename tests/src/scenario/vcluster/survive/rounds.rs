//! Times moving and parking, 30 times each.

use super::{JOB, Job, SOON, busier, evacuate, failed};
use crate::Site;
use crate::scenario::Result;
use crate::scenario::progress::Progress;
use crate::testbed::wait_for;
use std::time::{Duration, Instant};

const ROUNDS: usize = 30;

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
