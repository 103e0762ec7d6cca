//! Advice on made-up hosts. tests/tests/live/checkup applies the commands to real guests.

use super::*;
use crate::control::placement::{EMULATOR, vcpu};
use crate::identify::features::RoleLoad;
use crate::identify::footprint::{RESERVED, RESIDENT, SWAP_FAULTS, SWAP_WAIT, SWAPPED, WORKING_SET};
use crate::identify::{Bottleneck, GuestRole};
use crate::knob::cpu::SHARES;
use crate::knob::{KnobValue, Name};
use crate::reconcile::Knobs;
use crate::sample::{
    Balloon, CpuGroups, Definition, Governor, Handle, HostSettings, Origin, ThreadRole, Vectors, VirtualCell,
};
use crate::spin::Coupling;
use crate::stalls::{Stalls, Tail};
use std::sync::Arc;
use trimtab_base::topology::{Cpu, Topology};

const ALL: &str = "0-15";
const GIB: f64 = 1024.0 * 1024.0;

/// Two sockets of four cores. CPU `n + 8` is the sibling of CPU `n`.
fn host<const N: usize>(guests: [Guest; N]) -> Host {
    let mut topology = Topology::flat(0);
    topology.cpus = (0..16)
        .map(|cpu| Cpu { cpu, core: cpu % 8, llc: cpu % 8 / 4, package: cpu % 8 / 4, node: cpu % 8 / 4 })
        .collect();
    topology.nodes[0].mem_total_kib = Some(64 << 20);
    topology.nodes.push(topology.nodes[0].clone());
    topology.nodes[1].node = 1;
    let numbered = |(n, guest): (u8, Guest)| (GuestId([n; 16]), Guest { id: GuestId([n; 16]), ..guest });
    Host {
        topology: Arc::new(topology),
        guests: (1..).zip(guests).map(numbered).collect(),
        ..Host::default()
    }
}

/// A guest of 4 GiB whose vCPUs are busy and have these pins.
fn guest(name: &str, pins: &[&str], change: impl FnOnce(&mut Definition)) -> Guest {
    let vcpus = Some(pins.len() as u32);
    let mut definition = Definition {
        vcpus,
        sockets: Some(1),
        is_kvm: true,
        memory_kib: Some(4 << 20),
        ..Definition::default()
    };
    change(&mut definition);
    let knobs = (0..).map(vcpu).zip(pins).chain([(EMULATOR, &ALL)]);
    let knobs =
        Knobs::untouched(knobs.map(|(knob, cpus)| (knob, KnobValue::Cpus(cpus.parse().unwrap()))).collect());
    let mut guest = Guest {
        name: name.to_owned(),
        vcpus,
        knobs,
        definition: Some(Arc::new(definition)),
        ..Guest::default()
    };
    guest.finding.role = GuestRole::Cpu;
    guest.finding.features.roles =
        (0..).zip(pins).map(|(n, _)| RoleLoad { role: ThreadRole::Vcpu(n), run: 1.0, wait: 0.0 }).collect();
    guest
}

fn kinds(host: &Host) -> Vec<&'static str> {
    all(host).iter().map(|it| it.kind).collect()
}

fn script(host: &Host) -> String {
    Vec::from_iter(all(host).into_iter().flat_map(|it| it.commands)).join("\n")
}

fn two_cells(definition: &mut Definition, nodes: [u32; 2]) {
    let cell = |vcpus: &str, node| VirtualCell { vcpus: vcpus.parse().unwrap(), node: Some(node) };
    definition.cells = vec![cell("0-1", nodes[0]), cell("2-3", nodes[1])];
    (definition.has_several_cells, definition.sockets, definition.threads_per_core) =
        (true, Some(2), Some(2));
}

#[test]
fn a_busy_guest_that_mirrors_its_host_has_no_loss_unless_its_memory_is_crossed() {
    let with = |nodes| kinds(&host([guest("a", &["0", "8", "4", "12"], |it| two_cells(it, nodes))]));
    assert_eq!((with([0, 1]), with([1, 0])), (vec![], vec!["remote-memory"]));
}

