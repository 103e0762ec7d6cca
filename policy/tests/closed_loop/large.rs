//! Service cores and home nodes on simulated hosts of 16 to 128 CPUs.
//!
//! Only placement is allowed, so that every gain is its own. `cargo xtask bench hosts` runs the full set.

use super::world::host::Draw;
use super::world::host::{Large, Load};
use super::world::{EMULATOR, PLACEMENT, Priorities, SHARES, World, iothread, vcpu};
use std::sync::Arc;
use trimtab_base::topology::{Cpu, CpuSet, Topology};
use trimtab_base::units::GuestId;
use trimtab_tuner::control::{Families, home_node, placement, service_cores};
use trimtab_tuner::decision::{Mode, Verdict};
use trimtab_tuner::engine::Command;
use trimtab_tuner::knob::{Knob, KnobValue};
use trimtab_tuner::sample::GuestMeta;

/// A host whose caches have at most 8 cores. CPU n and n + cores are siblings.
fn host(cpus: u32, threads: u32, nodes: u32, large: Large, seed: u64) -> World {
    let cores = cpus / threads;
    let cpu = |cpu| {
        let (core, node) = (cpu % cores, cpu % cores / (cores / nodes));
        Cpu { cpu, core, llc: node * cores + core % (cores / nodes) / 8, package: node, node }
    };
    let mut w = World::new(cpus, Priorities::CgroupV1, Mode::Enforce, seed);
    w.host.topology = Arc::new(Topology { cpus: (0..cpus).map(cpu).collect(), ..Topology::default() });
    w.large = Some(large);
    configure(&mut w, true, 1000);
    w
}

fn configure(w: &mut World, service_cores: bool, changes: u32) {
    w.config.placement.service_cores = service_cores;
    w.config.arbiter.changes_per_decision = changes;
    w.command(Command::Reconfigure(Box::new(w.config.clone())));
}

/// Starts a guest with shares in proportion to its vCPUs, and its memory on `node`.
fn start(w: &mut World, load: Load, vcpus: u32, node: Option<u32>) -> GuestId {
    let excluded_knobs = Families::default().iter().map(|it| it.name).filter(|it| *it != PLACEMENT).collect();
    let meta =
        GuestMeta { weight: Some(1024 * vcpus), excluded_knobs, independent: true, ..GuestMeta::default() };
    let id = w.guest_with(&format!("g{:03}", w.host.guests.len()), load, vcpus, meta);
    set(w, id, SHARES, KnobValue::Number(i64::from(1024 * vcpus)));
    w.host.guests.get_mut(&id).unwrap().memory.extend(node.map(|node| (node, 1 << 30)));
    id
}

/// Sets a knob before Trimtab has seen the guest.
fn set(w: &mut World, id: GuestId, knob: Knob, value: KnobValue) {
    w.host.guests.get_mut(&id).unwrap().knobs.insert(knob, value.clone());
    w.lint.truth.insert((id, knob), value);
}

fn on(w: &World, id: GuestId, knob: Knob) -> String {
    w.host.guests[&id].knobs[&knob].to_string()
}

fn kept(w: &World, recipe: &str) -> bool {
    w.decisions().any(|it| it.recipe == recipe && it.verdict == Verdict::Kept)
}

/// The CPUs on which no busy vCPU may run.
fn set_aside(w: &World) -> CpuSet {
    let busy = w.host.guests.values().filter(|guest| guest.load != Load::Idle);
    let pins = busy.flat_map(|guest| (0..guest.vcpus).map(|n| guest.knobs[&vcpu(n)].cpus().unwrap()));
    pins.fold(w.host.topology.cpu_set(), |rest, cpus| rest.minus(cpus))
}

