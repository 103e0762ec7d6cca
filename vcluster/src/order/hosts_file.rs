//! The names and addresses of a cluster's nodes, as an order carries them.

use serde::{Deserialize, Serialize};
use std::net::Ipv4Addr;

/// The nodes' /etc/hosts.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum HostsFile {
    /// The file itself. Older versions understand only this form.
    Text(String),
    /// For clusters whose file would not fit into an order.
    Packed {
        /// The nodes are named CLUSTER-1, CLUSTER-2 and so on.
        cluster: String,
        /// Each node's address minus the previous node's, modulo 2^32.
        deltas: Vec<u32>,
    },
}

impl HostsFile {
    /// The packed form for a cluster with these addresses.
    pub fn packed(cluster: &str, addresses: &[Ipv4Addr]) -> Self {
        let bits = addresses.iter().map(|address| address.to_bits());
        let deltas = bits.scan(0, |last, next| Some(next.wrapping_sub(std::mem::replace(last, next))));
        Self::Packed { cluster: cluster.to_owned(), deltas: deltas.collect() }
    }

    /// The nodes' addresses.
    pub fn addresses(&self) -> Vec<Ipv4Addr> {
        let address = |line: &str| line.split(' ').next()?.parse::<Ipv4Addr>().ok();
        self.text().lines().filter_map(address).filter(|address| !address.is_loopback()).collect()
    }

    /// The contents of the file.
    pub fn text(&self) -> String {
        match self {
            Self::Text(text) => text.clone(),
            Self::Packed { cluster, deltas } => {
                hosts_text(deltas.iter().zip(1..).scan(0_u32, |bits, (delta, number)| {
                    *bits = bits.wrapping_add(*delta);
                    Some((Ipv4Addr::from_bits(*bits), format!("{cluster}-{number}")))
                }))
            }
        }
    }
}

/// Formats addresses and names as /etc/hosts.
pub fn hosts_text(nodes: impl Iterator<Item = (Ipv4Addr, String)>) -> String {
    let lines: String = nodes.map(|(address, name)| format!("{address} {name}\n")).collect();
    format!("127.0.0.1 localhost\n{lines}")
}
