//! Builds the hosts of the scenarios that are simulated by their steady state, and runs them for many seeds.

use super::world::host::{Changes, Constants, Draw, Guest, Large, Load, Phases, Traits, Truth};
use super::world::{Priorities, World};
use std::ops::Range;
use std::sync::Arc;
use trimtab_base::topology::{Cpu, CpuSet, Topology};
use trimtab_base::units::GuestId;
use trimtab_tuner::control::placement;
use trimtab_tuner::decision::Mode;
use trimtab_tuner::knob::{Knob, KnobValue};
use trimtab_tuner::sample::{GuestMeta, ThreadRole};

/// The first seed of a full run. Only lower ones may be used to choose the tuner's constants.
const FIRST_SEED: u64 = 3_000_000;

/// A host's CPUs. CPU n and n + cores are siblings.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Shape {
    pub(crate) cpus: u32,
    pub(crate) threads_per_core: u32,
    pub(crate) cores_per_cache: u32,
    pub(crate) nodes: u32,
}

impl Shape {
    /// One node, no SMT, and caches of up to 8 cores.
    pub(crate) const fn flat(cpus: u32) -> Self {
        Self { cpus, threads_per_core: 1, cores_per_cache: 8, nodes: 1 }
    }

    /// An empty host on cgroup v2, under Trimtab's default configuration in `enforce`.
    pub(crate) fn host(self, constants: Constants, seed: u64) -> World {
        let cores = self.cpus / self.threads_per_core;
        let per_node = cores / self.nodes;
        let cpu = |cpu| {
            let (core, node) = (cpu % cores, cpu % cores / per_node);
            Cpu { cpu, core, llc: node * cores + core % per_node / self.cores_per_cache, package: node, node }
        };
        let mut w = World::new(self.cpus, Priorities::CgroupV2, Mode::Enforce, Draw(seed).fork().0);
        w.host.topology =
            Arc::new(Topology { cpus: (0..self.cpus).map(cpu).collect(), ..Topology::default() });
        w.large = Some(Large::with(constants));
        (w.is_long, w.host.has_helper, w.host.jobs_log) = (true, true, true);
        w
    }
}

/// Turns the helper off, and so all perf events. A job that sends packets then gets no turns, so the host's jobs are silent.
pub(crate) fn deny_perf(w: &mut World) {
    (w.has_perf, w.host.has_helper, w.host.jobs_log) = (false, false, false);
    w.sensing =
        |_, sample| sample.guests.values_mut().flat_map(|it| &mut it.threads).for_each(|it| it.perf = None);
}

/// Starts a guest without metadata.
pub(crate) fn start(w: &mut World, load: Load, vcpus: u32) -> GuestId {
    start_with(w, load, vcpus, GuestMeta::default())
}

/// Starts a guest that comes after all others in the host's order.
pub(crate) fn start_with(w: &mut World, load: Load, vcpus: u32, meta: GuestMeta) -> GuestId {
    w.guest_with(&format!("g{:03}", w.host.guests.len()), load, vcpus, meta)
}

/// Starts the writer of the live demos: 64 KiB at a time in an emulated guest, which makes 146 MB/s alone.
pub(crate) fn start_demo_writer(w: &mut World, weight: Option<u32>) -> GuestId {
    let id = start_with(w, Load::Writer, 1, GuestMeta { weight, ..GuestMeta::default() });
    let it = guest(w, id);
    (it.cost, it.device, it.program.traits.request_bytes) = (7.7, 0.32, 65_536);
    id
}

/// Starts a guest that answers so many requests a second over the network.
pub(crate) fn start_service(w: &mut World, clients_per_s: f64) -> GuestId {
    let id = start(w, Load::Writer, 1);
    let it = guest(w, id);
    (it.cost, it.program.clients_per_s) = (4.0, Some(clients_per_s));
    (it.program.traits.sends, it.program.traits.request_bytes) = (true, 200);
    id
}

/// Starts a guest that answers packets, and fills the time between them with other work.
pub(crate) fn start_busy_service(w: &mut World, vcpus: u32) -> GuestId {
    let id = start(w, Load::Burner, vcpus);
    let program = &mut guest(w, id).program;
    (program.packets_per_s, program.is_asked) = (50, true);
    id
}

