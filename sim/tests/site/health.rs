//! Hosts whose hardware fails: what they do in each mode, and with faults while they are emptied.

use crate::common::{SETTLED_MS, filled, restart, run_up_to, start};
use rand::RngExt;
use trimtab_base::mode::Mode;
use trimtab_base::topology::DiskPlace;
use trimtab_cluster::health::{Kind, Reading};
use trimtab_cluster::summary::Admission;
use trimtab_sim::{Guest, Site};

fn degraded() -> Reading {
    Reading { disks: vec!["md0".to_owned()], ..Reading::new(Kind::ArrayDegraded, "array md0", 1) }
}

faults! {
    a_failing_host_is_emptied_of_all_but_the_guest_on_its_failing_disk: |seed| {
        let (mut site, ids) = filled(&[(16, &[1, 1]), (16, &[]), (16, &[])], seed);
        let disks = vec![DiskPlace { target: "vda".to_owned(), device: "md0".to_owned() }];
        let endangered = start(&mut site, 0, Guest { disks, ..Guest::new("endangered", 0.1, 1024) });
        site.hosts[0].settings.health.mode = Mode::Enforce;
        site.warm_up();
        site.hosts[0].readings = vec![degraded(), Reading::new(Kind::DiskFailed, "disk nvme0", 1)];
        run_up_to(&mut site, 25_000);
        let host = site.random.random_range(0..3);
        site.hosts[host].clock_ms = site.random.random_range(-3_600_000..3_600_000);
        restart(&mut site, host);
        assert!(site.run_until(600_000, |site| site.hosts[0].has_noted("emptied of all guests that can leave") && site.hosts[0].domains().count() == 1));
        site.settle(SETTLED_MS);
        assert_eq!(site.place_of(endangered), Some(0));
        assert!(ids.iter().all(|id| site.place_of(*id).is_some()) && site.hosts[0].has_noted("needs a backup"));
    };
}

#[test]
fn a_sign_is_only_reported_in_observe_and_cordons_the_host_only_in_enforce() {
    for (mode, admission, advice) in [
        (Mode::Observe, Admission::Open, None),
        (Mode::Advise, Admission::Open, Some("this host should be cordoned")),
        (Mode::Enforce, Admission::Cordoned, Some("this host is cordoned")),
    ] {
        let mut site = Site::new(2, 1);
        (site.hosts[0].settings.health.mode, site.hosts[0].readings) = (mode, vec![degraded()]);
        site.warm_up();
        let (host, seen) = (&site.hosts[0], site.view(1).unwrap().peers.remove(&site.id(0)).unwrap());
        assert_eq!(
            (seen.summary.unwrap().admission, seen.reason.is_some()),
            (admission, mode == Mode::Enforce)
        );
        assert!(host.has_noted("array md0"), "{mode}");
        assert_eq!(host.has_noted(advice.unwrap_or("this host")), advice.is_some(), "{mode}");
        site.admit(0, Admission::Open);
        site.run_for(30_000);
        assert_eq!(site.view(0).unwrap().admission, Admission::Open, "the admin has silenced it");
    }
}
