//! Simulates large hosts by their steady state, since stepping a scheduler through 128 CPUs would take too long.
//!
//! Threads spread over their affinities until the load is even. Busy vCPUs share what the short stages of I/O leave, all
//! alike, as with shares in proportion to vCPUs. docs/internals/algorithms/large-hosts.md has the sources of the costs.

use super::{Guest, Host, Load};
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use trimtab_policy::sample::ThreadRole;
use trimtab_policy::topology::CpuSet;

/// The stages of a request with their CPU time, and the time of its device, in seconds.
const STAGES: [(ThreadRole, f64); 3] =
    [(ThreadRole::Vcpu(0), 20e-6), (ThreadRole::Iothread(1), 15e-6), (ThreadRole::Emulator, 15e-6)];
const DEVICE_S: f64 = 200e-6;
const REQUEST_BYTES: u64 = 4096;
/// What a vCPU loses when another thread interrupts it: 12,000 cycles at 2.93 GHz.
const INTERRUPTION_S: f64 = 4e-6;
/// Handing a request to another last-level cache: 64 lines at 107 instead of 23 ns.
const OTHER_CACHE_S: f64 = 64.0 * 84e-9;
/// How much longer work takes with all its memory, or with its card, on another node.
const REMOTE_MEMORY: f64 = 0.2;
const REMOTE_CARD: f64 = 0.28;
/// What the second thread of a core adds to the first.
const SECOND_THREAD: f64 = 0.25;
/// The mean rest of a time slice, for which a woken thread waits if it does not preempt a vCPU.
const REST_OF_SLICE_S: f64 = 1.5e-3;
/// Rounds until the state is steady.
const ROUNDS: usize = 60;

/// The settings of a large host, and its latest steady state.
#[derive(Default)]
pub(crate) struct Large {
    /// The part of the wake-ups on a busy CPU that do not preempt its vCPU.
    pub(crate) unlucky: f64,
    /// Whether instructions are counted.
    pub(crate) has_pmu: bool,
    key: u64,
    cells: Vec<Cell>,
    flows: Vec<Flow>,
}

/// CPUs of one cache that no affinity tells apart.
#[derive(Clone, Default)]
struct Cell {
    cpus: Vec<u32>,
    llc: u32,
    node: u32,
    cores: f64,
    /// Busy vCPUs, and the CPU time that they get.
    burners: f64,
    burning: f64,
    /// The stages of I/O: their CPU time, that with their queues, and their wake-ups a second.
    short: f64,
    queued: f64,
    wakes: f64,
}

impl Cell {
    fn size(&self) -> f64 {
        self.cpus.len() as f64
    }

    /// The chance that none of its CPUs is free of this load (Sakasegawa's approximation).
    fn all_busy(&self, load: f64) -> f64 {
        (load / self.size()).min(1.0).powf((2.0 * (self.size() + 1.0)).sqrt() - 1.0)
    }

    /// The chance that a woken thread lands on a busy vCPU.
    fn meets_burner(&self) -> f64 {
        self.all_busy(self.burners + self.short) * self.burning / (self.burning + self.short).max(1e-9)
    }

    /// The speed of a thread relative to one that has its core to itself.
    fn speed(&self) -> f64 {
        let run = (self.burning + self.short).min(self.size());
        if run > self.cores { (self.cores + SECOND_THREAD * (run - self.cores)) / run } else { 1.0 }
    }
}

/// A thread that works.
#[derive(Default)]
struct Flow {
    /// The positions of its guest and of itself.
    guest: usize,
    thread: usize,
    /// The CPU time of its stage; `None` for a busy vCPU.
    stage_s: Option<f64>,
    /// For each of its cells: the position, its part there, and how much longer its work takes there.
    parts: Vec<(usize, f64, f64)>,
    run: f64,
    wait: f64,
    /// Work a second: seconds of a core, or requests.
    work: f64,
    /// The part of its requests that it has to fetch from another cache.
    fetched: f64,
    /// The part of its wait that is spent behind other stages.
    queued: f64,
}

/// How much longer the guest's work takes on this node.
fn slowdown(guest: &Guest, node: u32) -> f64 {
    let all = guest.memory.values().sum::<u64>() as f64;
    let remote =
        if all > 0.0 { 1.0 - guest.memory.get(&node).map_or(0.0, |it| *it as f64) / all } else { 0.0 };
    let card = if guest.card.is_some_and(|card| card != node) { REMOTE_CARD } else { 0.0 };
    1.0 + REMOTE_MEMORY * remote + card
}

