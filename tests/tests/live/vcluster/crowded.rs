//! A node that shares its CPU moves to a free host, and its job is right.

use super::record;
use std::process::Stdio;
use trimtab_tests::outcome::can_migrate;
use trimtab_tests::scenario::vcluster::survive::{JOB, SOON};
use trimtab_tests::testbed::wait_for;
use trimtab_tests::{Nodes, Site, live, promise_eq};

const SUM: &str = "n=0 sum=0; until [ -e /tmp/stop ]; do n=$((n + 1)); sum=$((sum + n)); done; echo $n $sum";

#[test]
fn heavy_a_crowded_node_moves() {
    let mut cpus = 0..;
    let hosts = Site::of(2).each(|host| host.cpus = cpus.next().map(|cpu| [cpu].into_iter().collect()));
    let site = &live!(
        can_migrate(),
        hosts.vcd(Nodes::Guests, "boot_s = 600").cluster("mode = 'enforce'\nwindow_s = 60")
    );
    let mut run =
        site.services[0].command(&["run", "-n1", "--mem=128M", "--name", JOB, "--", "sh", "-c", SUM]);
    let run = run.stdin(Stdio::null()).stdout(Stdio::piped()).spawn().unwrap();
    let first = super::until(site, "its boot", |it| it.up() == 1).unwrap().nodes.remove(0).host;
    let host = site.hosts().iter().find(|host| host.name() == first).unwrap();
    let mut burner = host.command("timeout");
    burner.args(["400", "sha1sum", "/dev/zero"]);
    let _burner = host.spawn(burner, &host.dir().join("log/burner.out")).unwrap();
    let has_moved = || {
        // Asking takes the CPUs that are measured.
        std::thread::sleep(std::time::Duration::from_secs(5));
        (record(site).unwrap().nodes[0].host != first)
            .then_some(())
            .ok_or_else(|| format!("{:?}", [0, 1].map(|at| site.ctl(at, &["plan"]))))
    };
    wait_for("its move", SOON * 3 / 2, has_moved).unwrap();
    drop(site.vc(0, &["ssh", JOB, "--", "touch", "/tmp/stop"]));
    let output = run.wait_with_output().unwrap();
    let numbers: Vec<u64> =
        String::from_utf8_lossy(&output.stdout).split_whitespace().map(|it| it.parse().unwrap()).collect();
    promise_eq!((output.status.code(), numbers[1]), (Some(0), numbers[0] * (numbers[0] + 1) / 2));
    assert!(numbers[0] > 1000);
    site.clean(SOON).unwrap();
}
