//! A job reads eight times its node's memory from a data set, whatever happens to the node, the caches and the server.

use super::{record, until};
use rustix::process::Signal;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::process::{Command, Stdio};
use trimtab_tests::outcome::{can_migrate, can_run_with};
use trimtab_tests::scenario::vcluster::survive::{self, JOB, SOON};
use trimtab_tests::testbed::{proc, wait_for};
use trimtab_tests::{Nodes, Site, live, promise_eq};
use trimtab_vc::record::Stage;

const INPUTS: &str = "head -c 1073741947 /dev/urandom > big; seq 99999 > 'a b'; xz -k 'a b'; gzip -k 'a b'; tar cf all.tar 'a b'
    mkdir tree; echo leaf > tree/file; mksquashfs tree tree.img > /dev/null; chmod 600 big; cat a*gz a*gz > twice.gz";
const SETS: &str = "--data big,rate=80M --data 'a b.xz,xz,offset=2,range=6' --data 'a b.gz,gzip,name=gz' \
    --data 'all.tar,tar,tar-entry=a b,name=tar' --data tree.img,mount,name=tree";
/// It reads once it is told to.
const SCRIPT: &str = r#"cd /data; echo waits >&2; until [ -e /tmp/go ]; do sleep 1; done; md5sum big; stat -c %s big
    cat "a b" tree/file; tail -qn1 gz tar; (: >> big) 2> /dev/null || echo read-only"#;

fn as_user(site: &Site, user: &str, line: &str) -> Command {
    let mut command = site.host(0).command_as(user, None, "sh");
    command.args(["-c", &format!("cd {}/desk; {line}", site.work().display())]).stdin(Stdio::null());
    command
}

fn said(site: &Site, user: &str, line: &str) -> String {
    let output = as_user(site, user, line).output().unwrap();
    String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
}

/// Takes a checkpoint, and returns its MiB.
fn checkpoint(site: &Site) -> u64 {
    site.vc(0, &["checkpoint", JOB]).unwrap();
    let id = record(site).unwrap().checkpoints.whole.pop().unwrap().id;
    let line = format!("stat -c %s {}/parked/.checkpoints/*/{id:08x}/*.save", site.work().display());
    site.host(0).exec(&["sh", "-c", &line]).unwrap().trim().parse::<u64>().unwrap() >> 20
}

fn others_get_nothing(site: &Site, run: &str) {
    let socket = site.host(0).exec(&["sh", "-c", "ls /run/trimtab-vc/*/data0.sock"]).unwrap();
    let server = record(site).unwrap().data.servers.addresses[0];
    let tries = [
        (format!("{run} --data big -- true"), "big: Permission denied"),
        (format!("{run} --data tree -- true"), "mksquashfs"),
        (format!("{run} --data all.tar,xz -- true"), "not an xz file"),
        (format!("{run} --data all.tar,log -- true"), "no filter log"),
        (format!("nbdinfo --size nbd+unix:///?socket={socket}"), "nbdinfo: "),
        (format!("nbdinfo --size nbd://{server}"), "nbdinfo: "),
        (format!("{run} --data twice.gz,gzip -- true"), "several members"),
    ];
    for (line, refusal) in tries {
        let said = said(site, "bob", &line);
        promise_eq!(said.contains(refusal), true, "{line}: {said}");
    }
    assert!(site.vc(0, &["serve", JOB]).unwrap_err().to_string().contains("no data sets of yours"));
}

#[test]
fn heavy_a_data_set_outlives_a_move_a_restart_and_its_server() {
    let config =
        "boot_s = 600\ngrace_s = 60\n[park]\ndir = '$WORK/parked'\n[data]\nfilters = ['tar']\ncache_gib = 0";
    let users = "u alice 1234 - / /bin/sh\nu bob 1235 - / /bin/sh\nm alice trimtab-vc\nm bob trimtab-vc";
    let mut site =
        live!(can_migrate() && can_run_with("nbdkit"), Site::of(2).users(users).vcd(Nodes::Guests, config));
    let desk = site.work().join("desk");
    let read = |file: &str| fs::read_to_string(desk.join(file)).unwrap_or_default();
    site.host(0).give("alice", "755", &desk).unwrap();
    let sum = said(&site, "alice", &format!("{INPUTS}; md5sum big"));
    let run = site.services[0].inner(&["run -n1 --mem 128M"]);
    site.ctl(1, &["cordon"]).unwrap();
    let line = format!("{run} --name job {SETS} -- sh -c '{SCRIPT}' > said 2> told");
    let mut client = as_user(&site, "alice", &line).spawn().unwrap();
    let mut is_told = |text: &str| {
        assert!(client.try_wait().unwrap().is_none(), "{}", read("told"));
        read("told").contains(text).then_some(()).ok_or_else(|| read("told"))
    };
    wait_for("its start", 2 * SOON, || is_told("waits\n")).unwrap();
    site.ctl(1, &["uncordon"]).unwrap();
    others_get_nothing(&site, &run);
    let before_mib = checkpoint(&site);
    site.vc(0, &["ssh", JOB, "--", "sh", "-c", "touch /tmp/go; sleep 12"]).unwrap();

    // The caches end with the service.
    site.services[0].start_again().unwrap();
    site.vc(0, &["ssh", JOB, "--", "sleep", "5"]).unwrap();
    assert_eq!(survive::evacuate(&site, 0).unwrap(), 1);
    site.vc(0, &["ssh", JOB, "--", "sleep", "5"]).unwrap();
    let after_mib = checkpoint(&site);
    println!("checkpoints of {before_mib} and {after_mib} MiB");
    assert!(read("said").is_empty() && after_mib <= 128 + 8);
    let caches = site
        .host(1)
        .processes("nbdkit")
        .into_iter()
        .flat_map(|pid| fs::read_dir(format!("/proc/{pid}/fd")).unwrap());
    let cached_mib: u64 = caches.filter_map(|it| Some(it.ok()?.path().metadata().ok()?.blocks() >> 11)).sum();
    promise_eq!((1..24).contains(&cached_mib), true, "{cached_mib} MiB in a cache of 16");

    let is_server = |pid: &i32| {
        fs::read_to_string(format!("/proc/{pid}/cmdline")).is_ok_and(|it| it.contains("--foreground"))
    };
    proc::signal(site.host(0).processes("trimtab-vc").into_iter().find(is_server).unwrap(), Signal::KILL)
        .unwrap();
    site.host(1).virsh(&["destroy job-1"]).unwrap();
    wait_for("a new server", SOON, || is_told("are served again")).unwrap();
    until(&site, "its restart", |it| it.stage == Stage::Ready && it.checkpoints.restarts == 1).unwrap();
    let status =
        wait_for("its end", 3 * SOON, || client.try_wait().unwrap().ok_or_else(|| read("told"))).unwrap();
    println!("{}", read("told"));
    promise_eq!(
        (status.code(), read("said")),
        (Some(0), sum + "1073741947\n2\n3\n4\nleaf\n99999\n99999\nread-only\n")
    );
    site.clean(SOON).unwrap();
    let is_gone = || {
        site.hosts().iter().all(|it| it.processes("nbdkit").is_empty()).then_some(()).ok_or_else(String::new)
    };
    wait_for("the end of all servers and caches", SOON, is_gone).unwrap();
}
