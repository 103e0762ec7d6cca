//! IP addresses for nodes. The configured range is split among the hosts, so each can allocate without asking the others.

use crate::error::ParseError;
use sha2::{Digest as _, Sha256};
use std::collections::BTreeSet;
use std::net::Ipv4Addr;

/// A range of consecutive IPv4 addresses within one subnet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Range {
    /// Lowest address.
    pub first: Ipv4Addr,
    /// Prefix length of the subnet.
    pub prefix: u8,
    /// Number of addresses.
    pub count: u32,
}

impl Range {
    /// Parses the first address, such as `10.77.0.100/24`, of a range of `count`.
    ///
    /// # Errors
    /// The text is malformed, or the range extends beyond its subnet.
    pub fn new(text: &str, count: u32) -> Result<Self, ParseError> {
        let bad = || ParseError::new(text, "an IPv4 address with a prefix, such as 10.77.0.100/24");
        let (first, prefix) = text.split_once('/').ok_or_else(bad)?;
        let first: Ipv4Addr = first.parse().map_err(|_| bad())?;
        let prefix: u8 = prefix.parse().ok().filter(|prefix| (8..=30).contains(prefix)).ok_or_else(bad)?;
        let host = u32::MAX >> prefix;
        let start = first.to_bits() & host;
        // The network and broadcast addresses are not usable.
        if start == 0 || count == 0 || start.checked_add(count).is_none_or(|end| end > host) {
            return Err(ParseError::new(text, "the first of `count` usable addresses in one subnet"));
        }
        Ok(Self { first, prefix, count })
    }

    /// Whether an address is in the same subnet as this range.
    pub fn subnet_contains(self, address: Ipv4Addr) -> bool {
        let mask = !(u32::MAX >> self.prefix);
        address.to_bits() & mask == self.first.to_bits() & mask
    }

    /// Whether an address belongs to this range.
    pub fn contains(self, address: Ipv4Addr) -> bool {
        address.to_bits().wrapping_sub(self.first.to_bits()) < self.count
    }

    /// The slice of the range that belongs to host number `index` out of `hosts`.
    pub fn share(self, index: u32, hosts: u32) -> Self {
        let start = |index: u32| u64::from(self.count) * u64::from(index) / u64::from(hosts.max(1));
        let (from, to) = (start(index) as u32, start(index + 1) as u32);
        Self { first: Ipv4Addr::from_bits(self.first.to_bits() + from), count: to - from, ..self }
    }

    /// All addresses in the range, in ascending order.
    pub fn iter(self) -> impl Iterator<Item = Ipv4Addr> {
        (0..self.count).map(move |n| Ipv4Addr::from_bits(self.first.to_bits() + n))
    }

    /// The lowest `count` addresses that are not taken, or `None` if there are too few.
    pub fn free(self, taken: &BTreeSet<Ipv4Addr>, count: usize) -> Option<Vec<Ipv4Addr>> {
        let free: Vec<Ipv4Addr> =
            self.iter().filter(|address| !taken.contains(address)).take(count).collect();
        (free.len() == count).then_some(free)
    }
}

/// The MAC of a cluster's interface with this number, below 4096. The bits above those are the cluster's tag, of which 33 follow from its id.
pub fn tagged_mac(cluster: &str, number: usize) -> String {
    let hash = Sha256::digest(cluster);
    // Locally administered, unicast, and below the fe that libvirt gives to taps.
    let bytes = [
        hash[0] & 0x7c | 2,
        hash[1],
        hash[2],
        hash[3],
        hash[4] & 0xf0 | (number >> 8) as u8 & 0xf,
        number as u8,
    ];
    bytes.map(|byte| format!("{byte:02x}")).join(":")
}

/// Derives a MAC address from an IP address, so that ARP caches stay valid when another node reuses the address.
pub fn mac(address: Ipv4Addr) -> String {
    let [_, b, c, d] = address.octets();
    format!("52:54:00:{b:02x}:{c:02x}:{d:02x}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn a_range_stays_in_its_network() {
        assert!(Range::new("10.77.0.100/24", 155).is_ok());
        for (text, count) in [
            ("10.77.0.100/24", 156),
            ("10.77.0.0/24", 1),
            ("10.77.0.1/24", 0),
            ("10.77.0.1", 1),
            ("10.77.0.1/33", 1),
        ] {
            assert!(Range::new(text, count).is_err(), "{text} {count}");
        }
    }

    proptest! {
        #[test]
        fn every_address_has_one_owner(count in 1..200_u32, hosts in 1..40_u32) {
            let range = Range::new("10.77.0.10/16", count).unwrap();
            let parts: Vec<Range> = (0..hosts).map(|index| range.share(index, hosts)).collect();
            let of = |part: &Range| part.free(&BTreeSet::new(), part.count as usize).unwrap();
            let all: Vec<Ipv4Addr> = parts.iter().flat_map(of).collect();
            prop_assert_eq!(all, of(&range));
            let sizes = parts.iter().map(|part| part.count);
            prop_assert!(sizes.clone().max().unwrap() - sizes.min().unwrap() <= 1);
        }

        #[test]
        fn taken_addresses_are_skipped(taken in proptest::collection::btree_set(0..50_u8, 0..50), wanted in 0..60_usize) {
            let range = Range::new("10.0.0.1/24", 50).unwrap();
            let taken: BTreeSet<Ipv4Addr> = taken.iter().map(|n| Ipv4Addr::new(10, 0, 0, n + 1)).collect();
            match range.free(&taken, wanted) {
                Some(free) => prop_assert!(free.len() == wanted && free.iter().all(|address| !taken.contains(address))),
                None => prop_assert!(50 - taken.len() < wanted),
            }
        }
    }
}
