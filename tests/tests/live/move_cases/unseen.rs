//! What a host does not see may be there all the same. The share is bindfs, mounted under the type of a Gluster volume.

use super::{has_stayed, leave, start, with_hosts};
use std::process::Command;
use trimtab_tests::outcome::can_run_with;
use trimtab_tests::promise_eq;
use trimtab_tests::scenario::disks::{Hosts, Scribe, Work};

/// Mounts the shared directory at /run/nas. The kernel remembers for ten minutes that a file is missing.
const MOUNT: &str = "mkdir -p /run/nas; bindfs -o subtype=glusterfs,negative_timeout=600 $SHARED /run/nas";

fn on_both(hosts: &Hosts, script: &str) {
    for host in [0, 1] {
        hosts.sh(host, script).unwrap();
    }
}

/// Starts a writing guest on a new disk in this directory, and returns what that held.
fn start_in(hosts: &Hosts, dir: &str, name: &str) -> Vec<Vec<u8>> {
    let file = format!("{dir}/{name}.qcow2");
    hosts.sh(0, &format!("image {file} qcow2 1")).unwrap();
    let disk = hosts.disks(&[file]).replace("cache='none'", "cache='writethrough'");
    start(hosts, &Scribe::new(name, Work::Write, &disk))
}

#[test]
fn live_a_guest_stays_until_its_share_is_mounted_on_the_target() {
    if !can_run_with("bindfs") {
        return;
    }
    with_hosts("copied", |hosts| {
        hosts.sh(0, MOUNT).unwrap();
        on_both(hosts, "mkdir -p /run/nas; virsh -q pool-create-as nas dir --target /run/nas");
        let before = start_in(hosts, "/run/nas", "db");
        let told = hosts.evacuate(0).unwrap();
        promise_eq!(hosts.sh(1, "ls /run/nas").unwrap(), "");
        has_stayed(hosts, &told, "db", "check the mounts");
        hosts.sh(1, &MOUNT.replace("-o ", "-o ro,")).unwrap();
        has_stayed(hosts, &hosts.evacuate(0).unwrap(), "db", "is read-only there");
        hosts.sh(1, &format!("umount /run/nas; {MOUNT}")).unwrap();
        leave(hosts, 0, &["db"]);
        promise_eq!(hosts.lost_bytes("db", &before).unwrap(), 0);
    });
}

#[test]
fn live_a_target_that_has_cached_no_such_file_leaves_the_only_disk_alone() {
    if !can_run_with("bindfs") {
        return;
    }
    with_hosts("copied", |hosts| {
        on_both(hosts, MOUNT);
        // trimtabd cannot see that the second pool leads to the share, so only the exclusive creation saves its disk.
        let pools = "mkdir -p /run/nas/more; mkdir -m 700 /run/closed; ln -s /run/nas/more /run/closed/vms
            virsh -q pool-create-as nas dir --target /run/nas; virsh -q pool-create-as closed dir --target /run/closed/vms";
        on_both(hosts, pools);
        let is_missing = "test ! -e /run/nas/db.qcow2; test ! -e /run/nas/more/mail.qcow2";
        hosts.sh(1, is_missing).unwrap();
        let (db, mail) = (start_in(hosts, "/run/nas", "db"), start_in(hosts, "/run/closed/vms", "mail"));
        hosts.sh(1, is_missing).unwrap();
        let told = hosts.evacuate(0).unwrap();
        let places = ["db", "mail"].map(|name| hosts.place(name).unwrap());
        promise_eq!(
            [hosts.lost_bytes("db", &db).ok(), hosts.lost_bytes("mail", &mail).ok()],
            [Some(0); 2],
            "{told:?}"
        );
        assert!(
            places[0] == 0 && told.reason("db").is_some_and(|why| why.contains("not found there")),
            "{told:?}"
        );
        // Once the target has seen the file, a second attempt may copy it under another name.
        let moves = hosts.ctl(0, &["moves", "--json"]).unwrap();
        assert!(moves.contains("cannot be created"), "{moves}");
    });
}

#[test]
fn live_a_disk_in_a_closed_pool_goes_there_and_back() {
    with_hosts("copied", |hosts| {
        on_both(
            hosts,
            "mkdir -m 700 $LOCAL/closed; virsh -q pool-create-as closed dir --target $LOCAL/closed",
        );
        let before = start_in(hosts, "/var/lib/libvirt/images/closed", "db");
        leave(hosts, 0, &["db"]);
        leave(hosts, 1, &["db"]);
        promise_eq!(hosts.lost_bytes("db", &before).unwrap(), 0);
    });
}