#[test]
fn a_guest_as_wide_as_its_host_gets_cells_and_real_siblings() {
    let script = script(&host([guest("a", &[ALL; 16], |it| it.memory_kib = Some(5 << 20))]));
    for part in [
        "numa.cell0.cpus=0-7,numa.cell0.memory=3145728,numa.cell1.id=1,numa.cell1.cpus=8-15,numa.cell1.memory=2097152",
        "topology.sockets=2,topology.dies=1,topology.cores=4,topology.threads=2",
        "vcpupin8.cpuset=4,vcpupin9.vcpu=9,vcpupin9.cpuset=12,",
        "memnode1.mode=preferred,memnode1.nodeset=1",
    ] {
        assert!(script.contains(part), "{part} in {script}");
    }
}

#[test]
fn nobody_gets_own_cores_where_cores_or_memory_are_short() {
    let of = |vcpus: usize, gib: u64| guest("a", &[ALL].repeat(vcpus), |it| it.memory_kib = Some(gib << 20));
    assert_eq!(kinds(&host([of(2, 4), of(2, 4), of(2, 4)])), ["pinning"; 3]);
    assert_eq!(all(&host([of(2, 40), of(2, 40), of(2, 40)])), []);
    let crowded = host([of(16, 4), of(2, 4)]);
    assert_eq!(
        (kinds(&crowded), script(&crowded).contains("vcpupin8.cpuset=4-7,12-15,")),
        (vec!["numa-cells"], true)
    );
}

#[test]
fn pins_go_to_the_node_of_a_device_and_spare_the_cores_of_others() {
    let script = script(&host([
        guest("a", &["6", "7"], |_| ()),
        guest("b", &[ALL; 2], |it| it.card_nodes = [1].into()),
    ]));
    assert!(script.contains("vcpupin0.cpuset=4,12,vcpupin1.vcpu=1,vcpupin1.cpuset=5,13,"), "{script}");
}

#[test]
fn virtual_siblings_become_real_ones() {
    let host = host([guest("a", &["0", "1", "8", "9"], |it| it.threads_per_core = Some(2))]);
    assert_eq!(kinds(&host), ["smt"]);
    assert!(script(&host).contains("vcpupin1.cpuset=8,vcpupin2.vcpu=2,vcpupin2.cpuset=1,"));
}

#[test]
fn only_the_admins_own_guests_are_sent_to_virt_xml() {
    let of = |origin| script(&host([guest("a", &[ALL; 16], |it| it.origin = origin)]));
    assert!(of(Origin::Nova).starts_with("openstack flavor set \"$FLAVOR\" --property hw:numa_nodes=2 "));
    assert_eq!((of(Origin::Nova).lines().count(), of(Origin::Other).as_str()), (1, ""));
}

#[test]
fn no_name_means_anything_else_in_a_command() {
    for name in ["7", "-c", "a b", "a;b", "$(id)", "a2020202-0202-0202-0202-020202020202"] {
        let script =
            script(&host([guest(name, &["0", "1"], |it| it.one_queue_disks = vec!["vda;id".to_owned()])]));
        assert!(
            script.starts_with("virt-xml 01010101-0101-0101-0101-010101010101 --edit target=invalid "),
            "{script}"
        );
    }
}

#[test]
fn the_hosts_settings_are_ranked_and_needed_memory_stays_merged() {
    let mut host = host([guest("a", &["0"], |_| ())]);
    host.settings = HostSettings {
        ksm_saved_kib: Some(100),
        halt_poll_ns: Some(0),
        governor: Some(Governor::Lowest),
        clock_mhz: (800, 3200),
        ..HostSettings::default()
    };
    assert_eq!((kinds(&host), all(&host)[0].size.percent), (vec!["governor", "halt-polling", "ksm"], 75));
    for (available, is_stopped) in [(1000, true), (150, false)] {
        host.memory_kib = Some((2000, available));
        assert_eq!(script(&host).contains("ksm/run"), is_stopped);
    }
}

#[test]
fn a_wait_names_those_on_its_cpus_and_counts_for_as_long_as_it_lasts() {
    let calm = host([("a", "0"), ("near", "0"), ("far", "1")].map(|(name, cpu)| guest(name, &[cpu], |_| ())));
    let mut crowded = Host { processes: vec![("gzip".to_owned(), 0.5)], ..calm.clone() };
    let finding = &mut crowded.guests.values_mut().next().unwrap().finding;
    (finding.bottleneck, finding.speed, finding.lost.cpu) = (Bottleneck::Cpu, Some(0.6), 0.4);
    assert_eq!(
        all(&crowded)[0].reason,
        "It waits 40 % of its time for CPUs that the host's gzip and near fill."
    );
    let after = |calm_looks: usize| {
        let mut tally = Tally::default();
        [&crowded].into_iter().chain([&calm].repeat(calm_looks)).for_each(|host| tally.look(host));
        tally.advice().first().map(|it| it.size.percent)
    };
    assert_eq!([0, 3, 11].map(after), [Some(40), Some(10), None]);
}

