//! A guest with Nova's metadata beside a plain one. These hosts' libvirt cannot reach systemd-machined, like one in a container.

use super::stage::{SOON, quick};
use serde_json::Value;
use trimtab_tests::outcome::can_migrate;
use trimtab_tests::testbed::wait_for;
use trimtab_tests::trimtab::{Start, Trimtab, turn_and_leave};
use trimtab_tests::{GuestSpec, Host, Site, live, promise_eq};

fn spec(name: &str) -> GuestSpec {
    GuestSpec { linux: false, disk: None, iothreads: 0, ..GuestSpec::new(name) }
}

/// The rule names Nova's guest as it did before that was shown by its project.
fn limiting(host: &Host) -> Trimtab {
    let mut start: Start = quick("enforce");
    start.config += "\n[rule.half]\nguests = '*-1'\ncpu_max = 0.5\n";
    Trimtab::start(host, &start).unwrap()
}

/// libvirt reads this from the cgroup.
fn is_limited(host: &Host, guest: &str) -> bool {
    let parameters = host.virsh(&[&format!("schedinfo {guest}")]).unwrap();
    parameters.lines().any(|line| line.starts_with("global_quota") && line.ends_with(" 50000"))
}

fn until_limited(trimtab: &Trimtab, guest: &str) {
    let is_so = || is_limited(trimtab.host(), guest).then_some(()).ok_or_else(|| trimtab.log());
    wait_for("the rule's limit", SOON, is_so).unwrap();
}

fn has_values(host: &Host, guest: &str) -> bool {
    let xml = host.virsh(&[&format!("dumpxml {guest}")]).unwrap();
    xml.contains("quota") || xml.contains(":knob ")
}

#[test]
fn live_a_managers_guest_is_limited_outside_its_definition_also_after_an_upgrade_and_a_reboot() {
    let site = live!(Site::of(1));
    let host = site.host(0);
    let _guests = [spec("instance-1").of_nova("physics", "node"), spec("plain-1")]
        .map(|spec| host.guest(&spec).unwrap());
    let pins = || host.virsh(&["vcpupin instance-1", "emulatorpin instance-1"]).unwrap();
    let untouched = pins();
    // As an earlier release would have left it.
    turn_and_leave(host, &["instance-1"]).unwrap();
    let trimtab = limiting(host);
    ["instance-1", "plain-1"].into_iter().for_each(|guest| until_limited(&trimtab, guest));
    promise_eq!(pins(), untouched);
    promise_eq!(["instance-1", "plain-1"].map(|guest| has_values(host, guest)), [false, true]);
    let shown: Value = trimtab.json(&["guest", "physics/node"]).unwrap();
    assert_eq!((&shown["platform"], &shown["alias"]), (&"OpenStack Nova".into(), &"instance-1".into()));

    for commands in
        [["destroy instance-1", "start instance-1"], ["managedsave instance-1", "start instance-1"]]
    {
        host.virsh(&commands).unwrap();
        until_limited(&trimtab, "instance-1");
        promise_eq!(has_values(host, "instance-1"), false);
    }
    // This job lasts until somebody reads the pipe.
    host.exec(&["mkfifo", "/run/dump"]).unwrap();
    let mut dump = host.command("bash");
    dump.args(["-c", "exec 3<>/run/dump; virsh dump instance-1 /run/dump --live"]);
    let _dump = host.spawn(dump, &host.dir().join("log/dump.out")).unwrap();
    let is_free = || (!is_limited(host, "instance-1")).then_some(()).ok_or_else(|| trimtab.log());
    wait_for("no limit during a job", SOON, is_free).unwrap();
    trimtab.stop().unwrap();
    promise_eq!(["instance-1", "plain-1"].map(|guest| is_limited(host, guest)), [false; 2]);
}

#[test]
fn live_nothing_travels_with_a_managers_migration() {
    let site = live!(can_migrate(), Site::of(2));
    let (from, to) = (site.host(0), site.host(1));
    let _guest = from.guest(&spec("instance-1").of_nova("physics", "node")).unwrap();
    let trimtab = limiting(from);
    until_limited(&trimtab, "instance-1");
    from.virsh(&[&format!("migrate instance-1 --live --p2p qemu+tcp://{}/system", to.name())]).unwrap();
    promise_eq!((is_limited(to, "instance-1"), has_values(to, "instance-1")), (false, false));
    trimtab.stop().unwrap();
}
