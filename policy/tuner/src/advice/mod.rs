//! Suggests changes to a guest's definition, which need a restart. Trimtab never applies them itself.

mod network;

pub use network::{may_be_job, spinning};

use crate::family::placement::seats;
use crate::family::vcpus::{could_use_more_vcpus, idle_cpus};
use crate::family::{gang, priority};
use crate::host::{Guest, Host};
use crate::sample::{Definition, Vectors};
use trimtab_base::topology::CpuSet;

/// One piece of advice.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Advice {
    /// What is lost without it, in one sentence.
    pub reason: String,
    /// The suggested domain XML.
    pub xml: String,
}

/// All advice for a guest; empty until its definition has been read.
pub fn of(host: &Host, guest: &Guest) -> Vec<Advice> {
    let Some(definition) = guest.definition.as_deref() else { return Vec::new() };
    let more = more_vcpus(host, guest, definition);
    // Two CPUs have no topology to speak of. The advice for more vCPUs has its own topology line.
    let layout = [one_socket(definition).filter(|_| more.is_none()), one_node(host, guest, definition, more)];
    let layout = layout.map(|it| it.filter(|_| host.topology.cpus.len() > 2));
    let vcpus = more.and_then(|max| vcpus(host, guest, definition, max));
    [balloon(definition), io_threads(definition), vcpus, shares(host, guest)]
        .into_iter()
        .chain(layout)
        .chain([emulation(definition), vectors(definition), huge_pages(definition), quota(guest, definition)])
        .chain([emulated_disks(definition), emulated_cards(definition)])
        .chain(network::of(host, guest, definition))
        .flatten()
        .collect()
}

fn balloon(definition: &Definition) -> Option<Advice> {
    if definition.is_pinned {
        return None;
    }
    let has = definition.balloon.unwrap_or_default();
    let lacks = [
        (
            has.deflates,
            "it can lend no memory to others, since it would not get it back in need (autodeflate)",
        ),
        (has.reports, "memory that its processes free stays taken on the host (freePageReporting)"),
        (has.period_s > 0, "nobody sees how much memory it uses (stats)"),
    ];
    let reasons: Vec<&str> = lacks.into_iter().filter(|(has, _)| !has).map(|(_, why)| why).collect();
    let period_s = if has.period_s > 0 { has.period_s } else { 5 };
    let xml = format!(
        "<memballoon model='virtio' autodeflate='on' freePageReporting='on'>\n  <stats period='{period_s}'/>\n</memballoon>"
    );
    (!reasons.is_empty()).then(|| Advice { reason: format!("Its memory: {}.", reasons.join("; ")), xml })
}

fn io_threads(definition: &Definition) -> Option<Advice> {
    let taken = |id: &u32| definition.disks.iter().any(|disk| disk.io_thread == Some(*id));
    let mut free = (1..).filter(|id| !taken(id));
    let lacking = definition.disks.iter().filter(|disk| disk.io_thread.is_none());
    let lines: Vec<(u32, &str, String)> = lacking
        .zip(&mut free)
        .map(|(disk, id)| {
            let line = format!("<driver {} iothread='{id}'/>  <!-- disk {} -->", disk.driver, disk.target);
            (id, disk.target.as_str(), line)
        })
        .collect();
    let max = lines.iter().map(|(id, ..)| *id).max()?.max(definition.io_threads);
    let names: Vec<&str> = lines.iter().map(|(_, name, _)| *name).collect();
    let reason = format!(
        "Requests of {} are served by the thread that does everything else of the guest, too: they wait for each other.",
        names.join(", ")
    );
    let lines: Vec<String> = lines.into_iter().map(|(.., line)| line).collect();
    Some(Advice { reason, xml: format!("<iothreads>{max}</iothreads>\n{}", lines.join("\n")) })
}

/// The number of vCPUs that the guest should have, if that is more than its definition allows.
fn more_vcpus(host: &Host, guest: &Guest, definition: &Definition) -> Option<u32> {
    let now = guest.vcpus?;
    let is_full = definition.vcpus.is_some_and(|max| max <= now);
    let cpus = u32::try_from(host.topology.cpus.len()).unwrap_or(u32::MAX);
    (is_full && idle_cpus(host) >= 1.0 && could_use_more_vcpus(guest))
        .then(|| now.saturating_mul(2).min(cpus).max(now.saturating_add(1)))
}

