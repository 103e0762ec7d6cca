//! The capacity of the host: the CPU time that guests have used or left idle. The rest went to other processes, or to an outer hypervisor.
//!
//! It is measured once a tick. The score takes its mean over a window, quotas over half a minute, and a block of a trial over itself.

use super::Observer;
use crate::host::Host;
use crate::rates::Rates;
use crate::share::{idle_run, without};
use crate::trial::mean;
use std::collections::VecDeque;
use trimtab_base::units::MonoNs;

/// The time over which the usual capacity is averaged.
pub(super) const USUAL_MS: u64 = 30_000;
/// The time over which the lasting capacity is averaged. On two CPUs, a burst of two CPU seconds lowers that mean by less than 1 %.
const LASTING_MS: u64 = 120_000;
/// The most CPUs that the daemon and libvirt are taken to spend on a trial. On an emulated KVM host they took a third of one.
const TRIAL_CPUS: f64 = 0.5;
/// The work of setting a quota shows in the samples for this long after libvirt has answered.
const AFTERMATH_MS: u64 = 3_000;
/// Other processes have a burst while they leave the guests less than this part of the recent capacity.
const BURST: f64 = 0.85;

fn mean_since(ticks: &VecDeque<(MonoNs, f64)>, since: MonoNs) -> Option<f64> {
    mean(ticks.iter().filter(|(at, _)| *at > since).map(|(_, cpus)| *cpus))
}

impl Observer {
    /// Takes note that libvirt has just set a guest's quota.
    pub(crate) fn note_quota_set(&mut self, now: MonoNs) {
        self.busy_until = now.after_ms(AFTERMATH_MS);
    }

    /// Records the capacity of the last tick.
    pub(super) fn measure_capacity(&mut self, host: &Host, rates: &Rates, keep_ms: u64) {
        let all = host.topology.cpus.len();
        if rates.host.cpus.len() == all && all > 0 {
            let idle: f64 = rates.host.cpus.values().map(|busy| 1.0 - busy).sum();
            let (mut guests, mut transient) = (0.0, 0.0);
            for (id, rates) in &rates.guests {
                let is_transient = host.guests.get(id).is_some_and(|guest| guest.is_transient);
                *(if is_transient { &mut transient } else { &mut guests }) += rates.run.unwrap_or_default();
            }
            let all = all as f64;
            self.capacity.push_back((rates.at, (guests + idle).clamp(0.1 * all, all), transient));
        }
        while self.capacity.front().is_some_and(|&(at, ..)| host.now.ms_since(at) > keep_ms) {
            self.capacity.pop_front();
        }
    }

    /// What a trial or a refit costs ends with it. A quota that followed this cost would be too low afterwards, and each step back
    /// would cause the next.
    pub(super) fn update_usual_capacity(&mut self, host: &mut Host, is_trying: bool) {
        let all = host.topology.cpus.len();
        if self.cpus.0 != all {
            self.cpus = (all, host.now);
        }
        if let Some(&(at, cpus, _)) = self.capacity.back().filter(|(at, ..)| Some(*at) == self.last()) {
            let before = host.usual_capacity.filter(|_| is_trying || host.now <= self.busy_until);
            self.usual.push_back((at, before.map_or(cpus, |usual| usual.max(cpus).min(cpus + TRIAL_CPUS))));
        }
        let since = self.since(host, LASTING_MS);
        self.usual.retain(|(at, _)| *at > since);
        host.usual_capacity = Some(mean_since(&self.usual, self.since(host, USUAL_MS)).unwrap_or(all as f64));
    }

    /// Comes after the capacity, and subtracts what idle guests use from its lasting mean.
    pub(super) fn update_usual_idle_run(&mut self, host: &mut Host) {
        let since = self.since(host, LASTING_MS);
        self.idle_run.retain(|(at, _)| *at > since);
        self.idle_run.push_back((host.now, idle_run(host)));
        host.usual_idle_run = mean_since(&self.idle_run, self.since(host, USUAL_MS)).unwrap_or_default();
        let idle_run = mean_since(&self.idle_run, since).unwrap_or_default();
        host.lasting_shared_capacity = mean_since(&self.usual, since).map(|cpus| without(cpus, idle_run));
    }

    fn since(&self, host: &Host, ms: u64) -> MonoNs {
        host.now.before_ms(ms).max(self.cpus.1)
    }

    /// The usual capacity, less what trials have cost.
    pub(crate) fn recent_capacity(&self, host: &Host) -> f64 {
        self.capacity_since(host, self.since(host, USUAL_MS))
    }

    /// Mean capacity since `start`, the number of CPUs if unknown.
    pub(crate) fn capacity_since(&self, host: &Host, start: MonoNs) -> f64 {
        let values = self.capacity.iter().filter(|(at, ..)| *at > start).map(|(_, cpus, _)| *cpus);
        mean(values).unwrap_or(host.topology.cpus.len() as f64)
    }

    /// Whether other processes have taken much more CPU time in the last tick than they usually do.
    pub(crate) fn is_burst(&self, host: &Host) -> bool {
        let last = self.capacity.back().map(|(_, cpus, transient)| cpus + transient);
        last.is_some_and(|last| last < BURST * self.recent_capacity(host))
    }

    /// The mean CPU time of transient guests since `start`.
    pub(crate) fn transients_since(&self, start: MonoNs) -> f64 {
        mean(self.capacity.iter().filter(|(at, ..)| *at > start).map(|(.., transient)| *transient))
            .unwrap_or(0.0)
    }
}
