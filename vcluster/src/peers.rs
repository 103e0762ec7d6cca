//! Reaches other hosts through trimtabd, which holds the cluster key: lists peers, relays orders and reserves room. Without trimtabd,
//! or outside a cluster, there are no peers and no reservations.

mod contact;
mod make_room;
mod trimtabd;
mod wake;

pub(crate) use self::trimtabd::MAX_ORDERS;
pub use self::trimtabd::{Load, Members, Peer, Trimtabd, TrimtabdClient};

use crate::config::Config;
use crate::error::{Error, Result};
use crate::locked;
use crate::machine::Machine;
use crate::order::{Answer, Crowded, HostState, Order};
use crate::place::{Capacity, Extras, Room};
use futures_util::future::join_all;
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// Pause before asking again while trimtabd is not running.
const RETRY_DELAY: Duration = Duration::from_secs(2);
/// How long placement waits for a peer to report its capacity.
const ROOM_TIMEOUT: Duration = Duration::from_millis(700);
/// How long a start waits for a trimtabd that may be restarting.
const RESTART_TIME: Duration = Duration::from_secs(15);

/// The other hosts of the Trimtab cluster.
pub struct Peers {
    trimtabd: Box<dyn Trimtabd>,
    directory: Mutex<Directory>,
}

#[derive(Debug, Default)]
struct Directory {
    /// This host's address, as peers see it.
    own: Option<IpAddr>,
    /// Each peer's id and address, by host name.
    others: BTreeMap<String, (String, IpAddr)>,
}

impl Peers {
    /// The peers that this trimtabd knows.
    pub fn new(trimtabd: Box<dyn Trimtabd>) -> Self {
        Self { trimtabd, directory: Mutex::default() }
    }

    /// Whether this host takes guests; `None` if trimtabd does not say.
    pub async fn host_state(&self) -> Option<HostState> {
        tokio::time::timeout(RETRY_DELAY, self.trimtabd.host_state()).await.ok()?
    }

    /// See [`Trimtabd::copy_limit`].
    pub async fn copy_limit(&self) -> Option<u64> {
        self.trimtabd.copy_limit().await
    }

    /// See [`Trimtabd::latest_sign`].
    pub async fn latest_sign(&self) -> Option<i64> {
        self.trimtabd.latest_sign().await
    }

    /// See [`Trimtabd::crowded`].
    pub(crate) async fn crowded(&self) -> Vec<Crowded> {
        self.trimtabd.crowded().await
    }

    /// The names of all peers, as of the last call of [`Peers::rooms`].
    pub fn names(&self) -> Vec<String> {
        locked(&self.directory).others.keys().cloned().collect()
    }

    /// The names of the peers that should run trimtab-vcd.
    ///
    /// # Errors
    /// This host's trimtabd does not answer, for longer than its restart would take.
    pub async fn site(&self, config: &Config) -> Result<Vec<String>> {
        let begin = tokio::time::Instant::now();
        let peers = loop {
            match self.refresh().await {
                Err(_) if config.hosts.len() > 1 && begin.elapsed() < RESTART_TIME => {}
                peers => break peers?,
            }
            tokio::time::sleep(RETRY_DELAY).await;
        };
        let names = peers.into_iter().map(|peer| peer.name);
        Ok(names.filter(|name| config.range(name).is_ok()).collect())
    }

    /// Whether this host's trimtabd still hears that of a peer.
    pub(crate) async fn is_up(&self, host: &str) -> bool {
        self.refresh().await.is_ok_and(|peers| peers.iter().any(|peer| peer.name == host))
    }

    /// The address at which other hosts reach this one, if it is in a cluster.
    pub(crate) async fn own_address(&self) -> Option<IpAddr> {
        // While trimtabd restarts, the last answer holds.
        drop(self.refresh().await);
        locked(&self.directory).own
    }

    /// The address of a peer's trimtabd, if that is IPv4.
    pub(crate) fn address(&self, host: &str) -> Option<Ipv4Addr> {
        if let (_, IpAddr::V4(address)) = locked(&self.directory).others.get(host)? {
            Some(*address)
        } else {
            None
        }
    }

