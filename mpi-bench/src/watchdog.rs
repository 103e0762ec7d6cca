//! Keeps ranks from hanging, by handling per-phase deadlines, signals and panics in two sleeping threads.
//!
//! Interrupting a rank would strand its peers mid-message, so timeouts are cooperative. Local loops poll [`timed_out`], and
//! all ranks fail together at the next [`crate::team::Team::agree`], which ends only the current kernel.
//!
//! After a grace period or a signal, the rank exits without MPI_Finalize and the launcher kills the others.

mod signal;
mod stall;

use std::sync::atomic::{AtomicBool, AtomicI32, Ordering};
use std::sync::{Condvar, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use crate::error::{Error, Exit, Result};
use crate::{mpi_raw, say};
pub(crate) use signal::leave_on_signal;
pub(crate) use stall::Stall;

/// The grace period after a timeout equals the timeout, clamped to these bounds.
const MIN_GRACE: Duration = Duration::from_secs(10);
const MAX_GRACE: Duration = Duration::from_secs(60);

/// The signals that end a run.
const SIGNALS: [i32; 3] = [libc::SIGINT, libc::SIGTERM, libc::SIGHUP];

/// Names the usual time limit in messages.
const TIMEOUT: &str = "--timeout";

/// How long the first message may take before connection advice is printed.
const FIRST_CONTACT: Duration = Duration::from_secs(10);

/// The current phase and its deadline.
#[derive(Debug)]
struct Phase {
    what: String,
    deadline: Option<Instant>,
    /// Time between the deadline and a forced exit.
    grace: Duration,
    /// If set, it is printed at the deadline, which is then extended by `grace`.
    advice: Option<String>,
    /// Names the time limit in the error message.
    within: &'static str,
    /// The node that this rank names before a forced exit.
    node: Option<String>,
}

struct Shared {
    phase: Mutex<Phase>,
    changed: Condvar,
    /// The exit code, set once all output is written. Later signals are expected: launchers send them when the first
    /// rank exits.
    finished: Mutex<Option<Exit>>,
}

static SHARED: OnceLock<Shared> = OnceLock::new();

/// Whether the phase has timed out. Only written with the phase locked.
static TIMED_OUT: AtomicBool = AtomicBool::new(false);

/// This process's rank; only rank 0 prints.
static RANK: AtomicI32 = AtomicI32::new(0);

fn shared() -> &'static Shared {
    SHARED.get_or_init(|| Shared {
        phase: Mutex::new(Phase {
            what: "starting".to_owned(),
            deadline: None,
            grace: MIN_GRACE,
            advice: None,
            within: TIMEOUT,
            node: None,
        }),
        changed: Condvar::new(),
        finished: Mutex::new(None),
    })
}

/// Ignores poisoning, which is safe because the guarded values are only replaced whole.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Starts both threads and installs the panic hook. Call it once before MPI starts, so that MPI's threads inherit the
/// signal mask. `rank` may be provisional.
///
/// # Errors
/// A thread cannot be started.
pub fn start(rank: i32) -> Result<()> {
    set_rank(rank);
    let signals = block_signals();
    let refused = |e| Error::Environment(format!("cannot start the watchdog: {e}"));
    let thread = || std::thread::Builder::new().stack_size(128 << 10);
    thread().name("signals".to_owned()).spawn(move || wait_for_signal(&signals)).map_err(refused)?;
    thread().name("watchdog".to_owned()).spawn(wait_for_deadline).map_err(refused)?;
    let print = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |info| {
        print(info);
        mpi_raw::abort_job(Exit::Environment as u8);
    }));
    Ok(())
}

/// Records this process's rank.
pub fn set_rank(rank: i32) {
    RANK.store(rank, Ordering::Relaxed);
}

/// Starts a named phase with an optional time limit.
pub fn phase(what: &str, limit: Option<Duration>) {
    let grace = limit.unwrap_or_default().clamp(MIN_GRACE, MAX_GRACE);
    begin(Phase {
        what: what.to_owned(),
        deadline: limit.map(|l| Instant::now() + l),
        grace,
        advice: None,
        within: TIMEOUT,
        node: None,
    });
}

/// Has this rank name its node if the present phase hangs, which rank 0 cannot know while nodes work by themselves.
pub(crate) fn speak_for(node: &str) {
    lock(&shared().phase).node = Some(node.to_owned());
}

