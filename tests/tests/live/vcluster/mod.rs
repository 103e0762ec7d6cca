//! A job on nodes that exist only for it, on two real libvirt hosts: its output arrives, and nothing is left, however it ends.

use rustix::process::{Pid, Signal, kill_process};
use std::fs;
use std::io::Write;
use std::os::unix::fs::chown;
use std::process::{Command, Stdio};
use std::time::Duration;
use trimtab_tests::scenario::vcluster::survive::Site;
use trimtab_tests::scenario::vcluster::{Nodes, Pair};
use trimtab_tests::testbed::wait_for;
use trimtab_tests::vcluster::images;
use trimtab_tests::{Options, live};

/// A user, and how a host gets to know her.
const ALICE: u32 = 1234;
const ADD_ALICE: &str = "cd /run && cp /etc/passwd /etc/group . && echo alice:x:1234:1234::/:/bin/sh >> passwd && \
    echo alice:x:1234: >> group && echo trimtab-vc:x:1235:alice >> group && \
    mount --bind passwd /etc/passwd && mount --bind group /etc/group";

fn lacks_mpi(test: &str) -> bool {
    let is_missing = Command::new("mpicc.openmpi").arg("--version").output().is_err();
    if is_missing {
        assert!(std::env::var_os("TRIMTAB_REQUIRE_LIVE").is_none_or(|v| v != "1"), "no mpicc.openmpi");
        let _ = writeln!(std::io::stderr(), "SKIPPED {test}: no mpicc.openmpi");
    }
    is_missing
}

#[test]
fn live_a_job_survives_parking_preemption_a_lost_terminal_and_an_evacuation() {
    if lacks_mpi("live_a_job_survives_parking_preemption_a_lost_terminal_and_an_evacuation") {
        return;
    }
    let Some(testbed) = live!(Site::options()) else { return };
    let parked = testbed.work().join("parked");
    let site = Site::start(testbed).unwrap();
    let job = site.run().unwrap();

    // Before version 8, qemu loses memory of emulated guests that it migrates.
    let qemu = Command::new("qemu-system-x86_64").arg("--version").output().unwrap();
    let can_move = !String::from_utf8_lossy(&qemu.stdout).contains("version 7.");
    site.ctl(0, if can_move { &["evacuate", "--wait"] } else { &["cordon"] }).unwrap();
    if can_move {
        assert_eq!((site.guests(), site.record().unwrap().coordinator.as_str()), ([0, 2], "hostb"));
        site.goes_on(&job).unwrap();
    }

    // The first host takes no nodes now, so both come back on the second.
    assert!(site.vc(0, &["park", "job"]).unwrap().contains("ends if it is still parked in "));
    assert_eq!(site.guests(), [0, 0]);
    // The memory is secret; the note on its CPU is not.
    let memories = ["-type", "f", "!", "-name", "*.cpu", "-printf", "%m %u,"];
    let files = Command::new("find").arg(&parked).args(memories).output().unwrap();
    assert_eq!(String::from_utf8_lossy(&files.stdout), "600 root,600 root,");
    // Long enough for the nodes' clocks to be wrong.
    std::thread::sleep(Duration::from_secs(4));
    site.vc(0, &["unpark", "job"]).unwrap();
    site.goes_on(&job).unwrap();
    assert_eq!(site.guests(), [0, 2]);

    site.run_urgent().unwrap();
    site.goes_on(&job).unwrap();
    assert!(site.told().contains("job is parked for run-"), "{}", site.told());

    let job = site.reattach(job, usize::from(can_move)).unwrap();
    site.goes_on(&job).unwrap();
    site.finish(job).unwrap();
    site.down().unwrap();
}