impl Large {
    pub(crate) fn new(unlucky: f64, has_pmu: bool) -> Self {
        Self { unlucky, has_pmu, ..Self::default() }
    }

    /// The requests a second of a writer that runs alone.
    pub(crate) fn requests_alone(guest: &Guest) -> f64 {
        1.0 / (STAGES.iter().map(|(_, s)| s * guest.cost).sum::<f64>() + DEVICE_S * guest.device)
    }

    /// Lets one second pass.
    pub(crate) fn second(&mut self, host: &mut Host) {
        let mut hasher = DefaultHasher::new();
        for guest in host.guests.values() {
            (guest.load as u8, &guest.knobs, &guest.memory, guest.device.to_bits()).hash(&mut hasher);
        }
        if std::mem::replace(&mut self.key, hasher.finish()) != self.key {
            host.apply_knobs();
            self.settle(host);
        }
        let noise: Vec<f64> = (0..host.guests.len()).map(|_| 0.97 + 0.06 * host.random()).collect();
        let mut guests: Vec<&mut Guest> = host.guests.values_mut().collect();
        for flow in &self.flows {
            let (guest, work) = (&mut *guests[flow.guest], flow.work * noise[flow.guest]);
            let thread = &mut guest.threads[flow.thread];
            thread.run_ns += (flow.run * 1e9) as u64;
            thread.wait_ns += (flow.wait * 1e9) as u64;
            thread.slices += 1;
            if flow.stage_s.is_none() {
                guest.work_ns += work * 1e9;
                thread.instructions = self.has_pmu.then(|| thread.instructions.unwrap_or(0.0) + work * 3e9);
            } else if thread.role == STAGES[0].0 {
                guest.requests += work as u64;
                guest.bytes += work as u64 * REQUEST_BYTES;
            }
        }
        for cell in &self.cells {
            let busy_ns = (((cell.burning + cell.short) / cell.size()).min(1.0) * 1e9) as u64;
            cell.cpus.iter().for_each(|cpu| *host.busy_ns.entry(*cpu).or_default() += busy_ns);
        }
        host.skip_second();
    }

    fn settle(&mut self, host: &Host) {
        self.cells = cells(host);
        let guests: Vec<&Guest> = host.guests.values().collect();
        self.flows = guests.iter().enumerate().flat_map(|(n, guest)| flows(n, guest, &self.cells)).collect();
        for _ in 0..ROUNDS {
            self.add_up();
            self.serve(&guests);
            self.balance();
        }
        self.add_up();
        let efficiency = |cell: &Cell| {
            let lost = cell.wakes * cell.meets_burner() * INTERRUPTION_S;
            cell.speed() * (1.0 - lost / cell.burning.max(1e-9)).max(0.0)
        };
        for flow in self.flows.iter_mut().filter(|flow| flow.stage_s.is_none()) {
            (flow.run, flow.work) = (0.0, 0.0);
            for &(cell, part, slowdown) in &flow.parts {
                let cell = &self.cells[cell];
                let run = part * cell.burning / cell.burners.max(1e-9);
                flow.run += run;
                flow.work += run * efficiency(cell) / slowdown;
            }
            flow.wait = (1.0 - flow.run).max(0.0);
        }
    }

    /// Computes the load of each cell.
    fn add_up(&mut self) {
        for cell in &mut self.cells {
            (cell.burners, cell.short, cell.queued, cell.wakes) = (0.0, 0.0, 0.0, 0.0);
        }
        for flow in &self.flows {
            for &(cell, part, _) in &flow.parts {
                let cell = &mut self.cells[cell];
                if flow.stage_s.is_none() {
                    cell.burners += part;
                } else {
                    cell.short += part * flow.run;
                    cell.queued += part * (flow.run + flow.queued);
                    cell.wakes += part * flow.work;
                }
            }
        }
        for cell in &mut self.cells {
            cell.burning = cell.burners.min((cell.size() - cell.short).max(0.05 * cell.size()));
        }
    }

