//! Distributes a cluster's nodes over hosts, all or nothing.

use crate::device::Device;
use crate::error::{Error, Result};
use crate::is_default;
use crate::record::{Request, Shape};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;

/// Resources that nodes consume on a host.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Capacity {
    /// Number of vCPUs.
    pub vcpus: u32,
    /// Memory in MiB.
    pub memory_mib: u64,
    /// Number of IP addresses; each node needs one.
    pub addresses: u32,
}

impl Capacity {
    /// How many nodes of this shape fit.
    pub fn fits(self, shape: Shape) -> u32 {
        let by_memory = u32::try_from(self.memory_mib / shape.memory_mib.max(1)).unwrap_or(u32::MAX);
        by_memory.min(self.vcpus / shape.vcpus.max(1)).min(self.addresses)
    }

    /// What remains after starting one node of this shape.
    #[must_use]
    pub fn minus(self, shape: Shape) -> Self {
        Self {
            vcpus: self.vcpus.saturating_sub(shape.vcpus),
            memory_mib: self.memory_mib.saturating_sub(shape.memory_mib),
            addresses: self.addresses.saturating_sub(1),
        }
    }
}

impl fmt::Display for Capacity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} vCPUs, {} MiB, {} addresses", self.vcpus, self.memory_mib, self.addresses)
    }
}

/// A host's free and total capacity for nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Room {
    /// Host name.
    pub host: String,
    /// Available now.
    pub free: Capacity,
    /// Available when the host is empty.
    pub total: Capacity,
    /// The addresses of parked clusters that an urgent one may borrow.
    #[serde(default, skip_serializing_if = "is_default")]
    pub lendable: u32,
    /// What only some clusters ask for.
    #[serde(default, skip_serializing_if = "is_default")]
    pub extras: Extras,
}

impl Room {
    /// Leaves only the vCPUs of as many nodes as its extras are enough for.
    pub(crate) fn limit_to(&mut self, request: &Request) {
        self.free.vcpus = self.free.vcpus.min(self.extras.fit(request).saturating_mul(request.shape.vcpus));
    }
}

/// A host's free cards, scratch space and bandwidth.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Extras {
    /// The number of cards of each kind.
    pub cards: BTreeMap<Device, u32>,
    /// Why a listed card that no node has is not among them, for one such card.
    pub withheld: Option<String>,
    /// Free space for scratch disks.
    pub scratch_mib: u64,
    /// The bandwidth that is not booked.
    pub bandwidth_mbit: u32,
    /// Whether it can attach data sets.
    pub takes_data: bool,
}

impl Extras {
    /// How many nodes of this request they are enough for.
    pub(crate) fn fit(&self, request: &Request) -> u32 {
        let by_scratch =
            self.scratch_mib.checked_div(request.scratch_mib).and_then(|it| u32::try_from(it).ok());
        let by_cards = request.devices.iter().map(|kind| self.cards.get(kind).copied().unwrap_or(0));
        let by_link = self.bandwidth_mbit.checked_div(request.bandwidth_mbit);
        let by_data = (!request.data.is_empty() && !self.takes_data).then_some(0);
        by_cards.chain(by_scratch).chain(by_link).chain(by_data).min().unwrap_or(u32::MAX)
    }

    /// What there is of the things that this request asks for.
    pub(crate) fn describe(&self, request: &Request) -> String {
        if !request.data.is_empty() && !self.takes_data {
            return "no support for data sets (nbdkit, libnbd-bin)".to_owned();
        }
        let cards = request
            .devices
            .iter()
            .map(|kind| format!("{} {kind} devices", self.cards.get(kind).unwrap_or(&0)));
        let scratch = (request.scratch_mib > 0).then(|| format!("{} MiB of scratch space", self.scratch_mib));
        let withheld = self.withheld.as_ref().filter(|_| !request.devices.is_empty());
        let link =
            (request.bandwidth_mbit > 0).then(|| format!("{} Mbit/s of its link", self.bandwidth_mbit));
        let free = cards.chain(scratch).chain(link).collect::<Vec<_>>().join(", ");
        format!("{free} free{}", withheld.map(|why| format!(" ({why})")).unwrap_or_default())
    }
}

