//! Guests with disks of their own move between a host of late 0.2.0 and one of today.

use super::{NEW, OLD, programs, today};
use trimtab_tests::promise_eq;
use trimtab_tests::released::LATE_0_2;
use trimtab_tests::scenario::disks::{Hosts, LOCAL, Scribe, Work};
use trimtab_tests::trimtab::install;

#[test]
fn live_disks_are_copied_both_ways_and_no_old_copy_is_rewritten() {
    let Some(release) = programs(LATE_0_2) else { return };
    let mut hosts = Hosts::new("copied").unwrap();
    install(hosts.host(OLD), &release).unwrap();
    hosts.site.restart_daemon(OLD).unwrap();
    let guests = [(OLD, "web"), (NEW, "db")].map(|(host, name)| {
        hosts.sh(host, &format!("image $LOCAL/{name}.qcow2 qcow2 6{host}")).unwrap();
        let disks = hosts.disks(&[format!("{LOCAL}/{name}.qcow2")]);
        hosts.define(host, &Scribe::new(name, Work::Write, &disks)).unwrap();
        let before = hosts.contents(host, name).unwrap();
        hosts.host(host).virsh(&[&format!("start {name}")]).unwrap();
        (name, before)
    });
    let evacuate = |hosts: &Hosts, host, places: [usize; 2]| {
        let told = hosts.evacuate(host).unwrap();
        assert_eq!(["web", "db"].map(|name| hosts.place(name).unwrap()), places, "{told:?}");
    };
    let old_copy = |hosts: &Hosts| hosts.sh(OLD, "sha256sum $LOCAL/web.qcow2").unwrap();

    evacuate(&hosts, OLD, [NEW, NEW]);
    let left = old_copy(&hosts);
    // The release would put web's disk into its old copy.
    evacuate(&hosts, NEW, [NEW, OLD]);
    install(hosts.host(OLD), &today()).unwrap();
    hosts.site.restart_daemon(OLD).unwrap();
    evacuate(&hosts, NEW, [OLD, OLD]);

    promise_eq!(old_copy(&hosts), left);
    for (name, before) in guests {
        promise_eq!(hosts.lost_bytes(name, &before).unwrap(), 0, "{name}");
    }
    hosts.site.down().unwrap();
}
