//! Members on D-Bus, and the actions of polkit.

use crate::bus::{Bus, TRIMTAB_VCD};
use crate::lists::{compare, golden};
use roxmltree::Node;

/// `org.trimtab1.Manager method Explain (t) a{sv}`
fn member(interface: &str, node: Node<'_, '_>) -> String {
    let of = |name: &str| node.attribute(name).unwrap_or_default();
    let kind = node.tag_name().name();
    if kind == "property" {
        return format!("{interface} property {} {}", of("name"), of("type"));
    }
    let types = |inward: bool| -> String {
        let arguments = node.children().filter(|child| child.has_tag_name("arg"));
        let wanted = arguments.filter(|child| (child.attribute("direction") == Some("in")) == inward);
        wanted.filter_map(|child| child.attribute("type")).collect()
    };
    format!("{interface} {kind} {} ({}) {}", of("name"), types(true), types(false)).trim_end().to_owned()
}

/// The members of all interfaces in an introspection document.
fn members(xml: &str) -> Vec<String> {
    let options = roxmltree::ParsingOptions { allow_dtd: true, ..Default::default() };
    let document = roxmltree::Document::parse_with_options(xml, options).unwrap();
    let members = document
        .descendants()
        .filter(|node| ["method", "signal", "property"].contains(&node.tag_name().name()));
    members.map(|node| member(node.parent().unwrap().attribute("name").unwrap(), node)).collect()
}

#[test]
fn members_on_d_bus_are_still_there() {
    compare("dbus.txt", &golden("xml").iter().flat_map(|(_, xml)| members(xml)).collect());
}

#[test]
fn members_of_trimtab_vcd_are_still_there() {
    let Some(bus) = Bus::start() else { return };
    let _service = bus.trimtab_vcd();
    compare("dbus-vcd.txt", &members(bus.introspect(&TRIMTAB_VCD).trim()).into_iter().collect());
}

#[test]
fn actions_of_polkit_are_still_there() {
    let files = [
        include_str!("../../../systemd/org.trimtab1.policy"),
        include_str!("../../../systemd/org.trimtab1.vcluster.policy"),
    ];
    let actions = files.iter().flat_map(|text| text.split("<action id=\"").skip(1));
    compare("polkit.txt", &actions.filter_map(|rest| Some(rest.split_once('"')?.0.to_owned())).collect());
}
