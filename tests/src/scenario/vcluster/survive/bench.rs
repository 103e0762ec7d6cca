//! Times moving and parking, 30 times each.

use super::{JOB, Job, SOON, Site, failed};
use crate::scenario::Result;
use crate::scenario::bench::{Bound, Sheet};
use crate::scenario::progress::Progress;
use crate::scenario::vcluster::{Nodes, Pair};
use crate::testbed::wait_for;
use crate::vcluster::images;
use crate::{Host, Options, Testbed};
use std::time::{Duration, Instant};

const ROUNDS: usize = 30;
const WRONG: &str =
    "an MPI job that verifies itself, after 30 moves of a node, and after 30 times parked: wrong results";
const STEP: &str = "the same: longest step while its nodes move";
const PARK: &str = "the same: from `park` to free memory, worst";
const BACK: &str = "the same: from `unpark` to the next step, worst";
const SPREAD: &str = "16 stub nodes on 4 hosts: spread of the moments at which they are stopped, worst of 5";

pub(in crate::scenario::vcluster) fn rows(sheet: Sheet) -> Sheet {
    let sheet = sheet
        .with(WRONG, Bound::AtMost(0.0), "1")
        .with(STEP, Bound::AtMost(2.0), "s")
        .figure("vc.move", STEP);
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
    progress.step("an MPI job on two hosts");
    let site = Site::start(Testbed::new(Site::options())?)?;
    let (job, mut moves) = (site.run()?, 0);
    while moves < ROUNDS {
        progress.step(format!("{moves} moves so far"));
        moves += evacuate(&site, busier(&site))?;
    }
    let moved = site.finish(job);
    sheet.fill(STEP, moved.as_ref().ok().copied());
    let (job, mut times) = (site.run()?, [Vec::new(), Vec::new()]);
    for round in 0..ROUNDS {
        progress.step(format!("parked {round} times so far"));
        // At another point of a step each time.
        std::thread::sleep(Duration::from_millis(37 * round as u64 % 300));
        times.iter_mut().zip(park_and_unpark(&site, &job)?).for_each(|(all, seconds)| all.push(seconds));
    }
    for (row, mut all) in [PARK, BACK].into_iter().zip(times) {
        all.sort_by(f64::total_cmp);
        progress.say(&format!("  {row}: median {:.2} s", all[ROUNDS / 2]));
        sheet.fill(row, Some(all[ROUNDS - 1]));
    }
    let parked = site.finish(job);
    sheet.fill(WRONG, Some(f64::from(moved.is_err()) + f64::from(parked.is_err())));
    moved.and(parked)?;
    site.down()
}

/// Stubs cannot be saved, so each attempt to park them stops them and lets them go on.
fn spread() -> Result<f64> {
    let testbed = Testbed::new(Options::plain(4))?;
    let config = format!("[park]\ndir = '{}/parked'", testbed.work().display());
    let hosts = Pair::start_on(testbed.hosts(), &images()?, Nodes::Stubs, &config)?;
    hosts.vc(&["up", JOB, "-n", "16", "--mem", "96M"])?;
    let mut worst: f64 = 0.0;
    for round in 0..5 {
        drop(hosts.vc(&["park", JOB]));
        let of = |host: &Host| {
            let log = std::fs::read_to_string(host.dir().join("log/nodes.out")).unwrap_or_default();
            let times = log.lines().filter_map(|line| line.strip_prefix("suspended ")?.parse::<f64>().ok());
            times.skip(4 * round).collect::<Vec<_>>()
        };
        let mut times: Vec<f64> = testbed.hosts().iter().flat_map(of).collect();
        times.sort_by(f64::total_cmp);
        if times.len() != 16 {
            return failed(format!("{} of 16 nodes were stopped", times.len()));
        }
        worst = worst.max(times[15] - times[0]);
    }
    drop(hosts);
    Ok(testbed.down().map(|()| worst)?)
}

/// The host with most of the nodes.
pub(super) fn busier(site: &Site) -> usize {
    usize::from(site.guests()[1] > site.guests()[0])
}

/// Empties a host and opens it again. Returns the number of nodes that have moved.
pub(super) fn evacuate(site: &Site, host: usize) -> Result<usize> {
    let before = site.guests()[host];
    site.ctl(host, &["evacuate", "--wait"]).or_else(|why| failed(format!("{why}\n{}", site.logs())))?;
    let name = site.testbed.host(host).name();
    site.until("the end of the moves", |record| record.nodes.iter().all(|node| node.host != name))?;
    site.ctl(host, &["uncordon"])?;
    Ok(before)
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