fn vcpus(host: &Host, guest: &Guest, definition: &Definition, max: u32) -> Option<Advice> {
    let (now, idle) = (guest.vcpus?, idle_cpus(host));
    let reason = format!(
        "All its {now} vCPUs are busy and none waits for a CPU, while {idle:.1} CPUs of the host are idle."
    );
    // libvirt rejects a topology that does not add up to the number of vCPUs.
    let xml = if definition.is_laid_out {
        format!(
            "<vcpu>{max}</vcpu>  <!-- keep its attributes; a cpuset, <topology> and <numa> must grow with it -->"
        )
    } else {
        format!("<vcpu>{max}</vcpu>\n{}", topology_line(max))
    };
    Some(Advice { reason, xml })
}

fn topology_line(vcpus: u32) -> String {
    format!("<topology sockets='1' dies='1' cores='{vcpus}' threads='1'/>  <!-- in <cpu> -->")
}

fn one_socket(definition: &Definition) -> Option<Advice> {
    let sockets = definition.sockets.filter(|sockets| *sockets > 1 && !definition.is_laid_out)?;
    let reason = format!(
        "It sees {sockets} sockets, so its kernel takes their caches to be separate and wakes threads by interrupts, each of which \
         leaves the guest."
    );
    Some(Advice { reason, xml: topology_line(definition.vcpus?) })
}

/// `more` is the number of vCPUs that the guest is advised to get.
fn one_node(host: &Host, guest: &Guest, definition: &Definition, more: Option<u32>) -> Option<Advice> {
    let most_memory = guest.memory.iter().max_by(|a, b| a.1.total_cmp(b.1)).map(|(node, _)| *node);
    let (node, vcpus) = (guest.card_node().or(most_memory)?, more.or(definition.vcpus)?);
    let on_node: CpuSet = host.topology.cpus.iter().filter(|it| it.node == node).map(|it| it.cpu).collect();
    let cpus = seats::free_on(host, guest, &on_node)?;
    let total_kib = host.topology.nodes.iter().find(|it| it.node == node).and_then(|it| it.mem_total_kib);
    let is_too_large = vcpus as usize > host.topology.cores_in(&cpus)
        || definition.memory_kib.zip(total_kib).is_some_and(|(needs, has)| needs > has);
    if definition.is_laid_out || is_too_large || on_node == host.cpus() {
        return None;
    }
    let has = if guest.card_node().is_some() { "its card" } else { "most of its memory" };
    let mut reason = format!(
        "It fits into NUMA node {node}, which has {has}, but nothing keeps its vCPUs and memory there."
    );
    if vcpus as usize == host.topology.cores_in(&cpus) {
        reason.push_str(
            " It needs all free cores of that node, so Trimtab would then send no other guest there.",
        );
    }
    let online = guest.vcpus.filter(|now| more.is_none() && *now < vcpus);
    let current = online.map_or_else(String::new, |now| format!(" current='{now}'"));
    let xml = format!(
        "<vcpu placement='static' cpuset='{cpus}'{current}>{vcpus}</vcpu>\n\
         <numatune>\n  <memory mode='preferred' nodeset='{node}'/>\n</numatune>"
    );
    Some(Advice { reason, xml })
}

fn shares(host: &Host, guest: &Guest) -> Option<Advice> {
    let (own, right) = priority::leftover_v1_shares(host, guest)?;
    let reason = format!(
        "Its CPU shares, {own}, are meant for control groups v1, where 1024 is the default. Here that is 100: beside the others it counts \
         {:.0} times what it should.",
        own as f64 / right as f64
    );
    Some(Advice { reason, xml: format!("<cputune>\n  <shares>{right}</shares>\n</cputune>") })
}

fn emulation(definition: &Definition) -> Option<Advice> {
    (!definition.is_kvm).then(|| Advice {
        reason: "qemu emulates its CPUs, which is many times slower than KVM.".to_owned(),
        xml: "<domain type='kvm'>  <!-- needs /dev/kvm, and a guest of the host's architecture -->"
            .to_owned(),
    })
}

