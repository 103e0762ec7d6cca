//! Checks on many simulated hosts that bottlenecks are identified correctly and loads are recognised under contention.
//!
//! `cargo xtask bench node --part simulated` runs the full set; the tests run a small one.

use super::world::host::Draw;
use super::world::host::{DISK, Load};
use super::world::ram::Ram;
use super::world::{Priorities, World, vcpu};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use trimtab_base::topology::CpuSet;
use trimtab_base::units::GuestId;
use trimtab_tuner::control::{memory, vcpus};
use trimtab_tuner::decision::Mode;
use trimtab_tuner::identify::Bottleneck;
use trimtab_tuner::identify::habits::{Habits, Window};
use trimtab_tuner::knob::KnobValue;
use trimtab_tuner::sample::GuestMeta;

/// The time allowed for identifying a bottleneck.
const SECONDS: u32 = 12;
const KINDS: [Bottleneck; 11] = [
    Bottleneck::None,
    Bottleneck::Cpu,
    Bottleneck::IoService,
    Bottleneck::PinnedIn,
    Bottleneck::CoScheduling,
    Bottleneck::Disk,
    Bottleneck::DiskLimit,
    Bottleneck::Memory,
    Bottleneck::Vcpus,
    Bottleneck::Quota,
    Bottleneck::None,
];

/// A host with one guest that has the given bottleneck. Everything else is random.
fn host_with(kind: Bottleneck, draw: &mut Draw) -> (World, GuestId) {
    let domain = draw.of(&[Priorities::CgroupV1, Priorities::CgroupV2]);
    let mut w = World::new(draw.of(&[2, 4]), domain, Mode::Observe, (draw.share() * 1e9) as u64);
    w.host.step_ns = 500_000;
    w.host.books_late = draw.share() < 0.5;
    let cpus = w.host.topology.cpus.len() as u32;
    let busy = |w: &mut World, draw: &mut Draw, vcpus: u32| {
        for (name, n) in ["x", "y"].into_iter().zip([vcpus / 2, vcpus - vcpus / 2]) {
            w.guest(name, Load::Burner, n.max(1), draw.of(&[1024, 2048]));
        }
    };
    let vcpus_of = |draw: &mut Draw| draw.of(&[1, 2]);
    let id = match kind {
        Bottleneck::Cpu => {
            busy(&mut w, draw, 2 * cpus);
            w.guest("a", Load::Burner, vcpus_of(draw), 1024)
        }
        Bottleneck::IoService => {
            busy(&mut w, draw, 2 * cpus);
            w.guest("a", Load::Writer, 1, 1024)
        }
        Bottleneck::PinnedIn => {
            let id = w.guest("a", Load::Burner, 2, 1024);
            let first = KnobValue::Cpus(CpuSet::one(draw.of(&[0, 1])));
            w.host.guests.get_mut(&id).unwrap().knobs.extend([(vcpu(0), first.clone()), (vcpu(1), first)]);
            id
        }
        Bottleneck::CoScheduling => {
            busy(&mut w, draw, cpus);
            let job = GuestMeta { job: Some("job".to_owned()), gang: true, ..GuestMeta::default() };
            w.guest_with("a", Load::Ranks, cpus, job)
        }
        Bottleneck::Disk => {
            w.host.shared_disk = Some(draw.of(&[10e6, 40e6]));
            w.guest("b", Load::Writer, 1, 256);
            w.guest("a", Load::Writer, 1, draw.of(&[512, 1024]))
        }
        Bottleneck::DiskLimit => {
            w.host.shared_disk = Some(100e6);
            let id = w.guest("a", Load::Writer, 1, 1024);
            let limit = KnobValue::Number(draw.of(&[2_000_000, 20_000_000]));
            w.host.guests.get_mut(&id).unwrap().knobs.insert(DISK, limit);
            id
        }
        Bottleneck::Memory => {
            let id = w.guest("a", Load::Idle, 1, 1024);
            let mut ram = Ram::new(256, draw.of(&[100, 140]), 0);
            ram.swaps = true;
            w.give_ram(id, ram);
            w.host.guests.get_mut(&id).unwrap().knobs.insert(memory::KNOB, KnobValue::Number(180 << 10));
            id
        }
        Bottleneck::Vcpus => {
            let meta = GuestMeta { vcpus_max: Some(4), ..GuestMeta::default() };
            let id = w.guest_with("a", Load::Burner, 1, meta);
            let guest = w.host.guests.get_mut(&id).unwrap();
            guest.more_vcpus = Some((4, true));
            guest.knobs.insert(vcpus::KNOB, KnobValue::Number(1));
            id
        }
        Bottleneck::Quota => {
            let id = w.guest("a", Load::Burner, 2, 1024);
            w.host.guests.get_mut(&id).unwrap().quota = Some(draw.of(&[0.5, 1.0]));
            id
        }
        _ => w.guest("a", draw.of(&[Load::Burner, Load::Writer, Load::Idle]), vcpus_of(draw), 1024),
    };
    (w, id)
}

