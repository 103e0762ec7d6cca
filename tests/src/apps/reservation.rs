//! A thread's SCHED_DEADLINE reservation, for which libvirt has no call.
//!
//! chrt would do for one thread. But a period begins when it is set, and those of a gang's vCPUs have to begin together.

use std::io;

/// CPU time that a thread gets in each period, and may not exceed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Reservation {
    pub(super) runtime_us: u64,
    pub(super) period_us: u64,
}

const NORMAL: libc::sched_attr = libc::sched_attr {
    size: size_of::<libc::sched_attr>() as u32,
    sched_policy: libc::SCHED_OTHER as u32,
    sched_flags: 0,
    sched_nice: 0,
    sched_priority: 0,
    sched_runtime: 0,
    sched_deadline: 0,
    sched_period: 0,
};

pub(super) fn get(thread: i32) -> io::Result<Option<Reservation>> {
    let mut found = NORMAL;
    // SAFETY: the kernel writes at most the given size, which is that of `found`.
    checked(unsafe { libc::syscall(libc::SYS_sched_getattr, thread, &raw mut found, NORMAL.size, 0) })?;
    let reservation =
        Reservation { runtime_us: found.sched_runtime / 1000, period_us: found.sched_period / 1000 };
    Ok((found.sched_policy == libc::SCHED_DEADLINE as u32).then_some(reservation))
}

/// Its bandwidth rounds to 0.
const NOTHING: Reservation = Reservation { runtime_us: 2, period_us: 4_000_000 };

/// The kernel never gets back the bandwidth of a thread that leaves in its sleep, so a sleeper gives it up first.
pub(super) fn set(thread: i32, reservation: Option<Reservation>) -> io::Result<()> {
    let state = std::fs::read_to_string(format!("/proc/{thread}/stat"))?;
    if reservation.is_none() && get(thread)?.is_some() && !state.contains(") R ") {
        set(thread, Some(NOTHING))?;
    }
    let wanted = reservation.map_or(NORMAL, |Reservation { runtime_us, period_us }| libc::sched_attr {
        sched_policy: libc::SCHED_DEADLINE as u32,
        // Or the thread could not start another.
        sched_flags: libc::SCHED_FLAG_RESET_ON_FORK as u64,
        sched_runtime: runtime_us * 1000,
        sched_deadline: period_us * 1000,
        sched_period: period_us * 1000,
        ..NORMAL
    });
    // SAFETY: the kernel reads as much of `wanted` as its field `size` says.
    checked(unsafe { libc::syscall(libc::SYS_sched_setattr, thread, &raw const wanted, 0) })
}

fn checked(result: libc::c_long) -> io::Result<()> {
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}
