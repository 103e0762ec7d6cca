//! Hosts with libvirt's modular daemons in the place of libvirtd, as RHEL 9 has them.

use super::{has_stayed, leave, start, with_hosts};
use std::process::Command;
use trimtab_tests::outcome::can_run_with;
use trimtab_tests::scenario::disks::{Hosts, LOCAL, Scribe, Work};
use trimtab_tests::testbed::run;
use trimtab_tests::{Daemon, promise_eq};

/// virtproxyd listens on libvirtd's socket and port.
const DAEMONS: [&str; 5] = ["virtstoraged", "virtnetworkd", "virtsecretd", "virtqemud", "virtproxyd"];

/// Starts a daemon with libvirtd's settings.
fn launch(hosts: &Hosts, host: usize, dir: &str, daemon: &str) {
    hosts.sh(host, &format!("{dir}/{daemon} --daemon --config /etc/libvirt/libvirtd.conf")).unwrap();
}

fn end(hosts: &Hosts, host: usize, daemon: &str) {
    hosts
        .sh(host, &format!("kill -KILL $(cat /run/{daemon}.pid); while pidof {daemon}; do sleep .1; done"))
        .unwrap();
}

#[test]
fn long_a_disk_is_copied_after_a_restart_of_virtstoraged_and_of_virtqemud() {
    if !can_run_with("meson") {
        return;
    }
    let script = ["-c", include_str!("modular.sh"), "bash", env!("CARGO_TARGET_TMPDIR")];
    let dir = run(Command::new("bash").args(script).args(DAEMONS)).unwrap();
    let dir = dir.trim();
    with_hosts("copied", |hosts| {
        for host in [0, 1] {
            hosts.host(host).stop(Daemon::Libvirtd).unwrap();
            DAEMONS.iter().for_each(|daemon| launch(hosts, host, dir, daemon));
            hosts.host(host).wait_libvirt().unwrap();
            hosts.sh(host, &format!("image $LOCAL/db.qcow2 qcow2 {}", host + 1)).unwrap();
        }
        let namesake = || hosts.sh(1, "sha256sum $LOCAL/db.qcow2").unwrap();
        let untouched = namesake();
        let before =
            start(hosts, &Scribe::new("db", Work::Write, &hosts.disks(&[format!("{LOCAL}/db.qcow2")])));
        leave(hosts, 0, &["db"]);

        let restart_virtqemud = |host| {
            end(hosts, host, "virtqemud");
            launch(hosts, host, dir, "virtqemud");
            hosts.host(host).wait_libvirt().unwrap();
        };
        restart_virtqemud(0);
        leave(hosts, 1, &["db"]);

        end(hosts, 1, "virtstoraged");
        has_stayed(hosts, &hosts.evacuate(0).unwrap(), "db", "ListStoragePools");
        launch(hosts, 1, dir, "virtstoraged");
        has_stayed(hosts, &hosts.evacuate(0).unwrap(), "db", "restart virtqemud");
        restart_virtqemud(1);
        leave(hosts, 0, &["db"]);
        promise_eq!((hosts.lost_bytes("db", &before).unwrap(), namesake()), (0, untouched));
    });
}
