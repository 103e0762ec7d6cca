//! Where a guest's VNC or SPICE server must listen, and whether this host could let it.

use crate::cluster::addresses;
use roxmltree::Node;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::Path;
use trimtab_cluster::safety::Listener;

/// `TCP_LISTEN` in /proc/net/tcp.
const LISTENING: &str = "0A";

/// What the running guest takes along. Its XML also shows the default address of qemu.conf, which does not move, so an address
/// counts only if the stored definition has it too.
pub(super) fn listeners(running: Node<'_, '_>, stored: Option<Node<'_, '_>>) -> BTreeSet<Listener> {
    let stored = stored.map(named).unwrap_or_default();
    named(running).into_iter().filter(|it| matches!(it, Listener::Port(_)) || stored.contains(it)).collect()
}

fn named(domain: Node<'_, '_>) -> BTreeSet<Listener> {
    let devices = domain.children().filter(|it| it.has_tag_name("devices")).flat_map(|it| it.children());
    let mut all = BTreeSet::new();
    for graphics in devices.filter(|it| it.has_tag_name("graphics")) {
        if graphics.attribute("autoport") == Some("no") {
            let ports =
                ["port", "tlsPort"].into_iter().filter_map(|name| graphics.attribute(name)?.parse().ok());
            all.extend(ports.map(Listener::Port));
        }
        let explicit = graphics.children().filter(|it| it.attribute("type") == Some("address"));
        let addresses = explicit.filter_map(|it| it.attribute("address")?.parse::<IpAddr>().ok());
        all.extend(addresses.filter(|it| !it.is_loopback() && !it.is_unspecified()).map(Listener::Address));
    }
    all
}

/// Those that this host cannot offer. Where /proc/1 is hidden, libvirt finds out.
pub(super) fn unavailable(wanted: &BTreeSet<Listener>) -> BTreeSet<Listener> {
    let is_unavailable = |listener: &Listener| match listener {
        Listener::Address(address) => {
            let own = addresses::own(Path::new("/proc"));
            !own.is_empty() && !own.contains(address)
        }
        Listener::Port(port) => ["tcp", "tcp6"].iter().any(|table| {
            std::fs::read_to_string(format!("/proc/1/net/{table}")).is_ok_and(|text| listens(&text, *port))
        }),
    };
    wanted.iter().copied().filter(is_unavailable).collect()
}

fn listens(table: &str, port: u16) -> bool {
    let end = format!(":{port:04X}");
    table.lines().map(str::split_whitespace).any(|mut words| {
        words.nth(1).is_some_and(|local| local.ends_with(&end)) && words.nth(1) == Some(LISTENING)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use roxmltree::Document;

    #[test]
    fn only_what_the_admin_has_fixed_is_needed() {
        let xml = |autoport: &str, address: &str| {
            format!(
                "<domain><devices><graphics port='5950' autoport='{autoport}'><listen type='address' {address}/></graphics></devices></domain>"
            )
        };
        let read = |running: &str, stored: &str| {
            let [running, stored] = [running, stored].map(|xml| Document::parse(xml).unwrap());
            Vec::from_iter(listeners(running.root_element(), Some(stored.root_element())))
        };
        let (own, any) = (xml("yes", "address='10.0.0.1'"), xml("no", "address='0.0.0.0'"));
        assert_eq!(read(&own, &own), [Listener::Address([10, 0, 0, 1].into())]);
        assert_eq!(read(&own, &xml("yes", "")), []);
        assert_eq!(read(&any, &any), [Listener::Port(5950)]);
    }

    #[test]
    fn a_port_is_taken_only_by_a_listener() {
        let table = "  0: 0100007F:173E 00000000:0000 0A 0\n  1: 0100007F:173F 0100007F:1740 06 0\n";
        assert_eq!([5950, 5951, 5952].map(|port| listens(table, port)), [true, false, false]);
    }
}
