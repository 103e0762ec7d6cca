//! The steady state while no quota runs out: who runs where, and how much gets done in that time.

pub(super) mod requests;

use super::cells::Cells;
use super::constants::Constants;
use super::fair::{self, Claim};
use super::mask::{Mask, members};
use super::numa;
use super::share::{Share, Steady, ThreadShare};
use super::tenant::Tenant;
use crate::world::host::{Host, Load, Priorities};
use requests::{STAGES, Writer};

/// The most rounds until the writers' rates are steady, and the relative change that counts as none.
const ROUNDS: usize = 40;
const STEADY: f64 = 3e-4;

/// The busy vCPUs of a guest that have one affinity, or one stage of a writer.
#[derive(Default)]
pub(super) struct Flow {
    pub(super) guest: usize,
    /// The positions of its threads in the guest.
    pub(super) threads: Vec<usize>,
    pub(super) cells: Mask,
    /// The position of its affinity.
    pub(super) affinity: usize,
    pub(super) is_stage: bool,
    /// Of all its threads together; times are in CPUs.
    pub(super) weight: f64,
    pub(super) want: f64,
    pub(super) run: f64,
    /// The work of a CPU second, and the part of that second that is lost to displaced data.
    pub(super) efficiency: f64,
    pub(super) stalled: f64,
    /// The work of a CPU second of its slowest thread.
    slowest: f64,
}

/// What runs on a cell, in CPUs.
#[derive(Clone, Copy, Default)]
pub(super) struct Use {
    /// Busy vCPUs: their CPU time, and that times each one's weight.
    pub(super) burning: f64,
    pub(super) weighted: f64,
    /// Those that are runnable all the time, and the mean number of the others.
    pub(super) always: f64,
    pub(super) sometimes: f64,
    /// The stages of requests.
    pub(super) short: f64,
}

/// A host on its way to the steady state.
pub(super) struct Solver<'a> {
    pub(super) host: &'a Host,
    pub(super) constants: &'a Constants,
    pub(super) tenants: &'a [Tenant<'a>],
    pub(super) cells: &'a Cells,
    pub(super) flows: Vec<Flow>,
    /// By affinity and cell, the part of the CPU time that runs there.
    pub(super) parts: Vec<Vec<f64>>,
    pub(super) uses: Vec<Use>,
    /// By cell, the time that its vCPUs lose to interruptions.
    pub(super) interrupted: Vec<f64>,
}

/// The steady state of the guests that are not `stopped`.
pub(super) fn solve(
    host: &Host,
    constants: &Constants,
    tenants: &[Tenant],
    cells: &Cells,
    stopped: &[bool],
) -> Steady {
    let running = tenants.iter().enumerate().filter(|(n, _)| !stopped[*n]);
    let mut flows: Vec<Flow> = running.flat_map(|(n, tenant)| flows(n, tenant, cells, host.domain)).collect();
    let mut affinities: Vec<Mask> = flows.iter().map(|flow| flow.cells).collect();
    affinities.sort_unstable_by_key(|set| (set.len(), *set));
    affinities.dedup();
    for flow in &mut flows {
        flow.affinity = affinities.iter().position(|set| *set == flow.cells).unwrap();
    }
    let interrupted = vec![0.0; cells.all.len()];
    let mut solver =
        Solver { host, constants, tenants, cells, flows, parts: Vec::new(), uses: Vec::new(), interrupted };
    let mut writers = Writer::all(&solver);
    for round in 1..=ROUNDS {
        writers.iter().for_each(|writer| writer.claim(&mut solver));
        solver.share_out(&affinities);
        solver.rate_cpu_time();
        writers.iter_mut().for_each(|writer| writer.take_share(&solver));
        if round == ROUNDS || requests::serve(&mut solver, &mut writers, round) < STEADY {
            break;
        }
    }
    let mut steady = Steady::idle(tenants, host);
    for flows in solver.flows.chunk_by(|a, b| a.guest == b.guest).filter(|flows| !flows[0].is_stage) {
        solver.compute(flows, &mut steady.guests[flows[0].guest]);
    }
    writers.iter().for_each(|writer| writer.report(&solver, &mut steady));
    for (cpu, busy) in host.topology.cpus.iter().zip(&mut steady.busy) {
        let cell = cells.all.iter().position(|cell| cell.cpus.contains(&cpu.cpu)).unwrap();
        *busy = solver.busy(cell);
    }
    steady
}

