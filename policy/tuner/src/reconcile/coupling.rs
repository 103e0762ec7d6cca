//! Values that are safe, or have their meaning, only together.
//!
//! A gang's shares would starve its neighbours without its quota. So shares rise only once the quota is in force, and a quota is loosened
//! only once the shares are down. The other cases concern settings that Trimtab reads but never writes.

use super::held::Held;
use super::wanted::Target;
use crate::holdings::Holdings;
use crate::knob::cpu::{NO_LIMIT, PERIOD, PERIOD_US, QUOTA, RESERVATION, SHARES};
use crate::knob::{Knob, KnobValue, device};
use std::collections::BTreeMap;

type Values = BTreeMap<Knob, KnobValue>;

/// A quota as a number that grows with the CPU time that it allows.
fn allowance(quota: &KnobValue) -> i64 {
    quota.number().filter(|quota| *quota != NO_LIMIT).unwrap_or(i64::MAX)
}

/// Whether the shares that are wanted must wait, because the quota that is wanted with them is missing or could not be set.
pub(super) fn lacks_quota(
    targets: &BTreeMap<Knob, Target>,
    held: &BTreeMap<Knob, Held>,
    values: &Values,
) -> bool {
    let (Some(quota), Some(shares)) = (targets.get(&QUOTA), targets.get(&SHARES)) else { return false };
    let family = |target: &Target| target.owner.map(|owner| owner.family);
    let is_limit = |quota: &KnobValue| allowance(quota) < i64::MAX;
    let is_unset =
        |held: &Held| held.has_failed && !(is_limit(&held.record.set) && held.record.or.iter().all(is_limit));
    family(quota).is_some_and(|of| family(shares) == Some(of))
        && quota.value.as_ref().is_some_and(is_limit)
        && (!values.contains_key(&QUOTA) || held.get(&QUOTA).is_some_and(is_unset))
}

/// The knob that may be written only after another has reached its goal, and that other one.
pub(super) fn order(held: &BTreeMap<Knob, Held>) -> Option<(Knob, Knob)> {
    let (quota, shares) = held.get(&QUOTA).zip(held.get(&SHARES))?;
    let (to_quota, to_shares) = quota.goal.as_ref().zip(shares.goal.as_ref())?;
    let highest = shares.record.or.iter().fold(&shares.record.set, Ord::max);
    let tightest = quota.record.or.iter().map(allowance).fold(allowance(&quota.record.set), Ord::min);
    if to_shares < highest && *highest > shares.record.original && allowance(to_quota) > tightest {
        Some((QUOTA, SHARES))
    } else {
        let lowest = shares.record.or.iter().fold(&shares.record.set, Ord::min);
        (to_shares > lowest && *to_shares > shares.record.original && allowance(to_quota) < i64::MAX)
            .then_some((SHARES, QUOTA))
    }
}

/// Whether raised shares have to come down, and no quota holds them in check meanwhile.
pub(super) fn is_unsafe(held: &BTreeMap<Knob, Held>, values: &Values) -> bool {
    let are_too_high =
        |shares: &Held| *shares.target() < shares.record.set && shares.record.set > shares.record.original;
    held.get(&SHARES).is_some_and(are_too_high)
        && values.get(&QUOTA).is_some_and(|quota| allowance(quota) == i64::MAX)
}

/// Shares that a record names beside a quota end with the daemon as that does, whatever the record says and even if the quota has gone.
pub(super) fn end_with_quota(record: &Holdings, held: &mut BTreeMap<Knob, Held>) {
    if let Some(shares) = held.get_mut(&SHARES).filter(|_| record.knobs.contains_key(&QUOTA)) {
        shares.record.restore_to = Some(shares.record.original.clone());
    }
}

/// Whether a quota reads as `found` only because the admin has changed its period. It is then still Trimtab's, and has to go.
pub(super) fn is_rescaled(
    knob: Knob,
    set: &KnobValue,
    found: &KnobValue,
    before: &Values,
    now: &Values,
) -> bool {
    let period = |values: &Values| values.get(&PERIOD).and_then(KnobValue::number).unwrap_or(PERIOD_US);
    let (Some(set), Some(found)) = (set.number(), found.number()) else { return false };
    let (before, now) = (period(before), period(now).max(1));
    knob == QUOTA
        && set != NO_LIMIT
        && before != now
        && set.saturating_mul(before).div_euclid(now).abs_diff(found) <= 1
}

/// Whether the knob is a lease of the helper's. That ends by itself when a vCPU is pinned or the helper ends, which is nobody's override.
pub(super) fn is_lease(knob: Knob) -> bool {
    knob == RESERVATION
}

/// Whether the knob's device has been swapped for another of the same name, whose lack of a limit is nobody's change. A snapshot
/// changes a disk's identity too, but leaves its limits.
pub(super) fn is_swapped(knob: Knob, before: &Values, now: &Values) -> bool {
    let is_another = |identity| !before.is_empty() && before.get(&identity) != now.get(&identity);
    now.get(&knob) == Some(&KnobValue::Number(device::NO_LIMIT))
        && device::identity(knob).is_some_and(is_another)
}

/// The burst that the admin has added to a limit of Trimtab's. libvirt would refuse to remove that limit, so it is the admin's now.
pub(super) fn added_burst(knob: Knob, original: &KnobValue, now: &Values) -> Option<(Knob, KnobValue)> {
    let burst = (*original == KnobValue::Number(device::NO_LIMIT)).then(|| device::burst(knob))??;
    Some((burst, now.get(&burst)?.clone()))
}