#[test]
fn a_guest_that_may_spin_loses_at_least_its_waits_and_is_told_how_to_stop_spinning() {
    for bottleneck in [Bottleneck::Cpu, Bottleneck::CoScheduling] {
        let mut job = guest("job", &[ALL; 2], |_| ());
        let finding = &mut job.finding;
        (finding.bottleneck, finding.speed, finding.waits_for_cpus) = (bottleneck, Some(0.6), true);
        let Advice { size, cure, .. } = all(&host([job])).remove(0);
        assert_eq!((size.basis, size.percent), (Basis::AtLeast, 40));
        let names = ["OMP_WAIT_POLICY=passive", "mpi_yield_when_idle", "turns"];
        assert!(names.iter().all(|name| cure.contains(name)), "{cure}");
    }
}

#[test]
fn no_command_is_given_where_its_effect_is_unknown() {
    assert_eq!(all(&host([guest("isolated", &["32"; 16], |_| ())])), []);
    let netbooted = |it: &mut Definition| {
        (it.emulated_disks, it.boot_disk, it.boots_from_others) =
            (vec!["sda".to_owned()], Some("sda".to_owned()), true);
    };
    let host =
        host([guest("a", &[ALL; 2], |it| it.has_reserved_pages = true), guest("b", &["0"], netbooted)]);
    assert_eq!((kinds(&host), script(&host).as_str()), (vec!["pinning", "emulated-disk"], ""));
}

#[test]
fn a_disk_does_not_get_the_name_of_one_that_another_process_serves() {
    let script = script(&host([guest("a", &["0"], |it| {
        (it.emulated_disks, it.vhost_user_disks) = (vec!["hda".to_owned()], vec!["vda".to_owned()]);
    })]));
    assert!(script.contains("target=hda --disk target.dev=vdb,"), "{script}");
}

fn with_readings(mut guest: Guest, readings: &[(Name, f64)]) -> Guest {
    guest.readings.extend(readings.iter().copied());
    guest
}

#[test]
fn a_guest_that_waits_for_the_hosts_swap_is_told_so_even_if_it_seems_idle() {
    let swapping = |wait| {
        let readings = [(SWAPPED, 3.0 * GIB), (SWAP_FAULTS, 7000.0), (SWAP_WAIT, wait)];
        let mut guest = with_readings(guest("db", &[ALL], |_| ()), &readings);
        (guest.finding.role, guest.finding.features.roles[0].run) = (GuestRole::Idle, 0.01);
        all(&host([guest])).into_iter().find(|it| it.kind == "swap")
    };
    let advice = swapping(0.7).unwrap();
    assert_eq!((advice.size.percent, advice.size.millicpus, advice.size.basis), (70, 700, Basis::Measured));
    assert!(advice.reason.contains("3072 MiB") && advice.reason.contains("7000 major faults"), "{advice:?}");
    assert_eq!(swapping(0.02), None, "two thirds of what an idle guest wants are no loss");
}

#[test]
fn cold_memory_makes_room_unless_it_is_pinned() {
    let room_of = |is_pinned, more: &[(Name, f64)]| {
        let one = with_readings(guest("a", &[ALL], |it| it.is_pinned = is_pinned), &[(RESIDENT, 10.0 * GIB)]);
        let one = with_readings(one, more);
        let memory_kib = Some((100 << 20, 75 << 20));
        room(&Host { memory_kib, ..host([one.clone(), one]) }).map(|it| (it.guests, it.with_swap))
    };
    // Of 100 GiB, the host needs 5 and keeps 20 available.
    assert_eq!(room_of(false, &[]), Some((5, None)));
    assert_eq!(room_of(false, &[(WORKING_SET, 4.0 * GIB)]), Some((5, Some((10, 45 << 20)))));
    assert_eq!(room_of(false, &[(WORKING_SET, 0.0)]), Some((5, Some((18, 125 << 20)))));
    assert_eq!(room_of(true, &[(WORKING_SET, 4.0 * GIB)]), Some((5, Some((5, 0)))));
    assert_eq!(room_of(false, &[(SWAPPED, 30.0 * GIB)]), Some((0, None)));
    assert_eq!(room_of(true, &[(RESERVED, 4.0 * GIB)]), None);
}

