//! The guest-wide CPU quota, normalised to microseconds per 100 ms regardless of the guest's own period, and the vCPUs'
//! reservation, which the helper keeps.

use super::super::proxies::AFFECT_LIVE;
use super::super::stats::number;
use super::{Answer, KnobIo, Parameters, Target, qemu_pid, refused};
use crate::absent::cpu_quota;
use crate::helper::Helper;
use std::collections::HashMap;
use trimtab_tuner::control::Family;
use trimtab_tuner::control::gang::{FAMILY, NO_LIMIT, PERIOD_US, QUOTA, RESERVATION};
use trimtab_tuner::knob::cpu::PERIOD;
use trimtab_tuner::knob::{Knob, KnobValue};
use zbus::Variant;

/// libvirt's names of the parameters.
const GLOBAL_QUOTA: &str = "global_quota";
const GLOBAL_PERIOD: &str = "global_period";
/// Per-thread quotas. The kernel refuses a guest-wide quota that is below them.
const THREAD_QUOTAS: [&str; 3] = ["vcpu_quota", "emulator_quota", "iothread_quota"];

/// The microseconds in which a period ends while it is being shifted. By them any later daemon knows it from the admin's, and puts it back.
const SHIFTING_US: i64 = 137;

/// Reads and writes the gang family's knobs.
pub(super) struct GangIo;

impl KnobIo for GangIo {
    fn family(&self) -> &'static Family {
        &FAMILY
    }

    fn read<'a>(&'a self, target: &'a Target) -> Answer<'a, Vec<(Knob, KnobValue)>> {
        Box::pin(async move {
            let values = |parameters| Some([(QUOTA, quota(parameters)?), (PERIOD, period(parameters))]);
            let values = target.cpu_controller().await?.and_then(values).into_iter().flatten();
            let reserved = target.ask_helper(Helper::reservation).await.flatten();
            let values =
                values.chain(reserved.map(|us| (RESERVATION, us.map_or(NO_LIMIT, u64::cast_signed))));
            Ok(values.map(|(knob, us)| (knob, KnobValue::Number(us))).collect())
        })
    }

    fn write<'a>(&'a self, target: &'a Target, knob: Knob, value: &'a KnobValue) -> Answer<'a, ()> {
        Box::pin(async move {
            let wanted = value.number().filter(|&quota| quota == NO_LIMIT || quota > 0);
            let wanted =
                wanted.ok_or_else(|| refused(format!("{knob} takes a time or {NO_LIMIT}, not {value}")))?;
            if knob == RESERVATION {
                return reserve(target, u64::try_from(wanted).ok()).await;
            }
            let quota = if wanted == NO_LIMIT {
                NO_LIMIT
            } else {
                wanted * period(target.scheduler().await?) / PERIOD_US
            };
            let mut parameters = HashMap::from([(GLOBAL_QUOTA, Variant::I64(quota))]);
            if is_shifting(target.scheduler().await?) {
                parameters.insert(GLOBAL_PERIOD, Variant::U64(PERIOD_US.unsigned_abs()));
            }
            target.domain.set_scheduler_parameters(parameters, AFFECT_LIVE).await
        })
    }
}

async fn reserve(target: &Target, runtime_us: Option<u64>) -> zbus::Result<()> {
    match runtime_us {
        Some(us) => target.set_by_helper(move |helper, pid| helper.reserve(pid, us)).await,
        // A reservation ends with its qemu.
        None if qemu_pid(&target.pid_dir, &target.name).is_none() => Ok(()),
        None => target.set_by_helper(Helper::release).await,
    }
}

/// Makes the periods of the guest's quota longer by `ms`, or with 0 ends that. A period of the admin's choice is left alone.
pub(in crate::libvirt) async fn shift_period(target: &Target, ms: i64) -> zbus::Result<()> {
    let now = target.scheduler().await?;
    let is_limited = quota(now).is_some_and(|quota| quota != NO_LIMIT) && period(now) == PERIOD_US;
    let period = match ms {
        0 if is_shifting(now) => PERIOD_US,
        _ if ms != 0 && is_limited => PERIOD_US + 1_000 * ms + SHIFTING_US,
        _ => return Ok(()),
    };
    let parameters = HashMap::from([(GLOBAL_PERIOD, Variant::U64(period.unsigned_abs()))]);
    target.domain.set_scheduler_parameters(parameters, AFFECT_LIVE).await
}

fn is_shifting(parameters: &Parameters) -> bool {
    let period = raw_period(parameters);
    period % 1_000 == SHIFTING_US && (period - PERIOD_US).abs() < PERIOD_US / 2
}

/// The period that the quota is meant for.
fn period(parameters: &Parameters) -> i64 {
    if is_shifting(parameters) { PERIOD_US } else { raw_period(parameters) }
}

fn raw_period(parameters: &Parameters) -> i64 {
    let period = parameters.get(GLOBAL_PERIOD).and_then(|value| number(value));
    period.and_then(|period| i64::try_from(period).ok()).filter(|&period| period > 0).unwrap_or(PERIOD_US)
}

/// The normalised guest-wide quota. `None` if there is no such parameter, or if it is unset and the admin uses
/// per-thread quotas instead.
fn quota(parameters: &Parameters) -> Option<i64> {
    let limit = |name: &str| {
        let quota = number(parameters.get(name)?).and_then(|quota| i64::try_from(quota).ok());
        Some(quota.and_then(cpu_quota).unwrap_or(NO_LIMIT))
    };
    let quota = limit(GLOBAL_QUOTA)?;
    if quota != NO_LIMIT {
        return Some(quota * PERIOD_US / period(parameters));
    }
    let free = THREAD_QUOTAS.iter().all(|name| limit(name).is_none_or(|quota| quota == NO_LIMIT));
    free.then_some(NO_LIMIT)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_are_told_for_a_tenth_of_a_second() {
        let reported = |limit: i64, period: u64, vcpu: i64| {
            let values = [
                (GLOBAL_QUOTA, Variant::I64(limit)),
                (GLOBAL_PERIOD, Variant::U64(period)),
                ("vcpu_quota", Variant::I64(vcpu)),
            ];
            let owned = |(name, value): (&str, Variant<'_>)| (name.to_owned(), value.try_to_owned().unwrap());
            quota(&values.into_iter().map(owned).collect())
        };
        assert_eq!(reported(150_000, 100_000, -1), Some(150_000));
        assert_eq!(reported(10_000, 20_000, -1), Some(50_000));
        assert_eq!(reported(44_000, 125_137, -1), Some(44_000), "being shifted");
        // VIR_CGROUP_CPU_QUOTA_MAX is "max" of control groups v2, whatever the period is.
        for (none, period) in [(-1, 100_000), (17_592_186_044_415, 100_000), (17_592_186_044_415, 1_000_000)]
        {
            assert_eq!(reported(none, period, none), Some(NO_LIMIT), "{none} of {period}");
        }
        assert_eq!(reported(-1, 100_000, 50_000), None, "the admin limits its vCPUs");
        assert_eq!(
            reported(90_000, 100_000, 50_000),
            Some(90_000),
            "and did so after we had limited the guest"
        );
        assert_eq!(quota(&HashMap::new()), None);
    }
}