/// The true bottleneck, and the one identified after `SECONDS`.
fn identify(seed: u64) -> (Bottleneck, Bottleneck) {
    let mut draw = Draw(seed);
    let kind = KINDS[seed as usize % KINDS.len()];
    let (mut w, id) = host_with(kind, &mut draw);
    w.seconds(SECONDS);
    (kind, w.engine.host().guests[&id].finding.bottleneck)
}

/// The fraction of correct identifications, by bottleneck.
fn accuracy(hosts: u64) -> Vec<(Bottleneck, Bottleneck)> {
    let next = AtomicU64::new(0);
    let worker = || {
        let mut names = Vec::new();
        loop {
            let seed = next.fetch_add(1, Relaxed);
            if seed >= hosts {
                return names;
            }
            names.push(identify(seed));
        }
    };
    std::thread::scope(|scope| {
        let workers = [scope.spawn(worker), scope.spawn(worker)];
        workers.into_iter().flat_map(|worker| worker.join().unwrap()).collect()
    })
}

/// Windows of a guest with this load beside so many busy vCPUs.
fn windows(load: Load, vcpus: u32, beside: u32, seconds: u32) -> Vec<Window> {
    let mut w = World::new(2, Priorities::CgroupV1, Mode::Observe, 1);
    let id = w.guest("a", load, vcpus, 1024);
    if beside > 0 {
        w.guest("b", Load::Burner, beside, 1024);
    }
    w.seconds(10);
    let window = |_| {
        w.seconds(5);
        Window::of(&w.engine.host().guests[&id].finding, w.last.rates.guests.get(&id)?, 0.0, 0.0)
    };
    (0..seconds / 5).filter_map(window).collect()
}

/// The fraction of contended windows that match the habit learned without contention.
fn recognition_rate() -> f64 {
    let loads = [(Load::Burner, 1), (Load::Burner, 2), (Load::Writer, 1), (Load::Ranks, 2)];
    let mut habits = Habits::default();
    let alone: Vec<_> = loads.iter().map(|&(load, vcpus)| windows(load, vcpus, 0, 150)).collect();
    for window in alone.iter().flatten() {
        habits.update(window);
    }
    let (mut known, mut all) = (0, 0);
    for (&(load, vcpus), alone) in loads.iter().zip(&alone) {
        let own = habits.nearest(&alone[0].shape);
        for beside in [1, 2, 4] {
            let seen = windows(load, vcpus, beside, 60);
            all += seen.len();
            known += seen.iter().filter(|window| habits.nearest(&window.shape) == own).count();
        }
    }
    known as f64 / all as f64
}

fn right(names: &[(Bottleneck, Bottleneck)]) -> f64 {
    names.iter().filter(|(kind, name)| kind == name).count() as f64 / names.len() as f64
}

#[test]
fn a_few_are_named_right() {
    let names = accuracy(220);
    let wrong: Vec<_> = names.iter().filter(|(kind, name)| kind != name).collect();
    assert!(right(&names) >= 0.95, "{wrong:?}");
}

#[test]
fn a_load_is_known_again_beside_neighbours() {
    let known = recognition_rate();
    assert!(known >= 0.9, "{known}");
}

/// `HOSTS` sets the number of hosts.
#[test]
#[ignore = "only a part of cargo xtask bench node"]
#[expect(clippy::disallowed_methods, reason = "the bench says how many hosts")]
fn names_of_many_hosts() {
    let hosts = std::env::var("HOSTS").ok().and_then(|hosts| hosts.parse().ok()).unwrap_or(10_000);
    println!("{}", serde_json::json!([100.0 * right(&accuracy(hosts)), 100.0 * recognition_rate()]));
}