fn vectors(definition: &Definition) -> Option<Advice> {
    let (hidden, flag) = match definition.hidden_vectors? {
        Vectors::Avx2 => ("AVX2", "avx2"),
        Vectors::Avx512 => ("AVX-512", "avx512f"),
    };
    let reason = format!(
        "Its CPU model hides the host's {hidden}, so that numerical code runs slower. With the host's model it can move only to hosts \
         whose CPUs are at least as new."
    );
    let xml = if definition.has_named_cpu {
        "<cpu mode='host-model'>  <!-- without <model>, <vendor> and <feature>; keep the rest -->".to_owned()
    } else {
        format!(
            "<feature policy='optional' name='{flag}'/>  <!-- in <cpu mode=...>, for the one that disables it -->"
        )
    };
    Some(Advice { reason, xml })
}

fn huge_pages(definition: &Definition) -> Option<Advice> {
    definition.lacks_huge_pages.then(|| Advice {
        reason: "The host gives its memory no huge pages, which makes each miss of the TLB dearer. Best turn them on in the host's \
                 /sys/kernel/mm/transparent_hugepage: `madvise` in enabled, and for shared memory `advise` in shmem_enabled. Or reserve \
                 some (vm.nr_hugepages), without which it would then not start; those cannot be lent to others."
            .to_owned(),
        xml: "<hugepages/>  <!-- only for reserved ones: add it to <memoryBacking>, and keep the rest -->".to_owned(),
    })
}

/// Only the admin's quotas count, not one that Trimtab has set.
fn quota(guest: &Guest, definition: &Definition) -> Option<Advice> {
    let could_use = i64::from(guest.known_vcpus()) * gang::PERIOD_US;
    let is_global = guest.knobs.is_limited_to(gang::QUOTA, could_use - 1);
    let elements = ["quota", "emulator_quota", "iothread_quota"].into_iter().zip(definition.has_thread_quota);
    let limited = elements.chain([("global_quota", is_global)]).filter(|(_, is_set)| *is_set);
    let lines: Vec<String> =
        limited.map(|(name, _)| format!("<{name}>-1</{name}>  <!-- in <cputune> -->")).collect();
    (!lines.is_empty()).then(|| Advice {
        reason: "A quota stops it whenever it has used its part, even while CPUs are idle. Lift it unless that is intended.".to_owned(),
        xml: lines.join("\n"),
    })
}

fn emulated_disks(definition: &Definition) -> Option<Advice> {
    let is_free = |name: &String| definition.disks.iter().all(|disk| disk.target != *name);
    let letters = || 'a'..='z';
    let longer = letters().flat_map(|first| letters().map(move |second| format!("vd{first}{second}")));
    let free = letters().map(|letter| format!("vd{letter}")).chain(longer).filter(is_free);
    let line = |(old, new)| {
        format!(
            "<target dev='{new}' bus='virtio'/>  <!-- disk {old}; remove its <address>, <wwn>, <vendor> and <product> -->"
        )
    };
    let mut lines: Vec<String> = definition.emulated_disks.iter().zip(free).map(line).collect();
    // With <boot dev='hd'/> libvirt boots the first disk by name, which would then be another.
    if !lines.is_empty() && lines.len() + definition.disks.len() > 1 {
        lines.push(
            "<boot order='1'/>  <!-- in the disk that it boots from; remove each <boot> from <os> -->"
                .to_owned(),
        );
    }
    let reason = format!(
        "qemu emulates the controller of {}, so that each request leaves the guest several times. First make sure that the guest has \
         the virtio driver when it boots, and does not find its disks by names such as /dev/sda.",
        definition.emulated_disks.join(", ")
    );
    (!lines.is_empty()).then(|| Advice { reason, xml: lines.join("\n") })
}

