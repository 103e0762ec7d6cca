//! The overlap of threads from their run times, which a background thread samples every few milliseconds while it is needed.
//!
//! The kernel updates run times at its scheduler tick, and each wakeup of this thread may reorder the vCPUs on its CPU. Both draw the
//! result towards that of independent threads, most on a host with few CPUs.

use super::MIN_OBSERVED;
use crate::sensors::parse;
use std::collections::BTreeMap;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// Sampling interval: half of a typical vCPU time slice.
const INTERVAL: Duration = Duration::from_millis(4);

/// The vCPUs of one guest.
#[derive(Debug)]
struct Watched {
    sched_stats: Vec<File>,
    /// Each vCPU's run time at the last reading.
    ran_ns: Vec<u64>,
    at: Instant,
    /// Time observed since the last report; all vCPUs ran for `together` of it.
    watched: Duration,
    together: Duration,
}

/// The watched guests by PID. `None` while the background thread is not running.
type Guests = Option<BTreeMap<i32, Watched>>;

/// Handle of the background sampler.
#[derive(Debug, Default)]
pub(super) struct Sampler(Arc<Mutex<Guests>>);

impl Sampler {
    /// Fraction of the time since the last call in which all vCPUs ran. The first call starts watching and returns `None`.
    pub(super) fn of(&self, proc_root: &Path, pid: i32, tids: &[i32]) -> Option<f64> {
        let mut guests = lock(&self.0);
        if let Some(watched) = guests.as_mut().and_then(|guests| guests.get_mut(&pid)) {
            let (of, together) = (watched.watched, watched.together);
            (watched.watched, watched.together) = Default::default();
            return (of >= MIN_OBSERVED).then(|| together.as_secs_f64() / of.as_secs_f64());
        }
        let open = |tid: &i32| File::open(proc_root.join(format!("{pid}/task/{tid}/schedstat")));
        let sched_stats = tids.iter().map(open).collect::<Result<Vec<File>, _>>().ok()?;
        let ran_ns = read(&sched_stats)?;
        let (watched, together) = Default::default();
        let new = Watched { sched_stats, ran_ns, at: Instant::now(), watched, together };
        if guests.is_none() {
            let shared = Arc::clone(&self.0);
            std::thread::Builder::new().name("together".to_owned()).spawn(move || watch(&shared)).ok()?;
        }
        guests.get_or_insert_default().insert(pid, new);
        None
    }

    /// Stops watching a process.
    pub(super) fn forget(&self, pid: i32) {
        if let Some(guests) = lock(&self.0).as_mut() {
            guests.remove(&pid);
        }
    }
}

fn lock(guests: &Mutex<Guests>) -> MutexGuard<'_, Guests> {
    guests.lock().unwrap_or_else(PoisonError::into_inner)
}

fn watch(shared: &Mutex<Guests>) {
    loop {
        std::thread::sleep(INTERVAL);
        let mut guests = lock(shared);
        if let Some(guests) = guests.as_mut() {
            // A process that has ended can no longer be read.
            guests.retain(|_, watched| watched.measure().is_some());
        }
        if guests.as_ref().is_none_or(BTreeMap::is_empty) {
            *guests = None;
            return;
        }
    }
}

impl Watched {
    fn measure(&mut self) -> Option<()> {
        let (ran_ns, now) = (read(&self.sched_stats)?, Instant::now());
        let passed = now.duration_since(self.at);
        let share =
            |(now, then): (&u64, &u64)| now.saturating_sub(*then) as f64 / passed.as_nanos().max(1) as f64;
        let all = overlap(ran_ns.iter().zip(&self.ran_ns).map(share));
        self.together += passed.mul_f64(all);
        self.watched += passed;
        (self.ran_ns, self.at) = (ran_ns, now);
        Some(())
    }
}

/// The part of an interval in which all threads ran, given the part in which each did. The two that ran least are taken as independent.
/// The others are left out: a thread that runs throughout shows a little less than 1, and 32 such factors would leave a third.
fn overlap(shares: impl Iterator<Item = f64>) -> f64 {
    let (least, next) =
        shares.fold((1.0, 1.0), |(least, next): (f64, f64), it| (least.min(it), next.min(least.max(it))));
    least * next
}

/// Run time of each thread; `None` once one of them has ended.
fn read(sched_stats: &[File]) -> Option<Vec<u64>> {
    let of = |file: &File| {
        let mut text = [0; 128];
        let len = file.read_at(&mut text, 0).ok()?;
        Some(parse::sched_stat(text.get(..len)?)?.run_ns)
    };
    sched_stats.iter().map(of).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Two "vCPUs" that add `each` to their run times at every step, in step or in turns.
    fn measured(in_turns: bool) -> f64 {
        let dir = tempfile::tempdir().unwrap();
        let task = |tid: i32| dir.path().join(format!("7/task/{tid}"));
        let set =
            |tid: i32, ran: u64| std::fs::write(task(tid).join("schedstat"), format!("{ran} 0 1\n")).unwrap();
        for tid in [8, 9] {
            std::fs::create_dir_all(task(tid)).unwrap();
            set(tid, 0);
        }
        let sched_stats = [8, 9].map(|tid| File::open(task(tid).join("schedstat")).unwrap()).into();
        let (watched, together) = Default::default();
        let mut guest = Watched { sched_stats, ran_ns: vec![0, 0], at: Instant::now(), watched, together };
        let mut ran = [0, 0];
        for step in 0..20 {
            // As if a second had passed.
            guest.at = Instant::now().checked_sub(Duration::from_secs(1)).unwrap();
            for (n, ran) in ran.iter_mut().enumerate() {
                *ran += if step % 2 == 0 || (in_turns && n == 1) { 1_000_000_000 } else { 0 };
                *ran -= if in_turns && n == 1 && step % 2 == 0 { 1_000_000_000 } else { 0 };
            }
            set(8, ran[0]);
            set(9, ran[1]);
            guest.measure().unwrap();
        }
        guest.together.as_secs_f64() / guest.watched.as_secs_f64()
    }

    #[test]
    fn only_time_in_which_all_run_counts() {
        let (together, apart) = (measured(false), measured(true));
        assert!((together - 0.5).abs() < 0.01 && apart < 0.01, "{together} {apart}");
    }

    #[test]
    fn the_thread_ends_with_the_last_guest() {
        let pid = i32::try_from(std::process::id()).unwrap();
        let threads = [pid];
        let together = Sampler::default();
        assert_eq!(together.of(Path::new("/proc"), pid, &threads), None);
        std::thread::sleep(MIN_OBSERVED * 2);
        assert!(together.of(Path::new("/proc"), pid, &threads).is_some());
        together.forget(pid);
        while lock(&together.0).is_some() {
            std::thread::sleep(INTERVAL);
        }
    }

    #[test]
    fn many_vcpus_that_all_run_are_together() {
        // Run times advance by scheduler ticks of 4 ms, and an interval is a little longer.
        assert!(overlap([0.965; 32].into_iter()) > 0.93);
        assert!(overlap([0.965; 31].into_iter().chain([0.0])) < 1e-9);
        assert!((overlap([0.5, 1.9, 0.5].into_iter()) - 0.25).abs() < 1e-9);
    }
}
