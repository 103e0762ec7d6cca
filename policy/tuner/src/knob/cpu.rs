//! The knobs that say how much CPU time a guest gets. The reconciler and the model know what they mean.

use super::{FamilyName, Knob, Name};

/// The family that owns the quota, and sets shares along with it.
pub(crate) const GANG: FamilyName = Name::new("gang");
/// The family that owns the affinities, which rule out a reservation.
pub(crate) const PLACEMENT: FamilyName = Name::new("placement");

/// CPU shares (cgroup v1: 2..=262144, default 1024) or weight (v2: 1..=10000, default 100), in libvirt's unit.
pub const SHARES: Knob = Name::new("cpu.shares");
/// Nice value of every thread of the guest, -20..=19; only where there are no control groups.
pub const NICE: Knob = Name::new("cpu.nice");
/// The weight ratio between adjacent nice levels (the kernel's `sched_prio_to_weight`).
pub(crate) const NICE_STEP: f64 = 1.25;

/// CPU time that the whole guest may use in 100 ms, in microseconds; [`NO_LIMIT`] where nothing limits it.
pub const QUOTA: Knob = Name::new("cpu.quota");
/// Value of [`QUOTA`] without a limit.
pub const NO_LIMIT: i64 = -1;
/// The period that [`QUOTA`] is stated for, in microseconds. Turns in shorter periods lose their gain: each CPU takes quota in slices of
/// 5 ms, and an unthrottled vCPU waits for the next tick. With 16 and 32 ms, GROMACS ran at most a tenth faster than untouched.
pub const PERIOD_US: i64 = 100_000;
/// The period that the kernel applies the quota in. It is read, and never written.
pub const PERIOD: Knob = Name::new("cpu.period");

/// CPU time that is reserved for each vCPU in every [`RESERVATION_PERIOD_US`], and that it may not exceed, in microseconds; [`NO_LIMIT`]
/// without a reservation. Only a guest whose vCPUs may run on all CPUs has this knob.
pub const RESERVATION: Knob = Name::new("cpu.reservation");
/// The period of [`RESERVATION`]: a whole number of the kernel's ticks, and so short that a turn is no longer than a time slice.
/// With 12 ms, the tail of a busy memcached beside the gang already grew by a quarter.
pub const RESERVATION_PERIOD_US: i64 = 8_000;

/// Whether it is one of the two knobs that can hold a gang to its turns.
pub(crate) fn is_turn_limit(knob: Knob) -> bool {
    knob == QUOTA || knob == RESERVATION
}
