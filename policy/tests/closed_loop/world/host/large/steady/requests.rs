//! Writers: one request at a time passes through vCPU, IOThread, emulator and device, and waits before each.

use super::{Flow, Solver};
use crate::world::host::large::mask::members;
use crate::world::host::large::share::{Steady, ThreadShare};
use crate::world::host::{Guest, Host};
use trimtab_tuner::sample::ThreadRole;

/// The stages of a request, each with its part of the CPU time.
pub(super) const STAGES: [(ThreadRole, f64); 3] =
    [(ThreadRole::Vcpu(0), 0.4), (ThreadRole::Iothread(1), 0.3), (ThreadRole::Emulator, 0.3)];

/// The CPU time of a request.
pub(crate) fn cpu_s(guest: &Guest) -> f64 {
    50e-6 * guest.cost
}

/// The latency of its device, during which that can serve others.
pub(crate) fn device_s(guest: &Guest) -> f64 {
    200e-6 * guest.device
}

/// The time for which a request has the shared disk to itself.
pub(crate) fn transfer_s(guest: &Guest, host: &Host) -> f64 {
    let traits = &guest.program.traits;
    host.shared_disk.filter(|_| !traits.sends).map_or(0.0, |speed| traits.request_bytes as f64 / speed)
}

/// The time from one request to the next of a writer that runs alone, with its pause.
pub(crate) fn alone_s(guest: &Guest, host: &Host) -> f64 {
    (cpu_s(guest) + device_s(guest) + transfer_s(guest, host)) / (1.0 - guest.program.pauses)
}

/// A writer, with the times of one request.
pub(super) struct Writer {
    guest: usize,
    /// The position of its first flow.
    first: usize,
    run_s: [f64; 3],
    wait_s: [f64; 3],
    pause_s: f64,
    /// The requests a second that its latencies and limits allow, and those that its share of the CPUs allows, too.
    wanted: f64,
    rate: f64,
}

impl Writer {
    pub(super) fn all(solver: &Solver) -> Vec<Self> {
        let stages = solver.flows.iter().enumerate().filter(|(_, flow)| flow.is_stage);
        let writer = |(first, flow): (usize, &Flow)| {
            let guest = solver.tenants[flow.guest].guest;
            let (alone_s, run_s) = (alone_s(guest, solver.host), STAGES.map(|(_, part)| part * cpu_s(guest)));
            let (pause_s, wanted) = (alone_s * guest.program.pauses, 0.5 / alone_s);
            Self { guest: flow.guest, first, run_s, wait_s: [0.0; 3], pause_s, wanted, rate: wanted }
        };
        stages.step_by(STAGES.len()).map(writer).collect()
    }

    fn stages<'a>(&self, solver: &'a Solver) -> &'a [Flow] {
        &solver.flows[self.first..][..STAGES.len()]
    }

    pub(super) fn claim(&self, solver: &mut Solver) {
        solver.flows[self.first..]
            .iter_mut()
            .zip(self.run_s)
            .for_each(|(flow, s)| flow.want = self.wanted * s);
    }

    pub(super) fn take_share(&mut self, solver: &Solver) {
        let allowed = self.stages(solver).iter().zip(self.run_s).map(|(flow, run_s)| flow.run / run_s);
        self.rate = allowed.fold(self.wanted, f64::min);
    }

    /// The time of a request outside the queue and the limit of its disk.
    fn cycle_s(&self, solver: &Solver) -> f64 {
        let guest = solver.tenants[self.guest].guest;
        let on_cpus: f64 = self.run_s.iter().chain(&self.wait_s).sum();
        on_cpus + self.pause_s + device_s(guest) + transfer_s(guest, solver.host)
    }

    /// The requests a second that its clients send, or that the limit of its disk allows.
    fn limit(&self, solver: &Solver) -> f64 {
        let tenant = &solver.tenants[self.guest];
        let traits = &tenant.guest.program.traits;
        let limit = tenant.setting.disk_bytes_per_s.filter(|_| !traits.sends);
        let asked = tenant.guest.program.clients_per_s.map_or(f64::INFINITY, |rate| rate * tenant.duty());
        limit.map_or(asked, |bytes| bytes / traits.request_bytes as f64)
    }

    /// Times a stage under the present load, and counts the vCPUs that it interrupts.
    fn time(&mut self, stage: usize, solver: &Solver, interrupted: &mut [f64]) {
        let (stages, constants) = (self.stages(solver), solver.constants);
        let (flow, waker) = (&stages[stage], &stages[(stage + STAGES.len() - 1) % STAGES.len()]);
        let tenant = &solver.tenants[self.guest];
        // The kernel wakes a thread in the cache of its waker, if its affinity allows that.
        let is_apart =
            |cell: usize| (solver.cells.caches[solver.cells.all[cell].cache].0 & flow.cells).is_empty();
        let fetched: f64 = solver.places(waker).filter(|(cell, _)| is_apart(*cell)).map(|it| it.1).sum();
        let run_s =
            STAGES[stage].1 * cpu_s(tenant.guest) / flow.efficiency + fetched * constants.other_cache_s;
        let mut wait_s = 0.0;
        // It looks for an idle CPU within one cache.
        for pool in
            solver.cells.caches.iter().map(|(cells, _)| *cells & flow.cells).filter(|it| !it.is_empty())
        {
            let [mut part, mut size, mut burning, mut weighted, mut always, mut sometimes, mut short] =
                [0.0; 7];
            for cell in members(pool) {
                let it = &solver.uses[cell];
                // Its own stages never run at the same time.
                let own: f64 = stages.iter().map(|flow| flow.run * solver.parts[flow.affinity][cell]).sum();
                part += solver.parts[flow.affinity][cell];
                size += solver.cells.sizes[cell];
                burning += it.burning;
                weighted += it.weighted;
                always += it.always;
                sometimes += it.sometimes;
                short += (it.short - own).max(0.0);
            }
            wait_s += part * run_s * all_busy(short, size) / (size - short).max(0.25 * size);
            if burning < 1e-9 {
                continue;
            }
            let meets = part * all_busy(sometimes + short, size - always) * burning / (burning + short);
            let theirs = weighted / burning;
            let outweighed = 2.0 * theirs / (theirs + tenant.setting.weight);
            let unlucky = constants.unlucky * (constants.stubborn + (1.0 - constants.stubborn) * outweighed);
            wait_s += meets * unlucky * constants.rest_of_slice_s * ((always + sometimes) / size).max(1.0);
            let lost = self.rate * meets * constants.interruption_s / burning;
            members(pool).for_each(|cell| interrupted[cell] += lost);
        }
        (self.run_s[stage], self.wait_s[stage]) = (run_s, wait_s);
    }

    pub(super) fn report(&self, solver: &Solver, steady: &mut Steady) {
        let (guest, share) = (solver.tenants[self.guest].guest, &mut steady.guests[self.guest]);
        let beyond_share_s = 1.0 / self.rate - 1.0 / self.wanted;
        let on_cpus: f64 = self.run_s.iter().chain(&self.wait_s).sum();
        for (stage, flow) in self.stages(solver).iter().enumerate() {
            let run = self.rate * self.run_s[stage];
            share.threads[flow.threads[0]] = ThreadShare {
                run,
                wait: self.rate * (self.wait_s[stage] + beyond_share_s * STAGES[stage].1),
                slices: self.rate,
                retired: run * flow.efficiency,
                stalled: run * flow.stalled,
            };
        }
        share.requests = self.rate;
        // qemu counts the time for which a limit holds a request back as latency.
        share.in_flight = self.rate * (1.0 / self.wanted - on_cpus - self.pause_s).max(device_s(guest));
        share.speed = match guest.program.clients_per_s {
            Some(_) => (cpu_s(guest) + device_s(guest)) / (on_cpus + beyond_share_s + device_s(guest)),
            None => self.rate * alone_s(guest, solver.host),
        };
        share.unspun = share.speed;
    }
}