    /// Moves each writer's rate towards what its stages allow under the present load.
    fn serve(&mut self, guests: &[&Guest]) {
        let costs = |cell: &Cell| {
            let slices = (cell.burners / cell.size()).max(1.0);
            let behind_vcpus = cell.meets_burner() * self.unlucky * REST_OF_SLICE_S * slices;
            (cell.speed(), cell.all_busy(cell.short) * cell.queued / cell.size(), behind_vcpus)
        };
        let costs: Vec<(f64, f64, f64)> = self.cells.iter().map(costs).collect();
        let writers = self.flows.chunk_by_mut(|a, b| a.guest == b.guest).filter(|it| it[0].stage_s.is_some());
        for stages in writers {
            let times = |flow: &Flow| {
                let mut times = [0.0; 3];
                for &(cell, part, slowdown) in &flow.parts {
                    let (speed, ahead, behind_vcpus) = costs[cell];
                    let run = flow.stage_s.unwrap() * slowdown / speed + flow.fetched * OTHER_CACHE_S;
                    times
                        .iter_mut()
                        .zip([run, run * ahead, behind_vcpus])
                        .for_each(|(sum, s)| *sum += part * s);
                }
                times
            };
            let times: Vec<[f64; 3]> = stages.iter().map(times).collect();
            let rate =
                1.0 / (times.iter().flatten().sum::<f64>() + DEVICE_S * guests[stages[0].guest].device);
            for (flow, [run, queued, behind_vcpus]) in stages.iter_mut().zip(times) {
                let damp = |value: &mut f64, to: f64| *value += 0.25 * (to - *value);
                damp(&mut flow.work, rate);
                damp(&mut flow.run, rate * run);
                damp(&mut flow.queued, rate * queued);
                damp(&mut flow.wait, rate * (queued + behind_vcpus));
            }
        }
    }

    /// Shifts threads from fuller to emptier cells.
    fn balance(&mut self) {
        let pull = |cell: &Cell| ((cell.burners + cell.queued) / cell.size() + 0.01).powf(-0.5);
        let pulls: Vec<f64> = self.cells.iter().map(pull).collect();
        for flow in &mut self.flows {
            let sum: f64 = flow.parts.iter().map(|(cell, part, _)| part * pulls[*cell]).sum();
            flow.parts.iter_mut().for_each(|(cell, part, _)| *part *= pulls[*cell] / sum);
        }
    }
}

fn cells(host: &Host) -> Vec<Cell> {
    let mut masks: Vec<&CpuSet> =
        host.guests.values().flat_map(|it| &it.threads).map(|it| &it.allowed).collect();
    masks.sort();
    masks.dedup();
    let mut cells: BTreeMap<(u32, Vec<bool>), Cell> = BTreeMap::new();
    for cpu in &host.topology.cpus {
        let cell =
            cells.entry((cpu.llc, masks.iter().map(|mask| mask.contains(cpu.cpu)).collect())).or_default();
        (cell.llc, cell.node) = (cpu.llc, cpu.node);
        cell.cpus.push(cpu.cpu);
        cell.cores += 1.0 / host.topology.cpus.iter().filter(|other| other.core == cpu.core).count() as f64;
    }
    cells.into_values().collect()
}

/// The guest's working threads, evenly spread; a writer's in the order of its stages.
fn flows(n: usize, guest: &Guest, cells: &[Cell]) -> Vec<Flow> {
    let flow = |role: ThreadRole, stage_s: Option<f64>| {
        let thread = guest.threads.iter().position(|it| it.role == role).unwrap();
        let allowed = &guest.threads[thread].allowed;
        let own = cells.iter().enumerate().filter(|(_, cell)| allowed.contains(cell.cpus[0]));
        let parts =
            own.map(|(at, cell)| (at, cell.size() / allowed.len() as f64, slowdown(guest, cell.node)));
        Flow { guest: n, thread, stage_s, parts: parts.collect(), ..Flow::default() }
    };
    match guest.load {
        Load::Idle => Vec::new(),
        Load::Burner | Load::Ranks => (0..guest.vcpus).map(|n| flow(ThreadRole::Vcpu(n), None)).collect(),
        Load::Writer => {
            let mut stages: Vec<Flow> =
                STAGES.iter().map(|&(role, s)| flow(role, Some(s * guest.cost))).collect();
            // The kernel wakes a thread in the cache of its waker, if its affinity allows that.
            for (waker, woken) in [(0, 1), (1, 2), (2, 0)] {
                let reaches = |llc| stages[woken].parts.iter().any(|(cell, ..)| cells[*cell].llc == llc);
                let apart = stages[waker].parts.iter().filter(|(cell, ..)| !reaches(cells[*cell].llc));
                stages[woken].fetched = apart.map(|(_, part, _)| part).sum();
            }
            stages
        }
    }
}