/// Returns the number of nodes for each of `hosts`, using as many hosts as possible, or with `pack` as few.
///
/// # Errors
/// Not all nodes fit.
pub fn place(hosts: &[Room], nodes: u32, shape: Shape, pack: bool) -> Result<Vec<u32>> {
    let most: Vec<u32> = hosts.iter().map(|host| host.free.fits(shape)).collect();
    let is_too_small = |capacity: fn(&Room) -> Capacity| {
        hosts.iter().map(|host| u64::from(capacity(host).fits(shape))).sum::<u64>() < u64::from(nodes)
    };
    if is_too_small(|host| host.free) {
        let describe = |Room { host, free, .. }: &Room| {
            format!("; {host} has room for {} ({free} free)", free.fits(shape))
        };
        let rooms: String = hosts.iter().map(describe).collect();
        let details = format!("there is no room for {nodes} nodes of {shape}{rooms}");
        return Err(Error::NoRoom { details, is_final: is_too_small(|host| host.total) });
    }
    let mut given = vec![0; hosts.len()];
    let mut order: Vec<usize> = (0..hosts.len()).collect();
    // Roomiest first; ties keep their order.
    order.sort_by_key(|&at| std::cmp::Reverse(most[at]));
    let mut left = nodes;
    while left > 0 {
        for &at in &order {
            let more = if pack { most[at].min(left) } else { u32::from(given[at] < most[at] && left > 0) };
            given[at] += more;
            left -= more;
        }
    }
    Ok(given)
}

/// A running cluster that may be parked.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Parkable {
    /// Cluster id.
    pub id: String,
    /// The host that coordinates it.
    pub coordinator: String,
    /// Seconds since it was requested.
    pub age_s: u64,
    /// Size of each node.
    pub shape: Shape,
    /// The number of its nodes on each host.
    pub nodes: BTreeMap<String, u32>,
}

/// The clusters to park so that these nodes fit: the youngest first, and none that is not needed. Empty if parking does not help.
pub fn preempt(hosts: &[Room], nodes: u32, shape: Shape, parkable: Vec<Parkable>) -> Vec<Parkable> {
    preempt_with(hosts, nodes, shape, parkable, |_| true)
}

