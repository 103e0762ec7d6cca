//! A job that late 0.2.0 has started from its own image, and has checkpointed, outlives the upgrade of its hosts.

use super::{programs, today};
use rustix::process::Signal;
use trimtab_tests::outcome::can_run_with;
use trimtab_tests::released::{self, LATE_0_2};
use trimtab_tests::scenario::vcluster::survive::{self, JOB, Job, until};
use trimtab_tests::testbed::proc;
use trimtab_tests::trimtab::install;
use trimtab_tests::{Site, live};
use trimtab_vc::record::{Record, Stage};

fn upgrade(site: &mut Site, host: usize) {
    install(site.host(host), &today()).unwrap();
    site.daemons[host].restart().unwrap();
    site.services[host].start_again().unwrap();
    site.meet().unwrap();
}

/// Upgrades the hosts in this order. After each, the job loses a node and goes back to the release's checkpoint.
fn play(order: [usize; 2]) {
    let Some(release) = programs(LATE_0_2) else { return };
    let hosts = survive::site().programs(Some(&release)).images(&released::images(&release).unwrap());
    let mut site = live!(can_run_with("mpicc.openmpi"), hosts);
    let mut job = Job::start_exact(&site, &["-n", "2"]).unwrap();
    site.vc(0, &["checkpoint", JOB]).unwrap();
    job.goes_on(&site).unwrap();
    let is_done = |it: &Record| it.stage == Stage::Ready && !it.checkpoints.is_wanted;
    let taken = until(&site, "the end of its checkpoints", is_done).unwrap().checkpoints.whole;

    for (host, restarts) in order.into_iter().zip(1..) {
        upgrade(&mut site, host);
        job.goes_on(&site).unwrap();
        let node = site.hosts().iter().flat_map(|host| host.processes("qemu-system-x86")).last().unwrap();
        proc::signal(node, Signal::KILL).unwrap();
        let is_back = |it: &Record| it.stage == Stage::Ready && it.checkpoints.restarts == restarts;
        assert_eq!(until(&site, "the restart", is_back).unwrap().checkpoints.whole, taken);
        job.goes_on(&site).unwrap();
    }
    job.check_steps().unwrap();
    // One job is followed to its end by the release's client, and the other by today's.
    if order[0] == 0 {
        job = job.reattach(&site, 0).unwrap();
        job.goes_on(&site).unwrap();
    }
    site.vc(0, &["checkpoint", JOB]).unwrap();
    job.finish(&site).unwrap();
    site.down().unwrap();
}

#[test]
fn heavy_a_job_restarts_from_an_old_checkpoint_if_its_coordinator_is_upgraded_first() {
    play([0, 1]);
}

#[test]
fn heavy_a_job_restarts_from_an_old_checkpoint_if_its_coordinator_is_upgraded_last() {
    play([1, 0]);
}