/// 32 CPUs on one node, filled by 10 burners, beside 10 writers and 10 guests that are idle.
fn crowded() -> (World, Vec<GuestId>, Vec<GuestId>) {
    let mut w = host(32, 1, 1, Large::new(0.2, true), 1);
    let mut some = |load, vcpus| (0..10).map(|_| start(&mut w, load, vcpus, None)).collect::<Vec<_>>();
    let (_, writers, idle) = (some(Load::Burner, 4), some(Load::Writer, 2), some(Load::Idle, 2));
    (w, writers, idle)
}

fn tuned() -> (World, Vec<GuestId>, Vec<GuestId>) {
    let (mut w, writers, idle) = crowded();
    w.seconds(40);
    assert!(kept(&w, service_cores::RECIPE), "{}", w.story());
    (w, writers, idle)
}

#[test]
fn service_cores_follow_the_io_and_go_with_it() {
    let (mut w, writers, idle) = tuned();
    let few = set_aside(&w);
    assert_eq!(
        [EMULATOR, iothread(1)].map(|knob| on(&w, writers[0], knob)),
        [(); 2].map(|()| few.to_string())
    );
    w.config.trial.probation_pct = 0.0;
    configure(&mut w, true, 1000);
    let writes = w.writes;
    w.seconds(120);
    assert_eq!(w.writes, writes, "a steady load is left alone");
    idle.iter().for_each(|id| w.host.set_load(*id, Load::Writer));
    w.seconds(40);
    let more = set_aside(&w);
    assert!(few.len() < more.len() && more.len() <= 8, "{few}, {more}\n{}", w.story());
    assert_eq!(on(&w, idle[0], iothread(1)), more.to_string());
    writers.iter().chain(&idle[5..]).for_each(|id| w.host.set_load(*id, Load::Idle));
    w.seconds(40);
    assert!((1..more.len()).contains(&set_aside(&w).len()), "{}", w.story());
    idle.iter().for_each(|id| w.host.set_load(*id, Load::Idle));
    w.seconds(10);
    assert!(w.at_originals() && w.holds_nothing(), "{}", w.story());
    w.assert_clean();
}

#[test]
fn service_cores_need_the_key_and_leave_to_change_that_much() {
    assert!(!trimtab_tuner::config::PolicyConfig::default().placement.service_cores);
    for (is_on, changes) in [(false, 1000), (true, 20)] {
        let (mut w, writers, _) = crowded();
        configure(&mut w, is_on, changes);
        w.seconds(40);
        assert!(w.decisions().all(|it| it.recipe != service_cores::RECIPE), "{}", w.story());
        let why = writers.iter().filter_map(|id| w.engine.why_nothing(*id)).collect::<String>();
        assert_eq!(why.contains("changes_per_decision"), is_on, "{why}");
    }
}

#[test]
fn every_way_out_frees_the_guests_that_came_later_too() {
    let ways: [fn(&mut World); 5] = [
        |w| configure(w, false, 1000),
        |w| w.revert_kept(0),
        |w| w.stop(true),
        |w| w.restore(None),
        World::crash,
    ];
    for (n, way) in ways.into_iter().enumerate() {
        let (mut w, _, idle) = tuned();
        w.host.set_load(idle[0], Load::Writer);
        w.seconds(20);
        assert_eq!(on(&w, idle[0], EMULATOR), set_aside(&w).to_string());
        way(&mut w);
        w.seconds(2);
        assert!(w.at_originals(), "way {n}: {}", w.differences());
        w.assert_clean();
    }
}

#[test]
fn service_cores_end_when_the_io_outgrows_a_quarter_of_the_host() {
    let (mut w, writers, idle) = tuned();
    for id in writers.into_iter().chain(idle) {
        let guest = w.host.guests.get_mut(&id).unwrap();
        (guest.load, guest.cost, guest.device) = (Load::Writer, 10.0, 0.1);
    }
    for _ in 0..60 {
        w.tick();
        assert!(set_aside(&w).len() <= 8, "{}", w.story());
    }
    assert!(!kept(&w, service_cores::RECIPE), "{}", w.story());
    w.assert_clean();
}

