//! Guests move between two real hosts, also while something breaks: afterwards each runs once, with its memory, and nothing is open.

use std::time::Duration;
use trimtab_tests::browser::{Browser, can_browse};
use trimtab_tests::scenario::faults::Fault;
use trimtab_tests::scenario::moves::{Cluster, Disks, moving};
use trimtab_tests::testbed::wait_for;
use trimtab_tests::{Guest, GuestSpec, Host, Options, Process, can_run};

/// Of all faults, which `cargo xtask bench cluster --part faults` injects, so many in one run of the tests.
const FAULTS: usize = 4;

/// The faults named in `TRIMTAB_FAULTS` (`AnswerLost,Cut`). By default they vary with the commit, so that all get their turn.
fn faults() -> Vec<Fault> {
    if let Ok(names) = std::env::var("TRIMTAB_FAULTS") {
        let named = |name| Fault::ALL.into_iter().find(|fault| format!("{fault:?}") == name).expect(name);
        return names.split(',').map(named).collect();
    }
    let head = std::process::Command::new("git").args(["rev-parse", "HEAD"]).output();
    let text = head.map(|head| head.stdout).unwrap_or_default();
    let seed = text.iter().fold(0_usize, |sum, &byte| sum.wrapping_mul(31).wrapping_add(byte.into()));
    (0..FAULTS).map(|n| Fault::ALL[(seed + n) % Fault::ALL.len()]).collect()
}

/// Tells whether the memory of a guest can be read on the wire between both hosts: it has long runs of zeros, and what is encrypted has none.
struct Eavesdropper(Process);

impl Eavesdropper {
    const SCRIPT: &str = "socket(S, 17, 3, 768) or die; $| = 1; print qq(ready\n);
        while (sysread(S, $packet, 1 << 18)) { print qq(read\n) if index($packet, chr(0) x 256) >= 0 }";

    fn on(host: &Host) -> Self {
        let mut command = host.command("perl");
        command.args(["-e", Self::SCRIPT]);
        let process = host.spawn(command, &host.dir().join("log/eavesdropper.out")).unwrap();
        let ready = || if process.output().contains("ready") { Ok(()) } else { Err(process.output()) };
        wait_for("an eavesdropper", Duration::from_secs(20), ready).unwrap();
        Self(process)
    }

    fn has_read(&self) -> bool {
        self.0.output().contains("read\n")
    }
}

/// Gives both hosts certificates for qemu.
fn certify(cluster: &Cluster) {
    let script = "cd \"$1\"; key='-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 9'
        openssl req -x509 $key -keyout ca-key.pem -out ca-cert.pem -subj /CN=ca
        openssl req -x509 $key -CA ca-cert.pem -CAkey ca-key.pem -keyout server-key.pem -out server-cert.pem -subj /CN=host \
            -addext subjectAltName=DNS:hosta,DNS:hostb -addext basicConstraints=critical,CA:FALSE
        cp server-key.pem client-key.pem; cp server-cert.pem client-cert.pem; cp *.pem \"$2\"";
    let [a, b] = [0, 1].map(|index| cluster.host(index).dir().join("etc/pki").display().to_string());
    cluster.host(0).exec(&["sh", "-ec", script, "sh", &a, &b]).unwrap();
}

/// Guests of OpenStack and Pacemaker stay on the first host when it is evacuated, and the plan says why.
fn stay_with_their_managers(cluster: &Cluster) {
    let (host, daemon) = (cluster.host(0), cluster.daemon(0));
    let start = |spec: GuestSpec| {
        host.guest(&spec).unwrap();
        wait_for("the daemon to read the guest", Duration::from_secs(60), || {
            let shown = daemon.ctl(&["guest", &spec.name]).map_err(|error| error.to_string())?;
            if shown.contains("cpu.shares") { Ok(()) } else { Err(shown) }
        })
        .unwrap();
    };
    start(GuestSpec::new("adopted").vcpus(1));
    let monitor = "mkdir /run/resource-agents; touch /run/resource-agents/VirtualDomain-adopted-emu.state";
    host.exec(&["sh", "-ec", monitor]).unwrap();
    // The second guest's start refreshes the list of guests, which otherwise takes up to 30 s.
    let metadata = "<nova:instance xmlns:nova='http://openstack.org/xmlns/libvirt/nova/1.1'/>".to_owned();
    start(GuestSpec { metadata, ..GuestSpec::new("nova").vcpus(1) });
    let error = daemon.ctl(&["evacuate", "--wait"]).unwrap_err().to_string();
    assert!(error.contains("nova stays: belongs to OpenStack Nova"), "{error}");
    assert!(error.contains("adopted stays: belongs to Pacemaker"), "{error}");
    let plan = daemon.ctl(&["plan"]).unwrap();
    assert!(plan.contains("belongs to OpenStack Nova"), "{plan}");
    daemon.ctl(&["uncordon"]).unwrap();
    host.virsh(&["destroy nova", "destroy adopted"]).unwrap();
}

