//! Measures how often all busy vCPUs of a guest run simultaneously, and whether they spin in between. The kernel has no counter for either.
//!
//! Its records of context switches give the first exactly. Where perf events are denied or the records are too many,
//! run times are sampled, and spinning is not seen.

mod code;
mod programs;
mod sampled;
mod switches;

use crate::helper::{Helper, is_away};
use programs::Programs;
use sampled::Sampler;
use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;
use switches::Switches;
use trimtab_tuner::sample::{ThreadRole, ThreadSample, Wanted};
use trimtab_tuner::spin::SpinSample;

/// Minimum observation time for a usable mean.
const MIN_OBSERVED: Duration = Duration::from_millis(200);
/// A vCPU is idle if the busiest is runnable for this many times as long.
const IDLE_TIMES: u64 = 3;

/// One guest while it is watched.
#[derive(Debug, Default)]
struct Watch {
    /// The time for which each vCPU's thread had run or waited at the last reading.
    runnable_ns: BTreeMap<i32, u64>,
    /// The threads of the busy vCPUs, and whether their code is to be sampled.
    subject: (Vec<i32>, bool),
    /// Their switches, unless their run times are sampled.
    switches: Option<Switches>,
    /// They could not be asked for, so they are as soon as that is possible.
    is_unasked: bool,
}

impl Watch {
    /// The threads of the vCPUs that have been busy since the last call; at first, all. A job need not have a rank on each vCPU.
    fn busy<'t>(&mut self, vcpus: impl Iterator<Item = &'t ThreadSample> + Clone) -> Vec<i32> {
        let total = |it: &ThreadSample| it.run_ns.unwrap_or(0).saturating_add(it.wait_ns.unwrap_or(0));
        let before =
            std::mem::replace(&mut self.runnable_ns, vcpus.clone().map(|it| (it.tid, total(it))).collect());
        let lately = |it: &ThreadSample| Some(total(it).saturating_sub(*before.get(&it.tid)?));
        let most = vcpus.clone().filter_map(lately).max().unwrap_or(0);
        vcpus
            .filter(|it| it.starved || lately(it).is_none_or(|ns| ns >= most / IDLE_TIMES))
            .map(|it| it.tid)
            .collect()
    }
}

/// The watched guests, by PID.
#[derive(Debug, Default)]
pub(super) struct Overlap {
    guests: BTreeMap<i32, Watch>,
    /// What has been learned of each guest's code. It outlasts a watch, because the vCPUs of a wide guest seldom run together.
    programs: BTreeMap<i32, Programs>,
    sampler: Sampler,
    helper: Helper,
}

impl Overlap {
    pub(super) fn new(helper: Helper) -> Self {
        Self { helper, ..Self::default() }
    }

    /// Fraction of the time since the last call in which all busy vCPUs ran, and the samples of their code, as far as `wanted`. The first
    /// call starts watching and returns nothing, and so does the first after a vCPU has begun or ended its work. `has_perf` says whether
    /// a thread may have perf events.
    pub(super) fn of(
        &mut self,
        proc_root: &Path,
        pid: i32,
        threads: &[ThreadSample],
        wanted: Wanted,
        has_perf: impl Fn(&ThreadSample) -> bool,
    ) -> (Option<f64>, Option<SpinSample>) {
        let vcpus = || threads.iter().filter(|thread| matches!(thread.role, ThreadRole::Vcpu(_)));
        let has_perf = (wanted.together || wanted.spin) && vcpus().all(has_perf);
        if !wanted.together && !has_perf {
            self.forget(pid);
            return (None, None);
        }
        let watch = self.guests.entry(pid).or_default();
        let tids = watch.busy(vcpus());
        let is_same = tids == watch.subject.0;
        let seen = watch.switches.as_mut().filter(|_| has_perf && is_same).and_then(|it| it.read().ok());
        let is_new = !is_same || wanted.spin != watch.subject.1 || watch.is_unasked;
        if is_new || seen.is_none() {
            watch.switches = None;
        }
        watch.is_unasked = !has_perf;
        if is_new && has_perf {
            let open = |is_sampling| Switches::open(&self.helper, pid, &tids, is_sampling);
            let opened =
                open(wanted.spin).or_else(|error| if is_away(&error) { Err(error) } else { open(false) });
            watch.is_unasked = opened.as_ref().is_err_and(is_away);
            watch.switches = opened.ok();
        }
        watch.subject = (tids, wanted.spin);
        let (tids, needs_sampler) = (&watch.subject.0, watch.switches.is_none() && wanted.together);
        if !is_same || !needs_sampler {
            self.sampler.forget(pid);
        }
        let Some(seen) = seen.flatten() else {
            return (needs_sampler.then(|| self.sampler.of(proc_root, pid, tids)).flatten(), None);
        };
        let count = |samples: Vec<_>| self.programs.entry(pid).or_default().count(tids, &samples);
        (Some(seen.together), seen.samples.map(count))
    }

    /// Forgets the processes that no longer exist.
    pub(super) fn retain(&mut self, exists: impl Fn(i32) -> bool) {
        self.programs.retain(|pid, _| exists(*pid));
        for (pid, _) in self.guests.extract_if(.., |pid, _| !exists(*pid)) {
            self.sampler.forget(pid);
        }
    }

    /// Stops watching a process.
    fn forget(&mut self, pid: i32) {
        if self.guests.remove(&pid).is_some() {
            self.sampler.forget(pid);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_vcpu_without_a_rank_is_left_out_and_one_that_starves_is_not() {
        let vcpu = |(tid, run_ns, wait_ns, starved)| ThreadSample {
            tid,
            role: ThreadRole::Vcpu(0),
            run_ns: Some(run_ns),
            guest_ns: None,
            wait_ns: Some(wait_ns),
            slices: None,
            starved,
            blkio_ns: None,
            last_cpu: None,
            read_bytes: None,
            write_bytes: None,
            perf: None,
        };
        let mut watch = Watch::default();
        assert_eq!(watch.busy([1, 2, 3, 4].map(|tid| vcpu((tid, 0, 0, false))).iter()), [1, 2, 3, 4]);
        let later = [(1, 900, 100, false), (2, 50, 950, false), (3, 10, 90, false), (4, 0, 0, true)];
        assert_eq!(watch.busy(later.map(vcpu).iter()), [1, 2, 4]);
    }
}
