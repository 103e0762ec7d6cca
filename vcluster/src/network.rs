//! The nodes' gateway, DNS servers and MPI network, and what they may reach. IPv4 only.

use crate::address::Range;
use crate::config::Config;
use crate::error::{Error, Result};
use ipnet::{Ipv4Net, Ipv4Subnets};
use std::net::Ipv4Addr;

/// How many subnets a filter lists for the hosts. On a site with more hosts than this, it lists none for the nodes.
pub const MAX_SUBNETS: usize = 12;
/// The smallest prefix of such a subnet, so that the hosts' addresses fit into an order.
const MIN_PREFIX: u8 = 27;
const UNREACHABLE: &str = "nodes cannot reach it: use an address in their subnet, or one behind `gateway`";

/// Validated network settings.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Network {
    /// Default gateway.
    pub gateway: Option<Ipv4Addr>,
    /// Name servers.
    pub dns: Vec<Ipv4Addr>,
    /// The MPI network's bridge and range, and the first address of the primary range. A node has the same offset in both ranges.
    mpi: Option<(String, Range, Ipv4Addr)>,
    /// The range of the nodes' network cards, and the first address of the primary range.
    cards: Option<(Range, Ipv4Addr)>,
    /// What the admin lets all nodes reach. It has no node's address.
    listed: Vec<Ipv4Net>,
}

impl Network {
    /// Validates the network settings of a configuration.
    ///
    /// # Errors
    /// Names the key whose value nodes could not use.
    pub fn new(config: &Config) -> Result<Self> {
        let all =
            Range::new(&config.addresses, config.count).map_err(|error| Error::key("addresses", error))?;
        let gateway = config.gateway.parse().ok().filter(|address| all.subnet_contains(*address));
        let gateway = gateway.filter(|gateway| all.iter().all(|node| node != *gateway));
        if gateway.is_none() && !config.gateway.is_empty() {
            let expected = "an IPv4 address in the nodes' subnet and outside their range";
            return Err(Error::key("gateway", format!("{} is not {expected}", config.gateway)));
        }
        if let Some(server) = config.dns.iter().find(|server| !is_reachable(**server, all, gateway)) {
            return Err(Error::key("dns", format!("{server}: {UNREACHABLE}")));
        }
        let mpi = match (config.mpi.bridge.as_str(), config.mpi.addresses.as_str()) {
            ("", "") => None,
            ("", _) => return Err(Error::key("mpi.bridge", "not set")),
            (bridge, addresses) => {
                let range = Range::new(addresses, config.count)
                    .map_err(|error| Error::key("mpi.addresses", error))?;
                if range.subnet_contains(all.first) || all.subnet_contains(range.first) {
                    return Err(Error::key("mpi.addresses", "overlaps the subnet of `addresses`"));
                }
                Some((bridge.to_owned(), range, all.first))
            }
        };
        let cards = Some(&config.devices.addresses).filter(|text| !text.is_empty());
        let cards = cards.map(|text| Range::new(text, config.count)).transpose();
        let cards = cards.map_err(|error| Error::key("devices.addresses", error))?;
        let mut others = mpi.iter().map(|(_, range, _)| *range).chain([all]);
        if cards.is_some_and(|own| {
            others.any(|it| own.subnet_contains(it.first) || it.subnet_contains(own.first))
        }) {
            return Err(Error::key(
                "devices.addresses",
                "overlaps the subnet of `addresses` or `mpi.addresses`",
            ));
        }
        let cards = cards.map(|range| (range, all.first));
        let servers = gateway.iter().chain(&config.dns).map(|address| Ok(Ipv4Net::from(*address)));
        let mut listed =
            config.reach.iter().map(|text| subnet(text)).chain(servers).collect::<Result<Vec<_>>>()?;
        for nodes in mpi.iter().map(|(_, range, _)| *range).chain([all]) {
            listed = listed.into_iter().flat_map(|net| without(net, nodes)).collect();
        }
        let network = Self { gateway, dns: config.dns.clone(), mpi, cards, listed };
        network.check_slurmctld(&config.slurm.slurmctld, all)?;
        Ok(network)
    }

