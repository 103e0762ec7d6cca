//! Each disk is shared or copied by itself, and nobody else's is touched.

use super::{has_stayed, leave, start, with_hosts};
use std::os::unix::fs::MetadataExt;
use std::time::Duration;
use trimtab_tests::outcome::can_run_with;
use trimtab_tests::promise_eq;
use trimtab_tests::scenario::disks::{Files, Hosts, LOCAL, NBD_SERVER, ONE_NBD_SERVER, Scribe, Work, random};
use trimtab_tests::testbed::wait_for;

/// Asserts that the files that a host had are as they were.
#[track_caller]
fn is_untouched(hosts: &Hosts, host: usize, before: &Files) {
    let changed = before.changed(&hosts.files().unwrap());
    promise_eq!(changed.keys().find(|(at, _)| *at == host), None, "{changed:?}");
}

fn local(hosts: &Hosts, name: &str, work: Work, file: &str) -> Scribe {
    Scribe::new(name, work, &hosts.disks(&[format!("{LOCAL}/{file}")]))
}

#[test]
fn live_a_copy_spares_the_disk_of_a_shut_off_guest_with_the_same_path() {
    with_hosts("copied", |hosts| {
        for host in [0, 1] {
            hosts
                .sh(host, &format!("image $LOCAL/debian12.qcow2 qcow2 6{host}; virsh -q pool-refresh images"))
                .unwrap();
        }
        hosts.define(1, &local(hosts, "accounts", Work::Idle, "debian12.qcow2")).unwrap();
        let (files, web) =
            (hosts.files().unwrap(), start(hosts, &local(hosts, "web", Work::Write, "debian12.qcow2")));
        leave(hosts, 0, &["web"]);
        promise_eq!(hosts.lost_bytes("web", &web).unwrap(), 0);
        is_untouched(hosts, 1, &files);
    });
}

#[test]
fn live_a_copy_spares_files_that_the_target_knows_by_other_names() {
    with_hosts("copied", |hosts| {
        let names = ["link", "volume", "saved"];
        names.iter().for_each(|name| drop(hosts.sh(0, &format!("image $LOCAL/{name}.raw raw 1")).unwrap()));
        let script = "cd $LOCAL; for name in theirs volume saved; do image $name.raw raw 2; done
            ln -s theirs.raw link.raw; ln -s $SHARED/unmounted.raw dangling.raw; virsh -q pool-refresh images";
        hosts.sh(1, script).unwrap();
        let volume =
            "<disk type='volume'><source pool='images' volume='volume.raw'/><target dev='vda'/></disk>";
        hosts.define(1, &Scribe::new("by-volume", Work::Idle, volume)).unwrap();
        hosts.start(1, &local(hosts, "sleeper", Work::Idle, "saved.raw")).unwrap();
        hosts.host(1).virsh(&["managedsave sleeper"]).unwrap();
        let files = hosts.files().unwrap();
        let disks = hosts.disks(&names.map(|name| format!("{LOCAL}/{name}.raw")));
        let before = start(hosts, &Scribe::new("web", Work::Write, &disks));
        hosts.sh(0, "image $LOCAL/dangling.raw raw 1").unwrap();
        hosts.start(0, &local(hosts, "other", Work::Idle, "dangling.raw")).unwrap();
        leave(hosts, 0, &["web", "other"]);
        promise_eq!(hosts.lost_bytes("web", &before).unwrap(), 0);
        is_untouched(hosts, 1, &files);
        hosts
            .sh(1, "test ! -e $SHARED/unmounted.raw; test -L $LOCAL/dangling.raw; test -L $LOCAL/link.raw")
            .unwrap();
    });
}

#[test]
fn live_only_the_local_disk_is_copied_and_no_acknowledged_write_is_lost() {
    with_hosts("copied", |hosts| {
        let script = format!(
            "image $LOCAL/app.qcow2 qcow2 1; image $SHARED/data.qcow2 qcow2 2; image $SHARED/data.raw raw 3
             image $SHARED/lun raw 4; serve $SHARED/lun {NBD_SERVER} 10809"
        );
        hosts.sh(0, &script).unwrap();
        let [qcow2, raw] = ["qcow2", "raw"].map(|format| format!("{}/data.{format}", hosts.shared));
        let sources = [format!("{LOCAL}/app.qcow2"), qcow2, raw, format!("nbd://{NBD_SERVER}:10809")];
        let before = start(hosts, &Scribe::new("app", Work::Flood, &hosts.disks(&sources)));
        has_stayed(hosts, &leave(hosts, 0, &[]), "app", "known only by an address");
        hosts.configure("copied", ONE_NBD_SERVER).unwrap();
        leave(hosts, 0, &["app"]);
        promise_eq!(hosts.lost_bytes("app", &before).unwrap(), 0);
        let there: Vec<_> = hosts.sources(1, "app").unwrap().into_iter().map(|(source, _)| source).collect();
        assert_eq!((there, hosts.sh(1, "ls $LOCAL").unwrap()), (sources.to_vec(), "app.qcow2\n".to_owned()));
    });
}