/// The guest's working threads; a writer's in the order of its stages.
fn flows(n: usize, tenant: &Tenant, cells: &Cells, domain: Priorities) -> Vec<Flow> {
    let threads = &tenant.setting.threads;
    let flow = |thread: usize| Flow { guest: n, cells: cells.mask(&threads[thread].1), ..Flow::default() };
    // A group's weight is divided among its runnable threads. Without groups, each thread has all of it.
    let weight = |part| tenant.setting.weight * if domain == Priorities::Nice { 1.0 } else { part };
    match tenant.guest.load {
        Load::Idle => Vec::new(),
        Load::Writer => Vec::from(STAGES.map(|(role, part)| {
            let thread = threads.iter().position(|(it, _)| *it == role).unwrap();
            Flow { threads: vec![thread], is_stage: true, weight: weight(part), ..flow(thread) }
        })),
        Load::Burner | Load::Ranks => {
            let busy = tenant.setting.vcpus().count() - tenant.guest.program.idle_vcpus as usize;
            let each = weight(1.0 / busy as f64);
            let mut flows: Vec<Flow> = Vec::new();
            for thread in (0..threads.len()).filter(|thread| !threads[*thread].0.is_service()).take(busy) {
                let key = |at: usize| (&threads[at].1, numa::cell_of(tenant.guest, threads[at].0));
                let like = flows.iter().position(|it| key(it.threads[0]) == key(thread));
                let at = like.unwrap_or_else(|| {
                    flows.push(flow(thread));
                    flows.len() - 1
                });
                flows[at].threads.push(thread);
                flows[at].weight += each;
                flows[at].want += tenant.duty();
            }
            flows
        }
    }
}