/// [`preempt`], where only a cluster that `lends` makes its addresses available by being parked.
pub(crate) fn preempt_with(
    hosts: &[Room],
    nodes: u32,
    shape: Shape,
    mut parkable: Vec<Parkable>,
    lends: impl Fn(&Parkable) -> bool,
) -> Vec<Parkable> {
    let is_enough = |parked: &[Parkable]| {
        let fits = |Room { host, free, lendable, .. }: &Room| {
            let mut free = Capacity { addresses: free.addresses.saturating_add(*lendable), ..*free };
            for (it, &count) in parked.iter().filter_map(|it| Some((it, it.nodes.get(host)?))) {
                free.vcpus = free.vcpus.saturating_add(it.shape.vcpus.saturating_mul(count));
                free.addresses = free.addresses.saturating_add(if lends(it) { count } else { 0 });
                free.memory_mib =
                    free.memory_mib.saturating_add(it.shape.memory_mib.saturating_mul(count.into()));
            }
            u64::from(free.fits(shape))
        };
        hosts.iter().map(fits).sum::<u64>() >= u64::from(nodes)
    };
    if !is_enough(&parkable) {
        return Vec::new();
    }
    // Spare each cluster that can be spared, the oldest first.
    parkable.sort_by_key(|it| it.age_s);
    for at in (0..parkable.len()).rev() {
        let spared = parkable.remove(at);
        if !is_enough(&parkable) {
            parkable.insert(at, spared);
        }
    }
    parkable
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const SHAPE: Shape = Shape { vcpus: 2, memory_mib: 1024 };

    fn rooms(sizes: &[(u32, u64)]) -> Vec<Room> {
        let room = |(at, &(vcpus, memory_mib)): (usize, &(u32, u64))| Room {
            host: format!("h{at}"),
            free: Capacity { vcpus, memory_mib, addresses: 9 },
            total: Capacity { vcpus: 8, memory_mib: 9000, addresses: 9 },
            lendable: 0,
            extras: Extras::default(),
        };
        sizes.iter().enumerate().map(room).collect()
    }

    #[test]
    fn nodes_are_spread_or_packed_or_refused() {
        let hosts = rooms(&[(4, 9000), (8, 9000), (8, 1500)]);
        assert_eq!(place(&hosts, 4, SHAPE, false).unwrap(), [1, 2, 1]);
        assert_eq!(place(&hosts, 4, SHAPE, true).unwrap(), [0, 4, 0]);
        let error = |nodes| place(&hosts, nodes, SHAPE, true).unwrap_err().to_string();
        let why = "8 nodes of 2 vCPUs, 1024 MiB; h0 has room for 2 (4 vCPUs, 9000 MiB, 9 addresses free)";
        assert!(error(8).contains(why) && !error(8).contains("nor will"), "{}", error(8));
        assert!(error(13).contains("nor will there be"), "three empty hosts take 12");
        let roomy = rooms(&[(99, 99_000); 2]);
        assert_eq!(place(&roomy, 12, SHAPE, true).unwrap(), [9, 3], "limited by addresses");
    }

    #[test]
    fn the_youngest_clusters_that_help_are_parked() {
        let cluster = |id: &str, age_s, host: &str, count| Parkable {
            id: id.to_owned(),
            coordinator: String::new(),
            age_s,
            shape: SHAPE,
            nodes: [(host.to_owned(), count)].into(),
        };
        let all = [
            cluster("old", 900, "h0", 2),
            cluster("young", 20, "h1", 1),
            cluster("middle", 300, "h1", 1),
            cluster("on a cordoned host", 1, "h9", 4),
        ];
        let parked = |nodes| {
            let chosen = preempt(&rooms(&[(0, 0), (2, 1024)]), nodes, SHAPE, all.to_vec());
            chosen.into_iter().map(|it| it.id).collect::<Vec<_>>().join(" ")
        };
        let expected = ["", "young", "young middle", "young old", "young middle old", ""];
        assert_eq!([1, 2, 3, 4, 5, 6].map(parked), expected);
    }

    #[test]
    fn a_cluster_that_keeps_its_addresses_is_parked_only_for_its_other_room() {
        let all = [("old", 900), ("young", 20)].map(|(id, age_s)| Parkable {
            id: id.to_owned(),
            coordinator: String::new(),
            age_s,
            shape: SHAPE,
            nodes: [("h0".to_owned(), 1)].into(),
        });
        let parked = |nodes, addresses| {
            let mut hosts = rooms(&[(0, 0)]);
            hosts[0].free.addresses = addresses;
            let chosen = preempt_with(&hosts, nodes, SHAPE, all.to_vec(), |it| it.id == "old");
            chosen.into_iter().map(|it| it.id).collect::<Vec<_>>().join(" ")
        };
        assert_eq!(
            [parked(1, 0), parked(2, 0), parked(1, 1), parked(2, 1)],
            ["old", "", "young", "young old"]
        );
    }

    proptest! {
        #[test]
        fn all_find_room_or_none_does(sizes in proptest::collection::vec((0..20_u32, 0..20_000_u64), 1..20), nodes in 0..60_u32, pack: bool) {
            let hosts = rooms(&sizes);
            let most: Vec<u32> = hosts.iter().map(|host| host.free.fits(SHAPE)).collect();
            match place(&hosts, nodes, SHAPE, pack) {
                Ok(given) => {
                    prop_assert_eq!(given.iter().sum::<u32>(), nodes);
                    prop_assert!(given.iter().zip(&most).all(|(given, most)| given <= most));
                    let used = given.iter().filter(|given| **given > 0).count();
                    let mut sorted = most.clone();
                    sorted.sort_unstable_by(|a, b| b.cmp(a));
                    if pack {
                        let fewer: u32 = sorted.iter().take(used.saturating_sub(1)).sum();
                        prop_assert!(used == 0 || fewer < nodes, "one host fewer would do");
                    } else {
                        let hosts = most.iter().filter(|most| **most > 0).count();
                        prop_assert_eq!(used, hosts.min(nodes as usize));
                    }
                }
                Err(_) => prop_assert!(most.iter().sum::<u32>() < nodes),
            }
        }
    }
}