#[test]
fn service_cores_do_not_grow_at_the_cost_of_a_floor() {
    let (mut w, writers, _) = tuned();
    (w.config.arbiter.floor_pct, w.config.trial.probation_pct) = (100.0, 0.0);
    configure(&mut w, true, 1000);
    for id in writers {
        let guest = w.host.guests.get_mut(&id).unwrap();
        (guest.cost, guest.device) = (100.0, 1.1);
        guest.meta = GuestMeta { weight: Some(256), ..GuestMeta::clone(&guest.meta) }.into();
    }
    w.seconds(90);
    assert!(w.story().contains("more of them would push a guest below its floor"), "{}", w.story());
}

#[test]
fn a_last_writer_does_not_keep_an_eighth_of_the_host() {
    let mut w = host(16, 2, 1, Large::new(0.2, true), 1);
    let mut some = |n, load, vcpus| (0..n).map(|_| start(&mut w, load, vcpus, None)).collect::<Vec<_>>();
    let (_, writers) = (some(5, Load::Burner, 4), some(10, Load::Writer, 2));
    w.seconds(40);
    assert!(kept(&w, service_cores::RECIPE), "{}", w.story());
    writers[1..].iter().for_each(|id| w.host.set_load(*id, Load::Idle));
    w.seconds(30);
    assert!(w.story().contains("cost more than they bring") && set_aside(&w).is_empty(), "{}", w.story());
}

#[test]
fn refits_leave_the_admins_pin_alone_and_get_past_refusals_and_restarts() {
    let (mut w, writers, idle) = tuned();
    w.admin_sets(writers[0], vcpu(0), KnobValue::Cpus(CpuSet::one(20)));
    w.refuse.insert((writers[1], iothread(1)));
    let (name, meta) = (w.host.guests[&writers[2]].name.clone(), (*w.host.guests[&writers[2]].meta).clone());
    w.guest_with(&name, Load::Writer, 2, meta);
    idle.iter().for_each(|id| w.host.set_load(*id, Load::Writer));
    w.seconds(40);
    w.refuse.clear();
    w.seconds(60);
    let cpus = on(&w, idle[0], iothread(1));
    assert_eq!([1, 2].map(|n| on(&w, writers[n], iothread(1))), [cpus.as_str(); 2], "{}", w.story());
    assert!(kept(&w, service_cores::RECIPE) && on(&w, writers[0], vcpu(0)) == "20", "{}", w.story());
    w.stop(false);
    assert!(w.at_originals(), "{}", w.differences());
    w.assert_clean();
}

#[test]
fn a_dedicated_core_stays_its_guests_awake_or_asleep() {
    for load in [Load::Idle, Load::Burner] {
        let (mut w, ..) = crowded();
        let owner = start(&mut w, load, 1, None);
        set(&mut w, owner, vcpu(0), KnobValue::Cpus(CpuSet::one(0)));
        w.seconds(60);
        assert!(kept(&w, service_cores::RECIPE), "{}", w.story());
        let mut steps = w.decisions().flat_map(|it| &it.changes).filter(|step| step.guest != owner);
        assert!(steps.all(|step| !step.to.cpus().unwrap().contains(0)), "{}", w.story());
        assert_eq!(on(&w, owner, vcpu(0)), "0");
    }
}

/// Two nodes of 8 cores, with a burner of 4 vCPUs for each of `nodes`.
fn two_nodes(nodes: &[u32], has_pmu: bool) -> (World, Vec<GuestId>) {
    let mut w = host(16, 1, 2, Large::new(0.1, has_pmu), 1);
    configure(&mut w, false, 160);
    w.without_layouts();
    let guests = nodes.iter().map(|node| start(&mut w, Load::Burner, 4, Some(*node))).collect();
    // Threads that never sleep would stay on their node in the blocks without pins.
    w.host.guests.values_mut().for_each(|guest| guest.program.pauses = 0.02);
    (w, guests)
}