#[test]
fn live_a_copy_does_not_become_the_missing_backing_file_of_an_overlay() {
    with_hosts("copied", |hosts| {
        hosts.sh(0, "image $LOCAL/a.raw raw 1; image $LOCAL/b.raw raw 2").unwrap();
        hosts.sh(1, "cd $LOCAL; for it in a.raw $LOCAL/b.raw; do qemu-img create -f qcow2 -u -F raw -b $it $it.qcow2 1M; done").unwrap();
        start(
            hosts,
            &Scribe::new("app", Work::Idle, &hosts.disks(&["a", "b"].map(|it| format!("{LOCAL}/{it}.raw")))),
        );
        leave(hosts, 0, &["app"]);
        promise_eq!(hosts.sh(1, "cd $LOCAL; echo *.raw").unwrap(), "a-app.raw b-app.raw\n");
    });
}

#[test]
fn live_an_overlay_moves_whole_and_a_disk_that_is_only_defined_stays() {
    with_hosts("copied", |hosts| {
        hosts.sh(0, "for name in vm pending data; do image $LOCAL/$name.qcow2 qcow2 1; done").unwrap();
        let before = start(hosts, &local(hosts, "vm", Work::Write, "vm.qcow2"));
        start(hosts, &local(hosts, "pending", Work::Idle, "pending.qcow2"));
        let script = "virsh -q snapshot-create-as vm backup --disk-only --no-metadata
            virsh -q attach-disk pending $LOCAL/data.qcow2 vdb --subdriver qcow2 --config";
        hosts.sh(0, script).unwrap();
        has_stayed(hosts, &leave(hosts, 0, &["vm"]), "pending", "vdb");
        promise_eq!(hosts.lost_bytes("vm", &before).unwrap(), 0);
    });
}

#[test]
fn live_a_thin_disk_does_not_fill_the_pool_of_the_target() {
    with_hosts("copied", |hosts| {
        let pool =
            |mount: &str| format!("virsh -q pool-destroy images; {mount} $LOCAL; virsh -q pool-start images");
        hosts.sh(1, &pool("mount -t tmpfs -o size=64M pool")).unwrap();
        let script = "cd $LOCAL; for format in qcow2 raw; do
            qemu-img create -q -f $format thin.$format 60M; qemu-io -f $format -c 'write -q -P 7 0 1M' thin.$format; done";
        hosts.sh(0, script).unwrap();
        for format in ["qcow2", "raw"] {
            let mut guest = local(hosts, format, Work::Idle, &format!("thin.{format}"));
            // As virt-install does. tmpfs has no `O_DIRECT` before Linux 6.6.
            guest.devices = guest
                .devices
                .replace("cache='none'", "cache='writeback'")
                .replace("cache=", "discard='unmap' cache=");
            hosts.start(0, &guest).unwrap();
        }
        let told = leave(hosts, 0, &["qcow2"]);
        // Before libvirt 10.9, the copy fills the holes of a raw file.
        if hosts.place("raw").unwrap() == 0 {
            has_stayed(hosts, &told, "raw", "room");
        }
        for file in std::fs::read_dir(hosts.inside(1, LOCAL)).unwrap().flatten() {
            let kib = file.metadata().unwrap().blocks() / 2;
            println!("{file:?}: {kib} KiB");
            assert!(kib < 2 << 10, "{file:?} takes {kib} KiB");
        }
    });
}

