//! What each guest has really done, would have done untouched, and is entitled to. The engine sees none of it.

use super::constants::Constants;
use super::counters::{factors, has_tail};
use super::fair::{self, Claim};
use super::mask::Mask;
use super::share::Steady;
use super::stalls;
use super::steady::requests;
use super::tenant::Tenant;
use crate::world::host::{Host, Load};

/// A guest's work, as the seconds that it would have taken alone.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Truth {
    pub(crate) work: f64,
    /// With the same phases and noise, if all guests still had their first knobs.
    pub(crate) untouched: f64,
    /// With its weighted max-min share of the CPUs and of the shared disk.
    pub(crate) entitled: f64,
    /// The seconds in which it was not idle.
    pub(crate) seconds: f64,
    /// The sums over the seconds of its slowest tenth of latencies, as they were and untouched.
    pub(crate) tails: [f64; 2],
}

impl Truth {
    /// What was added after `earlier`.
    pub(crate) fn since(self, earlier: Self) -> Self {
        self.combine(earlier, -1.0)
    }

    pub(crate) fn plus(self, other: Self) -> Self {
        self.combine(other, 1.0)
    }

    fn combine(self, other: Self, sign: f64) -> Self {
        Self {
            work: self.work + sign * other.work,
            untouched: self.untouched + sign * other.untouched,
            entitled: self.entitled + sign * other.entitled,
            seconds: self.seconds + sign * other.seconds,
            tails: [0, 1].map(|n| self.tails[n] + sign * other.tails[n]),
        }
    }

    /// Its work relative to that untouched: 0.1 is 10 % more.
    pub(crate) fn gain(self) -> f64 {
        if self.untouched > 0.0 { self.work / self.untouched - 1.0 } else { 0.0 }
    }

    /// Whether its tail was more than a fifth longer than untouched.
    pub(crate) fn has_longer_tail(self) -> bool {
        self.tails[0] > 1.2 * self.tails[1]
    }

    /// Whether it did more than 5 % less than both untouched and entitled.
    pub(crate) fn is_harmed(self) -> bool {
        self.work < 0.95 * self.untouched.min(self.entitled)
    }
}

/// Adds a second.
pub(super) fn count(
    host: &mut Host,
    constants: &Constants,
    steady: &Steady,
    untouched: &Steady,
    entitled: &[f64],
) {
    let (now, then) = (factors(host, steady), factors(host, untouched));
    for (n, guest) in host.guests.values_mut().enumerate().filter(|(_, guest)| guest.load != Load::Idle) {
        let latency_s = |state: &Steady| {
            let tail = has_tail(guest).then(|| stalls::tail(guest, &state.guests[n], constants, 1.0));
            tail.map_or(0.0, |tail| {
                requests::cpu_s(guest) + requests::device_s(guest) + tail.slowest_tenth_s()
            })
        };
        let tails = [steady, untouched].map(latency_s);
        let truth = &mut guest.program.truth;
        truth.tails = [0, 1].map(|n| truth.tails[n] + tails[n]);
        truth.work += steady.guests[n].speed * now[n].work();
        truth.untouched += untouched.guests[n].speed * then[n].work();
        truth.entitled += entitled[n] * then[n].work();
        truth.seconds += 1.0;
        // Every comparison with NaN is false, so nobody would ever be harmed.
        assert!((truth.work + truth.untouched + truth.entitled).is_finite(), "{}: {truth:?}", guest.name);
    }
}

/// The speed of each guest with its share of the host.
///
/// A CPU second is worth what it is untouched, with the cores and caches shared as they are then, but without spinning.
pub(super) fn entitled(host: &Host, tenants: &[Tenant], untouched: &Steady) -> Vec<f64> {
    let cpus = host.topology.cpus.len() as f64;
    let per_cpu = |n: usize| untouched.guests[n].unspun / untouched.guests[n].run().max(1e-9);
    let disk_alone = |it: &Tenant| match it.guest.load {
        Load::Writer => requests::transfer_s(it.guest, host) / requests::alone_s(it.guest, host),
        _ => 0.0,
    };
    let disk = share_out(tenants, tenants.iter().map(disk_alone), 1.0);
    let most = |n: usize| if disk[n] > 0.0 { disk[n] / disk_alone(&tenants[n]) } else { 1.0 };
    let want = |(n, it): (usize, &Tenant)| match it.guest.load {
        Load::Idle => 0.0,
        Load::Writer if it.guest.program.clients_per_s.is_some() => untouched.guests[n].run(),
        Load::Writer => (most(n) / per_cpu(n)).min(1.0),
        Load::Burner | Load::Ranks => f64::from(it.guest.vcpus - it.guest.program.idle_vcpus) * it.duty(),
    };
    let got = share_out(tenants, tenants.iter().enumerate().map(want), cpus);
    got.iter().enumerate().map(|(n, cpus)| cpus * per_cpu(n)).collect()
}

/// Shares a resource by the weights that the admin gave the guests.
fn share_out(tenants: &[Tenant], wants: impl Iterator<Item = f64>, size: f64) -> Vec<f64> {
    let weight = |it: &Tenant| it.guest.meta.weight.map_or(it.setting.weight, |it| f64::from(it) / 1024.0);
    let claims: Vec<Claim> = tenants
        .iter()
        .zip(wants)
        .map(|(it, want)| Claim { cells: Mask::one(0), weight: weight(it), want })
        .collect();
    fair::shares(&claims, &[size])
}
