//! The threads of a rank, which work on parts of one task. Only the rank's own thread calls MPI.

mod places;

use std::sync::Mutex;
use std::{hint, io, thread};

use rayon_core::{ThreadBuilder, ThreadPool, ThreadPoolBuilder};
use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};

use crate::error::{Error, Result};
use crate::result::Facts;
use crate::spec::{Param, param};
pub(crate) use places::{Binding, unit_of};

/// The parameter of the kernels that have threads.
pub(crate) const THREADS: Param = param("threads", "threads of each rank (default: OMP_NUM_THREADS, else 1)");
/// The most threads of a rank.
pub(crate) const MAX_THREADS: usize = 1024;

/// The calling thread and its helpers. Each is bound as [`Binding`] says.
#[derive(Debug)]
pub(crate) struct Crew {
    helpers: Option<ThreadPool>,
    /// The CPUs of the calling thread before it was bound.
    before: Option<CpuSet>,
}

impl Crew {
    /// # Errors
    /// A thread cannot be started.
    pub(crate) fn new(threads: usize) -> Result<Self> {
        let build = || ThreadPoolBuilder::new().num_threads(threads - 1).spawn_handler(start).build();
        let helpers = (threads > 1).then(build).transpose();
        let helpers = helpers
            .map_err(|error| Error::Environment(format!("cannot start {threads} threads: {error}")))?;
        let (binding, before) = (Binding::from_environment(), sched_getaffinity(None).ok());
        if let Some(helpers) = &helpers {
            helpers.broadcast(|helper| bind(&binding.of(helper.index() + 1, threads)));
        }
        bind(&binding.of(0, threads));
        Ok(Self { helpers, before })
    }

    pub(crate) fn threads(&self) -> usize {
        1 + self.helpers.as_ref().map_or(0, ThreadPool::current_num_threads)
    }

    /// Adds the number of threads to a kernel's parameters, if there are several.
    pub(crate) fn described(&self, mut params: Facts) -> Facts {
        params.extend(self.helpers.as_ref().map(|_| (THREADS.name.to_owned(), self.threads().into())));
        params
    }

    /// Does `job` with every part at once. The n-th part always goes to the n-th thread.
    pub(crate) fn each<T: Send>(&self, parts: &mut [T], job: impl Fn(&mut T) + Sync) {
        self.run(parts, &job, &job);
    }

    /// As [`Crew::each`], but the calling thread does `own` with the first part.
    ///
    /// # Panics
    /// There are more parts than threads.
    pub(crate) fn run<T: Send>(
        &self,
        parts: &mut [T],
        own: impl FnOnce(&mut T),
        job: impl Fn(&mut T) + Sync,
    ) {
        assert!(parts.len() <= self.threads(), "{} parts for {} threads", parts.len(), self.threads());
        let Some((first, others)) = parts.split_first_mut() else { return };
        let Some(helpers) = &self.helpers else { return own(first) };
        let others: Vec<Mutex<&mut T>> = others.iter_mut().map(Mutex::new).collect();
        helpers.in_place_scope(|scope| {
            scope.spawn_broadcast(|_, helper| {
                if let Some(mut part) = others.get(helper.index()).and_then(|part| part.lock().ok()) {
                    job(&mut part);
                }
            });
            own(first);
        });
    }
}

impl Drop for Crew {
    fn drop(&mut self) {
        if let Some(before) = &self.before {
            let _ = sched_setaffinity(None, before);
        }
    }
}

/// Starts a helper, unless that would use up the address space (`ulimit -v`). Threads that have just started still allocate, and glibc
/// aborts the program if they cannot. The room is more than the 64 MiB that glibc reserves for a thread's arena at once.
fn start(helper: ThreadBuilder) -> io::Result<()> {
    const ROOM: usize = 96 << 20;
    let mut room = Vec::<u8>::new();
    room.try_reserve_exact(ROOM).map_err(|_| io::ErrorKind::OutOfMemory)?;
    drop(hint::black_box(room));
    thread::Builder::new().spawn(|| helper.run()).map(drop)
}

/// The CPUs that the calling thread may use; none if the kernel does not say.
pub(crate) fn allowed_cpus() -> Vec<usize> {
    let listed = |set: CpuSet| (0..CpuSet::MAX_CPU).filter(|&cpu| set.is_set(cpu)).collect();
    sched_getaffinity(None).map(listed).unwrap_or_default()
}

/// Binds the calling thread, unless there are no CPUs. A refusal costs only speed.
pub(crate) fn bind(cpus: &[usize]) {
    if !cpus.is_empty() {
        let mut set = CpuSet::new();
        cpus.iter().for_each(|&cpu| set.set(cpu));
        let _ = sched_setaffinity(None, &set);
    }
}

/// The number of threads that OMP_NUM_THREADS asks for. Only its first value applies; the rest are for nested loops.
///
/// # Errors
/// A warning that its value is not understood.
pub(crate) fn from_environment() -> Result<Option<usize>, String> {
    let Some(list) = std::env::var("OMP_NUM_THREADS").ok().filter(|it| !it.trim().is_empty()) else {
        return Ok(None);
    };
    let first = list.split(',').next().and_then(|first| first.trim().parse().ok());
    let threads = first.filter(|threads| *threads > 0);
    threads.map(Some).ok_or_else(|| format!("OMP_NUM_THREADS={list:?} is ignored: it is no number above 0"))
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;

    use super::{Crew, allowed_cpus};

    #[test]
    fn threads_work_at_once_on_cpus_of_their_own_and_the_binding_ends_with_them() {
        let before = allowed_cpus();
        let (crew, both) = (Crew::new(2).expect("two threads"), Barrier::new(2));
        let mut seen = [Vec::new(), Vec::new()];
        crew.each(&mut seen, |cpus| {
            both.wait();
            *cpus = allowed_cpus();
        });
        drop(crew);
        assert_eq!(allowed_cpus(), before);
        let mut all = seen.concat();
        all.sort_unstable();
        assert!(all == before || before.len() == 1, "{seen:?} of {before:?}");
    }
}
