//! Nothing of a guest can be read on the wire unless the admin has allowed that, and qemu's key opens no libvirt.

use super::{has_stayed, leave, start, with_hosts};
use rustix::process::Signal;
use std::collections::BTreeSet;
use std::time::Duration;
use trimtab_tests::scenario::disks::{Hosts, LOCAL, Scribe, Work};
use trimtab_tests::testbed::wait_for;
use trimtab_tests::{Daemon, Process, promise_eq};

/// Prints the place of every marked secret that a packet of this host carries.
const EAVESDROPPER: &str = r"socket(S, 17, 3, 768) or die; $| = 1; print qq(ready\n);
    while (sysread(S, $packet, 1 << 18)) { $seen{$_}++ or print qq($_\n) for $packet =~ /SECRET-(memory|definition|disk)/g }";

fn eavesdropper(hosts: &Hosts, name: &str) -> Process {
    let mut command = hosts.host(0).command("perl");
    command.args(["-e", EAVESDROPPER]);
    let process =
        hosts.host(0).spawn(command, &hosts.host(0).dir().join(format!("log/{name}.wire"))).unwrap();
    let ready = || if process.output().contains("ready") { Ok(()) } else { Err(process.output()) };
    wait_for("an eavesdropper", Duration::from_secs(20), ready).unwrap();
    process
}

/// Evacuates a new guest with secrets under these settings, and returns those that were on the wire.
fn overheard(hosts: &Hosts, name: &str, settings: &str, has_disk: bool) -> BTreeSet<String> {
    hosts.reset("copied", settings).unwrap();
    let files =
        "yes SECRET-disk | head -c 4M > $LOCAL/db.raw; yes SECRET-memory | head -c 256K > $SHARED/option.rom";
    hosts.sh(0, files).unwrap();
    // The ROM of a card is part of the guest's memory.
    let card = format!(
        "<interface type='bridge'><source bridge='br0'/><model type='virtio'/><rom file='{}/option.rom'/></interface>",
        hosts.shared
    );
    let disk = if has_disk { hosts.disks(&[format!("{LOCAL}/db.raw")]) } else { String::new() };
    let more = "<description>SECRET-definition</description>".to_owned();
    start(hosts, &Scribe { more, ..Scribe::new(name, Work::Idle, &(card + &disk)) });
    let wire = eavesdropper(hosts, name);
    leave(hosts, 0, &[name]);
    wire.output().lines().skip(1).map(str::to_owned).collect()
}

#[test]
fn live_secrets_are_on_the_wire_only_with_permission() {
    with_hosts("copied", |hosts| {
        promise_eq!(overheard(hosts, "default", "", true), [].into());
        // A guest that may be paused takes libvirt's tunnel, and so does without these.
        hosts.sh(1, "rm /etc/pki/qemu/*").unwrap();
        promise_eq!(overheard(hosts, "pausable", "max_pause_s = 60", false), [].into());
        let clear = "encrypt = false\nlibvirt_uri = 'qemu+tcp://{host}/system'";
        assert_eq!(Vec::from_iter(overheard(hosts, "clear", clear, true)), ["definition", "disk", "memory"]);
        let checked = hosts.ctl(0, &["cluster", "check"]).unwrap();
        assert!(checked.contains("their memory is not encrypted on the way"), "{checked}");
    });
}

#[test]
fn live_a_guest_that_cannot_be_encrypted_stays_and_the_admin_is_told_what_helps() {
    with_hosts("shared", |hosts| {
        let check = || hosts.ctl(0, &["cluster", "check"]).unwrap_err().to_string();
        hosts.start(0, &Scribe::new("db", Work::Idle, "")).unwrap();
        for (settings, words) in [
            ("libvirt_uri = 'qemu+tcp://{host}/system'", "definition unencrypted"),
            ("migrate_uri = 'rdma://{host}'", "memory unencrypted"),
        ] {
            hosts.configure("shared", settings).unwrap();
            has_stayed(hosts, &hosts.evacuate(0).unwrap(), "db", words);
            assert!(check().contains(words), "{}", check());
        }
        hosts.configure("shared", "").unwrap();
        hosts.sh(1, "rm /etc/pki/qemu/*").unwrap();
        has_stayed(hosts, &hosts.evacuate(0).unwrap(), "db", "CERTIFICATES.md");
        for told in [
            hosts.ctl(0, &["moves", "--json"]).unwrap(),
            hosts.ctl(0, &["notes", "--json"]).unwrap(),
            check(),
        ] {
            assert!(told.contains("CERTIFICATES.md"), "{told}");
        }
        hosts.configure("shared", "encrypt = false").unwrap();
        leave(hosts, 0, &["db"]);
    });
}

#[test]
fn live_qemus_key_opens_no_libvirt_and_a_shared_authority_is_reported() {
    with_hosts("shared", |hosts| {
        let connect = "virsh -q -c 'qemu+tls://hostb/system?pkipath=/run/guests&no_sanity=1' list";
        let with = |cert: &str, key: &str| {
            let files = format!(
                "cp CA/cacert.pem /run/guests; cp {cert} /run/guests/clientcert.pem; cp {key} /run/guests/clientkey.pem"
            );
            hosts.sh(0, &format!("cd /etc/pki; {files}; {connect}"))
        };
        with("libvirt/clientcert.pem", "libvirt/private/clientkey.pem").unwrap();
        promise_eq!(with("qemu/client-cert.pem", "qemu/client-key.pem").is_ok(), false);
        let notes = || hosts.ctl(0, &["notes", "--json"]).unwrap();
        assert!(!notes().contains("authority"));
        hosts.sh(0, "cp /etc/pki/CA/cacert.pem /etc/pki/qemu/ca-cert.pem").unwrap();
        let checked = hosts.ctl(0, &["cluster", "check"]).unwrap_err().to_string();
        assert!(checked.contains("the same certificate authority"), "{checked}");
        hosts.host(0).signal(Daemon::LibvirtDbus, Signal::KILL).unwrap();
        hosts.host(0).start_daemon(Daemon::LibvirtDbus).unwrap();
        let noted = || if notes().contains("the same certificate authority") { Ok(()) } else { Err(notes()) };
        wait_for("a note", Duration::from_secs(60), noted).unwrap();
    });
}
