//! The pins that a running guest's XML shows. Asking libvirt-dbus for them would take seven requests to libvirtd.
//!
//! libvirt answers those from the same definition: a thread has its own pin, or else the `cpuset` of `<vcpu>`, or else all online CPUs
//! (`virDomainDefGetVcpuPinInfoHelper` and `qemuDomainGetEmulatorPinInfo`).

use crate::libvirt::definition::{child, online_vcpus};
use roxmltree::Node;
use trimtab_base::topology::CpuSet;
use trimtab_tuner::control::placement::{EMULATOR, vcpu};
use trimtab_tuner::knob::{Knob, KnobValue};

/// The pins of the vCPUs and the emulator. `None` where libvirt's answer may differ: the XML lacks the CPUs that numad has chosen, and
/// may name some that this host does not have.
pub(super) fn defined(domain: Node<'_, '_>, online: &CpuSet) -> Option<Vec<(Knob, KnobValue)>> {
    let is_running = domain.has_attribute("id");
    let all = child(domain, "vcpu").filter(|all| is_running && all.attribute("placement") != Some("auto"))?;
    let pin = |knob: Knob, element: &str, number: Option<&str>| {
        let mut tuning = child(domain, "cputune").into_iter().flat_map(|tune| tune.children());
        let own = tuning.find(|pin| pin.has_tag_name(element) && pin.attribute("vcpu") == number);
        let cpus: CpuSet = match own.unwrap_or(all).attribute("cpuset") {
            Some(list) => list.parse().ok()?,
            None => online.clone(),
        };
        cpus.minus(online).is_empty().then_some((knob, KnobValue::Cpus(cpus)))
    };
    let vcpus = (0..online_vcpus(domain)?).map(|n| pin(vcpu(n), "vcpupin", Some(&n.to_string())));
    vcpus.chain([pin(EMULATOR, "emulatorpin", None)]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The pins of a domain on a host with four CPUs.
    fn pins(id: &str, inside: &str) -> Option<String> {
        let xml = format!("<domain {id}>{inside}</domain>");
        let pins = defined(roxmltree::Document::parse(&xml).unwrap().root_element(), &CpuSet::first(4))?;
        Some(pins.iter().map(|(_, cpus)| cpus.to_string()).collect::<Vec<_>>().join(" "))
    }

    #[test]
    fn pins_are_taken_from_the_xml_only_where_libvirt_would_say_the_same() {
        for (inside, expected) in [
            ("<vcpu placement='static' current='2'>3</vcpu>", Some("0-3 0-3 0-3")),
            (
                "<vcpu cpuset='1-2'>2</vcpu><cputune><vcpupin vcpu='1' cpuset='0,3'/></cputune>",
                Some("1-2 0,3 1-2"),
            ),
            ("<vcpu>1</vcpu><cputune><shares>5</shares><emulatorpin cpuset='2'/></cputune>", Some("0-3 2")),
            ("<vcpu placement='auto'>1</vcpu>", None),
            ("<vcpu cpuset='0-63'>1</vcpu>", None),
        ] {
            assert_eq!(pins("id='1'", inside).as_deref(), expected, "{inside}");
        }
        assert_eq!(pins("", "<vcpu>1</vcpu>"), None, "it has been shut down");
    }
}