#[test]
fn guests_go_to_their_memory_or_card_while_they_fit_there() {
    let (mut w, guests) = two_nodes(&[0, 1, 1], true);
    w.host.guests.get_mut(&guests[1]).unwrap().card = Some(1);
    let wide = start(&mut w, Load::Idle, 10, Some(0));
    w.seconds(40);
    assert!(kept(&w, home_node::RECIPE), "{}", w.story());
    let places = |w: &World| [guests[0], guests[1], guests[2], wide].map(|id| on(w, id, vcpu(0)));
    assert_eq!(places(&w), ["0-7", "8-15", "8-15", "0-15"]);
    // The next daemon does not know at once where their memory is.
    let memory = std::mem::take(&mut w.host.guests.get_mut(&guests[0]).unwrap().memory);
    w.crash();
    w.seconds(15);
    assert_eq!(places(&w), ["0-7", "8-15", "8-15", "0-15"]);
    w.host.guests.get_mut(&guests[0]).unwrap().memory = memory;
    let late = start(&mut w, Load::Burner, 4, Some(1));
    w.host.guests.get_mut(&late).unwrap().card = Some(1);
    w.seconds(40);
    assert_eq!(places(&w)[..3], ["0-7", "8-15", "0-15"], "cards come first\n{}", w.story());
    w.host.set_load(wide, Load::Burner);
    w.seconds(60);
    assert_eq!(on(&w, wide, vcpu(0)), "0-15", "wider than a node");
    w.assert_clean();
}

#[test]
fn a_guest_leaves_its_node_to_one_that_is_confined_there() {
    let (mut w, guests) = two_nodes(&[0, 1], true);
    w.seconds(40);
    assert_eq!(on(&w, guests[0], vcpu(0)), "0-7", "{}", w.story());
    // Otherwise a trial of `unpin` may come first.
    w.command(Command::Pause);
    let confined = start(&mut w, Load::Burner, 7, None);
    (0..7).for_each(|n| set(&mut w, confined, vcpu(n), KnobValue::Cpus(CpuSet::first(8))));
    w.seconds(40);
    assert!(w.notes.iter().any(|it| it.starts_with("g000 no longer fits")), "{}", w.story());
    assert_eq!(on(&w, guests[0], vcpu(0)), "0-15", "{}", w.story());
    w.assert_clean();
}

#[test]
fn a_guest_stays_while_most_of_its_memory_does() {
    let (mut w, guests) = two_nodes(&[0, 1], true);
    for (percent, cpus) in [(80, "0-7"), (55, "0-7"), (45, "0-15"), (55, "0-15")] {
        w.host.guests.get_mut(&guests[0]).unwrap().memory = [(0, percent), (1, 100 - percent)].into();
        w.seconds(40);
        assert_eq!(on(&w, guests[0], vcpu(0)), cpus, "{percent} %\n{}", w.story());
    }
    w.assert_clean();
}

#[test]
fn nobody_is_sent_home_if_no_trial_could_see_the_gain() {
    let (mut w, _) = two_nodes(&[0, 1], false);
    w.seconds(60);
    assert_eq!(w.decisions().count(), 0, "{}", w.story());
}

#[test]
fn decisions_on_256_cpus_and_500_guests_are_short() {
    let mut w = host(256, 2, 2, Large::new(0.2, true), 1);
    configure(&mut w, true, 5000);
    for n in 0..500 {
        let load = [Load::Burner, Load::Writer, Load::Writer].get(n % 10).copied().unwrap_or(Load::Idle);
        start(&mut w, load, 8, Some(n as u32 / 10 % 2));
    }
    w.seconds(30);
    assert!(kept(&w, service_cores::RECIPE), "{}", w.story());
    let reasons = w.host.guests.keys().filter_map(|id| w.engine.why_nothing(*id));
    for text in w.decisions().flat_map(|it| [it.why.clone(), it.outcome.clone()]).chain(reasons) {
        assert!(text.len() < 400, "{text}");
    }
    w.assert_clean();
}

