//! A short history of each guest's rates, and their averages (features) over a window.
//!
//! Ticks without rates are omitted, so that they do not dilute an average. A window can be cut off at the last knob
//! change, since earlier ticks are no longer representative.

use super::cache::{Pace, SIBLING_SPEED, UsualPace};
use crate::figure::Figure;
use crate::rates::{GuestRates, Rates, by_role};
use crate::sample::ThreadRole;
use crate::stalls::Stalls;
use crate::trial::mean;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, VecDeque};
use trimtab_base::units::{GuestId, MonoNs};

/// vCPUs that overlap for less than this fraction of their run time are badly co-scheduled. Measured: 0.3 beside a busy
/// neighbour, 0.8 when taking turns with it.
const LOW_OVERLAP: f64 = 0.6;

/// A vCPU that is runnable for this fraction of the time never sleeps. The kernel books a wait only when it ends, hence the slack.
const ALWAYS_BUSY: f64 = 0.85;

/// A guest whose busiest vCPU and disks are occupied for more than this part of the time sets its own pace.
const SERVICE_BUSY_MAX: f64 = 0.7;

/// Run and wait of one role in CPUs.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct RoleLoad {
    /// The thread role.
    pub role: ThreadRole,
    /// Time spent running.
    pub run: f64,
    /// Time spent runnable but waiting for a CPU.
    pub wait: f64,
}

impl RoleLoad {
    /// The CPU time that the role would use without contention.
    ///
    /// This is not `run + wait`: on a busy host, an idle guest's timers wait a hundred times as long as they run.
    pub fn wanted(&self) -> f64 {
        let runnable = self.run + self.wait;
        // The waits of several threads can add up to more than 1, where the formula does not apply.
        if self.wait < 1.0 { (self.run / (1.0 - self.wait)).min(runnable) } else { runnable }
    }
}

/// One guest's rates in one tick.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Point {
    /// End of the interval.
    pub at: MonoNs,
    /// Loads in order of role.
    pub roles: Vec<RoleLoad>,
    /// The CPU time of all threads, in CPUs.
    pub run: f64,
    /// The CPU time of the vCPUs, in CPUs.
    pub vcpu_run: f64,
    /// The part of that in which the guest's own code ran, if known.
    pub in_guest: Option<f64>,
    /// Bytes per second to and from disks, if known at this tick.
    pub disk_bps: Option<f64>,
    /// Disk requests per second, if known.
    pub ops_per_s: Option<f64>,
    /// Disk requests in flight, if known.
    pub in_flight: Option<f64>,
    /// Instructions per second, if known.
    pub instructions_per_s: Option<f64>,
    /// Cycles per second, if known.
    pub cycles_per_s: Option<f64>,
    /// Misses of the last-level cache per second, if known.
    pub misses_per_s: Option<f64>,
    /// When the interval of the disks' and the network's rates began.
    pub stats_from: Option<MonoNs>,
    /// Network bytes per second, if known.
    pub net_bps: Option<f64>,
    /// The part of them that it sends.
    pub sent_bps: Option<f64>,
    /// Time throttled by a quota, in CPUs.
    pub throttled: f64,
    /// The vCPU overlap, if known: the fraction of the time in which all vCPUs ran at once.
    pub together: Option<f64>,
    /// The guest has disks, but no request counters for them.
    pub uncounted_disk: bool,
    /// The run-queue wait before a time slice, where known.
    pub wait_per_slice_s: Option<f64>,
    /// The mean wait of the slowest tenth of its requests and their p99, if its stalls were measured.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tail_s: Option<(f64, f64)>,
    /// The application's own figure, if one has come in this tick.
    pub figure: Option<Figure>,
}

