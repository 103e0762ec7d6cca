//! Limits on network cards (`<bandwidth>`). They are read from the domain XML, and libvirtd sets them with `tc` (src/util/virnetdevbandwidth.c).
//!
//! That needs the kernel's `sch_htb`, `sch_sfq`, `sch_ingress`, `cls_u32`, `cls_fw` and `act_police`.

use super::super::definition::{card, child};
use super::super::proxies::AFFECT_LIVE;
use super::{Answer, KnobIo, Target, refused};
use roxmltree::Node;
use std::collections::HashMap;
use trimtab_tuner::control::Family;
use trimtab_tuner::control::network::{FAMILY, NO_LIMIT, knob};
use trimtab_tuner::identify::network::Direction;
use trimtab_tuner::knob::{Knob, KnobValue};
use zbus::Variant;

/// libvirt's names of each direction, its rate and its burst.
const NAMES: [(Direction, [&str; 3]); 2] = [
    (Direction::Received, ["inbound", "inbound.average", "inbound.burst"]),
    (Direction::Sent, ["outbound", "outbound.average", "outbound.burst"]),
];
/// The burst is a tenth of a second's worth, within these bounds. libvirt's own, a whole second, lets the link's queue fill up, and one
/// near an offloaded packet of 64 KiB starves the guest.
const BURST_KIB: (u32, u32) = (192, 8_192);

/// Reads and writes the network family's knobs.
pub(super) struct NetworkIo;

impl KnobIo for NetworkIo {
    fn family(&self) -> &'static Family {
        &FAMILY
    }

    fn read<'a>(&'a self, target: &'a Target) -> Answer<'a, Vec<(Knob, KnobValue)>> {
        Box::pin(async move { Ok(values(target.xml().await?.root_element())) })
    }

    fn write<'a>(&'a self, target: &'a Target, knob: Knob, value: &'a KnobValue) -> Answer<'a, ()> {
        Box::pin(async move {
            let average = value.number().and_then(|it| u32::try_from(it).ok());
            let average = average.ok_or_else(|| refused(format!("{knob} takes kB a second, not {value}")))?;
            let limit = limits(target.xml().await?.root_element()).into_iter().find(|it| it.knob == knob);
            let limit = limit.ok_or_else(|| refused(format!("there is no NIC for {knob}")))?;
            let written = limit.set(target, average).await;
            // A call that fails halfway, for want of a kernel module, leaves a limit on the tap that libvirt does not report.
            if written.is_err() {
                drop(limit.set(target, u32::try_from(limit.average).unwrap_or_default()).await);
            }
            written
        })
    }
}

pub(super) fn values(domain: Node<'_, '_>) -> Vec<(Knob, KnobValue)> {
    limits(domain).into_iter().map(|it| (it.knob, KnobValue::Number(it.average))).collect()
}

/// One direction of one card.
struct Limit {
    knob: Knob,
    mac: String,
    /// The names of its rate and its burst.
    names: [&'static str; 2],
    average: i64,
}

impl Limit {
    async fn set(&self, target: &Target, average: u32) -> zbus::Result<()> {
        let burst = if average == 0 { 0 } else { (average / 10).clamp(BURST_KIB.0, BURST_KIB.1) };
        let parameters =
            HashMap::from([(self.names[0], Variant::U32(average)), (self.names[1], Variant::U32(burst))]);
        target.domain.set_interface_parameters(&self.mac, parameters, AFFECT_LIVE).await
    }
}

/// The limits of all cards. A direction with only a guarantee (`floor`) has none that could be set.
fn limits(domain: Node<'_, '_>) -> Vec<Limit> {
    let of_card = |interface: Node<'_, '_>| {
        let mac = card(interface)?.mac;
        let limit = |(direction, [element, rate, burst]): (Direction, [&'static str; 3])| {
            let set = child(interface, "bandwidth").and_then(|it| child(it, element));
            let average = set.map_or(Some(NO_LIMIT), |it| it.attribute("average")?.parse().ok())?;
            Some(Limit { knob: knob(&mac, direction)?, mac: mac.clone(), names: [rate, burst], average })
        };
        Some(NAMES.into_iter().filter_map(limit).collect::<Vec<_>>())
    };
    child(domain, "devices").into_iter().flat_map(|it| it.children()).filter_map(of_card).flatten().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_card_with_a_tap_has_a_knob_for_each_direction() {
        let xml = "<domain><devices>
            <interface type='bridge'><mac address='52:54:00:AB:00:01'/><target dev='vnet0'/>
                <bandwidth><outbound average='2250' burst='225'/></bandwidth></interface>
            <interface type='network'><mac address='52:54:00:ab:00:02'/><target dev='vnet1'/>
                <bandwidth><inbound floor='100'/></bandwidth></interface>
            <interface type='hostdev'><mac address='52:54:00:ab:00:03'/></interface>
            <interface type='vhostuser'><mac address='52:54:00:ab:00:04'/><target dev='vhu0'/></interface></devices></domain>";
        let found = limits(roxmltree::Document::parse(xml).unwrap().root_element());
        let found: Vec<String> = found.iter().map(|it| format!("{} {}", it.knob, it.average)).collect();
        assert_eq!(
            found,
            ["net-525400ab0001.received 0", "net-525400ab0001.sent 2250", "net-525400ab0002.sent 0"]
        );
    }
}