    /// Rejects a slurmctld address that nodes cannot possibly reach. Sends no packets.
    fn check_slurmctld(&self, slurmctld: &str, own: Range) -> Result<()> {
        if slurmctld.is_empty() {
            return Ok(());
        }
        let (host, port) = slurmctld.rsplit_once(':').unwrap_or((slurmctld, "6817"));
        let bad = |why: &str| Err(Error::key("slurm.slurmctld", format!("{slurmctld}: {why}")));
        match host.parse::<Ipv4Addr>() {
            _ if host.contains(':') => bad("nodes support IPv4 only"),
            _ if port.parse::<u16>().is_err() => bad("expected ADDRESS:PORT, such as 10.77.0.1:6817"),
            Ok(address) if !is_reachable(address, own, self.gateway) => bad(UNREACHABLE),
            Err(_) if self.dns.is_empty() => bad("nodes cannot resolve names: set `dns`, or give an address"),
            _ => Ok(()),
        }
    }

    /// What the nodes at these addresses may reach, as few subnets: each other, `hosts`, and what the admin lists.
    pub fn reach(&self, nodes: &[Ipv4Addr], hosts: &[Ipv4Addr]) -> Vec<Ipv4Net> {
        let second = nodes.iter().filter_map(|node| Some(self.mpi_interface(*node)?.1));
        let addresses = nodes.iter().chain(hosts).copied().chain(second).map(Ipv4Net::from);
        Ipv4Net::aggregate(&addresses.chain(self.listed.iter().copied()).collect())
    }

    /// Bridge, address and prefix length of the MPI interface of the node with this primary address.
    pub fn mpi_interface(&self, address: Ipv4Addr) -> Option<(&str, Ipv4Addr, u8)> {
        let (bridge, range, first) = self.mpi.as_ref()?;
        let place = address.to_bits().wrapping_sub(first.to_bits());
        Some((bridge, Ipv4Addr::from_bits(range.first.to_bits().wrapping_add(place)), range.prefix))
    }

    /// Address and prefix length of the network card of the node with this primary address, and its place in the range.
    pub(crate) fn card(&self, address: Ipv4Addr) -> Option<(Ipv4Addr, u8, u32)> {
        let (range, first) = self.cards?;
        let place = address.to_bits().wrapping_sub(first.to_bits());
        Some((Ipv4Addr::from_bits(range.first.to_bits().wrapping_add(place)), range.prefix, place))
    }
}

/// The hosts from which a cluster can be reached: all if few subnets hold exactly them, and otherwise those in the largest subnets.
pub fn choose_logins(hosts: &[Ipv4Addr]) -> Vec<Ipv4Addr> {
    let nets = Ipv4Net::aggregate(&hosts.iter().copied().map(Ipv4Net::from).collect());
    let mut nets: Vec<_> =
        nets.iter().flat_map(|it| Ipv4Subnets::new(it.network(), it.broadcast(), MIN_PREFIX)).collect();
    nets.sort_by_key(Ipv4Net::prefix_len);
    nets.truncate(MAX_SUBNETS);
    hosts.iter().copied().filter(|host| nets.iter().any(|net| net.contains(host))).collect()
}

fn subnet(text: &str) -> Result<Ipv4Net> {
    let net = text.parse().or_else(|_| text.parse::<Ipv4Addr>().map(Ipv4Net::from)).ok();
    // 10.1.2.3/8 is more likely a mistake than 16 million addresses.
    let net = net.filter(|net| *net == net.trunc());
    net.ok_or_else(|| {
        Error::key("reach", format!("{text} is not an IPv4 address, or a subnet such as 10.1.0.0/16"))
    })
}

/// The parts of a subnet below and above a range.
fn without(net: Ipv4Net, range: Range) -> impl Iterator<Item = Ipv4Net> {
    // A range has neither the first nor the last address of its own subnet.
    let [below, above] =
        [range.first.to_bits() - 1, range.first.to_bits() + range.count].map(Ipv4Addr::from_bits);
    Ipv4Subnets::new(net.network(), net.broadcast().min(below), 0).chain(Ipv4Subnets::new(
        net.network().max(above),
        net.broadcast(),
        0,
    ))
}

