//! Keeps each reserved guest's vCPUs in one phase, and ends a reservation that is no longer whole.
//!
//! A vCPU that sleeps for a period loses the phase for good, so all leave and enter again now and then. The periods begin at fixed marks
//! of the wall clock. A vCPU that sleeps during a renewal is therefore left as it is, and is still in phase if it was before.

use super::deadline::{self, DEADLINE_NS, PERIOD, Policy};
use super::guest::{Guest, Thread};
use std::io;
use std::os::fd::RawFd;
use std::sync::Arc;
use std::time::{Duration, Instant, UNIX_EPOCH};
use trimtab_base::topology::CpuSet;

const RENEWAL: Duration = Duration::from_secs(2);
/// The time between two looks at the reserved threads. An admin's `virsh vcpupin` fails until a look has noticed it.
const LOOK: Duration = Duration::from_millis(125);
/// A shorter runtime would need a pause of more than 0.2 s for each renewal.
const RUNTIME_MIN_US: u64 = 500;

/// The reservation of one guest.
#[derive(Debug)]
pub(super) struct Lease {
    pub(super) client: RawFd,
    guest: Arc<Guest>,
    runtime_us: u64,
    vcpus: Vec<Thread>,
    /// Their run times at the last look.
    ran_ns: Vec<Option<u64>>,
}

impl Lease {
    pub(super) fn pid(&self) -> i32 {
        self.guest.pid
    }

    fn enter(&self, runtime_us: u64) -> io::Result<()> {
        let entered = self.vcpus.iter().try_for_each(|vcpu| deadline::enter(vcpu, runtime_us));
        entered.map_err(|error| match error.raw_os_error() {
            Some(libc::EBUSY) => io::Error::other("the kernel admits no more reserved CPU time"),
            _ => error,
        })
    }

    fn is_whole(&self, domain: &CpuSet) -> bool {
        let ours = Policy::Ours { runtime_us: self.runtime_us };
        let is_right = |vcpu: &Thread| {
            deadline::policy(vcpu).is_none_or(|policy| policy == ours && is_free(vcpu, domain))
        };
        self.vcpus.iter().all(is_right) && self.vcpus.iter().any(Thread::exists)
    }

    /// Whether a vCPU wants to run and has not since the last look. It may have entered while it was still throttled.
    fn is_stuck(&mut self) -> bool {
        let before = std::mem::replace(&mut self.ran_ns, self.vcpus.iter().map(Thread::run_ns).collect());
        let mut each = self.vcpus.iter().zip(before).zip(&self.ran_ns);
        each.any(|((vcpu, before), now)| now.is_some() && before == *now && vcpu.is_runnable())
    }
}

/// All leases, in the order of their turns.
#[derive(Debug)]
pub(super) struct Reservations {
    leases: Vec<Lease>,
    looked: Instant,
    renewed: Instant,
    /// No thread may enter before this time.
    paused_until: Instant,
}

impl Reservations {
    pub(super) fn new() -> Self {
        let now = Instant::now();
        Self { leases: Vec::new(), looked: now, renewed: now, paused_until: now }
    }

    pub(super) fn runtime_us(&self, pid: i32) -> Option<u64> {
        let lease =
            self.leases.iter().find(|lease| lease.pid() == pid && lease.vcpus.iter().any(Thread::exists));
        lease.map(|lease| lease.runtime_us)
    }

    /// If this fails, the guest has what it had before.
    pub(super) fn reserve(&mut self, guest: Arc<Guest>, runtime_us: u64, client: RawFd) -> io::Result<()> {
        let (pid, most_us) = (guest.pid, DEADLINE_NS / 1_000);
        if !(RUNTIME_MIN_US..=most_us).contains(&runtime_us) {
            return Err(io::Error::other(format!("a reservation has {RUNTIME_MIN_US} to {most_us} µs")));
        }
        self.release_broken();
        if let Some(lease) = self.leases.iter_mut().find(|lease| lease.pid() == pid) {
            let changed = lease.enter(runtime_us);
            if changed.is_ok() {
                (lease.runtime_us, lease.client) = (runtime_us, client);
            } else if lease.enter(lease.runtime_us).is_err() {
                self.release(|lease| lease.pid() == pid);
            }
            return changed;
        }
        if self.leases.is_empty() {
            self.renewed = Instant::now();
        }
        self.leases.push(Lease { client, guest, runtime_us, vcpus: Vec::new(), ran_ns: Vec::new() });
        self.begin(self.leases.len() - 1).inspect_err(|_| self.release(|lease| lease.pid() == pid))
    }

