//! Values that are safe, or have their meaning, only together.

use super::rig::{Fault, Rig, values};
use trimtab_tuner::knob::cpu::{QUOTA, SHARES};
use trimtab_tuner::reconcile::Lifetime::Daemon;

const FREE: &str = "cpu.quota=-1 cpu.shares=1024";
const GANG: &str = "cpu.quota=70000 cpu.shares=8192";
const FAULTS: [Fault; 3] = [Fault::Refused, Fault::Lost, Fault::Unanswered];

/// A guest on which a family has set these values.
fn holding(original: &str, family: &str, set: &str) -> Rig {
    let mut rig = Rig::new(original);
    rig.want(family, &[(Daemon, set)]);
    assert_eq!(rig.write(), set);
    rig
}

#[test]
fn shares_wait_for_the_quota() {
    for fault in FAULTS {
        let mut rig = Rig::new(FREE);
        rig.want("gang", &[(Daemon, GANG)]);
        for _ in 0..3 {
            let tried = rig.write_with(&[(QUOTA, fault)]);
            assert!(tried.contains("cpu.quota=70000") && !tried.contains("cpu.shares"), "{fault:?}: {tried}");
            rig.wait();
        }
        rig.write();
        assert_eq!(rig.live, values(GANG), "{fault:?}");
    }
}

#[test]
fn a_guest_without_a_quota_gets_no_shares_of_a_gang() {
    let mut rig = Rig::new("cpu.shares=1024");
    rig.want("gang", &[(Daemon, GANG)]);
    assert_eq!(rig.write(), "");
    rig.want("gang", &[(Daemon, "cpu.shares=2048")]);
    assert_eq!(rig.write(), "cpu.shares=2048", "a light neighbour needs none");
}

#[test]
fn the_quota_is_loosened_only_after_the_shares_are_down() {
    let table = [
        ("", "cpu.shares=1024 cpu.quota=-1"),
        ("cpu.quota=90000 cpu.shares=4096", "cpu.shares=4096 cpu.quota=90000"),
        ("cpu.quota=50000 cpu.shares=16384", "cpu.quota=50000 cpu.shares=16384"),
    ];
    for (next, expected) in table {
        let mut rig = holding(FREE, "gang", GANG);
        rig.want("gang", &[(Daemon, next)]);
        assert_eq!(rig.write(), expected);
    }
}

#[test]
fn the_quota_stays_while_the_shares_may_be_up() {
    for fault in FAULTS {
        let mut rig = holding(FREE, "gang", GANG);
        rig.want_nothing();
        for _ in 0..3 {
            assert_eq!(rig.write_with(&[(SHARES, fault)]), "cpu.shares=1024", "{fault:?}");
            rig.wait();
        }
        assert_eq!(rig.write(), "cpu.shares=1024 cpu.quota=-1", "{fault:?}");
        assert!(rig.is_clean(FREE), "{fault:?}");
    }
}

#[test]
fn a_quota_that_only_a_changed_period_has_rescaled_still_goes() {
    let table = [
        (50_000, 140_000, true),
        (200_000, 35_000, true),
        (30_000, 233_334, true), // Rounded up.
        (50_000, 60_000, false),
        (100_000, 140_000, false),
    ];
    for (period, quota, is_trimtabs) in table {
        let mut rig = holding("cpu.period=100000 cpu.quota=-1", "gang", "cpu.quota=70000");
        rig.change(&format!("cpu.period={period} cpu.quota={quota}"));
        let is_admins = rig.read().iter().any(|change| change.starts_with("cpu.quota"));
        assert_eq!(is_admins, !is_trimtabs, "{quota} with {period}");
        rig.want_nothing();
        rig.write();
        let left = if is_trimtabs { -1 } else { quota };
        assert!(rig.is_clean(&format!("cpu.period={period} cpu.quota={left}")), "{quota} with {period}");
    }
}

#[test]
fn a_new_period_is_nobodys_business_while_no_quota_is_held() {
    let mut rig = holding("cpu.period=100000 cpu.quota=-1 cpu.shares=1024", "priority", "cpu.shares=2048");
    rig.change("cpu.period=50000");
    assert_eq!(rig.read(), [""; 0]);
}

#[test]
fn the_limit_of_a_swapped_disk_is_nobodys_change() {
    let table = [
        ("vda.identity=2 vda.bytes_per_s=0", 0),
        ("vda.identity=2 vda.bytes_per_s=700", 1), // After a snapshot.
        ("vda.identity=1 vda.bytes_per_s=700", 1),
    ];
    for (found, changes) in table {
        let mut rig = holding("vda.identity=1 vda.bytes_per_s=900", "disk", "vda.bytes_per_s=500");
        rig.change(found);
        assert_eq!(rig.read().len(), changes, "{found}");
        rig.want_nothing();
        assert_eq!(rig.write(), "", "{found}");
        assert!(rig.is_clean(found), "{found}");
    }
}

#[test]
fn an_added_burst_makes_a_limit_the_admins_if_it_could_not_be_removed() {
    let told = "vda.bytes_per_s.burst was set to 2000 by somebody else (it was 0)";
    for (original, changes, left) in [(0, vec![told], 500), (900, vec![], 900)] {
        let mut rig = holding(&format!("vda.bytes_per_s={original}"), "disk", "vda.bytes_per_s=500");
        rig.change("vda.bytes_per_s.burst=2000");
        assert_eq!(rig.read(), changes);
        rig.want_nothing();
        rig.write();
        assert!(rig.is_clean(&format!("vda.bytes_per_s={left} vda.bytes_per_s.burst=2000")), "{original}");
    }
}