/// The loads of a random host, each of which lasts this long.
const PHASES: usize = 3;
const PHASE_S: u32 = 120;

/// A random host, and the loads of its guests in each phase.
pub(crate) fn random_host(seed: u64) -> (World, Vec<Vec<Load>>) {
    let mut draw = Draw(seed);
    let (cpus, threads, nodes) = (draw.of(&[16, 32, 48, 64, 96, 128]), draw.of(&[1, 2]), draw.of(&[1, 2]));
    let large = Large::new(draw.of(&[0.03, 0.07, 0.14, 0.28]), true);
    let mut w = host(cpus, threads, nodes, large, seed + 1);
    let mut loads = Vec::new();
    for (load, share, sizes) in [
        (Load::Burner, draw.of(&[0.75, 1.0, 1.5, 2.0]), [2, 4, 8]),
        (Load::Writer, draw.of(&[0.25, 0.5, 1.0]), [2, 2, 4]),
    ] {
        let mut vcpus = 0;
        while f64::from(vcpus) < share * f64::from(cpus) {
            let (size, node) = (draw.of(&sizes), draw.of(&[0, 1]));
            let id = start(&mut w, Load::Idle, size, (nodes > 1).then_some(node));
            let guest = w.host.guests.get_mut(&id).unwrap();
            (guest.cost, guest.device) = (draw.of(&[0.5, 1.0, 2.0]), draw.of(&[0.5, 1.0, 2.5]));
            guest.card = (nodes > 1 && load == Load::Burner && draw.share() < 0.1).then_some(node);
            vcpus += size;
            loads.push(load);
        }
    }
    let phase = |_| {
        let (burning, writing) = (draw.of(&[0.6, 0.8, 1.0]), draw.of(&[0.3, 0.6, 1.0]));
        let share = |load| if load == Load::Burner { burning } else { writing };
        loads.iter().map(|&load| if draw.share() < share(load) { load } else { Load::Idle }).collect()
    };
    (w, (0..PHASES).map(phase).collect())
}

/// The weighted work relative to running alone, over all phases. `pass` lets time go by and returns the seconds.
fn work(w: &mut World, phases: &[Vec<Load>], mut pass: impl FnMut(&mut World) -> u32) -> f64 {
    let done = |w: &World| -> f64 {
        let busy = || w.host.guests.values().filter(|guest| guest.load != Load::Idle);
        let each = busy().map(|guest| match guest.load {
            Load::Writer => f64::from(guest.vcpus) * guest.requests as f64 / Large::requests_alone(guest),
            _ => guest.work_ns / 1e9,
        });
        each.sum::<f64>() / f64::from(busy().map(|guest| guest.vcpus).sum::<u32>().max(1))
    };
    let phase = |loads: &Vec<Load>| {
        w.host.guests.values_mut().zip(loads).for_each(|(guest, load)| guest.load = *load);
        let before = done(w);
        let seconds = pass(w);
        (done(w) - before) / f64::from(seconds)
    };
    phases.iter().map(phase).sum()
}

/// Pins by hand: `count` service cores, taken from the nodes in turn, and with `at_home` every guest on its node.
fn pin(w: &mut World, count: usize, at_home: bool) {
    let topology = Arc::clone(&w.host.topology);
    let first = |node| topology.cpus.iter().find(|it| it.node == node).unwrap().core;
    let mut cores: Vec<&Cpu> = topology.cpus.iter().filter(|it| it.cpu == it.core).collect();
    cores.sort_by_key(|it| it.core - first(it.node));
    let service = topology.whole_cores(&cores[..count].iter().map(|it| it.cpu).collect());
    for guest in w.host.guests.values_mut() {
        let is_home = |it: &&Cpu| !at_home || guest.memory.is_empty() || guest.memory.contains_key(&it.node);
        let home: CpuSet = topology.cpus.iter().filter(is_home).map(|it| it.cpu).collect();
        let serving =
            [service.and(&home), service.clone(), home.clone()].into_iter().find(|it| !it.is_empty());
        for (knob, value) in &mut guest.knobs {
            let Some(role) = placement::role(*knob) else { continue };
            *value = KnobValue::Cpus(if role.is_service() {
                serving.clone().unwrap()
            } else {
                home.minus(&service)
            });
        }
    }
}

