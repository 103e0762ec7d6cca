//! CPU shares through libvirt, or the nice value if there is no CPU controller.

use super::super::proxies::AFFECT_LIVE;
use super::nice::Nice;
use super::{Answer, KnobIo, Target, refused};
use std::collections::HashMap;
use trimtab_tuner::control::Family;
use trimtab_tuner::control::priority::{FAMILY, NICE, SHARES};
use trimtab_tuner::knob::{Knob, KnobValue};
use zbus::Variant;

/// libvirt's name of the parameter.
const CPU_SHARES: &str = "cpu_shares";

/// Reads and writes the priority family's knobs.
pub(super) struct PriorityIo;

impl KnobIo for PriorityIo {
    fn family(&self) -> &'static Family {
        &FAMILY
    }

    fn read<'a>(&'a self, target: &'a Target) -> Answer<'a, Vec<(Knob, KnobValue)>> {
        Box::pin(async move {
            if let Some(shares) = shares(target).await? {
                return Ok(vec![(SHARES, KnobValue::Number(shares))]);
            }
            // Reading fails, and so hides the knob, if a change could not be undone.
            let nice = Nice::of(target).read(&target.name).ok();
            Ok(nice.map(|nice| (NICE, KnobValue::Number(nice.into()))).into_iter().collect())
        })
    }

    fn write<'a>(&'a self, target: &'a Target, knob: Knob, value: &'a KnobValue) -> Answer<'a, ()> {
        Box::pin(async move {
            let number =
                value.number().ok_or_else(|| refused(format!("{knob} takes a number, not {value}")))?;
            if knob == SHARES {
                let shares =
                    u64::try_from(number).map_err(|_| refused(format!("{knob} cannot be {number}")))?;
                let parameters = HashMap::from([(CPU_SHARES, Variant::U64(shares))]);
                return target.domain.set_scheduler_parameters(parameters, AFFECT_LIVE).await;
            }
            let nice = i32::try_from(number).map_err(|_| refused(format!("{knob} cannot be {number}")))?;
            Nice::of(target).write(&target.name, nice).await.map_err(|error| refused(error.to_string()))
        })
    }
}

/// The guest's CPU shares; `None` if libvirt has no CPU controller.
async fn shares(target: &Target) -> zbus::Result<Option<i64>> {
    let value = target.cpu_controller().await?.and_then(|parameters| parameters.get(CPU_SHARES));
    Ok(value.and_then(|value| i64::try_from(super::super::stats::number(value)?).ok()))
}
