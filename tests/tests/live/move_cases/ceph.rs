//! Guests whose disks are in a real Ceph cluster, with cephx and monitors that are named in DNS.

use super::{has_stayed, leave, start, with_hosts};
use trimtab_tests::outcome::can_run_with;
use trimtab_tests::promise_eq;
use trimtab_tests::scenario::disks::{Scribe, Work, ceph};

#[test]
fn live_a_guest_on_rbd_goes_there_and_back_but_not_to_another_cluster_of_the_same_name_or_address() {
    if !can_run_with("ceph-mon") {
        return;
    }
    with_hosts("copied", |hosts| {
        ceph::start(&hosts.site).unwrap();
        hosts.sh(1, &format!("image {} raw 99", ceph::image("mail", ceph::SPLIT))).unwrap();
        let guests = [("db", ceph::SAME), ("mail", ceph::SPLIT)].map(|(name, monitor)| {
            let image = ceph::image(name, monitor);
            hosts.sh(0, &format!("image {image} raw 1")).unwrap();
            (name, start(hosts, &Scribe::new(name, Work::Write, &hosts.disks(&[image]))))
        });
        let told = leave(hosts, 0, &["db"]);
        has_stayed(hosts, &told, "mail", "that server may be another one there");
        hosts.goes_on("db").unwrap();
        leave(hosts, 1, &["db"]);
        ceph::start_twin(&hosts.site).unwrap();
        hosts.sh(1, &format!("image {} raw 99", ceph::image("db", ceph::SAME))).unwrap();
        has_stayed(hosts, &leave(hosts, 0, &[]), "db", "is another Ceph cluster");
        for (name, before) in guests {
            promise_eq!(hosts.lost_bytes(name, &before).unwrap(), 0, "{name}");
        }
        // Only the comparison has kept it. Counting its bytes has shut it off.
        hosts.sh(0, "virsh -q start db").unwrap();
        hosts.configure("copied", "[rule.v2]\nguests = '*'\nallow = ['ceph-address']").unwrap();
        leave(hosts, 0, &["db"]);
    });
}
