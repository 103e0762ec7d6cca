//! Has the periods of a guest's CPU quota begin at the whole tenths of the wall clock's seconds, so that a job's nodes on all hosts get
//! their turns at the same moment (docs/internals/MOVES.md).
//!
//! The kernel starts a group's period timer at a random offset, and from then on advances it by whole periods (`init_cfs_bandwidth` and
//! `sched_cfs_period_timer` in kernel/sched/fair.c). So one period of another length shifts all later ones. `nr_periods` in cpu.stat
//! shows when one begins.

use crate::libvirt::{Hypervisor, LibvirtError};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use trimtab_base::units::GuestId;
use trimtab_tuner::control::gang::PERIOD_US;

const PERIOD: Duration = Duration::from_micros(PERIOD_US.unsigned_abs());
/// The time between two looks at cpu.stat.
const POLL: Duration = Duration::from_millis(1);
/// Periods that begin this near to the mark are left alone.
const NEAR_US: i64 = 2_500;
/// A beginning counts only if the looks before and after it are this close.
const SHARP: Duration = Duration::from_millis(4);
/// The largest shift at a time. A guest that libvirt leaves with such a period is off its share by a quarter until the next try.
const SHIFT_MAX_MS: i64 = 25;
/// The most shifts in a row. Two are needed at most, if libvirt answers within a period.
const SHIFTS: usize = 5;

/// Aligns the periods of the guest whose quota `stat` counts. Does nothing while they cannot be seen, as when the guest sleeps.
///
/// # Errors
/// libvirt has refused or not answered. The period may be off until a call with `is_off` succeeds, or the quota is written.
pub async fn align(
    hypervisor: &impl Hypervisor,
    guest: GuestId,
    stat: PathBuf,
    is_off: bool,
) -> Result<(), LibvirtError> {
    if is_off {
        hypervisor.shift_period(guest, 0).await?;
    }
    for _ in 0..SHIFTS {
        let stat = stat.clone();
        let Ok(Some(begun)) = tokio::task::spawn_blocking(move || next_period(&stat)).await else { break };
        let Some(ms) = shift_ms(begun) else { break };
        // The next period has been set already. The one after it gets the other length.
        let in_between = tokio::time::sleep(PERIOD + PERIOD / 10);
        hypervisor.shift_period(guest, ms).await?;
        in_between.await;
        hypervisor.shift_period(guest, 0).await?;
        tokio::time::sleep(PERIOD).await;
    }
    Ok(())
}

/// Waits for a period to begin, and returns that time since the Unix epoch. `None` if none of the next five is seen sharply.
fn next_period(stat: &Path) -> Option<Duration> {
    let now = || SystemTime::now().duration_since(UNIX_EPOCH).ok();
    let count = || {
        let text = std::fs::read_to_string(stat).ok()?;
        text.lines().find_map(|line| line.strip_prefix("nr_periods ")?.parse::<u64>().ok())
    };
    let (mut before, mut seen) = (now()?, count()?);
    for _ in 0..5 * PERIOD.as_micros() / POLL.as_micros() {
        std::thread::sleep(POLL);
        let (at, periods, after) = (now()?, count()?, now()?);
        if periods != seen && after.checked_sub(before)? <= SHARP {
            return Some((before + after) / 2);
        }
        (before, seen) = (at, periods);
    }
    None
}

/// By how much periods that begin at this time are to be delayed, if at all.
fn shift_ms(begun: Duration) -> Option<i64> {
    let late_us = i64::try_from(begun.as_micros() % PERIOD.as_micros()).ok()?;
    let shift_us = if late_us < PERIOD_US / 2 { -late_us } else { PERIOD_US - late_us };
    (shift_us.abs() > NEAR_US).then(|| (shift_us / 1_000).clamp(-SHIFT_MAX_MS, SHIFT_MAX_MS))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_shifts_bring_any_period_to_the_mark() {
        for late_us in (0..PERIOD_US).step_by(700) {
            let mut begun_us = 1_800_000_000_000_000 + late_us;
            for _ in 0..2 {
                begun_us += 1_000 * shift_ms(Duration::from_micros(begun_us.unsigned_abs())).unwrap_or(0);
            }
            assert_eq!(shift_ms(Duration::from_micros(begun_us.unsigned_abs())), None, "{late_us}");
            assert!((begun_us + NEAR_US) % PERIOD_US <= 2 * NEAR_US, "{late_us}: {begun_us}");
        }
    }
}