impl Point {
    fn of(at: MonoNs, rates: &GuestRates) -> Option<Self> {
        Some(Self {
            at,
            run: rates.run?,
            vcpu_run: rates.vcpus().map(|r| r.run).sum(),
            in_guest: rates.in_guest(),
            roles: rates.roles.iter().map(|r| RoleLoad { role: r.role, run: r.run, wait: r.wait }).collect(),
            disk_bps: rates.disk.map(|d| d.bytes_per_s()),
            ops_per_s: rates.disk.map(|d| d.ops_per_s),
            in_flight: rates.disk.and_then(|d| d.in_flight),
            instructions_per_s: rates.perf.instructions,
            cycles_per_s: rates.perf.cycles,
            misses_per_s: rates.perf.llc_misses,
            stats_from: rates.stats_from,
            net_bps: rates.net_bps.map(|(received, sent)| received + sent),
            sent_bps: rates.net_bps.map(|(_, sent)| sent),
            throttled: rates.throttled.unwrap_or(0.0),
            together: rates.together,
            uncounted_disk: rates.uncounted_disk,
            wait_per_slice_s: rates.wait_per_slice_s(),
            tail_s: rates.stalls.as_ref().map(|stalls| (stalls.tail.slowest_tenth_s(), stalls.p99_s())),
            figure: rates.figure,
        })
    }
}

/// A guest's rates, averaged over a window.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Features {
    /// The number of ticks in the window.
    pub points: usize,
    /// Loads in order of role.
    pub roles: Vec<RoleLoad>,
    /// Total run, CPUs.
    pub run: f64,
    /// The part of the vCPUs' run time in which the guest's own code ran, in CPUs, where known.
    pub in_guest: Option<f64>,
    /// Total wait, CPUs.
    pub wait: f64,
    /// Bytes per second to and from disks, where known.
    pub disk_bps: Option<f64>,
    /// Disk requests per second, where known.
    pub ops_per_s: Option<f64>,
    /// Disk requests in flight, where known.
    pub in_flight: Option<f64>,
    /// Bytes per second over the network, where known.
    pub net_bps: Option<f64>,
    /// The part of them that it sends.
    pub sent_bps: Option<f64>,
    /// Time throttled by a quota, in CPUs.
    pub throttled: f64,
    /// The vCPU overlap, if known: the fraction of the time in which all vCPUs ran at once.
    pub together: Option<f64>,
    /// The guest has disks, but no request counters for them.
    pub uncounted_disk: bool,
    /// Whether its instructions were counted in every tick.
    pub counts_instructions: bool,
    /// The disk throughput of the same load without contention, if that has been observed.
    pub uncontended_bps: Option<f64>,
    /// Instructions per second, if they were counted in every tick.
    pub instructions_per_s: Option<f64>,
    /// Cycles per second, where known.
    pub cycles_per_s: Option<f64>,
    /// Misses of the last-level cache per second, where known.
    pub misses_per_s: Option<f64>,
    /// The pace of the same load at other times, if that has been observed.
    pub usual_pace: Option<UsualPace>,
    /// The part of its CPU time in which another thread ran on the same core, beyond what it would cause alone.
    pub shared_cores: f64,
    /// Whether its messages wait for a full link, however few they are.
    pub is_queued: bool,
    /// The run-queue wait before a time slice, where known.
    pub wait_per_slice_s: Option<f64>,
    /// Its recent stalls, where they are measured. They may be older than the window.
    pub stalls: Option<Stalls>,
    /// The application's latest figure in the window.
    pub figure: Option<Figure>,
    /// Whether it keeps answering clients.
    pub answers: bool,
    /// Whether the tail of its waits is guarded: it keeps answering packets and is not marked to take turns, or has a latency target.
    pub has_tail: bool,
    /// Whether the p99 of its waits is above its latency target.
    pub misses_target: bool,
    /// The part of its CPU time that it is known to lose to spinning.
    pub spinning: f64,
}

impl Features {
    /// How well its code runs; `None` without a PMU.
    pub fn pace(&self) -> Option<Pace> {
        let instructions = self.instructions_per_s.filter(|it| *it > 0.0)?;
        Some(Pace {
            ipc: instructions / self.cycles_per_s.filter(|it| *it > 0.0)?,
            misses: self.misses_per_s? / instructions,
        })
    }

    /// The part of its speed that it loses to more cache misses than usual.
    pub fn lost_to_misses(&self) -> f64 {
        self.usual_pace.zip(self.pace()).map_or(0.0, |(usual, now)| usual.lost(now))
    }

    /// The part of its speed that it loses to other threads on its cores.
    pub fn lost_to_siblings(&self) -> f64 {
        self.shared_cores * (1.0 - SIBLING_SPEED)
    }

    /// The part of the time in which its requests wait for a disk rather than for a CPU.
    pub fn blocked(&self) -> f64 {
        let in_flight = self.in_flight.unwrap_or(1.0);
        (1.0 - (self.run + self.wait) / in_flight.max(1.0)).clamp(0.0, in_flight.clamp(0.0, 1.0))
    }

