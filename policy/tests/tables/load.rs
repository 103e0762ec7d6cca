//! The demand on each CPU.

use super::setting::{Does, Priorities, Setting};
use trimtab_base::units::GuestId;
use trimtab_tuner::control::Controllers;
use trimtab_tuner::host::Host;
use trimtab_tuner::identify::Finding;
use trimtab_tuner::model::{CpuLoad, cpu_loads, cpu_uses};
use trimtab_tuner::supervise::propose::propose;

/// Demand of each CPU, to a tenth.
fn demands(host: &Host) -> Vec<f64> {
    cpu_loads(host).iter().map(|l| (l.demand * 10.0).round() / 10.0).collect()
}

#[test]
fn demand_is_where_threads_are_found() {
    let burners = |n| Setting::flat(4).guest("a", 1024, Does::Burns(n, 0.5));
    let on_0 = |s: Setting| s.was("a", "vcpu0.affinity", "0").was("a", "vcpu1.affinity", "0");
    let table = [
        (Setting::flat(4), [0.0; 4]),
        (burners(2), [0.5; 4]),
        (burners(8), [2.0; 4]),
        (on_0(burners(2)), [2.0, 0.0, 0.0, 0.0]),
        // Threads leave a crowded CPU if their affinity allows it.
        (on_0(burners(2)).guest("b", 1024, Does::Burns(3, 1.0)), [2.0, 1.0, 1.0, 1.0]),
    ];
    for (n, (setting, expected)) in table.into_iter().enumerate() {
        let is = demands(&setting.host());
        assert!(is.iter().zip(expected).all(|(a, b)| (a - b).abs() < 0.11), "{n}: {is:?}, not {expected:?}");
    }
}

#[test]
fn a_cpu_tells_who_wants_it_the_most_first() {
    let host = Setting::flat(2).guest("a", 1024, Does::Burns(1, 0.5)).guest("b", 1024, Does::Burns(2, 0.5));
    let pinned =
        host.was("a", "vcpu0.affinity", "0").was("b", "vcpu0.affinity", "0").was("b", "vcpu1.affinity", "0");
    let host = pinned.host();
    let uses = cpu_uses(&host);
    assert_eq!(uses.iter().map(|u| u.load).collect::<Vec<_>>(), cpu_loads(&host));
    let named = |id: &GuestId| host.guests[id].name.clone();
    let guests: Vec<(String, f64)> = uses[0].guests.iter().map(|(id, wants)| (named(id), *wants)).collect();
    assert_eq!(guests, [("b".to_owned(), 2.0), ("a".to_owned(), 1.0)]);
    assert_eq!((uses[0].load.demand, uses[1].guests.len()), (3.0, 0));
}

#[test]
fn a_guest_of_which_nothing_is_known_wants_one_cpu_at_least() {
    let mut host = Setting::flat(2).guest("a", 1024, Does::Burns(1, 0.5)).host();
    for (vcpus, expected) in [(None, 0.5), (Some(3), 1.5)] {
        let guest = host.guests.values_mut().next().unwrap();
        (guest.finding, guest.vcpus) = (Finding::default(), vcpus);
        assert_eq!(demands(&host), [expected; 2], "{vcpus:?}");
    }
}

#[test]
fn over_committed_and_idle_are_told_apart() {
    let pinned = || {
        let host = Setting::flat(4).guest("a", 1024, Does::Burns(2, 0.5));
        host.was("a", "vcpu0.affinity", "0").was("a", "vcpu1.affinity", "0").busy(0, 1.0).busy(1, 0.9)
    };
    let told = |host: &Host| {
        let loads = cpu_loads(host);
        let of = |is: fn(&CpuLoad) -> bool| loads.iter().filter(|l| is(l)).map(|l| l.cpu).collect::<Vec<_>>();
        (of(CpuLoad::is_over_committed), of(CpuLoad::is_idle))
    };
    assert_eq!(told(&pinned().busy(2, 0.2).busy(3, 0.0).host()), (vec![0], vec![2, 3]));
    assert_eq!(told(&pinned().host()), (vec![0], vec![]), "not known is not idle");
}

#[test]
fn a_proposal_says_in_a_sentence_who_waits_for_whom() {
    let host = Setting::neighbours(Priorities::CgroupV1).busy(0, 1.0).busy(1, 1.0).host();
    let proposals = propose(&host, &Controllers::default(), &[]).safe;
    let says = |why: &str| why.contains(" % of its time for CPUs that ") && why.contains(" fill: ");
    assert!(!proposals.is_empty() && proposals.iter().all(|p| says(&p.why)), "{proposals:?}");
}
