//! Checks layouts against their rules, on random topologies and on those of real machines. It uses only the layout's input and output.

use crate::world::host::Draw;
use std::collections::BTreeSet;
use trimtab_base::topology::{Cpu, CpuSet, Numa, Topology};
use trimtab_tuner::layout::{Cell, Misfit, Pins, Site, compute};

fn domains(topology: &Topology, cpus: &CpuSet, of: fn(&Cpu) -> u32) -> BTreeSet<u32> {
    topology.cpus.iter().filter(|it| cpus.contains(it.cpu)).map(of).collect()
}

fn cpus(topology: &Topology, keep: impl Fn(&Cpu) -> bool) -> CpuSet {
    topology.cpus.iter().filter(|it| keep(it)).map(|it| it.cpu).collect()
}

fn all(pins: &Pins) -> CpuSet {
    pins.vcpus.iter().flat_map(CpuSet::iter).collect()
}

fn cell(guest: usize, vcpus: usize, node: u32) -> Cell {
    let memory = [(node, 1.0)].into();
    Cell {
        guest,
        vcpus: vec![CpuSet::new(); vcpus],
        busy: vcpus,
        load: vcpus as f64,
        memory,
        ..Cell::default()
    }
}

fn lay_out(topology: &Topology, cells: &[Cell]) -> Result<Vec<Pins>, Misfit> {
    let numa = Numa { balances: true, free_kib: topology.cpus.iter().map(|it| (it.node, 1 << 30)).collect() };
    let (pins, at_risk) = compute(
        Site {
            topology,
            open: &topology.cpu_set(),
            numa: &numa,
            moves_memory: false,
            is_overcommitted: false,
        },
        cells,
    )?;
    at_risk.map_or(Ok(pins), |guest| Err(Misfit::Risky(guest)))
}

/// What holds for every layout: each vCPU can have a CPU to itself, and a core if there are enough. Service threads keep off those.
fn check_room(topology: &Topology, cells: &[Cell], pins: &[Pins]) {
    let vcpus: Vec<&CpuSet> = pins.iter().flat_map(|it| &it.vcpus).collect();
    assert!(cells.iter().map(|it| it.vcpus.len()).eq(pins.iter().map(|it| it.vcpus.len())));
    let has_cores = vcpus.len() <= topology.cores_in(&topology.cpu_set());
    for set in vcpus.iter().copied().collect::<BTreeSet<_>>() {
        let inside = vcpus.iter().filter(|it| it.is_subset(set)).count();
        let room = if has_cores { topology.cores_in(set) } else { set.and(&topology.cpu_set()).len() };
        assert!(inside <= room, "{inside} vCPUs on {set}");
        let is_disturbed = pins.iter().filter_map(|it| it.service.as_ref()).any(|it| !it.and(set).is_empty());
        assert!(!is_disturbed || inside < room || room > 1, "service threads on {set}");
    }
}

