//! What trimtab-vcd asks of the trimtabd on its host, and the client that does so over D-Bus.

use crate::error::{Error, Result};
use crate::order::HostState;
use async_trait::async_trait;
use std::net::{IpAddr, SocketAddr};
use trimtab_client::Client;
use trimtab_client::bus::Bus;
use trimtab_client::proxy::{ClusterProxy, Error as BusError, OrdersProxy};
use trimtab_client::records::PeerRecord;
use zbus::Connection;
use zbus::proxy::CacheProperties;

/// The members of the Trimtab cluster.
#[derive(Clone, Debug, Default)]
pub struct Members {
    /// This host's address, as peers see it.
    pub address: Option<IpAddr>,
    /// The other hosts.
    pub peers: Vec<Peer>,
}

/// Another host, as trimtabd knows it.
#[derive(Clone, Debug)]
pub struct Peer {
    /// trimtabd's name for it.
    pub id: String,
    /// Its host name.
    pub name: String,
    /// Its address in the cluster.
    pub address: Option<IpAddr>,
    /// `None` unless it takes guests and has said what it has.
    pub load: Option<Load>,
}

/// What a host has, and what its guests use.
#[derive(Clone, Copy, Debug)]
pub struct Load {
    /// The CPUs for guests.
    pub cpus: f64,
    /// The CPUs that its guests would keep busy.
    pub cpus_wanted: f64,
    /// All its memory.
    pub memory_mib: u64,
    /// The memory that is free.
    pub memory_free_mib: u64,
}

/// The trimtabd on this host.
#[async_trait]
pub trait Trimtabd: Send + Sync {
    /// Whether this host takes guests; `None` if trimtabd does not say.
    async fn host_state(&self) -> Option<HostState>;
    /// `None` if trimtabd is not running.
    async fn members(&self) -> Option<Members>;
    /// Gives an order to the service on the peer with this id, and returns its answer.
    async fn send(&self, peer: &str, order: &[u8]) -> Result<Vec<u8>>;
    /// Waits for an order from another host, and returns it with its number; `None` if trimtabd is not running.
    async fn next_order(&self) -> Option<(u32, Vec<u8>)>;
    /// Answers an order. If that is lost, the sender retries.
    async fn answer(&self, number: u32, answer: &[u8]);
    /// Reserves CPU and memory on this host for 10 s. Fails only if trimtabd says that there is no room: without it, nothing competes.
    async fn reserve(&self, name: &str, cores: f64, memory_mib: u64) -> Result<()>;
    /// Cancels a reservation. If that is lost, it expires.
    async fn release(&self, name: &str);
    /// The MiB that a peer (empty: this host) has to migrate to fit one more such guest (name, cores, MiB); `None` if it cannot. With
    /// `commit` it does so.
    async fn make_room(&self, peer: &str, guest: (&str, f64, u64), commit: bool) -> Option<u64>;
    /// Whether hosts are being woken for `count` guests of this size.
    async fn wake_for(&self, cores: f64, memory_mib: u64, count: u32) -> bool;
}

/// A client of trimtabd's D-Bus API.
pub struct TrimtabdClient {
    bus: Bus,
    connection: Connection,
}

impl TrimtabdClient {
    /// Uses the trimtabd on this bus.
    pub fn new(bus: Bus, connection: Connection) -> Self {
        Self { bus, connection }
    }

    async fn orders(&self) -> Result<OrdersProxy<'static>, BusError> {
        Ok(OrdersProxy::builder(&self.connection).cache_properties(CacheProperties::No).build().await?)
    }
}

fn address(text: &str) -> Option<IpAddr> {
    text.parse::<SocketAddr>().ok().map(|address| address.ip())
}

fn host_state(admission: &str) -> HostState {
    match admission {
        "open" => HostState::Open,
        "evacuating" => HostState::Evacuating,
        _ => HostState::Cordoned,
    }
}

fn peer(record: PeerRecord) -> Option<Peer> {
    let load = || {
        let (cpus, cpus_wanted) = (record.cpus?, record.cpus_wanted?);
        Some(Load {
            cpus,
            cpus_wanted,
            memory_mib: record.memory_mib?,
            memory_free_mib: record.memory_free_mib?,
        })
    };
    let load = load().filter(|_| record.admission.as_deref().map(host_state) == Some(HostState::Open));
    Some(Peer { address: address(&record.address), id: record.id, name: record.name?, load })
}

#[async_trait]
impl Trimtabd for TrimtabdClient {
    async fn host_state(&self) -> Option<HostState> {
        let proxy = ClusterProxy::builder(&self.connection).cache_properties(CacheProperties::No);
        Some(host_state(&proxy.build().await.ok()?.admission().await.ok()?))
    }

    async fn members(&self) -> Option<Members> {
        let objects = Client::connect(&self.bus).await.ok()?.objects().await.ok()?;
        let address = objects.cluster.address.as_deref().and_then(address);
        Some(Members { address, peers: objects.peers.into_iter().filter_map(peer).collect() })
    }

    async fn send(&self, peer: &str, order: &[u8]) -> Result<Vec<u8>> {
        async { self.orders().await?.send(peer, order).await }.await.map_err(|error| match error {
            BusError::Failed(why) | BusError::NotAuthorized(why) | BusError::InvalidArgs(why) => {
                Error::Remote(why)
            }
            other => Error::Remote(other.to_string()),
        })
    }

    async fn next_order(&self) -> Option<(u32, Vec<u8>)> {
        loop {
            match async { self.orders().await?.next().await }.await {
                // The long poll timed out.
                Err(BusError::Failed(_)) => {}
                next => return next.ok(),
            }
        }
    }

    async fn answer(&self, number: u32, answer: &[u8]) {
        drop(async { self.orders().await?.answer(number, answer).await }.await);
    }

    async fn reserve(&self, name: &str, cores: f64, memory_mib: u64) -> Result<()> {
        match async { self.orders().await?.reserve(name, cores, memory_mib).await }.await {
            Err(BusError::Conflict(why)) => Err(Error::Remote(why)),
            _ => Ok(()),
        }
    }

    async fn release(&self, name: &str) {
        drop(async { self.orders().await?.release(name).await }.await);
    }

    async fn make_room(&self, peer: &str, guest: (&str, f64, u64), commit: bool) -> Option<u64> {
        self.orders().await.ok()?.make_room(peer, guest, commit).await.ok()
    }

    async fn wake_for(&self, cores: f64, memory_mib: u64, count: u32) -> bool {
        async { ClusterProxy::new(&self.connection).await?.wake_for(cores, memory_mib, count).await }
            .await
            .is_ok()
    }
}
