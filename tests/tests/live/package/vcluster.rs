//! The package trimtab-vc under real systemd, set up as docs/guide/SITE.md says.

use super::{SOON, install, packages, said};
use std::process::Command;
use trimtab_tests::testbed::{run, wait_for};
use trimtab_tests::vcluster::images;
use trimtab_tests::{Site, live};

const CONFIG: &str = "bridge = 'br0'\naddresses = '10.77.0.100/24'\ncount = 4\nvcpus_per_cpu = 8.0\n";

#[test]
fn live_a_member_of_its_group_has_a_cluster_that_outlives_a_restart_but_not_the_purge() {
    let site = live!(Site::of(1).systemd().calm());
    let host = site.host(0);
    let sh = |script: &str| {
        let journal =
            || host.exec(&["journalctl", "-o", "cat", "-u", "trimtab-vcd", "-u", "trimtabd"]).unwrap();
        host.exec(&["sh", "-ec", script]).unwrap_or_else(|error| panic!("{error}\n{}", journal()))
    };
    let vc = |user: &str, line: &str| {
        let mut command = host.command_as(user, None, "trimtab-vc");
        command.args(line.split(' ')).env("HOME", format!("/home/{user}")).output().unwrap()
    };
    let [daemon, _, _, package] = packages(&site);
    install(host, &[&daemon, &package]).unwrap();
    let accel = host.accel().domain_type().replace("qemu", "tcg");
    std::fs::write(site.work().join("vcluster.toml"), format!("accel = '{accel}'\n{CONFIG}")).unwrap();
    run(Command::new("cp").arg("-a").arg(images().unwrap()).arg(site.work().join("images"))).unwrap();
    sh(&format!(
        "cd {}; cp vcluster.toml /etc/trimtab; mkdir -p /var/lib/trimtab-vc; cp -a images /var/lib/trimtab-vc
         systemctl enable --now trimtab-vcd; useradd -m -G trimtab-vc alice; useradd -m bob",
        site.work().display()
    ));
    sh("systemd-analyze security --no-pager --threshold=25 trimtab-vcd.service");
    let status =
        sh("cd /proc/$(systemctl show --value -p MainPID trimtab-vcd); stat -c %U .; grep CapEff status");
    assert_eq!(status, "trimtab-vc\nCapEff:\t0000000000000000\n");

    let up = "up mine -n 1 --mem 128M";
    // A trimtabd that has just started reserves nothing yet.
    wait_for("room for a node", SOON, || {
        let plan = vc("alice", &format!("{up} --dry-run"));
        if plan.status.success() { Ok(()) } else { Err(said(&plan)) }
    })
    .unwrap();
    let refused = vc("bob", up);
    assert!(!refused.status.success() && said(&refused).contains("trimtab-vc"), "{}", said(&refused));
    let started = vc("alice", up);
    assert!(started.status.success(), "{}", said(&started));
    let qemu = host.processes("qemu-system-x86");
    assert!(!vc("bob", "down mine").status.success());

    sh("systemctl restart trimtab-vcd");
    assert_eq!(said(&vc("alice", "ssh mine -- hostname")), "mine-1\n");
    assert_eq!((qemu.len(), &qemu), (1, &host.processes("qemu-system-x86")));

    // Only a node that never got a qemu is forgotten.
    let left = sh(
        r#"cd /run/libvirt/qemu; echo "<domstatus state='paused' pid='0'>" | tee other.xml > dead.xml
        grep urn:trimtab:vcluster mine-1.xml >> dead.xml; systemctl restart libvirtd; echo *.xml; rm other.xml"#,
    );
    assert_eq!((left.as_str(), site.guests()), ("mine-1.xml other.xml\n", vec![1]));

    sh("dpkg --force-unsafe-io --no-triggers --purge trimtab-vc");
    assert_eq!(site.guests(), [0]);
    assert_eq!(
        sh("ls -d /var/lib/trimtab-vc /run/trimtab-vc 2>/dev/null || :; getent passwd trimtab-vc || :"),
        ""
    );
    site.down().unwrap();
}
