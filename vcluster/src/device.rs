//! The cards that nodes can have to themselves, and how the admin lists them.

use crate::error::{Error, ParseError, Result};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;

/// The highest VLAN id of IEEE 802.1Q.
const LAST_VLAN: u32 = 4094;

/// A kind of PCI function.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Device {
    /// A virtual function of an Ethernet card (SR-IOV).
    Network,
    /// An InfiniBand adapter, or a virtual function of one.
    Infiniband,
    /// A GPU.
    Gpu,
}

impl Device {
    /// All kinds.
    pub const ALL: [Self; 3] = [Self::Network, Self::Infiniband, Self::Gpu];

    /// Its name in options, configuration and Slurm's features.
    pub fn name(self) -> &'static str {
        match self {
            Self::Network => "network",
            Self::Infiniband => "infiniband",
            Self::Gpu => "gpu",
        }
    }
}

impl fmt::Display for Device {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for Device {
    type Err = ParseError;
    fn from_str(text: &str) -> Result<Self, ParseError> {
        let found = Self::ALL.into_iter().find(|kind| kind.name() == text);
        found.ok_or_else(|| ParseError::new(text, "network, infiniband or gpu"))
    }
}

/// The PCI addresses of one kind, by host name.
type Functions = BTreeMap<String, Vec<String>>;

/// The `[devices]` section.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Devices {
    /// First address of the nodes' network cards, with its prefix length.
    pub addresses: String,
    /// The first of `count` + 1 VLANs that keep clusters apart on these cards; 0 for none.
    pub first_vlan: u32,
    /// The admin accepts that cards let clusters reach each other.
    pub unfiltered: bool,
    /// Virtual functions of Ethernet cards.
    pub network: Functions,
    /// InfiniBand adapters.
    pub infiniband: Functions,
    /// GPUs.
    pub gpu: Functions,
}

impl Devices {
    fn of_kind(&self, kind: Device) -> &Functions {
        match kind {
            Device::Network => &self.network,
            Device::Infiniband => &self.infiniband,
            Device::Gpu => &self.gpu,
        }
    }

    /// The functions of one kind that are listed for a host.
    pub fn listed(&self, kind: Device, host: &str) -> &[String] {
        self.of_kind(kind).get(host).map_or(&[], Vec::as_slice)
    }

    /// Whether any host has a function of this kind.
    pub fn has(&self, kind: Device) -> bool {
        self.of_kind(kind).values().any(|functions| !functions.is_empty())
    }

    /// Checks the section for a site of these `hosts` and `count` addresses.
    ///
    /// # Errors
    /// Names the offending key.
    pub(crate) fn check(&self, hosts: &[String], count: u32, isolates: bool) -> Result<()> {
        let mut seen = BTreeSet::new();
        for (kind, key) in
            Device::ALL.into_iter().zip(["devices.network", "devices.infiniband", "devices.gpu"])
        {
            for (host, functions) in self.of_kind(kind) {
                if !hosts.contains(host) {
                    return Err(Error::key(
                        key,
                        format!("{host} is not one of the hosts: {}", hosts.join(", ")),
                    ));
                }
                for function in functions {
                    let why = match pci_parts(function) {
                        None => "is not a PCI address as `lspci -D` prints it, such as 0000:3b:02.0",
                        Some(_) if !seen.insert((host, function)) => "is listed twice",
                        Some(_) => continue,
                    };
                    return Err(Error::key(key, format!("{host}: {function} {why}")));
                }
            }
        }
        let is_open = self.has(Device::Infiniband) || self.has(Device::Network) && self.first_vlan == 0;
        if self.has(Device::Network) && self.addresses.is_empty() {
            Err(Error::key("devices.addresses", "not set, but NICs are listed"))
        } else if self.first_vlan > 0 && self.first_vlan.saturating_add(count) > LAST_VLAN {
            Err(Error::key(
                "devices.first_vlan",
                format!("`count` + 1 VLANs from there go beyond {LAST_VLAN}"),
            ))
        } else if isolates && is_open && !self.unfiltered {
            let why = "passed-through NICs bypass the filter that keeps clusters apart. Set it to true if you accept that; \
                       for Ethernet, `first_vlan` keeps them apart";
            Err(Error::key("devices.unfiltered", why))
        } else {
            Ok(())
        }
    }
}

/// Domain, bus, slot and function of an address as sysfs spells it, in hexadecimal.
pub(crate) fn pci_parts(address: &str) -> Option<[&str; 4]> {
    let (rest, function) = address.split_once('.')?;
    let [domain, bus, slot] = rest.split(':').collect::<Vec<_>>()[..] else { return None };
    let parts = [domain, bus, slot, function];
    let is_hex = |(part, digits): (&&str, usize)| {
        part.len() == digits && part.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
    };
    parts.iter().zip([4, 2, 2, 1]).all(is_hex).then_some(parts)
}

#[cfg(test)]
mod tests {
    use crate::config::Config;
    use crate::host::Host;

    fn check(text: &str) -> Result<(), String> {
        let text =
            format!("bridge = 'br0'\naddresses = '10.77.0.100/24'\nhosts = ['a', 'b']\n[devices]\n{text}");
        let config = Config::parse("/x.toml".as_ref(), &text).map_err(|why| why.to_string())?;
        Host::check_config("a", &config).map_err(|why| why.to_string())
    }

    #[test]
    fn a_list_that_could_give_the_wrong_card_or_open_a_cluster_is_refused() {
        let network = "network.a = ['0000:3b:02.0']\naddresses = '10.78.0.1/24'";
        assert_eq!(check(&format!("{network}\nfirst_vlan = 100\ngpu.b = ['0000:3b:02.0']")), Ok(()));
        for (text, why) in [
            ("gpu.a = ['3b:02.0']", "devices.gpu: a: 3b:02.0 is not a PCI address"),
            ("gpu.a = ['0000:3B:02.0']", "devices.gpu: a: 0000:3B:02.0 is not a PCI address"),
            ("gpu.c = ['0000:3b:02.0']", "devices.gpu: c is not one of the hosts"),
            (&format!("{network}\ngpu.a = ['0000:3b:02.0']"), "devices.gpu: a: 0000:3b:02.0 is listed twice"),
            ("network.a = ['0000:3b:02.0']", "devices.addresses: not set"),
            (network, "devices.unfiltered: passed-through NICs bypass the filter"),
            (
                "infiniband.a = ['0000:3b:02.0']\nfirst_vlan = 9",
                "devices.unfiltered: passed-through NICs bypass the filter",
            ),
            (&format!("{network}\nfirst_vlan = 4000"), "devices.first_vlan"),
            ("addresses = '10.77.0.1/24'", "devices.addresses: overlaps"),
        ] {
            assert!(check(text).unwrap_err().starts_with(why), "{text}: {:?}", check(text));
        }
    }
}