#[test]
fn live_a_hung_share_does_not_keep_a_guest_that_does_not_use_it() {
    if !can_run_with("bindfs") {
        return;
    }
    with_hosts("copied", |hosts| {
        // The overlay that cannot be read names the very path of the arriving disk.
        hosts.sh(1, &format!("{MOUNT}; qemu-img create -q -u -f qcow2 -b $LOCAL/db.qcow2 -F qcow2 /run/nas/off.qcow2 4M")).unwrap();
        hosts.define(1, &Scribe::new("off", Work::Idle, &hosts.disks(&["/run/nas/off.qcow2"]))).unwrap();
        let before = start_in(hosts, "/var/lib/libvirt/images", "db");
        let server = hosts.sh(1, "pidof bindfs").unwrap();
        hosts.sh(1, &format!("kill -STOP {server}")).unwrap();
        let told = hosts.evacuate(0);
        hosts.sh(1, &format!("kill -CONT {server}")).unwrap();
        assert_eq!(hosts.place("db").unwrap(), 1, "{told:?}");
        promise_eq!(hosts.sh(1, "test -e $LOCAL/db.qcow2").is_ok(), false);
        promise_eq!(hosts.lost_bytes("db", &before).unwrap(), 0);
    });
}

/// A loop device, which would outlive the hosts.
struct Loop(String);

impl Drop for Loop {
    fn drop(&mut self) {
        drop(Command::new("losetup").args(["--detach", &self.0]).status());
    }
}

#[test]
fn live_neither_advice_nor_allow_puts_a_guest_on_an_empty_device() {
    with_hosts("copied", |hosts| {
        let attach = "truncate -s 4M $LOCAL/volume; losetup --find --show $LOCAL/volume";
        let devices = [0, 1].map(|host| Loop(hosts.sh(host, attach).unwrap().trim().to_owned()));
        let [Loop(own), Loop(empty)] = &devices;
        hosts.sh(1, &format!("mount --bind {empty} {own}")).unwrap();
        let disk = format!(
            "<disk type='block'><driver type='raw'/><source dev='{own}'/><target dev='vda' bus='virtio'/></disk>"
        );
        hosts.start(0, &Scribe::new("db", Work::Write, &disk)).unwrap();
        let told = hosts.evacuate(0).unwrap();
        has_stayed(hosts, &told, "db", "same storage");
        promise_eq!(told.text.contains("<allow>"), false, "{told:?}");
        let allow = "virsh -q metadata db --uri urn:trimtab:guest:1 --key trimtab --live \
            --set '<guest><allow>disk:vda</allow></guest>'";
        hosts.sh(0, allow).unwrap();
        let told = hosts.evacuate(0).unwrap();
        promise_eq!(hosts.place("db").unwrap(), 0, "{told:?}");
        has_stayed(hosts, &told, "db", "same storage");
        hosts.host(0).virsh(&["destroy db"]).unwrap();
    });
}

#[test]
fn live_a_missing_filter_or_secret_and_a_disk_that_names_no_server_keep_a_guest() {
    with_hosts("copied", |hosts| {
        let guest = Scribe::new("db", Work::Idle, "");
        hosts.start(0, &guest).unwrap();
        let script = r#"cd /run/guests; uuid=$(virsh -q domuuid db)
            echo "<filter name='own'/>" > filter; virsh -q nwfilter-define filter
            echo "<secret><uuid>$uuid</uuid></secret>" > secret; virsh -q secret-define secret
            echo "<interface type='bridge'><source bridge='br0'/><filterref filter='own'/></interface>" > card
            echo "<disk type='network'><source protocol='rbd' name='a/b'><auth username='a'><secret type='ceph' uuid='$uuid'/></auth>
                </source><target dev='vda'/></disk>" > disk
            virsh -q attach-device db card --config; virsh -q attach-device db disk --config"#;
        hosts.sh(0, script).unwrap();
        let told = hosts.evacuate(0).unwrap();
        for words in ["filter own is missing", "libvirt's secret", "same storage"] {
            has_stayed(hosts, &told, "db", words);
        }
    });
}