/// An admin has the guest go from the second host to the first with the page in Cockpit; where it is then.
fn leaves_by_the_page(cluster: &Cluster, guest: &Guest) -> usize {
    let mut browser = Browser::open(cluster.host(1), "root").unwrap();
    browser
        .reads(&["This host takes guests.", "hosta\n", "0 guests", "hostb\nthis host\n1 guest\ng"])
        .unwrap();
    browser.click("[data-admission=evacuating]").unwrap();
    browser.reads(&["Give all guests away?", "1 guest will move"]).unwrap();
    browser.click("dialog .primary").unwrap();
    browser
        .reads(&["g: hostb → hosta, moved", "hosta\n", "1 guest\ng", "No guest runs on this host"])
        .unwrap();
    browser.click("[data-admission=open]").unwrap();
    browser.reads(&["This host takes guests."]).unwrap();
    assert!(browser.complaints().unwrap().is_empty(), "{:?}", browser.complaints());
    cluster.settled(guest).unwrap()
}

#[test]
fn live_a_guest_leaves_its_host_whatever_breaks() {
    if !can_run("live_a_guest_leaves_its_host_whatever_breaks") {
        return;
    }
    let mut cluster = Cluster::new(Disks::Shared).unwrap();
    let console = "<graphics type='vnc' port='-1' autoport='yes' passwd='sesame'/>".to_owned();
    let guest = cluster.guest(&GuestSpec { devices: console, ..moving("mem:16") }).unwrap();
    // libvirt keeps pins to all CPUs of a guest that was pinned before. On a larger host they would be a limit.
    let all = std::fs::read_to_string("/sys/devices/system/cpu/online").unwrap();
    cluster.host(0).virsh(&[&format!("vcpupin g 0 {} --live", all.trim())]).unwrap();
    let eavesdropper = Eavesdropper::on(cluster.host(0));
    let mut at = cluster.round(&guest, 0, Fault::None).unwrap();
    let log = cluster.daemon(0).log();
    assert_eq!((at, log.contains("unencrypted"), eavesdropper.has_read()), (1, true, true), "{log}");
    let there = cluster.host(1).virsh(&["dumpxml g --security-info"]).unwrap();
    assert!(!there.contains("vcpupin") && there.contains("passwd='sesame'"), "{there}");
    let [here, there] = [1, 0].map(|index| cluster.moves(index).unwrap());
    assert_eq!((here[0].state.as_str(), &here[0].id), ("moved", &there[0].id), "one number on both ends");
    assert!(here[0].expected_s.is_some() && here[0].expected_s == there[0].expected_s, "{here:?}, {there:?}");
    // The bus of these hosts has its files elsewhere: that is all that is missing.
    let checked = cluster.daemon(0).ctl(&["cluster", "check"]).unwrap_err().to_string();
    assert!(checked.contains("hostb: guests can move there and back"), "{checked}");
    assert!(checked.contains("their memory is not encrypted on the way"), "{checked}");
    stay_with_their_managers(&cluster);
    certify(&cluster);
    let eavesdropper = Eavesdropper::on(cluster.host(1));
    at = if can_browse() {
        leaves_by_the_page(&cluster, &guest)
    } else {
        cluster.round(&guest, at, Fault::None).unwrap()
    };
    assert_eq!((at, eavesdropper.has_read()), (0, false), "{}", cluster.daemon(1).log());
    // An encrypted copy takes longer, and the longer it takes, the more memory of an emulated guest qemu 7.2 loses.
    for index in [0, 1] {
        let certificates = cluster.host(index).dir().join("etc/pki");
        std::fs::remove_dir_all(&certificates).unwrap();
        std::fs::create_dir(&certificates).unwrap();
    }
    let text = cluster.daemon(0).ctl(&["evacuate", "--wait"]).unwrap();
    assert!(text.contains("Every running guest has left") && text.contains("nova is shut off"), "{text}");
    assert_eq!(cluster.host(1).virsh(&["domstate g"]).unwrap().trim(), "running");
    cluster.daemon(0).ctl(&["uncordon"]).unwrap();
    at = cluster.settled(&guest).unwrap();
    for fault in faults() {
        println!("fault: {fault:?}");
        at = cluster.round(&guest, at, fault).unwrap();
    }
    cluster.down().unwrap();
}

#[test]
fn live_cluster_check_tries_the_migration_network() {
    if !can_run("live_cluster_check_tries_the_migration_network") {
        return;
    }
    let cluster =
        Cluster::with(Options::plain(2), Disks::Shared, "migrate_uri = 'tcp://{short}-ib'").unwrap();
    let file = cluster.host(0).dir().with_file_name("hosts");
    let names = std::fs::read_to_string(&file).unwrap();
    let [a, b] = [0, 1].map(|index| cluster.host(index).address());
    for (a_ib, b_ib, expected) in [
        (&a, &a, " over tcp://hostb-ib: "),
        (&b, &b, " over tcp://hosta-ib: "),
        (&a, &b, "hostb: guests can move there and back"),
    ] {
        std::fs::write(&file, format!("{names}\n{a_ib} hosta-ib\n{b_ib} hostb-ib\n")).unwrap();
        // It fails in any case, because the bus of these hosts has its files elsewhere.
        let checked = cluster.daemon(0).ctl(&["cluster", "check"]).unwrap_err().to_string();
        assert!(checked.contains(expected), "{checked}");
    }
    cluster.down().unwrap();
}
