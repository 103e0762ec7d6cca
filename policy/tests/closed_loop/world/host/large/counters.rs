//! Adds a second of a steady state, with noise, to the counters that sensors read.

use super::constants::Constants;
use super::share::{Share, Steady};
use super::stalls;
use crate::world::host::{Guest, Host, Load};

const CYCLES_PER_S: f64 = 3e9;
const LOG_BYTES: u64 = 4096;
const LOG_LINES_PER_S: u64 = 10;

/// A guest's relative deviations in the present second.
#[derive(Clone, Copy, Default)]
pub(super) struct Noise {
    work: f64,
    cpu: f64,
}

/// Moves each guest's noise on by a second. It takes as many random numbers whatever the knobs and loads are.
pub(super) fn add_noise(host: &mut Host, constants: &Constants) {
    let kept = constants.correlation;
    // The difference of two uniform numbers has a variance of 1/6.
    let fresh = (6.0 * (1.0 - kept * kept)).sqrt();
    let mut guests = std::mem::take(&mut host.guests);
    for guest in guests.values_mut() {
        let Noise { work, cpu } = &mut guest.program.noise;
        for (value, size) in [(work, constants.work_noise), (cpu, constants.cpu_noise)] {
            *value = (kept * *value + size * fresh * (host.random() - host.random())).clamp(-0.45, 0.45);
        }
    }
    host.guests = guests;
}

/// What noise makes of a guest's share.
#[derive(Clone, Copy)]
pub(super) struct Factors {
    /// On the CPU time that it gets instead of waiting.
    traded: f64,
    /// On what it does besides.
    own: f64,
}

impl Factors {
    pub(super) fn work(self) -> f64 {
        self.traded * self.own
    }
}

/// The factors of each guest. Guests trade CPU time only as far as they wait, and what one wins the others lose.
pub(super) fn factors(host: &Host, steady: &Steady) -> Vec<Factors> {
    let stake = |share: &Share| match share.throttled > 0.0 {
        true => 0.0,
        false => share.threads.iter().map(|thread| thread.run.min(thread.wait)).sum::<f64>(),
    };
    let each = || host.guests.values().zip(&steady.guests).map(|(it, share)| (it.program.noise, share));
    let stakes: f64 = steady.guests.iter().map(stake).sum();
    let mean = each().map(|(noise, share)| noise.cpu * stake(share)).sum::<f64>() / stakes.max(1e-9);
    let factors = |(noise, share): (Noise, &Share)| Factors {
        traded: 1.0 + (noise.cpu - mean) * stake(share) / share.run().max(1e-9),
        own: 1.0 + noise.work,
    };
    each().map(factors).collect()
}

pub(super) fn count(host: &mut Host, constants: &Constants, steady: &Steady) {
    let factors = factors(host, steady);
    for ((guest, share), factors) in host.guests.values_mut().zip(&steady.guests).zip(factors) {
        count_threads(guest, share, factors, constants);
        count_requests(guest, share, factors);
        if host.jobs_log && guest.load == Load::Ranks {
            guest.program.packets_per_s = LOG_LINES_PER_S;
        }
        guest.program.packets += if guest.load == Load::Idle { 0 } else { guest.program.packets_per_s };
        guest.program.tail =
            has_tail(guest).then(|| stalls::tail(guest, share, constants, factors.own.powi(3)));
        guest.together_ns += ns((share.together * factors.traded).min(1.0));
        guest.program.figure = guest.program.reports.map(|of| of(share.speed * factors.work(), share.run()));
        guest.throttled_ns += ns(share.throttled);
    }
    for (cpu, busy) in host.topology.cpus.iter().zip(&steady.busy) {
        *host.busy_ns.entry(cpu.cpu).or_default() += ns(*busy);
    }
}

/// Whether anybody could mind the tail of the guest's waits.
pub(super) fn has_tail(guest: &Guest) -> bool {
    guest.program.packets_per_s > 0
        || guest.program.clients_per_s.is_some()
        || guest.meta.latency_target_ms.is_some()
}

fn ns(seconds: f64) -> u64 {
    (seconds * 1e9) as u64
}

fn count_threads(guest: &mut Guest, share: &Share, factors: Factors, constants: &Constants) {
    let traits = guest.program.traits;
    let ipc = traits.ipc * guest.program.phases.as_ref().map_or(1.0, |phases| phases.pace);
    // A thread that sleeps runs longer when there is more to do; one that never sleeps cannot.
    let sleeps = guest.load == Load::Writer || guest.program.pauses > 0.0;
    for (thread, it) in guest.threads.iter_mut().zip(&share.threads) {
        let runnable = it.run + it.wait;
        let more = if sleeps { factors.own.min(1.0 / runnable.max(1e-9)) } else { 1.0 };
        let run = (it.run * factors.traded).min(runnable) * more;
        thread.run_ns += ns(run);
        thread.wait_ns += ns(runnable * more - run);
        thread.booked_wait_ns = thread.wait_ns;
        thread.slices += it.slices.ceil() as u64;
        if constants.has_pmu && !thread.role.is_service() {
            let instructions = it.retired * factors.work() * CYCLES_PER_S * ipc;
            let displaced = it.stalled * factors.work() * CYCLES_PER_S / constants.miss_cycles;
            let perf = thread.perf.get_or_insert_default();
            *perf.instructions.get_or_insert(0.0) += instructions;
            *perf.cycles.get_or_insert(0.0) += run * CYCLES_PER_S;
            *perf.llc_misses.get_or_insert(0.0) += instructions * traits.misses + displaced;
        }
    }
    if guest.load != Load::Writer {
        let alone = f64::from(guest.vcpus) * (1.0 - guest.program.pauses);
        guest.work_ns += share.speed * factors.work() * alone * 1e9;
    }
}

fn count_requests(guest: &mut Guest, share: &Share, factors: Factors) {
    let traits = guest.program.traits;
    let requests = (share.requests * factors.work()).round() as u64;
    if traits.sends {
        guest.program.sent += requests * traits.request_bytes;
    } else {
        guest.requests += requests;
        guest.bytes += requests * traits.request_bytes;
        guest.latency_ns += ns(share.in_flight);
    }
    if traits.logs && guest.load != Load::Idle {
        guest.requests += 1;
        guest.bytes += LOG_BYTES;
        guest.latency_ns += ns(super::steady::requests::device_s(guest));
    }
}