/// Lays out one guest for each cache, one for each node, and one that mirrors the whole machine. Returns those guests.
fn check_machine(topology: &Topology) -> [Vec<Cell>; 3] {
    let caches: BTreeSet<(u32, u32)> = topology.cpus.iter().map(|it| (it.node, it.llc)).collect();
    let nodes = domains(topology, &topology.cpu_set(), |it| it.node);
    let cores = |keep: &dyn Fn(&Cpu) -> bool| topology.cores_in(&cpus(topology, keep));
    let threads =
        topology.cpus.iter().map(|cpu| cpus(topology, |it| it.core == cpu.core).len()).min().unwrap();
    let smallest = caches.iter().map(|at| cores(&|it| (it.node, it.llc) == *at)).min().unwrap();
    let mirror = |node: &u32| Cell {
        threads_per_core: threads,
        ..cell(0, threads * cores(&|it| it.node == *node), *node)
    };
    let cases: [Vec<Cell>; 3] = [
        caches.iter().enumerate().map(|(n, at)| cell(n, smallest, at.0)).collect(),
        nodes
            .iter()
            .enumerate()
            .map(|(n, at)| cell(n, (cores(&|it| it.node == *at) - 1).max(1), *at))
            .collect(),
        nodes.iter().map(mirror).collect(),
    ];
    for cells in &cases {
        let (pins, mut taken) = (lay_out(topology, cells).unwrap(), BTreeSet::new());
        check_room(topology, cells, &pins);
        for (cell, pins) in cells.iter().zip(&pins) {
            let near = all(pins).or(&pins.service.clone().unwrap_or_default());
            assert!(domains(topology, &near, |it| it.node).iter().eq(cell.memory.keys()), "{near} is remote");
            let caches = domains(topology, &all(pins), |it| it.node << 16 | it.llc);
            assert!(caches.into_iter().all(|it| taken.insert(it)), "{near} shares a cache");
            for siblings in pins.vcpus.chunks(cell.threads_per_core.max(1)) {
                assert_eq!(
                    topology.cores_in(&siblings.iter().flat_map(CpuSet::iter).collect()),
                    1,
                    "{siblings:?}"
                );
            }
        }
    }
    cases
}

/// Up to 4 nodes with gaps in their numbers, and caches of which some lack a core.
fn random_topology(draw: &mut Draw) -> Topology {
    let (threads, cores, caches) = (draw.of(&[1, 2, 4]), draw.of(&[2, 3, 6, 8]), draw.of(&[1, 2, 3, 4]));
    let mut cpus = Vec::new();
    for llc in 0..caches * draw.of(&[1, 2, 3, 4]) {
        for core in llc * cores..(llc + 1) * cores - u32::from(draw.chance(0.2)) {
            cpus.extend((0..threads).map(|n| Cpu {
                cpu: core * threads + n,
                core,
                llc,
                package: 0,
                node: llc / caches * 8,
            }));
        }
    }
    Topology { cpus, ..Topology::default() }
}

#[test]
fn guests_that_match_the_machine_share_nothing() {
    (0..60).for_each(|seed| drop(check_machine(&random_topology(&mut Draw(seed)))));
}

#[test]
fn any_layout_has_room_and_hardly_ever_changes_by_itself() {
    let (mut found, mut changed) = (0, 0);
    for seed in 0..300 {
        let draw = &mut Draw(seed);
        let topology = random_topology(draw);
        let (mut left, mut cells) = ((draw.share() * topology.cpus.len() as f64) as usize, Vec::new());
        while left > 0 {
            let (vcpus, node) =
                (1 + (draw.share() * left as f64) as usize, draw.of(&Vec::from_iter(&topology.cpus)).node);
            cells.push(Cell { movable_kib: draw.chance(0.7).then_some(1), ..cell(cells.len(), vcpus, node) });
            left -= vcpus;
        }
        let Ok(pins) = lay_out(&topology, &cells) else { continue };
        check_room(&topology, &cells, &pins);
        cells
            .iter_mut()
            .zip(&pins)
            .for_each(|(cell, pins)| (cell.vcpus, cell.is_placed) = (pins.vcpus.clone(), true));
        found += 1;
        changed += usize::from(lay_out(&topology, &cells) != Ok(pins));
    }
    assert!(found > 100 && 10 * changed < found, "{changed} of {found}");
}

#[test]
fn two_guests_are_not_squeezed_into_one_cache_for_the_sake_of_their_memory() {
    let cpu = |cpu| Cpu { cpu, core: cpu, llc: cpu / 8, package: cpu / 8, node: cpu / 8 };
    let topology = Topology { cpus: (0..16).map(cpu).collect(), ..Topology::default() };
    let are_at_home = |homes: [u32; 2]| {
        let cells = [0, 1].map(|n| Cell { movable_kib: Some(1), ..cell(n, 4, homes[n]) });
        let is_at = |(pins, home): (&Pins, u32)| all(pins).iter().all(|cpu| cpu / 8 == home);
        lay_out(&topology, &cells).is_ok_and(|pins| pins.iter().zip(homes).all(is_at))
    };
    assert_eq!([[0, 1], [0, 0]].map(are_at_home), [true, false]);
}