fn found(host: &Host, kind: &str) -> Option<Advice> {
    all(host).into_iter().find(|it| it.kind == kind)
}

/// A guest whose vCPUs run for this part of the time, and wait for the rest.
fn waiting(mut guest: Guest, run: f64, bottleneck: Bottleneck) -> Guest {
    guest.finding.features.roles.iter_mut().for_each(|it| (it.run, it.wait) = (run, 1.0 - run));
    (guest.finding.speed, guest.finding.lost.cpu, guest.finding.bottleneck) =
        (Some(run), 1.0 - run, bottleneck);
    guest
}

fn with_main_thread(mut guest: Guest, run: f64) -> Guest {
    guest.finding.features.roles.push(RoleLoad { role: ThreadRole::Emulator, run, wait: 0.0 });
    guest
}

#[test]
fn vcpus_in_reserve_need_no_node_and_fill_no_socket() {
    let reserve = |plugged: usize| {
        host([guest("a", &vec![ALL; plugged], |it| (it.vcpus, it.sockets) = (Some(64), Some(16)))])
    };
    assert_eq!((found(&reserve(4), "numa-cells"), found(&reserve(4), "sockets")), (None, None));
    let cells = found(&reserve(12), "numa-cells").unwrap();
    assert!(cells.reason.starts_with("With 12 vCPUs") && cells.commands.is_empty(), "{cells:?}");
}

#[test]
fn shares_are_judged_beside_the_neighbours() {
    let with = |shares| Guest {
        knobs: Knobs::untouched([(SHARES, KnobValue::Number(shares))].into()),
        ..guest("a", &[ALL], |_| ())
    };
    let beside = |others: [i64; 3]| {
        let host =
            Host { cpu_groups: CpuGroups::V2, ..host([2048, others[0], others[1], others[2]].map(with)) };
        found(&host, "shares").map(|it| it.cure)
    };
    assert_eq!(beside([100, 100, 400]).as_deref(), Some("Give it 200 shares."));
    assert_eq!(beside([2000, 2000, 4000]), None);
}

#[test]
fn dedicated_vcpus_stay_and_qemus_threads_leave() {
    let cure = |main_run| {
        let mut one =
            waiting(guest("a", &["4", "5"], |it| it.origin = Origin::Nova), 0.7, Bottleneck::PinnedIn);
        let pins = [(vcpu(0), "4"), (vcpu(1), "5"), (EMULATOR, "4-5")];
        one.knobs =
            Knobs::untouched(pins.map(|(knob, cpus)| (knob, KnobValue::Cpus(cpus.parse().unwrap()))).into());
        found(&host([with_main_thread(one, main_run)]), "pinned-in").unwrap().commands.concat()
    };
    assert!(
        cure(0.6).contains("hw:emulator_threads_policy")
            && !cure(0.01).contains("hw:emulator_threads_policy")
    );
}

#[test]
fn vcpus_on_one_isolated_cpu_are_told_so() {
    let on = |cpus: [u32; 2]| {
        let one = waiting(guest("a", &["16-19"; 2], |_| ()), 0.5, Bottleneck::Cpu);
        kinds(&host([Guest { last_cpus: (0..).zip(cpus).collect(), ..one }]))
    };
    assert_eq!([on([16, 16]), on([16, 17])], [["isolated-cpus"], ["waiting"]]);
}

#[test]
fn windows_needs_the_timers_of_hyperv() {
    let has = |is_windows, timers| {
        let one = guest("a", &[ALL], |it| (it.is_windows, it.has_hyperv_timers) = (is_windows, timers));
        found(&host([one]), "enlightenments").is_some()
    };
    assert_eq!([has(true, false), has(true, true), has(false, false)], [true, false, false]);
}

#[test]
fn siblings_on_amd_are_seen_only_with_topoext() {
    let has = |is_amd| {
        let one = guest("a", &["0", "8"], |it| (it.threads_per_core, it.lacks_topoext) = (Some(2), true));
        let host = Host { settings: HostSettings { is_amd, ..HostSettings::default() }, ..host([one]) };
        found(&host, "smt").map(|it| it.commands.concat().contains("topoext"))
    };
    assert_eq!([has(true), has(false)], [Some(true), None]);
}