/// Starts the phase of the first message. If it takes more than a few seconds, prints `advice`, and ends the run a
/// minute later.
pub fn first_contact(advice: String) {
    let deadline = Some(Instant::now() + FIRST_CONTACT);
    begin(Phase {
        what: "the first message".to_owned(),
        deadline,
        grace: MAX_GRACE,
        advice: Some(advice),
        within: "a minute",
        node: None,
    });
}

fn begin(phase: Phase) {
    let s = shared();
    let mut now = lock(&s.phase);
    *now = phase;
    TIMED_OUT.store(false, Ordering::Relaxed);
    drop(now);
    s.changed.notify_one();
}

/// Whether the phase has timed out. A loop that does not communicate may then just stop, since its result is discarded.
#[inline]
pub fn timed_out() -> bool {
    TIMED_OUT.load(Ordering::Relaxed)
}

/// Checks the deadline.
///
/// # Errors
/// The phase has timed out; the message names it.
#[inline]
pub fn check_deadline() -> Result<()> {
    match timed_out() {
        false => Ok(()),
        true => {
            let what = &lock(&shared().phase).what;
            Err(Error::Environment(format!("no end of {what} within --timeout")))
        }
    }
}

/// Marks all output as written. From now on a signal or timeout exits silently with `exit`.
pub fn finished(exit: Exit, limit: Option<Duration>) {
    *lock(&shared().finished) = Some(exit);
    phase("the end of MPI", limit);
}

fn wait_for_deadline() {
    let s = shared();
    let mut phase = lock(&s.phase);
    loop {
        let Some(deadline) = phase.deadline else {
            phase = s.changed.wait(phase).unwrap_or_else(PoisonError::into_inner);
            continue;
        };
        let left = deadline.saturating_duration_since(Instant::now());
        if left.is_zero() {
            if let Some(advice) = phase.advice.take() {
                say::warn(&advice);
                phase.deadline = Some(deadline + phase.grace);
                phase.grace = MIN_GRACE;
                continue;
            }
            if TIMED_OUT.swap(true, Ordering::Relaxed) {
                if let Some(node) = &phase.node {
                    say::warn(&format!("{node} hangs in {}", phase.what));
                }
                terminate(&format!(
                    "no end of {} within {}; every rank is stopped",
                    phase.what, phase.within
                ));
            }
            phase.deadline = Some(deadline + phase.grace);
            continue;
        }
        phase = s.changed.wait_timeout(phase, left).unwrap_or_else(PoisonError::into_inner).0;
    }
}

fn block_signals() -> libc::sigset_t {
    // SAFETY: sigset_t is plain data that sigemptyset initialises; the calls only read and write it and the thread's mask.
    unsafe {
        let mut set: libc::sigset_t = std::mem::zeroed();
        libc::sigemptyset(&raw mut set);
        for signal in SIGNALS {
            libc::sigaddset(&raw mut set, signal);
        }
        libc::pthread_sigmask(libc::SIG_BLOCK, &raw const set, std::ptr::null_mut());
        set
    }
}

fn wait_for_signal(set: &libc::sigset_t) {
    let mut signal = 0;
    // SAFETY: set is initialised, signal is a valid out-pointer.
    let failed = unsafe { libc::sigwait(set, &raw mut signal) };
    if failed == 0 {
        let what = lock(&shared().phase).what.clone();
        terminate(&stopped(signal, &what));
    }
}

fn stopped(signal: i32, what: &str) -> String {
    format!("stopped by signal {signal} during {what}")
}

/// Prints the reason on rank 0 and exits.
fn terminate(why: &str) -> ! {
    if let Some(exit) = *lock(&shared().finished) {
        // SAFETY: as below.
        unsafe { libc::_exit(exit as i32) }
    }
    if RANK.load(Ordering::Relaxed) == 0 {
        say::warn(&why);
    } else {
        // Launchers kill the job when the first rank exits, so give rank 0 time to print.
        std::thread::sleep(Duration::from_millis(300));
    }
    leave()
}

/// Exits at once with [`Exit::Environment`].
pub(crate) fn leave() -> ! {
    // SAFETY: ends the process without destructors, which is the point: the main thread may be stuck inside MPI.
    unsafe { libc::_exit(Exit::Environment as i32) }
}