impl Solver<'_> {
    /// The cells on which a flow runs, each with its part.
    pub(super) fn places(&self, flow: &Flow) -> impl Iterator<Item = (usize, f64)> {
        let parts = &self.parts[flow.affinity];
        members(flow.cells).map(|cell| (cell, parts[cell]))
    }

    /// The part of the time in which a cell's CPUs are busy.
    fn busy(&self, cell: usize) -> f64 {
        ((self.uses[cell].burning + self.uses[cell].short) / self.cells.sizes[cell]).min(1.0)
    }

    /// The number of a flow's vCPUs that run or wait. One that is held up gets to its pauses less often.
    fn runnable(&self, flow: &Flow) -> f64 {
        let duty = self.tenants[flow.guest].duty();
        flow.threads.len() as f64 - flow.run * (1.0 - duty) / duty
    }

    /// Gives each flow its CPU time, and finds the cells on which that runs.
    fn share_out(&mut self, affinities: &[Mask]) {
        let claim = |flow: &Flow| Claim { cells: flow.cells, weight: flow.weight, want: flow.want };
        let claims: Vec<Claim> = self.flows.iter().map(claim).collect();
        let mut times = vec![0.0; affinities.len()];
        for (flow, run) in self.flows.iter_mut().zip(fair::shares(&claims, &self.cells.sizes)) {
            flow.run = run;
            times[flow.affinity] += run;
        }
        self.parts = self.cells.spread(affinities, &times);
        let mut uses = vec![Use::default(); self.cells.all.len()];
        for flow in &self.flows {
            let (threads, runnable) = (flow.threads.len() as f64, self.runnable(flow));
            let is_saturated = self.tenants[flow.guest].duty() >= 1.0;
            for (cell, part) in self.places(flow) {
                let it = &mut uses[cell];
                if flow.is_stage {
                    it.short += part * flow.run;
                } else {
                    it.burning += part * flow.run;
                    it.weighted += part * flow.run * flow.weight / threads;
                    *(if is_saturated { &mut it.always } else { &mut it.sometimes }) += part * runnable;
                }
            }
        }
        self.uses = uses;
    }

    /// For a thread of the flow on this cell: the chance that it has to share its core, and the part of the time in which it does otherwise.
    fn sharing(&self, flow: &Flow, cell: usize) -> (f64, f64) {
        let Some(sibling) = self.cells.all[cell].sibling else { return (0.0, 0.0) };
        let (own, other) = (self.busy(cell).max(1e-9), self.busy(sibling));
        // A single thread on a single core meets only what else runs there.
        if flow.threads.len() == 1 && flow.cells == Mask::one(sibling) && self.cells.sizes[cell] == 2.0 {
            return (0.0, (own + other - flow.run).clamp(0.0, 1.0));
        }
        let unavoidable = ((own + other - 1.0) / own).clamp(0.0, 1.0);
        (unavoidable, self.constants.careless * (other - unavoidable) / (1.0 - unavoidable).max(1e-9))
    }

    /// Finds what each flow's CPU time is worth, given the cores, caches and nodes on which it runs.
    fn rate_cpu_time(&mut self) {
        let fill = |flows: &[Flow], caches: &mut [f64]| {
            caches.fill(0.0);
            for flow in flows {
                let pressure = flow.run * self.tenants[flow.guest].guest.program.traits.pressure;
                for (cell, part) in self.places(flow) {
                    let cache = self.cells.all[cell].cache;
                    caches[cache] += part * pressure / self.cells.caches[cache].1;
                }
            }
        };
        let [mut all, mut own] = [(); 2].map(|()| vec![0.0; self.cells.caches.len()]);
        fill(&self.flows, &mut all);
        let speed = |shared: f64| 1.0 - shared * (1.0 - self.constants.second_thread) / 2.0;
        let mut rated = Vec::with_capacity(self.flows.len());
        for flows in self.flows.chunk_by(|a, b| a.guest == b.guest) {
            fill(flows, &mut own);
            let tenant = &self.tenants[flows[0].guest];
            let traits = &tenant.guest.program.traits;
            let factor = if tenant.setting.is_confined { traits.confined } else { 1.0 };
            for flow in flows {
                let (mut lots, mut stalled) = (Vec::new(), 0.0);
                let role = tenant.setting.threads[flow.threads[0]].0;
                for (cell, part) in self.places(flow) {
                    let (cache, node) = (self.cells.all[cell].cache, self.cells.all[cell].node);
                    let others = (all[cache] - own[cache]).max(0.0);
                    let displaced = traits.sensitivity * others / (1.0 + others);
                    let takes = 1.0 + displaced + numa::remoteness(tenant, role, node, self.constants);
                    let lost = if flow.is_stage { 0.0 } else { self.interrupted[cell].min(0.9) };
                    let (always, at_times) = self.sharing(flow, cell);
                    for (chance, shared) in [(always, 1.0), (1.0 - always, at_times)] {
                        lots.push((part * chance, factor * speed(shared) * (1.0 - lost) / takes));
                        stalled += part * chance * speed(shared) * displaced / takes;
                    }
                }
                let efficiency = lots.iter().map(|(chance, work)| chance * work).sum();
                // Threads that wait change places, and so all fare alike.
                let stays = tenant.guest.load == Load::Ranks && flow.run > 0.999 * flow.want;
                rated.push((
                    efficiency,
                    stalled,
                    if stays { least(lots, flow.threads.len()) } else { efficiency },
                ));
            }
        }
        self.flows
            .iter_mut()
            .zip(rated)
            .for_each(|(flow, it)| (flow.efficiency, flow.stalled, flow.slowest) = it);
    }

    /// The part of the time in which all of a guest's busy vCPUs run at once.
    fn together(&self, flows: &[Flow]) -> f64 {
        let crowds = |set: Mask| {
            let inside = flows.iter().filter(|flow| (flow.cells - set).is_empty());
            inside.map(|flow| flow.threads.len() as f64).sum::<f64>() > self.cells.size(set)
        };
        let all = flows.iter().fold(Mask::default(), |all, flow| all | flow.cells);
        if crowds(all) || flows.iter().any(|flow| crowds(flow.cells)) {
            return 0.0;
        }
        // CPUs switch tasks independently. A vCPU that waits behind another of its guest never runs beside it.
        let each = |flow: &Flow| {
            let threads = flow.threads.len() as f64;
            let waits = (self.runnable(flow) - flow.run) / threads;
            (flow.run / threads).powf(threads) * (1.0 - self.constants.stacking * waits).powf(threads - 1.0)
        };
        flows.iter().map(each).product()
    }

    /// What a burner or the ranks of a job get done.
    fn compute(&self, flows: &[Flow], share: &mut Share) {
        let tenant = &self.tenants[flows[0].guest];
        let sum = |of: fn(&Flow) -> f64| flows.iter().map(of).sum::<f64>();
        let work = sum(|flow| flow.run * flow.efficiency);
        let slowest = flows.iter().map(|flow| flow.slowest).fold(f64::INFINITY, f64::min);
        let alone = sum(|flow| flow.want).min(self.host.topology.cpus.len() as f64);
        share.together = self.together(flows);
        let useful = match tenant.guest.load {
            Load::Ranks => share.together * sum(|flow| flow.want) * slowest / work,
            _ => 1.0,
        };
        (share.speed, share.unspun) = (useful * work / alone, work / alone);
        let retired = useful + (1.0 - useful) * tenant.guest.program.traits.spinning;
        for flow in flows {
            let threads = flow.threads.len() as f64;
            let (run, wait) = (flow.run / threads, (self.runnable(flow) - flow.run).max(0.0) / threads);
            let thread = ThreadShare {
                run,
                wait,
                slices: 1.0 + run.min(1.0 - run) / (2.0 * self.constants.rest_of_slice_s),
                retired: run * flow.efficiency * retired,
                stalled: run * flow.stalled * useful,
            };
            flow.threads.iter().for_each(|at| share.threads[*at] = thread);
        }
    }
}

/// The expected least of so many draws from these lots, each of which is a chance and a value.
fn least(mut lots: Vec<(f64, f64)>, draws: usize) -> f64 {
    lots.sort_by(|a, b| a.1.total_cmp(&b.1));
    let (mut better, mut sum) = (1.0_f64, 0.0);
    for (chance, value) in lots {
        let rest = (better - chance).max(0.0);
        sum += value * (better.powi(draws as i32) - rest.powi(draws as i32));
        better = rest;
    }
    sum
}
