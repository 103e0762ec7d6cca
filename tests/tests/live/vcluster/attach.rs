//! A job lives while somebody follows it, even if they cannot reach its first node.

use rustix::process::Signal;
use std::process::Stdio;
use std::thread::sleep;
use std::time::Duration;
use trimtab_tests::outcome::can_run_with;
use trimtab_tests::scenario::vcluster::survive::{JOB, Job};
use trimtab_tests::testbed::proc;
use trimtab_tests::{Nodes, Site, live};

/// Stops the node's ssh server for 30 s. Its open sessions, which are its children, go on.
const STOP_SSH: &str = r#"for pid in $(pidof dropbear); do [ "$(cut -d' ' -f4 /proc/$pid/stat)" = 1 ] && server=$pid; done
    kill -STOP "$server" || exit
    (trap '' HUP; sleep 30; kill -CONT "$server") </dev/null >/dev/null 2>&1 &"#;

#[test]
fn live_a_job_goes_on_while_attach_waits_for_its_first_node() {
    let config = "boot_s = 600\ngrace_s = 8";
    let site = live!(can_run_with("mpicc.openmpi"), Site::of(1).vcd(Nodes::Guests, config));
    let job = Job::start_exact(&site, &["-n", "1"]).unwrap();
    site.vc(0, &["ssh", JOB, "--", "sh", "-c", STOP_SSH]).unwrap();
    let job = job.reattach(&site, 0).unwrap();
    sleep(Duration::from_secs(3));

    // One that is killed before it has reached the node must not end the job for the other.
    let clients = || site.host(0).processes("trimtab-vc");
    let first = clients();
    let mut second = site.services[0].command(&["attach", JOB]).stdout(Stdio::null()).spawn().unwrap();
    sleep(Duration::from_secs(3));
    let pid = clients().into_iter().find(|pid| !first.contains(pid)).expect("it still waits");
    proc::signal(pid, Signal::KILL).unwrap();
    second.wait().unwrap();

    job.goes_on(&site).unwrap();
    job.finish(&site).unwrap();
    site.down().unwrap();
}
