//! The names and addresses of a cluster's nodes, as an order carries them.

use serde::{Deserialize, Serialize};
use std::net::Ipv4Addr;

/// The nodes' /etc/hosts, packed so that a thousand nodes fit into an order.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostsFile {
    cluster: String,
    /// The nodes are named CLUSTER-1, CLUSTER-2 and so on. Slurm's node has the cluster's name itself.
    is_numbered: bool,
    /// Each node's address minus the previous node's, modulo 2^32.
    deltas: Vec<u32>,
}

impl HostsFile {
    /// The file of a cluster whose nodes have these addresses.
    pub fn new(cluster: &str, is_numbered: bool, addresses: impl Iterator<Item = Ipv4Addr>) -> Self {
        let bits = addresses.map(Ipv4Addr::to_bits);
        let deltas = bits.scan(0, |last, next| Some(next.wrapping_sub(std::mem::replace(last, next))));
        Self { cluster: cluster.to_owned(), is_numbered, deltas: deltas.collect() }
    }

    /// The nodes' addresses.
    pub fn addresses(&self) -> Vec<Ipv4Addr> {
        let add = |bits: &mut u32, delta: &u32| {
            *bits = bits.wrapping_add(*delta);
            Some(Ipv4Addr::from_bits(*bits))
        };
        self.deltas.iter().scan(0, add).collect()
    }

    /// The contents of the file.
    pub fn text(&self) -> String {
        let line = |(address, number): (Ipv4Addr, u32)| match self.is_numbered {
            true => format!("{address} {}-{number}\n", self.cluster),
            false => format!("{address} {}\n", self.cluster),
        };
        let lines: String = self.addresses().into_iter().zip(1..).map(line).collect();
        format!("127.0.0.1 localhost\n{lines}")
    }
}