#[test]
fn live_a_job_runs_and_nothing_is_left() {
    if lacks_mpi("live_a_job_runs_and_nothing_is_left") {
        return;
    }
    // Without polkit the group is who may have clusters.
    let Some(testbed) = live!(Options::plain(2).each(|host| host.polkit = false)) else { return };
    let shared = testbed.work().join("shared");
    let config = format!("shared = ['{}']", shared.display());
    let hosts = Pair::start(&testbed, &images().unwrap(), Nodes::Guests, &config).unwrap();
    let clean = |limit| hosts.services.iter().for_each(|host| host.wait_clean(limit).unwrap());
    let hello = shared.join("hello");
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/guest/hello.c");
    let compiled = Command::new("mpicc.openmpi").arg(source).arg("-o").arg(&hello).output().unwrap();
    assert!(compiled.status.success(), "{}", String::from_utf8_lossy(&compiled.stderr));
    let hello = hello.to_str().unwrap();

    // A node on each host, of which the second gets the image from the first.
    let small = ["run", "-n", "2", "--mem", "128M", "--"];
    let mut run = hosts.services[0].command(&[&small[..], &[hello, "sum"]].concat()).unwrap();
    let said = run.output().unwrap();
    let (out, err) = (String::from_utf8_lossy(&said.stdout), String::from_utf8_lossy(&said.stderr));
    let context = || format!("{out}\n{err}\n{}\n{}", hosts.services[0].log(), hosts.services[1].log());
    assert_eq!(said.status.code(), Some(1), "the job's own exit status\n{}", context());
    let mut lines: Vec<&str> = out.lines().collect();
    lines.sort_unstable();
    assert_eq!(lines.len(), 2, "{}", context());
    assert!(lines[0].starts_with("rank 0 of 2 on run-") && lines[1].ends_with("-2, sum 1"), "{}", context());
    assert!(hosts.services[1].log().contains("fetches a file"), "{}", context());
    clean(Duration::from_millis(10));

    // In a directory that all hosts share the job runs as who he is, and what it writes is there.
    let dir = shared.join("alice");
    fs::create_dir(&dir).and_then(|()| chown(&dir, Some(ALICE), Some(ALICE))).unwrap();
    testbed.host(0).exec(&["sh", "-c", ADD_ALICE]).unwrap();
    let line = hosts.services[0].inner(&small).unwrap() + " sh -c '../hello && id > $(hostname)'";
    let id = ALICE.to_string();
    let mut run = testbed.host(0).command("setpriv");
    run.args(["--reuid", &id, "--regid", &id, "--init-groups", "env", "-C"])
        .arg(&dir)
        .args(["sh", "-c", &line]);
    let said = run.output().unwrap();
    assert!(said.status.success(), "{said:?}\n{}\n{}", hosts.services[0].log(), hosts.services[1].log());
    let files = fs::read_dir(&dir).unwrap().map(|file| fs::read_to_string(file.unwrap().path()).unwrap());
    let files: Vec<String> = files.collect();
    assert!(files.len() == 2 && files.iter().all(|id| id.starts_with("uid=1234(alice)")), "{files:?}");
    clean(Duration::from_millis(10));

    // Killed while its nodes boot, and so without a word to anybody.
    let mut run = hosts.services[0].command(&[&small[..], &["sleep", "1000"]].concat()).unwrap();
    let mut run = run.stderr(Stdio::null()).spawn().unwrap();
    // Usually one on each host, but a host whose last guests had to wait for CPUs declines.
    wait_for("two guests", Duration::from_secs(30), || {
        let guests = testbed.hosts().iter().map(|host| host.processes("qemu-system-x86").len());
        let guests: Vec<usize> = guests.collect();
        if guests.iter().sum::<usize>() == 2 { Ok(()) } else { Err(format!("{guests:?}")) }
    })
    .unwrap();
    for pid in testbed.host(0).processes("trimtab-vc") {
        kill_process(Pid::from_raw(pid).unwrap(), Signal::KILL).unwrap();
    }
    run.wait().unwrap();
    clean(Duration::from_secs(10));
}
