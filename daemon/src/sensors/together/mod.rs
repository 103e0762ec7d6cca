//! Measures how often all vCPUs of a guest run simultaneously, for which the kernel has no counter.
//!
//! Its records of context switches give that exactly. Where perf events are denied, as Debian does by default, or the records are too
//! many, run times are sampled.

mod sampled;
mod switches;

use sampled::Sampler;
use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;
use switches::Switches;
use trimtab_policy::sample::{ThreadRole, ThreadSample};

/// Minimum observation time for a usable mean.
const MIN_OBSERVED: Duration = Duration::from_millis(200);

/// The watched guests.
#[derive(Debug, Default)]
pub(super) struct Overlap {
    /// By PID: the threads of the vCPUs, and their switches unless they are sampled.
    guests: BTreeMap<i32, (Vec<i32>, Option<Switches>)>,
    sampler: Sampler,
}

impl Overlap {
    /// Fraction of the time since the last call in which all vCPUs ran. The first call starts watching and returns `None`, and so does
    /// the first after a vCPU has come or gone. `has_perf` says whether a thread may have perf events.
    pub(super) fn of(
        &mut self,
        proc_root: &Path,
        pid: i32,
        threads: &[ThreadSample],
        has_perf: impl Fn(&ThreadSample) -> bool,
    ) -> Option<f64> {
        let vcpus = || threads.iter().filter(|thread| matches!(thread.role, ThreadRole::Vcpu(_)));
        let tids: Vec<i32> = vcpus().map(|thread| thread.tid).collect();
        let has_perf = vcpus().all(has_perf);
        if self.guests.get(&pid).is_none_or(|(known, _)| *known != tids) {
            self.forget(pid);
            let switches = has_perf.then(|| Switches::open(&tids).ok()).flatten();
            self.guests.insert(pid, (tids, switches));
        }
        let (tids, switches) = self.guests.get_mut(&pid)?;
        if let Some(Ok(overlap)) = switches.as_mut().filter(|_| has_perf).map(Switches::overlap) {
            return overlap;
        }
        *switches = None;
        self.sampler.of(proc_root, pid, tids)
    }

    /// Stops watching the processes that no longer exist.
    pub(super) fn retain(&mut self, exists: impl Fn(i32) -> bool) {
        for (pid, _) in self.guests.extract_if(.., |pid, _| !exists(*pid)) {
            self.sampler.forget(pid);
        }
    }

    /// Stops watching a process.
    pub(super) fn forget(&mut self, pid: i32) {
        if self.guests.remove(&pid).is_some() {
            self.sampler.forget(pid);
        }
    }
}