/// The chance that threads which come and go keep all of these CPUs busy (Sakasegawa's approximation).
fn all_busy(load: f64, cpus: f64) -> f64 {
    if cpus < 1.0 {
        return (1.0 - cpus + load).min(1.0);
    }
    let exponent = (2.0 * (cpus + 1.0)).sqrt() - 1.0;
    if load > 0.0 { (load / cpus).min(1.0).powf(exponent) } else { 0.0 }
}

/// Moves each writer's rate towards what its latencies allow, and returns the largest relative change.
pub(super) fn serve(solver: &mut Solver, writers: &mut [Writer], round: usize) -> f64 {
    let mut interrupted = vec![0.0; solver.cells.all.len()];
    for writer in &mut *writers {
        (0..STAGES.len()).for_each(|stage| writer.time(stage, solver, &mut interrupted));
    }
    solver.interrupted = interrupted;
    // Smaller steps end the swings of writers that are in each other's way.
    let step = (3.0 / (round as f64 + 2.0)).max(0.2);
    let allowed = allowed(solver, writers);
    let mut most: f64 = if round == 1 && !writers.is_empty() { 1.0 } else { 0.0 };
    for (writer, allowed) in writers.iter_mut().zip(allowed) {
        most = most.max((allowed / writer.wanted - 1.0).abs());
        let next = writer.wanted + step * (allowed - writer.wanted);
        (writer.rate, writer.wanted) = (writer.rate * next / writer.wanted, next);
    }
    most
}

/// The writers' rates, given that the shared disk serves requests in the order of their arrival.
fn allowed(solver: &Solver, writers: &[Writer]) -> Vec<f64> {
    let transfer = |writer: &Writer| transfer_s(solver.tenants[writer.guest].guest, solver.host);
    // On average a request finds half of another's transfer ahead of it.
    let rest = |writer: &Writer| writer.rate * transfer(writer).powi(2) / 2.0;
    let rests: f64 = writers.iter().map(rest).sum();
    let times = |it: &Writer| (it.cycle_s(solver), transfer(it), rests - rest(it), it.limit(solver));
    let times: Vec<_> = writers.iter().map(times).collect();
    let rates = |queue_s: f64| {
        times.iter().map(move |&(cycle_s, transfer_s, rest_s, limit)| {
            limit.min(1.0 / (cycle_s + if transfer_s > 0.0 { queue_s.max(rest_s) } else { 0.0 }))
        })
    };
    let is_full = |queue_s| {
        let each = rates(queue_s).zip(&times).zip(writers);
        each.map(|((rate, times), it)| rate * times.1 * it.rate / it.wanted).sum::<f64>() > 1.0
    };
    // A full disk has the queue that slows its writers down to its speed.
    let (mut short, mut long) = (0.0, if is_full(0.0) { times.iter().map(|it| it.1).sum() } else { 0.0 });
    while long - short > 1e-5 * long {
        let queue_s = f64::midpoint(short, long);
        *(if is_full(queue_s) { &mut short } else { &mut long }) = queue_s;
    }
    rates(long).collect()
}