#[test]
fn a_guest_that_its_admin_keeps_from_its_memory_is_no_risk() {
    let cpu = |cpu| Cpu { cpu, core: cpu, llc: cpu / 8, package: cpu / 8, node: cpu / 8 };
    let topology = Topology { cpus: (0..16).map(cpu).collect(), ..Topology::default() };
    let far = Cell { movable_kib: Some(1), is_young: true, barred: [0].into(), ..cell(0, 8, 0) };
    assert_eq!(all(&lay_out(&topology, &[far]).unwrap()[0]).to_string(), "8-15");
}

#[test]
fn idle_vcpus_of_guests_that_are_bound_to_a_node_do_not_fill_it() {
    let cpu = |cpu| Cpu { cpu, core: cpu / 2, llc: cpu / 8, package: 0, node: cpu / 32 };
    let topology = Topology { cpus: (0..64).map(cpu).collect(), ..Topology::default() };
    let cells = [0, 1].map(|n| Cell { busy: 4, load: 4.0, barred: [1].into(), ..cell(n, 12, 0) });
    let pins = lay_out(&topology, &cells).unwrap();
    assert_eq!((all(&pins[0]).len(), all(&pins[0]).or(&all(&pins[1]))), (16, CpuSet::first(32)));
}

/// Guests of 3, 5, 7 and more vCPUs that fill the cores. They have to share caches, which takes a search.
fn awkward_guests(topology: &Topology) -> Vec<Cell> {
    let nodes = domains(topology, &topology.cpu_set(), |it| it.node);
    let guests = (0..).take_while(|n| (n + 1) * (n + 3) <= topology.cores_in(&topology.cpu_set()));
    guests
        .zip(nodes.iter().cycle())
        .map(|(n, node)| Cell { movable_kib: Some(1), ..cell(n, 2 * n + 3, *node) })
        .collect()
}

/// Run it with `MACHINES=DIR cargo test --release -p trimtab-policy --test closed_loop -- --ignored --nocapture real_machines`.
/// `MACHINES` is a directory with the output of `lscpu --parse=CPU,CORE,NODE,CACHE` for each machine.
#[test]
#[ignore = "needs the topologies of real machines"]
#[expect(clippy::disallowed_methods, clippy::disallowed_types, reason = "it reads those, and takes the time")]
fn real_machines() {
    let files = std::fs::read_dir(std::env::var("MACHINES").unwrap()).unwrap();
    let files = Vec::from_iter(files.map(|it| it.unwrap().path()));
    assert!(files.len() >= 10, "{files:?} are too few");
    for file in files {
        let cpu = |line: &str| {
            let it: Vec<u32> = line.split([',', ':']).map(|it| it.parse().unwrap_or(0)).collect();
            Cpu { cpu: it[0], core: it[1], node: it[2], llc: it[it.len() - 1], package: 0 }
        };
        let cpus = std::fs::read_to_string(&file)
            .unwrap()
            .lines()
            .filter(|it| !it.starts_with('#'))
            .map(cpu)
            .collect();
        let topology = Topology { cpus, ..Topology::default() };
        let [a, b, c] = check_machine(&topology);
        let times = [a, b, c, awkward_guests(&topology)].map(|cells| {
            let start = std::time::Instant::now();
            let (pins, time) = (lay_out(&topology, &cells), start.elapsed());
            pins.iter().for_each(|pins| check_room(&topology, &cells, pins));
            time
        });
        println!("{}: {} CPUs, {times:.1?}", file.display(), topology.cpus.len());
        assert!(times.iter().all(|it| it.as_millis() < 50));
    }
}
