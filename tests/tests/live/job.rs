//! A job on two hosts, and guests on a full link.

use std::time::{Duration, Instant};
use trimtab_tests::outcome::{can_migrate, can_run, can_run_with};
use trimtab_tests::scenario::job::link::Link;
use trimtab_tests::scenario::job::{PATIENCE, Stage};
use trimtab_tests::testbed::{run, wait_for};
use trimtab_tests::trimtab::{self, Start};
use trimtab_tests::{Error, promise_eq};

const SOON: Duration = Duration::from_secs(60);
/// After any fault, all guests have their weights within this time.
const BACK: Duration = Duration::from_secs(5);

#[test]
fn heavy_a_job_takes_turns_on_two_hosts_and_all_go_back_after_each_fault() {
    if !can_run_with("mpicc.openmpi") || !can_migrate() {
        return;
    }
    let mut stage = Stage::start(false).unwrap();
    let clock = stage.site.host(1).clock().unwrap();
    let start = Start { env: clock.env(), mode: Some("enforce".to_owned()), ..Start::member("") };
    stage.site.daemons[1].restart_with(&start).unwrap();
    stage.burn(true).unwrap();
    stage.mode("enforce").unwrap();
    let kept = stage.until_kept().unwrap();
    let decisions = || Vec::from_iter(stage.site.daemons.iter().map(|it| it.decisions().unwrap()));
    let kept = kept.unwrap_or_else(|| panic!("no change is kept on both hosts: {:#?}", decisions()));
    assert!(kept.iter().all(|it| it.outcome.contains("all 2 hosts of job")), "{kept:?}");

    let goes_back = |stage: &Stage, fault: &str, strike: &dyn Fn()| {
        let in_turns = || if stage.turned_hosts() == 2 { Ok(()) } else { Err(stage.site.logs()) };
        wait_for("turns on both hosts", PATIENCE, in_turns).unwrap();
        strike();
        let struck = Instant::now();
        let is_back = || if stage.turned_hosts() == 0 { Ok(()) } else { Err(stage.site.logs()) };
        wait_for(fault, SOON, is_back).map_err(Error::broken).unwrap();
        println!("{fault}: all are back after {:.1} s", struck.elapsed().as_secs_f64());
        assert!(struck.elapsed() <= BACK, "{fault}: {:?}", struck.elapsed());
    };
    let hostb = stage.site.host(1).clone();
    goes_back(&stage, "a clock is a second ahead", &|| clock.shift(1).unwrap());
    clock.shift(0).unwrap();
    goes_back(&stage, "the link is cut", &|| hostb.cut().unwrap());
    hostb.mend().unwrap();
    goes_back(&stage, "a daemon is killed", &|| {
        for pid in hostb.processes("trimtabd") {
            trimtab_tests::testbed::proc::signal(pid, rustix::process::Signal::KILL).unwrap();
        }
        // The unit's ExecStopPost.
        run(trimtab::command(&hostb, &Start::member("")).unwrap().arg("--restore=temporary")).unwrap();
    });
    stage.site.daemons[1].restart().unwrap();
    goes_back(&stage, "a node moves", &|| {
        stage.site.ctl(1, &["evacuate"]).unwrap();
        let moves = || stage.site.daemons[1].moves().unwrap().iter().any(|it| it.guest.starts_with("job-"));
        wait_for("the move of a node", 3 * SOON, || moves().then_some(()).ok_or_else(|| stage.site.logs()))
            .unwrap();
    });
}

#[test]
fn heavy_a_full_link_is_named_and_shared_and_no_limit_is_left() {
    if !can_run() {
        return;
    }
    let link = Link::start(true).unwrap();
    link.make_up_for_modules().unwrap();
    link.ask(true).unwrap();
    link.seen_asking().unwrap();
    link.send(true).unwrap();
    link.named(SOON).unwrap();
    link.limited().unwrap();
    let why = &link.daemon.decisions().unwrap()[0].why;
    assert!(
        why.starts_with("asker waits for the link to-hostb, which is full of what is sent by sender"),
        "{why}"
    );
    // A check would lift the limit for as long as the measurement takes.
    link.daemon.ctl(&["pause"]).unwrap();
    std::thread::sleep(BACK);
    let round_trip_ms = link.round_trip_ms().unwrap();
    assert!(round_trip_ms < 30.0, "{round_trip_ms} ms");
    link.daemon.restore().unwrap();
    let qdiscs = link.site.host(0).exec(&["sh", "-c", "tc qdisc show | grep ' dev vnet'"]).unwrap();
    promise_eq!(qdiscs.contains("ingress") || qdiscs.contains("htb"), false, "{qdiscs}");
}