    /// The disk throughput relative to the same load without contention.
    pub fn uncontended_ratio(&self) -> Option<f64> {
        Some(self.disk_bps? / self.uncontended_bps.filter(|alone| *alone > 0.0)?)
    }

    /// Counts throttled time as waiting. Used when Trimtab set the quota on behalf of the guest's neighbours.
    #[must_use]
    pub fn throttling_as_wait(mut self) -> Self {
        let throttled = self.throttled_per_run();
        for role in self.roles.iter_mut().filter(|role| !role.role.is_service()) {
            role.wait += throttled * role.run;
        }
        self.wait += std::mem::take(&mut self.throttled);
        self
    }

    /// How much CPU time the guest's own work wants, for telling whether it is idle.
    ///
    /// That leaves out what an idle guest costs, too: qemu's main and monitor threads, which answer libvirt's queries, and the exits of
    /// its timer ticks. I/O that the main thread does for the guest shows in the disks' and interfaces' counters. The threads add up as a
    /// root of squares: every vCPU has ticks, and 64 idle ones must not make one that works.
    pub fn own_demand(&self) -> f64 {
        let run = self.vcpu().0;
        let in_guest = self.in_guest.filter(|_| run > 0.0).map_or(1.0, |in_guest| (in_guest / run).min(1.0));
        let own = |load: &RoleLoad| match load.role {
            ThreadRole::Vcpu(_) => in_guest * load.wanted(),
            ThreadRole::Iothread(_) | ThreadRole::Vhost => load.wanted(),
            ThreadRole::Emulator => 0.0,
        };
        self.roles.iter().map(|load| own(load).powi(2)).sum::<f64>().sqrt()
    }

    /// Run and wait of the vCPUs.
    pub fn vcpu(&self) -> (f64, f64) {
        self.sum(|r| !r.role.is_service())
    }
    /// Run and wait of the service threads.
    pub fn service(&self) -> (f64, f64) {
        self.sum(|r| r.role.is_service())
    }
    /// The part of the time in which each vCPU is runnable or throttled.
    fn awake(&self) -> impl Iterator<Item = f64> {
        let (vcpus, throttled) =
            (self.roles.iter().filter(|load| !load.role.is_service()), self.throttled_per_run());
        vcpus.map(move |load| load.run + load.wait + throttled * load.run)
    }
    /// The largest such part.
    pub fn busiest_vcpu(&self) -> f64 {
        self.awake().fold(0.0, f64::max)
    }
    /// The throttled time of a vCPU for each second that it runs.
    fn throttled_per_run(&self) -> f64 {
        if self.throttled > 0.0 { self.throttled / self.vcpu().0.max(1e-9) } else { 0.0 }
    }
    /// The number of vCPUs that are runnable or throttled nearly all the time.
    pub fn busy_vcpus(&self) -> u32 {
        self.awake().filter(|part| *part >= ALWAYS_BUSY).count() as u32
    }
    /// Whether it is a service: it answers at its clients' rate, and rests in between. Only its latency then shows how well it does.
    pub fn serves(&self) -> bool {
        let busy = self.busiest_vcpu() + self.in_flight.unwrap_or(0.0);
        self.answers && !self.is_queued && busy < SERVICE_BUSY_MAX && self.wait_per_slice_s.is_some()
    }
    /// The time for which its vhost threads wait for CPUs, if no other thread waits as long.
    pub fn vhost_wait(&self) -> Option<f64> {
        let longest = self.roles.iter().max_by(|a, b| a.wait.total_cmp(&b.wait))?;
        (longest.role == ThreadRole::Vhost).then_some(longest.wait)
    }
    /// The part of the busy vCPUs' run time in which all of them run, if that is measured.
    pub fn overlap(&self) -> Option<f64> {
        let busy = Some(self.busy_vcpus()).filter(|busy| *busy > 1)?;
        Some((self.together? * f64::from(busy) / self.vcpu().0.max(1e-9)).min(1.0))
    }
    /// Whether the measured vCPU overlap is far below the vCPUs' run time.
    pub fn vcpus_rarely_overlap(&self) -> bool {
        self.overlap().is_some_and(|overlap| overlap < LOW_OVERLAP)
    }
    fn sum(&self, keep: impl Fn(&RoleLoad) -> bool) -> (f64, f64) {
        self.roles.iter().filter(|r| keep(r)).fold((0.0, 0.0), |(run, wait), r| (run + r.run, wait + r.wait))
    }

