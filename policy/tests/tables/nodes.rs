//! Placement on hosts with several NUMA nodes.

use super::setting::{Does, Priorities, Setting, plans, told};
use trimtab_base::topology::{Cpu, Topology};
use trimtab_tuner::control::placement::FAMILY;
use trimtab_tuner::host::Host;
use trimtab_tuner::sample::Definition;

/// CPUs 0-3 and 4-7.
fn two_nodes() -> Setting {
    let cpu = |cpu| Cpu { cpu, core: cpu, llc: cpu / 4, package: cpu / 4, node: cpu / 4 };
    Setting::new(Topology { cpus: (0..8).map(cpu).collect(), ..Topology::default() }, Priorities::CgroupV1)
}

fn burner(setting: Setting, name: &str, vcpus: u32, node: u32) -> Setting {
    setting.guest(name, 1024, Does::Burns(vcpus, 0.5)).memory(name, &[(node, 1.0)])
}

fn writer(setting: Setting, node: u32) -> Setting {
    setting.guest("w", 1024, Does::Writes(0.25)).memory("w", &[(node, 1.0)])
}

/// The admin has confined that many vCPUs of a guest.
fn bound(setting: Setting, name: &str, vcpus: u32, cpus: &str) -> Setting {
    (0..vcpus).fold(setting, |it, n| it.was(name, &format!("vcpu{n}.affinity"), cpus))
}

/// The first plan of this recipe.
fn plan(host: &Host, recipe: &str) -> String {
    let first = plans(&FAMILY, host).into_iter().find(|plan| plan.recipe == recipe);
    told(first.as_slice(), recipe)
}

const A_GOES_HOME: &str = "a.vcpu0=0-3 a.vcpu1=0-3 a.emulator=0-3";

#[test]
fn a_guest_that_is_confined_to_a_node_fills_it_once() {
    let beside = |vcpus, memory: &[(u32, f64)]| {
        let host = burner(burner(two_nodes(), "a", 2, 0), "b", vcpus, 0).memory("b", memory);
        plan(&bound(host, "b", vcpus, "0-3").host(), "home-node")
    };
    assert_eq!(beside(3, &[]), "", "its memory is unknown");
    assert_eq!(beside(3, &[(1, 1.0)]), "", "its memory is elsewhere");
    assert_eq!(beside(2, &[(0, 1.0)]), A_GOES_HOME);
}

#[test]
fn guests_on_isolated_cpus_make_no_room() {
    let beside = |vcpus| {
        let host =
            burner(burner(two_nodes(), "a", 2, 0), "b", vcpus, 0).guest("i", 1024, Does::Burns(8, 0.99));
        plan(&bound(host, "i", 8, "8-15").host(), "home-node")
    };
    assert!(beside(2).contains(A_GOES_HOME), "{}", beside(2));
    assert_eq!(beside(3), "", "the node has no room for both");
}

#[test]
fn a_card_takes_no_guest_away_from_its_memory() {
    let card = Definition { card_nodes: [1].into(), ..Definition::default() };
    let host = || burner(two_nodes(), "a", 2, 0).defined("a", card.clone());
    assert_eq!(plan(&host().host(), "home-node"), "");
    assert_eq!(plan(&host().host(), "pin-all"), "a.vcpu0=0 a.vcpu1=1");
    assert_eq!(plan(&host().memory("a", &[]).host(), "home-node"), "a.vcpu0=4-7 a.vcpu1=4-7 a.emulator=4-7");
    let in_huge_pages = host().defined("a", Definition { hides_memory: true, ..card.clone() });
    assert_eq!(plan(&in_huge_pages.memory("a", &[]).host(), "home-node"), "");
}

#[test]
fn a_guest_with_spread_memory_is_not_sent_home() {
    let host = |part| burner(two_nodes(), "a", 2, 0).memory("a", &[(0, part), (1, 1.0 - part)]).host();
    assert_eq!([0.501, 0.7, 0.8].map(|part| plan(&host(part), "home-node")), ["", "", A_GOES_HOME]);
}

#[test]
fn a_guest_with_several_cells_is_not_sent_home() {
    let cells = Definition { has_several_cells: true, ..Definition::default() };
    assert_eq!(plan(&burner(two_nodes(), "a", 2, 0).defined("a", cells).host(), "home-node"), "");
}

#[test]
fn service_cores_are_no_room_for_vcpus() {
    let mut host = writer(burner(two_nodes(), "a", 4, 1), 1).host();
    host.config.placement.service_cores = true;
    let plan = plan(&host, "service-cores");
    assert!(plan.starts_with("a.vcpu0=0-3,5-7 ") && plan.ends_with("w.vcpu0=5-7 w.emulator=4"), "{plan}");
}

#[test]
fn guests_stay_at_home_when_cores_are_cleared_for_io() {
    let mut host = writer(burner(burner(two_nodes(), "a", 2, 1), "b", 2, 0), 1);
    for (name, vcpus, home) in [("w", 1, "4-7"), ("a", 2, "4-7"), ("b", 2, "0-3")] {
        host = host.turned(name, "emulator.affinity", home);
        host = (0..vcpus).fold(host, |it, n| it.turned(name, &format!("vcpu{n}.affinity"), home));
    }
    let (host, off) = (host.host(), "a.vcpu0=5-7 a.vcpu1=5-7 a.emulator=5-7");
    for (recipe, expected) in [
        ("isolate-io", format!("w.vcpu0=4 w.emulator=4 {off}")),
        ("keep-clear", off.to_owned()),
        ("service-clear", format!("w.emulator=4 {off}")),
        ("thin-out", "w.vcpu0=4 w.emulator=4 a.vcpu1=5-7".to_owned()),
    ] {
        assert_eq!(plan(&host, recipe), expected, "{recipe}");
    }
}

#[test]
fn cores_for_io_are_near_its_memory_and_squeeze_no_wide_guest_into_a_node() {
    let host = writer(burner(two_nodes(), "a", 6, 1), 1).host();
    assert_eq!(plan(&host, "pin-one"), "w.vcpu0=4 w.emulator=4");
    assert_eq!(plan(&host, "keep-clear"), "");
}

#[test]
fn memory_on_a_node_without_cpus_does_not_rule_out_pin_all() {
    let host = burner(burner(two_nodes(), "a", 2, 2), "b", 2, 1).host();
    assert_eq!(plan(&host, "pin-all"), "a.vcpu0=0 a.vcpu1=1 b.vcpu0=4 b.vcpu1=5");
}

#[test]
fn a_pin_to_both_threads_of_a_core_is_dedicated_with_several_nodes() {
    let is_sent_there = |nodes: u32| {
        let cpu = |cpu| Cpu { cpu, core: cpu % 4, llc: 0, package: 0, node: cpu % 4 * nodes / 4 };
        let siblings = Topology { cpus: (0..8).map(cpu).collect(), ..Topology::default() };
        let host = Setting::new(siblings, Priorities::CgroupV1).guest("w", 1024, Does::Writes(0.25));
        let host = host.guest("a", 1024, Does::Burns(2, 0.4)).guest("o", 1024, Does::Sleeps);
        let plans = plans(&FAMILY, &bound(host, "o", 1, "3,7").host());
        assert!(!plans.is_empty());
        plans.iter().flat_map(|plan| &plan.steps).any(|step| step.to.cpus().unwrap().contains(3))
    };
    assert_eq!([1, 2].map(is_sent_there), [true, false]);
}
