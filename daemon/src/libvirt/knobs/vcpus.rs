//! The number of online vCPUs.
//!
//! vCPUs are unplugged only under KVM. Without it unplugging fails, and qemu has crashed on the next hotplug.

use super::super::definition;
use super::super::proxies::AFFECT_LIVE;
use super::{Answer, KnobIo, Target, refused};
use trimtab_tuner::control::Family;
use trimtab_tuner::control::vcpus::{FAMILY, KNOB};
use trimtab_tuner::knob::{Knob, KnobValue};

/// Reads and writes the vcpus family's knob.
pub(super) struct VcpusIo;

impl KnobIo for VcpusIo {
    fn family(&self) -> &'static Family {
        &FAMILY
    }

    fn read<'a>(&'a self, target: &'a Target) -> Answer<'a, Vec<(Knob, KnobValue)>> {
        Box::pin(async move {
            let domain = target.xml().await?;
            let vcpus = definition::online_vcpus(domain.root_element());
            Ok(vcpus.map(|vcpus| (KNOB, KnobValue::Number(i64::from(vcpus)))).into_iter().collect())
        })
    }

    fn write<'a>(&'a self, guest: &'a Target, knob: Knob, value: &'a KnobValue) -> Answer<'a, ()> {
        Box::pin(async move {
            let wanted =
                value.number().and_then(|vcpus| u32::try_from(vcpus).ok()).filter(|&vcpus| vcpus > 0);
            let wanted =
                wanted.ok_or_else(|| refused(format!("{knob} takes a number of vCPUs, not {value}")))?;
            let (now, is_kvm) = {
                let domain = guest.domain.get_xml_desc(0).await?;
                let domain =
                    roxmltree::Document::parse(&domain).map_err(|error| refused(error.to_string()))?;
                let root = domain.root_element();
                (definition::online_vcpus(root), definition::parse(root).is_kvm)
            };
            let stays = |why: &str| {
                tracing::warn!(
                    guest = guest.name,
                    "its vCPUs stay until it restarts, beyond {wanted}: {why}"
                );
            };
            match now {
                Some(now) if now > wanted && !is_kvm => stays("they cannot be unplugged without KVM"),
                Some(now) if now > wanted => {
                    if let Err(error) = guest.domain.set_vcpus(wanted, AFFECT_LIVE).await {
                        stays(&error.to_string());
                    }
                }
                _ => guest.domain.set_vcpus(wanted, AFFECT_LIVE).await?,
            }
            Ok(())
        })
    }
}
