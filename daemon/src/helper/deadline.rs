//! Takes a thread into SCHED_DEADLINE and out again. The functions named here are in Linux's kernel/sched/deadline.c.

use super::guest::Thread;
use rustix::time::{ClockId, clock_getres};
use std::io;
use std::time::Duration;
use trimtab_tuner::knob::cpu::RESERVATION_PERIOD_US;

const PERIOD_NS: u64 = 1_000 * RESERVATION_PERIOD_US.unsigned_abs();
pub(super) const PERIOD: Duration = Duration::from_nanos(PERIOD_NS);
/// With a deadline before the end of its period, a thread keeps its phase over a short sleep (`update_dl_entity`).
pub(super) const DEADLINE_NS: u64 = PERIOD_NS - PERIOD_NS / 1_000;
/// The least runtime, and a deadline and period that are so long that the kernel rounds the bandwidth to 0 (`to_ratio`).
const NOTHING_NS: [u64; 3] = [1_024, 1_099_000_000, 1_100_000_000];
/// For the thread that sets the vCPUs. Its deadline is earlier than theirs, so that the first does not preempt it.
const URGENT_NS: [u64; 3] = [1_000_000, 5_000_000, 5_000_000];
/// From <linux/sched.h>. A thread under SCHED_DEADLINE cannot start another without the flag.
const SCHED_OTHER: u32 = 0;
const SCHED_DEADLINE: u32 = 6;
const SCHED_FLAG_RESET_ON_FORK: u64 = 1;

/// The first version of `struct sched_attr`.
#[derive(Default)]
#[repr(C)]
struct Attributes {
    size: u32,
    policy: u32,
    flags: u64,
    nice_and_priority: [u32; 2],
    /// Runtime, deadline and period.
    times_ns: [u64; 3],
}

const SIZE: u32 = size_of::<Attributes>() as u32;

/// A thread's scheduling policy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Policy {
    Usual,
    /// A reservation of Trimtab's, known by its deadline and period.
    Ours {
        runtime_us: u64,
    },
    /// The admin's choice.
    Foreign,
}

fn checked(result: libc::c_long) -> io::Result<()> {
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

/// `None` if the thread has ended.
pub(super) fn policy(thread: &Thread) -> Option<Policy> {
    let mut found = Attributes::default();
    // SAFETY: the kernel writes at most `SIZE` bytes, and any bytes are valid there.
    checked(unsafe { libc::syscall(libc::SYS_sched_getattr, thread.tid, &raw mut found, SIZE, 0) }).ok()?;
    let [runtime_ns, rest @ ..] = found.times_ns;
    let is_ours = rest == [DEADLINE_NS, PERIOD_NS] || found.times_ns == NOTHING_NS;
    thread.exists().then_some(match found.policy {
        SCHED_OTHER => Policy::Usual,
        SCHED_DEADLINE if is_ours => Policy::Ours { runtime_us: runtime_ns / 1_000 },
        _ => Policy::Foreign,
    })
}

fn set(tid: i32, times_ns: [u64; 3]) -> io::Result<()> {
    let (policy, flags) = (SCHED_DEADLINE, SCHED_FLAG_RESET_ON_FORK);
    let wanted = Attributes { size: SIZE, policy, flags, nice_and_priority: [0; 2], times_ns };
    // SAFETY: the kernel only reads the attributes, which name their own size.
    checked(unsafe { libc::syscall(libc::SYS_sched_setattr, tid, &raw const wanted, 0) })
}

/// Gives the thread a reservation. Its first period begins now, unless it has one already or sleeps.
pub(super) fn enter(thread: &Thread, runtime_us: u64) -> io::Result<()> {
    thread.change(|tid| set(tid, [1_000 * runtime_us, DEADLINE_NS, PERIOD_NS]))
}

/// Ends the reservation of a thread that was runnable a moment ago. It has its nice value again.
pub(super) fn leave_awake(thread: &Thread) -> io::Result<()> {
    let priority: libc::c_int = 0;
    let leave = |tid: i32| {
        // SAFETY: the kernel only reads `struct sched_param`, which is that one number.
        checked(unsafe { libc::syscall(libc::SYS_sched_setscheduler, tid, SCHED_OTHER, &raw const priority) })
    };
    thread.change(leave)
}

/// Ends the thread's reservation, if it has one of ours.
///
/// The kernel never gets back the bandwidth of a thread that leaves in its sleep (`switched_from_dl`), and would soon admit no
/// reservation on the whole host. So a sleeper first gives up its bandwidth. For a thread that has overrun its runtime, that would put
/// off the end of the [`pause`] by minutes.
pub(super) fn leave(thread: &Thread) -> io::Result<()> {
    if !matches!(policy(thread), Some(Policy::Ours { .. })) {
        return Ok(());
    }
    if !thread.is_runnable() {
        // The kernel refuses this for a thread that has been pinned since, which has to leave all the same.
        drop(thread.change(|tid| set(tid, NOTHING_NS)));
    }
    leave_awake(thread)
}

/// The time after which the kernel has forgotten a reservation that has ended (`inactive_task_timer`). A thread that enters earlier keeps
/// its old phase, or stays throttled with no timer to end that.
///
/// A thread may overrun its runtime by a tick. It pays for that with later deadlines, and the timer waits for the rest of its debt.
pub(super) fn pause(runtime_us: u64) -> Duration {
    let tick = Duration::try_from(clock_getres(ClockId::MonotonicCoarse)).unwrap_or(PERIOD);
    let runtimes = tick.div_duration_f64(Duration::from_micros(runtime_us));
    PERIOD.mul_f64(1.1 + runtimes.floor() + runtimes)
}

/// Does the work ahead of all vCPUs, if the kernel admits that. A new thread has no earlier reservation, and needs no way out of this one.
pub(super) fn urgently<T: Send>(work: impl Fn() -> T + Sync) -> T {
    let urgent = || {
        let mut all = rustix::thread::CpuSet::new();
        (0..rustix::thread::CpuSet::MAX_CPU).for_each(|cpu| all.set(cpu));
        drop(
            rustix::thread::sched_setaffinity(None, &all)
                .map_err(io::Error::from)
                .and_then(|()| set(0, URGENT_NS)),
        );
        work()
    };
    std::thread::scope(|scope| match std::thread::Builder::new().spawn_scoped(scope, urgent) {
        Ok(thread) => thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)),
        Err(_) => work(),
    })
}