    /// The capacity of every peer that accepts guests.
    ///
    /// trimtabd knows a peer's load, but only its trimtab-vcd knows its cores, addresses and idle nodes, so the lower figure counts. If
    /// trimtab-vcd does not answer, trimtabd's figure has to do for one of the site's `hosts`. Any other peer probably has no trimtab-vcd.
    pub async fn rooms(&self, config: &Config) -> Vec<Room> {
        let refine = |estimate: Room| async move {
            let answer = tokio::time::timeout(ROOM_TIMEOUT, self.send(&estimate.host, &Order::Room)).await;
            let Ok(Ok(Answer::Room(Room { mut free, total, lendable, extras, .. }))) = answer else {
                return config.hosts.contains(&estimate.host).then_some(estimate);
            };
            free.vcpus = free.vcpus.min(estimate.free.vcpus);
            free.memory_mib = free.memory_mib.min(estimate.free.memory_mib);
            Some(Room { free, total, lendable, extras, ..estimate })
        };
        let estimates: Vec<Room> = self
            .refresh()
            .await
            .unwrap_or_default()
            .iter()
            .filter_map(|peer| estimate(peer, config))
            .collect();
        join_all(estimates.into_iter().map(refine)).await.into_iter().flatten().collect()
    }

    /// Reloads the list of peers from trimtabd. Peers that share a name are ignored.
    async fn refresh(&self) -> Result<Vec<Peer>> {
        let members = self.trimtabd.members().await;
        let Members { address: own, mut peers } =
            members.ok_or_else(|| Error::NoRelay("it does not answer".to_owned()))?;
        let names: Vec<String> = peers.iter().map(|peer| peer.name.clone()).collect();
        peers.retain(|peer| names.iter().filter(|name| **name == peer.name).count() == 1);
        let entry = |peer: &Peer| Some((peer.name.clone(), (peer.id.clone(), peer.address?)));
        *locked(&self.directory) = Directory { own, others: peers.iter().filter_map(entry).collect() };
        Ok(peers)
    }

    /// Image sources for a host that follows `before` in the download chain: those peers, last first, and finally this host.
    pub fn sources(&self, before: &[String], port: u16) -> Vec<SocketAddr> {
        let directory = locked(&self.directory);
        let others = before.iter().rev().filter_map(|host| directory.others.get(host)).map(|(_, ip)| *ip);
        others.chain(directory.own).map(|ip| SocketAddr::new(ip, port)).collect()
    }

    /// Sends an order to another host's trimtab-vcd.
    ///
    /// # Errors
    /// The host is unknown or did not answer; or [`Error::NoRelay`].
    pub async fn send(&self, host: &str, order: &Order) -> Result<Answer> {
        let id = || locked(&self.directory).others.get(host).map(|(id, _)| id.clone());
        if id().is_none() {
            // The directory is empty after a restart.
            self.refresh().await?;
        }
        let id = id().ok_or_else(|| Error::Remote(format!("trimtabd knows no host {host}")))?;
        Answer::parse(&self.trimtabd.send(&id, &order.to_bytes()).await?)
    }

    /// Reserves CPU and memory on this host for 10 s.
    ///
    /// # Errors
    /// trimtabd has no room.
    pub async fn reserve(&self, name: &str, cores: f64, memory_mib: u64) -> Result<()> {
        self.trimtabd.reserve(name, cores, memory_mib).await
    }

    /// Cancels a reservation.
    pub async fn release(&self, name: &str) {
        self.trimtabd.release(name).await;
    }

    /// Runs forever, passing orders from other hosts to `execute`.
    pub async fn serve_orders<F>(self: Arc<Self>, machine: Arc<Machine>, execute: impl Fn(Order) -> F)
    where
        F: Future<Output = Answer> + Send + 'static,
    {
        loop {
            match self.trimtabd.next_order().await {
                Some((number, order)) => {
                    machine.spawn(self.clone().answer(number, Order::parse(&order).map(&execute)));
                }
                None => tokio::time::sleep(RETRY_DELAY).await,
            }
        }
    }

    async fn answer(self: Arc<Self>, number: u32, answer: Result<impl Future<Output = Answer>>) {
        let answer = match answer {
            Ok(answer) => answer.await,
            // The version of this answer tells the sender, if that is the cause.
            Err(why) => Answer::Refused(why.to_string()),
        };
        self.trimtabd.answer(number, &answer.into_bytes()).await;
    }
}

/// A peer's capacity according to trimtabd, leaving a tenth of its memory to the host. `None` if it accepts no guests.
fn estimate(peer: &Peer, config: &Config) -> Option<Room> {
    let (host, load) = (peer.name.clone(), peer.load?);
    let addresses = config.range(&host).map_or(config.count, |range| range.count);
    let capacity = |cpus: f64, memory_mib| Capacity {
        vcpus: (cpus * config.vcpus_per_cpu + 1e-6) as u32,
        memory_mib,
        addresses,
    };
    let free_mib = load.memory_free_mib.saturating_sub(load.memory_mib / 10);
    let free = capacity(load.cpus - load.cpus_wanted, free_mib);
    Some(Room {
        host,
        free,
        total: capacity(load.cpus, load.memory_mib * 9 / 10),
        lendable: 0,
        extras: Extras::default(),
    })
}