#[test]
fn a_device_without_counters_is_as_busy_as_the_threads_that_serve_it() {
    let one = guest("a", &["0"], |it| (it.emulated_disks, it.emulated_cards) = (vec!["hda".to_owned()], 1));
    let host = host([with_main_thread(one, 0.9)]);
    assert_eq!(
        ["emulated-disk", "emulated-nic"].map(|kind| found(&host, kind).unwrap().size.millicpus),
        [500, 670]
    );
}

#[test]
fn the_top_of_a_range_does_not_outrank_a_measured_loss() {
    let one =
        guest("a", &["0", "1"], |it| (it.hidden_vectors, it.has_named_cpu) = (Some(Vectors::Avx2), true));
    assert_eq!(kinds(&host([waiting(one, 0.85, Bottleneck::Cpu)])), ["waiting", "cpu-model"]);
}

#[test]
fn every_kind_comes_before_any_is_repeated() {
    let slow = |cpu| waiting(guest("a", &[cpu], |_| ()), 0.5, Bottleneck::Cpu);
    let mut host = host(["0", "1", "2"].map(slow));
    host.settings.ksm_saved_kib = Some(100);
    assert_eq!(kinds(&host), ["waiting", "ksm", "waiting", "waiting"]);
}

#[test]
fn a_balloon_is_deflated_only_for_a_guest_that_waits_and_only_if_the_host_has_the_memory() {
    let commands = |in_flight, available_gib: u64| {
        let mut one = guest("a", &["0"], |it| it.balloon = Some(Balloon::default()));
        (one.balloon_kib, one.finding.features.in_flight) = (Some(1 << 20), Some(in_flight));
        let host = Host { memory_kib: Some((64 << 20, available_gib << 20)), ..host([one]) };
        found(&host, "ballooned").map(|it| it.commands.len())
    };
    assert_eq!([commands(0.9, 32), commands(0.9, 4), commands(0.1, 32)], [Some(1), Some(0), None]);
}

#[test]
fn windows_is_never_given_the_hosts_model() {
    let cure = |is_windows, hidden| {
        let one = guest("a", &["0"], |it| {
            (it.is_windows, it.has_hyperv_timers, it.has_named_cpu, it.hidden_vectors) =
                (is_windows, true, true, Some(hidden));
        });
        let script = script(&host([one]));
        (script.contains("host-model"), script.contains("avx"))
    };
    assert_eq!(cure(false, Vectors::Avx2), (true, true));
    assert_eq!([cure(true, Vectors::Avx2), cure(true, Vectors::Avx512)], [(false, true), (false, false)]);
}

#[test]
fn a_platform_gets_no_command_without_a_plain_handle() {
    let of = |name: Option<&str>| {
        let handle = name.map(|name| Handle { name: name.to_owned(), scope: Some("team".to_owned()) });
        let one = guest("a", &["0", "1"], |it| {
            (it.origin, it.handle, it.one_queue_disks) = (Origin::KubeVirt, handle, vec!["disk1".to_owned()]);
        });
        let Advice { commands, cure, .. } = found(&host([one]), "disk-queues").unwrap();
        (commands.len(), cure.ends_with("in KubeVirt."))
    };
    assert_eq!(of(Some("db")), (1, false));
    assert_eq!([None, Some("--all"), Some("a;id")].map(of), [(0, true); 3]);
}

#[test]
fn a_wait_has_its_spinning_and_its_tail_where_they_were_sampled() {
    let mut job = waiting(guest("job", &["0", "1"], |_| ()), 0.5, Bottleneck::Cpu);
    job.spin.verdict = Coupling::Spinning(Some(0.9));
    let tail = Tail::of(|seconds| if seconds < 0.004 { 0.5 } else { 0.0 });
    job.finding.features.stalls = Some(Stalls { tail, by: [(GuestId([2; 16]), 0.8)].into() });
    let Advice { reason, .. } = found(&host([job, guest("batch", &["0", "1"], |_| ())]), "waiting").unwrap();
    assert!(
        reason.contains("spin for about 90 %")
            && reason.ends_with("4.0 ms or more for a CPU, 80 % of that behind batch."),
        "{reason}"
    );
}