    fn mean(points: &[&Point]) -> Option<Self> {
        if points.is_empty() {
            return None;
        }
        let n = points.len();
        let mut roles: Vec<RoleLoad> = Vec::new();
        for load in points.iter().flat_map(|p| &p.roles) {
            let new = || RoleLoad { role: load.role, run: 0.0, wait: 0.0 };
            let sum = by_role(&mut roles, load.role, |r| r.role, new);
            sum.run += load.run / n as f64;
            sum.wait += load.wait / n as f64;
        }
        let known = |f: fn(&Point) -> Option<f64>| mean(points.iter().filter_map(|p| f(p)));
        let counts_instructions = points.iter().all(|p| p.instructions_per_s.is_some());
        Some(Self {
            points: n,
            run: roles.iter().map(|r| r.run).sum(),
            wait: roles.iter().map(|r| r.wait).sum(),
            roles,
            in_guest: known(|p| p.in_guest),
            disk_bps: known(|p| p.disk_bps),
            ops_per_s: known(|p| p.ops_per_s),
            in_flight: known(|p| p.in_flight),
            net_bps: known(|p| p.net_bps),
            sent_bps: known(|p| p.sent_bps),
            throttled: points.iter().map(|p| p.throttled).sum::<f64>() / n as f64,
            together: known(|p| p.together),
            uncounted_disk: points.iter().any(|p| p.uncounted_disk),
            counts_instructions,
            wait_per_slice_s: known(|p| p.wait_per_slice_s),
            figure: points.iter().rev().find_map(|p| p.figure),
            instructions_per_s: known(|p| p.instructions_per_s).filter(|_| counts_instructions),
            cycles_per_s: known(|p| p.cycles_per_s),
            misses_per_s: known(|p| p.misses_per_s),
            ..Self::default()
        })
    }
}

/// History of all guests.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct History {
    guests: BTreeMap<GuestId, VecDeque<Point>>,
}

impl History {
    /// Appends the points of these rates and forgets guests that are gone and points older than `keep_ms`.
    pub fn push(&mut self, rates: &Rates, keep_ms: u64) {
        self.guests.retain(|id, _| rates.guests.contains_key(id));
        for (&id, guest) in &rates.guests {
            let points = self.guests.entry(id).or_default();
            points.extend(Point::of(rates.at, guest));
            while points.front().is_some_and(|p| rates.at.since(p.at) > keep_ms.saturating_mul(1_000_000)) {
                points.pop_front();
            }
        }
    }

    /// Drops one guest's history, so that no average spans a restart.
    pub fn forget(&mut self, id: GuestId) {
        self.guests.remove(&id);
    }

    /// Forgets everything (gap in the samples).
    pub fn clear(&mut self) {
        self.guests.clear();
    }

    /// Points of one guest that ended after `after` and not later than `until`, oldest first.
    pub fn points(&self, id: GuestId, after: MonoNs, until: MonoNs) -> impl Iterator<Item = &Point> {
        self.guests.get(&id).into_iter().flat_map(move |points| {
            let (from, to) =
                (points.partition_point(|p| p.at <= after), points.partition_point(|p| p.at <= until));
            points.range(from..to.max(from))
        })
    }

    /// A guest's averages over the `window_ms` before `now`, ignoring ticks up to `since`.
    pub fn features(&self, id: GuestId, now: MonoNs, window_ms: u64, since: MonoNs) -> Option<Features> {
        let start = now.before_ms(window_ms).max(since);
        let points: Vec<&Point> = self.points(id, start, now).collect();
        Features::mean(&points)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A job that sends log lines looks like this under its admin's quota.
    #[test]
    fn a_guest_that_rests_only_because_it_is_throttled_is_no_service() {
        let serves = |throttled| {
            let roles = [0, 1].map(|n| RoleLoad { role: ThreadRole::Vcpu(n), run: 0.44, wait: 0.2 }).into();
            Features { roles, throttled, answers: true, wait_per_slice_s: Some(1e-3), ..Features::default() }
                .serves()
        };
        assert_eq!([0.0, 0.72].map(serves), [true, false]);
    }
}
