//! The affinities that each placement recipe assigns.

use super::setting::{Does, Priorities, Setting, planned, plans};
use trimtab_base::topology::{Cpu, Topology};
use trimtab_tuner::control::placement::FAMILY;

fn plan(setting: Setting, recipe: &str) -> String {
    planned(&FAMILY, &setting.host(), recipe)
}

fn neighbours() -> Setting {
    Setting::neighbours(Priorities::CgroupV1)
}

#[test]
fn recipes_by_name() {
    let burners_off = "a.vcpu0=1 a.vcpu1=1 a.emulator=1 b.vcpu0=1 b.vcpu1=1 b.emulator=1";
    let table = [
        ("isolate-io", format!("w.vcpu0=0 w.emulator=0 {burners_off}")),
        ("keep-clear", burners_off.to_owned()),
        ("service-clear", format!("w.emulator=0 {burners_off}")),
        ("thin-out", "w.vcpu0=0 w.emulator=0 a.vcpu1=1 b.vcpu1=1".to_owned()),
        ("pin-one", "w.vcpu0=0 w.emulator=0".to_owned()),
        ("pin-all", String::new()), // Five busy vCPUs, two cores.
        ("unpin", String::new()),
    ];
    for (recipe, expected) in table {
        assert_eq!(plan(neighbours(), recipe), expected, "{recipe}");
    }
}

#[test]
fn recipes_start_from_what_is_turned_and_unpin_undoes_it() {
    let turned = || neighbours().turned("w", "vcpu0.affinity", "1").turned("a", "vcpu0.affinity", "0");
    // K stays where the writer is.
    assert_eq!(plan(turned(), "pin-one"), "w.emulator=1");
    assert_eq!(plan(turned(), "keep-clear").split(' ').next(), Some("w.vcpu0=0-1"), "the writer is let go");
    assert_eq!(plan(turned(), "thin-out"), "w.emulator=1 a.vcpu0=0-1 a.vcpu1=0 b.vcpu1=0");
    assert_eq!(plan(turned(), "unpin"), "a.vcpu0=0-1 w.vcpu0=0-1");
}

#[test]
fn an_affinity_of_the_admin_is_a_bound() {
    let bound = || neighbours().was("a", "vcpu0.affinity", "1").was("w", "emulator.affinity", "1");
    assert_eq!(
        plan(bound(), "isolate-io"),
        "w.vcpu0=1 a.vcpu1=0 a.emulator=0 b.vcpu0=0 b.vcpu1=0 b.emulator=0"
    );
    assert_eq!(plan(bound(), "unpin"), "", "what Trimtab did not turn");
}

#[test]
fn a_core_that_the_admin_gave_an_idle_guest_stays_its_own() {
    let host = || {
        let host = Setting::flat(3).guest("w", 2048, Does::Writes(0.25)).guest("i", 1024, Does::Sleeps);
        ["a", "b"].into_iter().fold(host, |host, name| host.guest(name, 1024, Does::Burns(2, 0.4)))
    };
    let is_sent_there = |setting: Setting| {
        let plans = plans(&FAMILY, &setting.host());
        assert!(!plans.is_empty());
        plans.iter().flat_map(|plan| &plan.steps).any(|step| step.to.cpus().is_some_and(|to| to.contains(2)))
    };
    let pinned = || host().was("i", "vcpu0.affinity", "2");
    assert!(is_sent_there(host()) && !is_sent_there(pinned()));
    // A pin is not dedicated if another guest shares it, or if it has more CPUs than the guest has vCPUs.
    assert!(is_sent_there(pinned().was("w", "vcpu0.affinity", "2")));
    assert!(is_sent_there(host().was("i", "vcpu0.affinity", "1-2")));
}

#[test]
fn nobody_waits_nothing_is_planned() {
    let easy = Setting::flat(2).guest("w", 1024, Does::Writes(0.01)).guest("a", 1024, Does::Burns(1, 0.99));
    assert!(plans(&FAMILY, &easy.host()).is_empty());
}

#[test]
fn cores_stay_whole() {
    let cpu = |cpu| Cpu { cpu, core: cpu % 2, llc: 0, package: 0, node: 0 };
    let siblings = Topology { cpus: (0..4).map(cpu).collect(), ..Topology::default() };
    let host = Setting::new(siblings, Priorities::CgroupV1);
    let host = host.guest("w", 1024, Does::Writes(0.25)).guest("a", 1024, Does::Burns(4, 0.7));
    assert_eq!(
        plan(host, "isolate-io"),
        "w.vcpu0=0,2 w.emulator=0,2 a.vcpu0=1,3 a.vcpu1=1,3 a.vcpu2=1,3 a.vcpu3=1,3 a.emulator=1,3"
    );
}