    /// Has the vCPUs of a lease enter together, where the turn of the lease before ends.
    fn begin(&mut self, index: usize) -> io::Result<()> {
        std::thread::sleep(self.paused_until.saturating_duration_since(Instant::now()));
        let mark_us: u64 = self.leases[..index].iter().map(|lease| lease.runtime_us).sum();
        let lease = &mut self.leases[index];
        (lease.vcpus, lease.ran_ns) = (lease.guest.vcpus(), Vec::new());
        check(&lease.vcpus)?;
        deadline::urgently(|| {
            let now = UNIX_EPOCH.elapsed().unwrap_or_default();
            let late_us = now.saturating_sub(Duration::from_micros(mark_us)).as_micros() % PERIOD.as_micros();
            std::thread::sleep(PERIOD.saturating_sub(Duration::from_micros(late_us as u64)));
            lease.enter(lease.runtime_us)
        })
    }

    /// Ends these leases.
    pub(super) fn release(&mut self, which: impl Fn(&Lease) -> bool) {
        for lease in self.leases.extract_if(.., |lease| which(lease)) {
            if let Err(error) = end(&lease.guest) {
                tracing::error!(%error, pid = lease.pid(), "a reservation is still in force");
            }
            self.paused_until = self.paused_until.max(Instant::now() + deadline::pause(lease.runtime_us));
        }
    }

    fn release_broken(&mut self) {
        let domain = root_domain();
        self.release(|lease| {
            let is_broken = !lease.is_whole(&domain);
            if is_broken {
                tracing::info!(
                    pid = lease.pid(),
                    "a reservation ends: a vCPU was pinned, has another policy, or has ended"
                );
            }
            is_broken
        });
    }

    /// Does what is due, and returns the time until more is.
    pub(super) fn tend(&mut self) -> Option<Duration> {
        if !self.leases.is_empty() && self.looked.elapsed() >= LOOK {
            self.release_broken();
            if self.renewed.elapsed() >= RENEWAL || self.leases.iter_mut().any(Lease::is_stuck) {
                self.renew();
            }
            self.looked = Instant::now();
        }
        (!self.leases.is_empty()).then(|| LOOK.saturating_sub(self.looked.elapsed()))
    }

    fn renew(&mut self) {
        let Some(shortest_us) = self.leases.iter().map(|lease| lease.runtime_us).min() else { return };
        deadline::urgently(|| {
            let awake = self.leases.iter().flat_map(|lease| &lease.vcpus).filter(|vcpu| vcpu.is_runnable());
            // One that cannot leave just keeps its phase.
            awake.for_each(|vcpu| drop(deadline::leave_awake(vcpu)));
        });
        self.paused_until = self.paused_until.max(Instant::now() + deadline::pause(shortest_us));
        let mut failed = Vec::new();
        for index in 0..self.leases.len() {
            if let Err(error) = self.begin(index) {
                tracing::warn!(%error, pid = self.leases[index].pid(), "a reservation ends: it cannot be renewed");
                failed.push(self.leases[index].pid());
            }
        }
        self.release(|lease| failed.contains(&lease.pid()));
        self.renewed = Instant::now();
    }
}

/// The CPUs among which the scheduler balances. A cpuset partition would be a smaller root domain, and its guests get no reservation.
fn root_domain() -> CpuSet {
    let list = |name: &str| -> Option<CpuSet> {
        std::fs::read_to_string(format!("/sys/devices/system/cpu/{name}")).ok()?.trim().parse().ok()
    };
    list("online").unwrap_or_default().minus(&list("isolated").unwrap_or_default())
}

fn is_free(vcpu: &Thread, domain: &CpuSet) -> bool {
    vcpu.cpus().is_ok_and(|cpus| domain.is_subset(&cpus))
}

/// Says why these vCPUs can have no reservation.
pub(super) fn check(vcpus: &[Thread]) -> io::Result<()> {
    let domain = root_domain();
    let why = if vcpus.is_empty() {
        "it has no thread that is named as a vCPU"
    } else if vcpus.iter().any(|vcpu| deadline::policy(vcpu) == Some(Policy::Foreign)) {
        "a vCPU has a scheduling policy of its own"
    } else if !vcpus.iter().all(|vcpu| is_free(vcpu, &domain)) {
        "a vCPU may not run on all CPUs"
    } else {
        return Ok(());
    };
    Err(io::Error::other(why))
}

/// The runtime that any of these threads has from us.
pub(super) fn left_on(vcpus: &[Thread]) -> Option<u64> {
    vcpus.iter().find_map(|vcpu| match deadline::policy(vcpu)? {
        Policy::Ours { runtime_us } => Some(runtime_us),
        Policy::Usual | Policy::Foreign => None,
    })
}

/// Takes our reservation from every thread of the guest that has one.
pub(super) fn end(guest: &Guest) -> io::Result<()> {
    let threads: Vec<Thread> = guest.threads().collect();
    if left_on(&threads).is_none() {
        return Ok(());
    }
    let results: Vec<_> = deadline::urgently(|| threads.iter().map(deadline::leave).collect());
    results.into_iter().collect()
}