fn is_reachable(address: Ipv4Addr, subnet: Range, gateway: Option<Ipv4Addr>) -> bool {
    !address.is_loopback() && (subnet.subnet_contains(address) || gateway.is_some())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_filter_lists_few_subnets_for_any_hosts() {
        for (count, step, chosen) in [(12, 7, 12), (150, 1, 150), (512, 4, 12), (5000, 1, 384)] {
            let hosts: Vec<_> = (0..count).map(|n| Ipv4Addr::from_bits(0x0a00_0001 + n * step)).collect();
            let logins = choose_logins(&hosts);
            assert_eq!(logins.len(), chosen);
            assert!(Network::default().reach(&[], &logins).len() <= MAX_SUBNETS);
        }
    }

    fn network(text: &str) -> Result<Network> {
        let text = format!("bridge = 'br0'\naddresses = '10.77.0.100/24'\n{text}");
        Network::new(&Config::parse("/x.toml".as_ref(), &text).unwrap())
    }

    #[test]
    fn an_unreachable_slurmctld_is_rejected() {
        for (slurmctld, why) in [
            ("10.78.0.1:6817", UNREACHABLE),
            ("127.0.0.1:6817", UNREACHABLE),
            ("head:6817", "nodes cannot resolve"),
            ("10.77.0.1:x", "expected ADDRESS:PORT"),
            ("[fd00::1]:6817", "nodes support IPv4 only"),
        ] {
            let error = network(&format!("[slurm]\nslurmctld = '{slurmctld}'")).unwrap_err().to_string();
            assert!(error.starts_with(&format!("slurm.slurmctld: {slurmctld}: {why}")), "{error}");
        }
        let slurm = |address| {
            format!("gateway = '10.77.0.1'\ndns = ['10.1.1.1']\n[slurm]\nslurmctld = '{address}:6817'")
        };
        assert!(network(&slurm("10.78.0.1")).is_ok() && network(&slurm("head")).is_ok());
        assert!(
            network("gateway = '10.78.0.1'").unwrap_err().to_string().starts_with("gateway: 10.78.0.1 is no")
        );
    }

    #[test]
    fn a_node_has_the_same_place_on_both_networks() {
        let network = network("[mpi]\nbridge = 'ib0'\naddresses = '10.1.0.10/16'").unwrap();
        let mpi_interface = network.mpi_interface(Ipv4Addr::new(10, 77, 0, 103));
        assert_eq!(mpi_interface, Some(("ib0", Ipv4Addr::new(10, 1, 0, 13), 16)));
        assert_eq!(Network::default().mpi_interface(Ipv4Addr::LOCALHOST), None);
    }

    #[test]
    fn nothing_that_the_admin_lists_opens_another_cluster() {
        let reaches = |text: &str, others: &str| {
            let network =
                network(&format!("{text}\n[mpi]\nbridge = 'ib0'\naddresses = '10.1.0.10/16'")).unwrap();
            let nodes = [104, 105, 150].map(|last| Ipv4Addr::new(10, 77, 0, last));
            let reach = network.reach(&nodes, &[Ipv4Addr::new(10, 77, 0, 2)]);
            let is_in =
                |text: &&str| reach.iter().any(|net| net.contains(&text.parse::<Ipv4Addr>().unwrap()));
            others.split(' ').filter(is_in).collect::<Vec<_>>().join(" ")
        };
        let own = "10.77.0.104 10.77.0.105 10.77.0.150 10.1.0.14 10.1.0.60 10.77.0.2";
        let foreign = "10.77.0.100 10.77.0.103 10.77.0.106 10.77.0.199 10.1.0.10 10.1.0.109";
        let rest = "0.0.0.1 10.77.0.1 10.77.0.99 10.77.0.200 10.1.0.110 10.9.9.9 255.255.255.255";
        let all = format!("{own} {foreign} {rest}");
        assert_eq!(reaches("", &all), own);
        assert_eq!(
            reaches("gateway = '10.77.0.1'\ndns = ['10.9.9.9']", &all),
            format!("{own} 10.77.0.1 10.9.9.9")
        );
        assert_eq!(
            reaches("reach = ['10.77.0.0/24']", &all),
            format!("{own} 10.77.0.1 10.77.0.99 10.77.0.200")
        );
        assert_eq!(reaches("reach = ['0.0.0.0/0']", &all), format!("{own} {rest}"));
    }

    #[test]
    fn unusable_settings_are_rejected_by_key() {
        for (text, key) in [
            ("gateway = '10.77.0.150'", "gateway"),
            ("dns = ['10.1.1.1']", "dns"),
            ("reach = ['storage']", "reach"),
            ("reach = ['10.1.2.3/8']", "reach"),
            ("gateway = '10.77.0.1'\ndns = ['127.0.0.53']", "dns"),
            ("[mpi]\nbridge = 'ib0'\naddresses = '10.77.1.1/16'", "mpi.addresses"),
        ] {
            assert!(
                matches!(network(text), Err(Error::ConfigKey { key: found, .. }) if found == key),
                "{text}"
            );
        }
        assert!(network("[slurm]\nslurmctld = '10.77.0.1'").is_ok(), "slurmd has a default port");
    }
}
