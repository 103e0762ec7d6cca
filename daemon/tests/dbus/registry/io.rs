//! The daemon half of the example family: reads and writes its knob.

use super::blkio::{FAMILY, WEIGHT};
use std::collections::HashMap;
use trimtab_tuner::control::Family;
use trimtab_tuner::knob::{Knob, KnobValue};
use trimtabd::libvirt::knobs::{Answer, KnobIo, Target, refused};
use zbus::{OwnedVariant, Variant};

pub(super) struct BlkioIo;

impl KnobIo for BlkioIo {
    fn family(&self) -> &'static Family {
        &FAMILY
    }

    fn read<'a>(&'a self, target: &'a Target) -> Answer<'a, Vec<(Knob, KnobValue)>> {
        Box::pin(async move {
            let parameters: HashMap<String, OwnedVariant> =
                target.proxy().call("GetBlkioParameters", &(0_u32,)).await?;
            let weight = parameters.get("weight").and_then(|weight| u32::try_from(&**weight).ok());
            Ok(weight.map(|weight| (WEIGHT, KnobValue::Number(weight.into()))).into_iter().collect())
        })
    }

    fn write<'a>(&'a self, target: &'a Target, _knob: Knob, value: &'a KnobValue) -> Answer<'a, ()> {
        Box::pin(async move {
            let weight = value.number().and_then(|number| u32::try_from(number).ok());
            let weight = weight.ok_or_else(|| refused(format!("{value} is not a weight")))?;
            let parameters = HashMap::from([("weight", Variant::from(weight))]);
            target.proxy().call("SetBlkioParameters", &(parameters, 0_u32)).await
        })
    }
}