/// The metadata of a job whose vCPUs should run together.
pub(crate) fn gang() -> GuestMeta {
    GuestMeta { job: Some("job".to_owned()), gang: true, ..GuestMeta::default() }
}

/// The metadata of a guest whose vCPUs are known not to spin, so that it may give up CPU time.
pub(crate) fn independent() -> GuestMeta {
    GuestMeta { independent: true, ..GuestMeta::default() }
}

pub(crate) fn guest(w: &mut World, id: GuestId) -> &mut Guest {
    w.host.guests.get_mut(&id).unwrap()
}

/// Draws a guest's program, and the node of its memory if the host has several.
pub(crate) fn vary(w: &mut World, id: GuestId, draw: &mut Draw) {
    let nodes = w.host.topology.cpus.iter().map(|cpu| cpu.node + 1).max().unwrap();
    let it = guest(w, id);
    it.program.traits = Traits::drawn(draw);
    (it.cost, it.device) = (draw.log_between(0.5, 8.0), draw.log_between(0.3, 3.0));
    if nodes > 1 {
        it.memory = [((draw.share() * f64::from(nodes)) as u32, 1 << 30)].into();
    }
}

/// Gives every guest phases of its present load.
pub(crate) fn give_phases(w: &mut World, changes: Changes, draw: &mut Draw) {
    for guest in w.host.guests.values_mut() {
        guest.program.phases = Some(Phases::new(guest.load, changes, draw.fork()));
    }
}

/// Turns a knob behind Trimtab's back. After the guest's first second, that does not change what counts as untouched.
pub(crate) fn set(w: &mut World, id: GuestId, knob: Knob, number: i64) {
    guest(w, id).knobs.insert(knob, KnobValue::Number(number));
}

/// Pins all threads of a guest likewise.
pub(crate) fn pin(w: &mut World, id: GuestId, cpus: impl Fn(ThreadRole) -> CpuSet) {
    for (knob, value) in &mut guest(w, id).knobs {
        if let Some(role) = placement::role(*knob) {
            *value = KnobValue::Cpus(cpus(role));
        }
    }
}

/// What each guest has done so far, in the order in which they were started.
pub(crate) fn truths(w: &World) -> Vec<Truth> {
    w.host.guests.values().map(|guest| guest.program.truth).collect()
}

/// What each guest does while `pass` lets time go by.
pub(crate) fn during(w: &mut World, pass: impl FnOnce(&mut World)) -> Vec<Truth> {
    let before = truths(w);
    pass(w);
    truths(w).into_iter().zip(before).map(|(now, then)| now.since(then)).collect()
}

/// The gain of all guests' work, by their weights.
pub(crate) fn host_gain(w: &World, truths: &[Truth]) -> f64 {
    let weights = || w.host.guests.values().map(|guest| f64::from(guest.meta.weight.unwrap_or(1024)));
    let sum = |of: fn(&Truth) -> f64| weights().zip(truths).map(|(weight, it)| weight * of(it)).sum();
    Truth { work: sum(|it| it.work), untouched: sum(|it| it.untouched), ..Truth::default() }.gain()
}

pub(crate) fn mean(all: impl IntoIterator<Item = f64>) -> f64 {
    let (sum, count) = all.into_iter().fold((0.0, 0.0), |(sum, count), it| (sum + it, count + 1.0));
    sum / count
}

/// The value below which this part of all values lies.
pub(crate) fn quantile(all: impl IntoIterator<Item = f64>, part: f64) -> f64 {
    let mut all: Vec<f64> = all.into_iter().collect();
    all.sort_by(f64::total_cmp);
    all[((all.len() as f64 * part) as usize).min(all.len() - 1)]
}

/// The seeds of a full run: `HOSTS` (1,000) divided by `costlier`, from `FIRST_SEED` on. Both are environment variables.
#[expect(clippy::disallowed_methods, reason = "the bench says which hosts")]
pub(crate) fn seeds(costlier: u64) -> Range<u64> {
    let read = |name, default| std::env::var(name).map_or(default, |text| text.parse().expect(name));
    let first = read("FIRST_SEED", FIRST_SEED);
    first..first + read("HOSTS", 1000).div_ceil(costlier)
}

/// Prints the figures of a full run for `cargo xtask bench hosts`.
pub(crate) fn print(figures: &[f64]) {
    println!("\n{}", serde_json::json!(figures));
}