fn emulated_cards(definition: &Definition) -> Option<Advice> {
    (definition.emulated_cards > 0).then(|| Advice {
        reason: format!(
            "qemu emulates {} of its network cards, which costs CPU time for each packet. The guest needs the virtio driver, and may \
             give the card another name.",
            definition.emulated_cards
        ),
        xml: "<model type='virtio'/>  <!-- in <interface> -->".to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::identify::features::{Features, RoleLoad};
    use crate::sample::{Balloon, ThreadRole, VirtioDisk};
    use std::sync::Arc;

    const GOOD: Balloon = Balloon { deflates: true, reports: true, period_s: 5 };

    fn disk(target: &str, io_thread: Option<u32>) -> VirtioDisk {
        VirtioDisk { target: target.to_owned(), driver: "name='qemu' type='raw'".to_owned(), io_thread }
    }

    fn on_kvm(definition: Definition) -> Arc<Definition> {
        Arc::new(Definition { is_kvm: true, ..definition })
    }

    /// A guest with 2 vCPUs that run so much, on a host whose second CPU is idle.
    fn advice(definition: Definition, run: f64) -> Vec<Advice> {
        let mut host = Host { busy: [(0, 1.0), (1, 0.0)].into(), ..Host::default() };
        host.topology = Arc::new(trimtab_base::topology::Topology::flat(8));
        let mut guest = Guest { vcpus: Some(2), definition: Some(on_kvm(definition)), ..Guest::default() };
        let role = |n| RoleLoad { role: ThreadRole::Vcpu(n), run, wait: 0.0 };
        guest.finding.features = Features { roles: vec![role(0), role(1)], ..Features::default() };
        of(&host, &guest)
    }

    #[test]
    fn a_good_definition_needs_no_advice() {
        let good = Definition { vcpus: Some(4), balloon: Some(GOOD), ..Definition::default() };
        assert_eq!(advice(good, 1.0), []);
        assert_eq!(advice(Definition { is_pinned: true, ..Definition::default() }, 1.0), []);
    }

    #[test]
    fn only_what_is_missing_is_named() {
        let balloon = Some(Balloon { deflates: false, ..GOOD });
        let [one] = &advice(Definition { balloon, ..Definition::default() }, 0.0)[..] else { panic!() };
        assert!(one.reason.contains("autodeflate") && !one.reason.contains("freePage"), "{}", one.reason);
        assert!(one.xml.contains("autodeflate='on'"));
    }

    #[test]
    fn what_virtualisation_costs_for_nothing_has_a_cure() {
        let good =
            || Definition { balloon: Some(GOOD), disks: vec![disk("vda", Some(1))], ..Definition::default() };
        for (definition, beginning) in [
            (
                Definition { hidden_vectors: Some(Vectors::Avx2), has_named_cpu: true, ..good() },
                "<cpu mode='host-model'>",
            ),
            (Definition { lacks_huge_pages: true, ..good() }, "<hugepages/>"),
            (Definition { has_thread_quota: [false, true, false], ..good() }, "<emulator_quota>-1<"),
            (
                Definition { emulated_disks: vec!["sda".to_owned()], ..good() },
                "<target dev='vdb' bus='virtio'/>",
            ),
            (Definition { emulated_cards: 1, ..good() }, "<model type='virtio'/>"),
        ] {
            let [one] = &advice(definition, 0.0)[..] else { panic!("{beginning}") };
            assert!(one.xml.starts_with(beginning), "{}", one.xml);
        }
        let beside_virtio = emulated_disks(&Definition { emulated_disks: vec!["sda".to_owned()], ..good() });
        assert!(beside_virtio.is_some_and(|it| it.xml.contains("\n<boot order='1'/>")));
        assert!(emulation(&good()).is_some_and(|it| it.xml.starts_with("<domain type='kvm'>")));
    }

    #[test]
    fn each_disk_gets_a_thread_of_its_own() {
        let disks = vec![disk("vda", None), disk("vdb", Some(1)), disk("vdc", None)];
        let definition = Definition { balloon: Some(GOOD), disks, io_threads: 1, ..Definition::default() };
        let [one] = &advice(definition, 0.0)[..] else { panic!() };
        assert!(one.reason.starts_with("Requests of vda, vdc are served"), "{}", one.reason);
        let lines: Vec<&str> = one.xml.lines().collect();
        assert_eq!(lines[0], "<iothreads>3</iothreads>");
        assert_eq!(lines[1], "<driver name='qemu' type='raw' iothread='2'/>  <!-- disk vda -->");
        assert!(lines[2].contains("iothread='3'") && lines.len() == 3);
    }

    #[test]
    fn the_topology_is_one_socket_on_the_node_of_card_or_memory() {
        let xml = |cpus: u32, definition: &Definition| {
            let mut topology = trimtab_base::topology::Topology::flat(cpus);
            topology.cpus.iter_mut().for_each(|it| it.node = it.cpu / 4);
            topology.nodes[0].mem_total_kib = Some(1 << 20);
            let host = Host { topology: Arc::new(topology), ..Host::default() };
            let (definition, memory) = (Some(on_kvm(definition.clone())), [(0, 0.6), (1, 0.4)].into());
            let all = of(&host, &Guest { vcpus: Some(4), definition, memory, ..Guest::default() });
            all.into_iter().map(|it| it.xml).collect::<Vec<_>>()
        };
        let plain =
            Definition { vcpus: Some(4), sockets: Some(4), balloon: Some(GOOD), ..Definition::default() };
        let socket = "<topology sockets='1' dies='1' cores='4' threads='1'/>  <!-- in <cpu> -->";
        let node = |cpus, node| {
            format!(
                "<vcpu placement='static' cpuset='{cpus}'>4</vcpu>\n<numatune>\n  <memory mode='preferred' nodeset='{node}'/>\n</numatune>"
            )
        };
        assert_eq!(xml(8, &plain), [socket, &node("0-3", 0)]);
        assert_eq!(
            xml(8, &Definition { card_nodes: [1].into(), ..plain.clone() }),
            [socket, &node("4-7", 1)]
        );
        assert_eq!(xml(4, &plain), [socket], "one node");
        assert_eq!(
            xml(8, &Definition { memory_kib: Some(2 << 20), ..plain.clone() }),
            [socket],
            "too much memory"
        );
        assert!(
            xml(8, &Definition { vcpus: Some(5), sockets: Some(1), ..plain.clone() }).is_empty(),
            "too wide"
        );
        assert!(xml(2, &plain).is_empty() && xml(8, &Definition { is_laid_out: true, ..plain }).is_empty());
    }

    #[test]
    fn more_vcpus_only_for_who_would_use_them() {
        let definition = || Definition { vcpus: Some(2), balloon: Some(GOOD), ..Definition::default() };
        assert_eq!(advice(definition(), 0.5), []);
        let xml = "<vcpu>4</vcpu>\n<topology sockets='1' dies='1' cores='4' threads='1'/>  <!-- in <cpu> -->";
        assert_eq!(advice(definition(), 0.99)[0].xml, xml);
        let [one] = &advice(Definition { is_laid_out: true, ..definition() }, 0.99)[..] else { panic!() };
        assert!(one.xml.starts_with("<vcpu>4</vcpu>  <!-- keep its attributes"), "{}", one.xml);
    }

    #[test]
    fn a_guest_that_needs_more_vcpus_is_laid_out_for_them() {
        let mut topology = trimtab_base::topology::Topology::flat(8);
        topology.cpus.iter_mut().for_each(|it| it.node = it.cpu / 4);
        let host = Host { topology: Arc::new(topology), busy: [(7, 0.0)].into(), ..Host::default() };
        let plain =
            Definition { vcpus: Some(2), sockets: Some(2), balloon: Some(GOOD), ..Definition::default() };
        let (definition, memory) = (Some(on_kvm(plain)), [(1, 1.0)].into());
        let mut guest = Guest { vcpus: Some(2), definition, memory, ..Guest::default() };
        let role = |n| RoleLoad { role: ThreadRole::Vcpu(n), run: 1.0, wait: 0.0 };
        guest.finding.features.roles = vec![role(0), role(1)];
        let [more, node] = &of(&host, &guest)[..] else { panic!("{:?}", of(&host, &guest)) };
        assert!(more.xml.contains("cores='4'"), "{}", more.xml);
        assert!(node.xml.starts_with("<vcpu placement='static' cpuset='4-7'>4</vcpu>"), "{}", node.xml);
        assert!(node.reason.ends_with("no other guest there."), "{}", node.reason);
    }
}
