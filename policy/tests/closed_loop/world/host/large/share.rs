//! What threads, guests and the host get done in a second.

use super::tenant::Tenant;
use crate::world::host::{Guest, Host, Load};
use std::collections::BTreeMap;

/// What a thread gets in a second.
#[derive(Clone, Copy, Default)]
pub(super) struct ThreadShare {
    pub(super) run: f64,
    /// With the time for which it is throttled, as in schedstat.
    pub(super) wait: f64,
    pub(super) slices: f64,
    /// Its instructions, as the time that they would take on a core and a cache of its own.
    pub(super) retired: f64,
    /// The time in which it waits for data that others have displaced from the cache.
    pub(super) stalled: f64,
}

/// What a guest gets in a second.
#[derive(Clone, Default)]
pub(super) struct Share {
    pub(super) threads: Vec<ThreadShare>,
    /// Its work relative to running alone, near its memory and on whole cores.
    pub(super) speed: f64,
    /// The speed that it would have if it never spun.
    pub(super) unspun: f64,
    pub(super) together: f64,
    pub(super) throttled: f64,
    pub(super) requests: f64,
    /// The sum of its requests' latencies.
    pub(super) in_flight: f64,
    /// The part of the time in which it stands still because of turns, and for how long at once.
    pub(super) stands: f64,
    pub(super) turn_s: f64,
}

impl Share {
    pub(super) fn run(&self) -> f64 {
        self.threads.iter().map(|thread| thread.run).sum()
    }

    /// Adds `time` of another share, after a `gap` in which its threads wait.
    pub(super) fn add(&mut self, other: &Self, time: f64, gap: f64) {
        for (sum, it) in self.threads.iter_mut().zip(&other.threads) {
            sum.run += time * it.run;
            sum.wait += time * it.wait + gap * (it.run + it.wait);
            sum.slices += time * it.slices;
            sum.retired += time * it.retired;
            sum.stalled += time * it.stalled;
        }
        self.speed += time * other.speed;
        self.unspun += time * other.unspun;
        self.together += time * other.together;
        self.throttled += time * other.throttled;
        self.requests += time * other.requests;
        self.in_flight += time * other.in_flight;
        self.stands += time * other.stands;
        self.turn_s = self.turn_s.max(other.turn_s);
    }

    /// Has a writer's requests wait while it stands still. A service, whose requests take `alone_s`, catches up afterwards.
    pub(super) fn delay_requests(&mut self, guest: &Guest, alone_s: f64) {
        let Some(vcpu) = self.threads.iter().position(|thread| thread.run > 0.0) else { return };
        if guest.program.clients_per_s.is_some() {
            let wait_s = self.stands * self.turn_s / 2.0;
            self.threads[vcpu].wait += self.requests * wait_s;
            self.speed = 1.0 / (1.0 / self.speed + wait_s / alone_s);
        } else {
            let running = std::mem::take(self);
            self.threads = vec![ThreadShare::default(); running.threads.len()];
            self.add(&running, 1.0 - running.stands, 0.0);
            self.threads[vcpu].wait += running.stands;
        }
        self.unspun = self.speed;
    }

    /// Adds a time in which the guest is throttled. Each thread that has work gets as far as being runnable.
    pub(super) fn throttle(&mut self, tenant: &Tenant, time: f64) {
        let working = self.threads.iter().filter(|thread| thread.run > 0.0).count() as f64;
        let each = if tenant.guest.load == Load::Writer { time / working } else { time };
        self.threads.iter_mut().filter(|thread| thread.run > 0.0).for_each(|thread| thread.wait += each);
        self.throttled += each * working;
    }
}

/// What a host does in a second.
#[derive(Clone, Default)]
pub(super) struct Steady {
    /// In the order of the host's guests.
    pub(super) guests: Vec<Share>,
    /// In the order of its CPUs.
    pub(super) busy: Vec<f64>,
}

impl Steady {
    /// A second that begins with `time` of an earlier state.
    pub(super) fn after(&self, earlier: &Self, time: f64) -> Self {
        let share = |(now, then): (&Share, &Share)| {
            let mut sum =
                Share { threads: vec![ThreadShare::default(); now.threads.len()], ..Share::default() };
            sum.add(then, time, 0.0);
            sum.add(now, 1.0 - time, 0.0);
            sum
        };
        Self {
            guests: self.guests.iter().zip(&earlier.guests).map(share).collect(),
            busy: self.busy.iter().zip(&earlier.busy).map(|(now, then)| now + time * (then - now)).collect(),
        }
    }

    /// Whether the kernel would move a thread: one waits, or two share a core while another core is idle.
    pub(super) fn is_unbalanced(&self, host: &Host) -> bool {
        let mut cores: BTreeMap<u32, f64> = BTreeMap::new();
        host.topology
            .cpus
            .iter()
            .zip(&self.busy)
            .for_each(|(cpu, busy)| *cores.entry(cpu.core).or_default() += busy);
        self.guests.iter().flat_map(|it| &it.threads).any(|it| it.wait > 0.01)
            || (cores.values().any(|busy| *busy > 1.05) && cores.values().any(|busy| *busy < 0.95))
    }

    pub(super) fn idle(tenants: &[Tenant], host: &Host) -> Self {
        let idle = |tenant: &Tenant| Share {
            threads: vec![ThreadShare::default(); tenant.setting.threads.len()],
            ..Share::default()
        };
        Self { guests: tenants.iter().map(idle).collect(), busy: vec![0.0; host.topology.cpus.len()] }
    }
}
