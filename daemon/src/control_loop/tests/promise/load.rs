//! What the sensors would read: the guests share the CPUs by their shares, as far as their vCPUs, pins, quotas and reservations let them.

use super::host::{CPUS, Guest, Host, VCPUS, index};
use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};
use tokio::time::Instant;
use trimtab_base::topology::{CpuGroups, CpuSet, Topology};
use trimtab_base::units::GuestId;
use trimtab_tuner::control::gang::{PERIOD_US, QUOTA, RESERVATION, RESERVATION_PERIOD_US};
use trimtab_tuner::control::placement::vcpu;
use trimtab_tuner::control::priority::SHARES;
use trimtab_tuner::sample::{CpuTimes, GuestSample, HostSample, ThreadRole, ThreadSample};
use trimtab_tuner::stalls::{Stalls, Tail};

static TOPOLOGY: LazyLock<Arc<Topology>> = LazyLock::new(|| Arc::new(Topology::flat(CPUS)));

/// The length of a time slice.
const SLICE_NS: u64 = 3_000_000;
/// The shares that stand for a reservation, which goes before all others.
const RESERVED_SHARES: i64 = 1 << 30;
/// The settings of a guest whose tail of latency is guarded. While it is busy, a gang beside it needs a reservation.
pub(super) const SERVICE: &str = "<latency-target-ms>20</latency-target-ms><vcpus independent='yes'/>";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Load {
    Idle,
    /// One vCPU works for a fifth of the time.
    Light,
    /// No vCPU ever sleeps.
    Busy,
}

/// The times of a guest since its start.
#[derive(Clone, Debug, Default)]
pub(super) struct Counters {
    /// For each vCPU, running and waiting.
    vcpus: [(u64, u64); VCPUS as usize],
    throttled_ns: u64,
    together: f64,
}

impl Guest {
    /// The vCPUs that work, and the CPU time that they want in all.
    fn demand(&self) -> (u32, f64) {
        match self.load {
            Load::Light if self.is_running => (1, 0.2),
            Load::Busy if self.is_running => (self.vcpus(), f64::from(self.vcpus())),
            _ => (1, 0.0),
        }
    }

    fn quota(&self) -> f64 {
        Some(self.number(QUOTA)).filter(|it| *it > 0).map_or(f64::INFINITY, |it| it as f64 / PERIOD_US as f64)
    }

    /// The CPUs that are reserved for it, if any are.
    fn reserved(&self) -> Option<f64> {
        let us = self.knobs.get(&RESERVATION)?.value.number().filter(|us| *us > 0)?;
        Some(f64::from(self.vcpus()) * us as f64 / RESERVATION_PERIOD_US as f64)
    }

    fn shares(&self) -> i64 {
        self.reserved().map_or_else(|| self.number(SHARES), |_| RESERVED_SHARES)
    }

    fn pin(&self, n: u32) -> &CpuSet {
        self.knobs[&vcpu(n)].value.cpus().unwrap()
    }

    /// The most CPU time that it can use.
    fn most(&self) -> f64 {
        let (working, wanted) = self.demand();
        let cpus = (0..CPUS).filter(|cpu| (0..working).any(|n| self.pin(n).contains(*cpu))).count();
        wanted.min(self.reserved().unwrap_or_else(|| self.quota())).min(cpus as f64)
    }
}

impl Host {
    /// The CPU time that each guest gets.
    fn share_out(&self) -> Vec<f64> {
        let claims: Vec<_> = self.guests.iter().map(|it| (it.most(), it.shares() as f64)).collect();
        let mut order: Vec<usize> = (0..claims.len()).collect();
        order.sort_by(|a, b| (claims[*a].0 / claims[*a].1).total_cmp(&(claims[*b].0 / claims[*b].1)));
        let (mut left, mut shares) = (f64::from(CPUS), claims.iter().map(|it| it.1).sum::<f64>());
        let mut got = vec![0.0; claims.len()];
        for n in order {
            got[n] = claims[n].0.min(left * claims[n].1 / shares);
            (left, shares) = (left - got[n], shares - claims[n].1);
        }
        got
    }

    /// Advances the counters, as if the present values had been in force since the last call.
    fn advance(&mut self) {
        let now = Instant::now();
        let ns = |cpus: f64, since: Instant| (cpus * (now - since).as_nanos() as f64) as u64;
        let (got, (since, busy_ns, idle_ns)) = (self.share_out(), self.cpu_time);
        let busy = (got.iter().sum::<f64>() / f64::from(CPUS)).min(1.0);
        self.cpu_time = (now, busy_ns + ns(busy, since), idle_ns + ns(1.0 - busy, since));
        let working = |it: &&Guest| it.is_running && it.load == Load::Busy;
        let all_shares: i64 = self.guests.iter().filter(working).map(Guest::shares).sum();
        for (guest, got) in self.guests.iter_mut().zip(got) {
            let ((working, wanted), is_throttled) = (guest.demand(), got >= guest.quota());
            let (run, wait) = (got / f64::from(working), (wanted - got) / f64::from(working));
            // Its vCPUs run together in as far as their shares displace all others.
            let precedence = (guest.shares() as f64 / all_shares.max(1) as f64).min(1.0);
            guest.counters.together = run * run.max(precedence).powi(2);
            guest.counters.throttled_ns += if is_throttled { ns(wanted - got, since) } else { 0 };
            for times in &mut guest.counters.vcpus[..working as usize] {
                *times = (times.0 + ns(run, since), times.1 + ns(wait, since));
            }
        }
    }

    /// Fills in what the sensors would have read.
    pub(super) fn sense(&mut self, host: &mut HostSample, guests: &mut BTreeMap<GuestId, GuestSample>) {
        self.advance();
        let (_, user_ns, idle_ns) = self.cpu_time;
        host.cpus =
            (0..CPUS).map(|cpu| (cpu, CpuTimes { user_ns, idle_ns, ..CpuTimes::default() })).collect();
        (host.topology, host.cpu_groups) = (TOPOLOGY.clone(), CpuGroups::V1);
        for (id, sample) in guests {
            let guest = &self.guests[index(*id)];
            if !guest.is_running {
                continue;
            }
            let thread = |n: u32| {
                let (run_ns, wait_ns) = guest.counters.vcpus[n as usize];
                ThreadSample {
                    tid: guest.pid + 1 + n as i32,
                    role: ThreadRole::Vcpu(n),
                    run_ns: Some(run_ns),
                    guest_ns: Some(run_ns),
                    wait_ns: Some(wait_ns),
                    slices: Some(run_ns / SLICE_NS),
                    starved: false,
                    blkio_ns: None,
                    last_cpu: Some(if guest.pin(n).contains(n) { n } else { CPUS - 1 - n }),
                    read_bytes: None,
                    write_bytes: None,
                    perf: None,
                }
            };
            (sample.pid, sample.vcpus) = (Some(guest.pid), Some(guest.vcpus()));
            sample.threads = (0..guest.vcpus()).map(thread).collect();
            sample.together = guest.is_marked().then_some(guest.counters.together);
            // A service waits for a time slice at most, whatever its neighbours do.
            let tail = || Tail::of(|seconds| 0.5 * (1.0 - 1e9 * seconds / SLICE_NS as f64));
            sample.stalls = (guest.settings == SERVICE).then(|| Stalls { tail: tail(), ..Stalls::default() });
            sample.throttled_ns = guest.quota().is_finite().then_some(guest.counters.throttled_ns);
        }
    }
}