#[test]
fn a_core_for_every_vcpu_the_largest_guest_first() {
    let cpu = |cpu| Cpu { cpu, core: cpu, llc: cpu / 4, package: 0, node: 0 };
    let caches = || Topology { cpus: (0..8).map(cpu).collect(), ..Topology::default() };
    let host = || Setting::new(caches(), Priorities::CgroupV1).guest("a", 1024, Does::Burns(2, 0.5));
    let large = host().guest("b", 1024, Does::Burns(4, 0.5));
    assert_eq!(plan(large, "pin-all"), "b.vcpu0=0 b.vcpu1=1 b.vcpu2=2 b.vcpu3=3 a.vcpu0=4 a.vcpu1=5");
    let heavy = host().guest("b", 2048, Does::Burns(2, 0.5));
    assert_eq!(plan(heavy, "pin-all"), "b.vcpu0=0 b.vcpu1=1 a.vcpu0=4 a.vcpu1=5");
    let bound = host().was("a", "vcpu0.affinity", "3").was("a", "vcpu1.affinity", "3-4");
    assert_eq!(plan(bound, "pin-all"), "a.vcpu1=4", "vCPU 0 is on 3 already, within its bound");
}

#[test]
fn ranks_are_the_last_to_share_a_core() {
    let cpu = |cpu| Cpu { cpu, core: cpu % 4, llc: 0, package: 0, node: 0 };
    let host = |ranks, others| {
        let siblings = Topology { cpus: (0..8).map(cpu).collect(), ..Topology::default() };
        let host = Setting::new(siblings, Priorities::CgroupV1).guest("a", 1024, Does::Burns(others, 0.5));
        host.guest("m", 1024, Does::Burns(ranks, 0.5))
    };
    assert_eq!(plan(host(2, 4), "pin-all"), "", "without ranks, the kernel decides");
    assert_eq!(
        plan(host(2, 4).mpi("m"), "pin-all"),
        "m.vcpu0=0,4 m.vcpu1=1,5 a.vcpu0=2 a.vcpu1=3 a.vcpu2=7 a.vcpu3=6"
    );
    assert_eq!(
        plan(host(5, 1).mpi("m"), "pin-all"),
        "m.vcpu0=0,4 m.vcpu1=1,5 m.vcpu2=2 m.vcpu3=3 m.vcpu4=7 a.vcpu0=6"
    );
}

#[test]
fn no_core_is_shared_while_another_node_has_a_free_one() {
    let cpu = |cpu| Cpu { cpu, core: cpu % 8, llc: cpu % 8 / 4, package: 0, node: cpu % 8 / 4 };
    let on_node_0 = |ranks| {
        let two_nodes = Topology { cpus: (0..16).map(cpu).collect(), ..Topology::default() };
        let host = Setting::new(two_nodes, Priorities::CgroupV1).guest("m", 1024, Does::Burns(ranks, 0.5));
        plan(host.mpi("m").memory("m", &[(0, 1.0)]), "pin-all")
    };
    assert_eq!(on_node_0(2), "m.vcpu0=0,8 m.vcpu1=1,9");
    assert_eq!(on_node_0(6), "");
}

#[test]
fn the_cores_for_io_are_taken_beside_that_of_a_busy_guest() {
    let host = Setting::new(Topology::flat(4), Priorities::CgroupV1).guest("w", 1024, Does::Writes(0.25));
    let host = host.guest("a", 1024, Does::Burns(2, 0.4)).guest("o", 1024, Does::Burns(1, 0.5));
    assert_eq!(plan(host.was("o", "vcpu0.affinity", "0"), "pin-one"), "w.vcpu0=1 w.emulator=1");
}

#[test]
fn nobody_is_sent_to_the_core_of_a_busy_guest_nor_to_its_sibling() {
    let cpu = |cpu| Cpu { cpu, core: cpu % 4, llc: 0, package: 0, node: 0 };
    let siblings = Topology { cpus: (0..8).map(cpu).collect(), ..Topology::default() };
    let host = Setting::new(siblings, Priorities::CgroupV1).guest("w", 1024, Does::Writes(0.25));
    let host = host.guest("a", 1024, Does::Burns(2, 0.4)).guest("o", 1024, Does::Burns(1, 0.5));
    let plans = plans(&FAMILY, &host.was("o", "vcpu0.affinity", "3").host());
    let others = plans.iter().flat_map(|plan| &plan.steps).filter(|step| step.guest_name != "o");
    let used: std::collections::BTreeSet<u32> =
        others.flat_map(|step| step.to.cpus().unwrap().iter()).collect();
    assert_eq!(Vec::from_iter(used), [0, 1, 2, 4, 5, 6]);
}