/// Trimtab's work against: untouched, the best static pins, and the best static pins without service cores. Then the
/// seconds until the last service core is gone once the I/O has stopped, and the writes an hour.
fn simulate(seed: u64) -> [f64; 5] {
    let (mut w, phases) = random_host(seed);
    let threads = w.host.topology.cpus.len() / w.host.topology.cores_in(&w.host.topology.cpu_set());
    let mut by_hand = random_host(seed).0;
    let mut fixed = |count, at_home| {
        pin(&mut by_hand, count, at_home);
        work(&mut by_hand, &phases, |w| {
            w.pass(4);
            4
        })
    };
    let untouched = fixed(0, false);
    let homes: &[bool] =
        if w.host.topology.cpus.iter().any(|it| it.node > 0) { &[false, true] } else { &[false] };
    let counts = 0..=w.host.topology.cpus.len() / threads / 4;
    let best: Vec<f64> =
        counts.map(|n| homes.iter().map(|home| fixed(n, *home)).fold(0.0, f64::max)).collect();
    let tuned = work(&mut w, &phases, |w| {
        w.seconds(PHASE_S);
        PHASE_S
    });
    let writes = w.writes as f64 * 3600.0 / f64::from(PHASE_S * PHASES as u32);
    w.host.guests.values_mut().filter(|it| it.load == Load::Writer).for_each(|it| it.load = Load::Idle);
    let mut seconds = 0;
    let in_force = |w: &World| {
        w.decisions().any(|it| it.recipe == service_cores::RECIPE && it.verdict != Verdict::Reverted)
    };
    while in_force(&w) && seconds < 60 {
        w.tick();
        seconds += 1;
    }
    w.stop(false);
    w.assert_clean();
    assert!(w.at_originals(), "host {seed}: {}", w.differences());
    let most = best.iter().copied().fold(0.0, f64::max);
    [tuned / untouched, tuned / most, tuned / best[0], f64::from(seconds), writes]
}

/// The figures of `cargo xtask bench hosts`, in its order, and the writes.
fn figures(hosts: u64) -> [f64; 6] {
    let mut came: Vec<[f64; 5]> = (0..hosts).map(simulate).collect();
    came.sort_by(|a, b| a[0].total_cmp(&b[0]));
    let mean = |n: usize| came.iter().map(|it| it[n]).sum::<f64>() / came.len() as f64;
    [
        mean(0),
        came[came.len() / 100][0],
        mean(1),
        mean(2),
        came.iter().map(|it| it[3]).fold(0.0, f64::max),
        mean(4),
    ]
}

/// The bounds in docs/figures.toml are for the full set; a small one varies more.
#[test]
fn a_few_large_hosts() {
    let all @ [mean, least, of_best, _, seconds, _] = figures(8);
    assert!(mean > 1.03 && least > 0.98 && of_best > 0.9 && seconds <= 10.0, "{all:?}");
}

#[test]
#[ignore = "only a part of cargo xtask bench hosts"]
#[expect(clippy::disallowed_methods, reason = "the bench says how many hosts")]
fn many_large_hosts() {
    let hosts = std::env::var("HOSTS").ok().and_then(|hosts| hosts.parse().ok()).unwrap_or(1000);
    let [bounded @ .., writes] = figures(hosts);
    eprintln!("{writes:.0} knob writes an hour and host");
    println!("{}", serde_json::json!(bounded));
}