#[test]
fn live_an_old_copy_is_named_and_never_rewritten() {
    with_hosts("copied", |hosts| {
        let guests = ["plain", "taken", "changed"];
        let before = guests.map(|name| {
            hosts.sh(0, &format!("image $LOCAL/{name}.qcow2 qcow2 1")).unwrap();
            start(hosts, &local(hosts, name, Work::Write, &format!("{name}.qcow2")))
        });
        let told = leave(hosts, 0, &guests);
        assert!(guests.iter().all(|name| told.text.contains(&format!("{LOCAL}/{name}.qcow2"))), "{told:?}");
        // The admin has made a new guest of one old copy, and has put something else in the place of another.
        hosts.define(0, &local(hosts, "clone", Work::Idle, "taken.qcow2")).unwrap();
        hosts.sh(0, "image $LOCAL/changed.qcow2 qcow2 2").unwrap();
        // An overlay in no pool, of which neither libvirt nor trimtabd knows.
        hosts.sh(0, "overlay /run/guests/loose.qcow2 $LOCAL/plain.qcow2 qcow2 3; cd /run/guests; qemu-img convert loose.qcow2 was").unwrap();
        let files = hosts.files().unwrap();
        let told = leave(hosts, 1, &guests);
        promise_eq!(hosts.sh(0, "cd /run/guests; qemu-img compare loose.qcow2 was").is_ok(), true);
        for name in guests {
            let new = format!("{LOCAL}/{name}-{name}.qcow2");
            assert_eq!(hosts.sources(0, name).unwrap()[0].0, new);
            assert!(
                told.text.contains(&format!("new file {new}")) && !told.text.contains("changed since"),
                "{told:?}"
            );
        }
        for (name, before) in guests.iter().zip(&before) {
            promise_eq!(hosts.lost_bytes(name, before).unwrap(), 0, "{name}");
        }
        is_untouched(hosts, 0, &files);
    });
}

#[test]
fn live_a_volume_and_a_disk_that_was_plugged_in_are_copied() {
    with_hosts("copied", |hosts| {
        let script =
            "cd $LOCAL; image volume.raw raw 1; image plugged.raw raw 2; virsh -q pool-refresh images";
        hosts.sh(0, script).unwrap();
        hosts.sh(1, "image $LOCAL/plugged.raw raw 3").unwrap();
        let volume = "<disk type='volume'><driver type='raw'/><source pool='images' volume='volume.raw'/>\
                      <target dev='vda' bus='virtio'/></disk>";
        start(hosts, &Scribe::new("web", Work::Idle, volume));
        hosts.sh(0, "virsh -q attach-disk web $LOCAL/plugged.raw vdb --subdriver raw --persistent").unwrap();
        let (files, before) = (hosts.files().unwrap(), hosts.contents(0, "web").unwrap());
        leave(hosts, 0, &["web"]);
        promise_eq!((before.len(), hosts.contents(1, "web").unwrap() == before), (2, true));
        is_untouched(hosts, 1, &files);
    });
}

#[test]
fn live_guests_that_must_stay_are_in_the_plan_and_hold_back_nobody() {
    with_hosts("assume-shared", |hosts| {
        hosts.sh(0, "truncate -s 2M $LOCAL/install.iso").unwrap();
        let iso = format!(
            "<disk device='cdrom'><source file='{LOCAL}/install.iso'/><target dev='hdc'/><readonly/></disk>"
        );
        for (name, more) in [("a-snapshot", ""), ("an-iso", &iso), ("fine1", ""), ("fine2", "")] {
            hosts.sh(0, &format!("image $SHARED/{name}.qcow2 qcow2 1")).unwrap();
            let disk = hosts.disks(&[format!("{}/{name}.qcow2", hosts.shared)]);
            hosts.start(0, &Scribe::new(name, Work::Idle, &(disk + more))).unwrap();
        }
        hosts.host(0).virsh(&["snapshot-create-as a-snapshot before-upgrade"]).unwrap();
        let says_why = || {
            let plan = hosts.ctl(0, &["plan"]).unwrap();
            let says = |guest: &str, why: &str| {
                plan.lines().any(|line| line.split_once(guest).is_some_and(|it| it.1.contains(why)))
            };
            if says("a-snapshot", "snapshot") && says("an-iso", "hdc") { Ok(()) } else { Err(plan) }
        };
        wait_for("reasons in the plan, without an evacuation", Duration::from_secs(90), says_why).unwrap();
        let told = leave(hosts, 0, &["fine1", "fine2"]);
        has_stayed(hosts, &told, "a-snapshot", "snapshot");
        has_stayed(hosts, &told, "an-iso", "hdc");
    });
}

/// Plays these evacuations, of four random pairs of hosts each. The first four evacuations have each value of `cluster.disks`.
fn evacuates_random_pairs(evacuations: std::ops::Range<u64>) {
    if can_run_with("ceph-mon") {
        let tally = random::play(evacuations).unwrap();
        println!("{tally:#?}");
        assert!(tally.movable >= 8 && 10 * tally.moved >= 9 * tally.movable, "{tally:#?}");
    }
}

#[test]
fn heavy_nobody_loses_data_on_16_random_pairs_of_hosts() {
    evacuates_random_pairs(0..4);
}

#[test]
fn long_nobody_loses_data_on_100_random_pairs_of_hosts() {
    evacuates_random_pairs(random::WITH_SERVERS..random::WITH_SERVERS + 25);
}
