//! What trimtab-vcd asks of the trimtabd on its host, and the client that does so over D-Bus.

use crate::error::{Error, Result};
use crate::order::{Crowded, HostState};
use async_trait::async_trait;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use tokio::sync::Semaphore;
use trimtab_client::proxy::{ClusterProxy, Error as BusError, ORDERS_NAME, OrdersProxy};
use trimtab_client::records::PeerRecord;
use trimtab_client::records::states::ClusterState;
use zbus::Connection;
use zbus::proxy::CacheProperties;

/// Orders under way at once. dbus-daemon refuses a connection's calls beyond 128 (`max_replies_per_connection`).
pub(crate) const MAX_ORDERS: usize = 96;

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
    /// The bytes per second that copies may use, while a job on this host needs its link.
    async fn copy_limit(&self) -> Option<u64>;
    /// When this host's latest sign of failing hardware began, in ms since the Unix epoch.
    async fn latest_sign(&self) -> Option<i64>;
    /// The guests that balancing would move, if they did not have to stay.
    async fn crowded(&self) -> Vec<Crowded> {
        Vec::new()
    }
    /// `None` if trimtabd is not running.
    async fn members(&self) -> Option<Members>;
    /// Gives an order to the service on the peer with this id, and returns its answer. A failure on this host is an
    /// [`Error::NoRelay`], and a peer of another version an [`Error::OtherVersion`].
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
    connection: Connection,
    turns: Arc<Semaphore>,
}

impl TrimtabdClient {
    /// `connection` must not be the one that users call.
    pub fn new(connection: Connection) -> Self {
        Self { connection, turns: Arc::new(Semaphore::new(MAX_ORDERS)) }
    }

    async fn orders(&self) -> Result<OrdersProxy<'static>, BusError> {
        let builder = OrdersProxy::builder(&self.connection).destination(ORDERS_NAME);
        Ok(builder.cache_properties(CacheProperties::No).build().await?)
    }

    async fn cluster(&self) -> Result<ClusterProxy<'static>, BusError> {
        let builder = ClusterProxy::builder(&self.connection).destination(ORDERS_NAME);
        Ok(builder.cache_properties(CacheProperties::No).build().await?)
    }

    /// Why trimtabd reaches no host at all, if that is so.
    async fn own_fault(&self) -> Option<String> {
        match async { Ok::<_, BusError>(self.cluster().await?.state().await?) }.await {
            Ok(state) => (ClusterState::from(state.as_str()) != ClusterState::Ok).then_some(state),
            Err(why) => Some(why.to_string()),
        }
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
        Some(host_state(&self.cluster().await.ok()?.admission().await.ok()?))
    }

    async fn copy_limit(&self) -> Option<u64> {
        let mib_per_s = self.cluster().await.ok()?.copy_limit().await.ok()?;
        (mib_per_s > 0).then(|| u64::from(mib_per_s) << 20)
    }

    async fn latest_sign(&self) -> Option<i64> {
        self.cluster().await.ok()?.latest_sign().await.ok().filter(|since| *since != 0)
    }

    async fn crowded(&self) -> Vec<Crowded> {
        let all = async { self.orders().await?.crowded().await }.await.unwrap_or_default();
        let crowded = |(node, share, move_s): (String, f64, f64)| Crowded {
            node,
            wait_percent: (100.0 * share) as u8,
            move_s: move_s.ceil() as u32,
        };
        all.into_iter().map(crowded).collect()
    }

    async fn members(&self) -> Option<Members> {
        let (own, peers) = self.orders().await.ok()?.members().await.ok()?;
        Some(Members { address: address(&own), peers: peers.into_iter().filter_map(peer).collect() })
    }

    async fn send(&self, peer: &str, order: &[u8]) -> Result<Vec<u8>> {
        let (turn, orders) = (self.turns.clone().acquire_owned().await, self.orders().await);
        let (peer, order) = (peer.to_owned(), order.to_vec());
        // The bus counts a call until it is answered, even if nobody waits for it any more.
        let call = tokio::spawn(async move { (orders?.send(&peer, &order).await, turn).0 });
        match call.await.map_err(|why| Error::NoRelay(why.to_string()))? {
            Ok(answer) => Ok(answer),
            Err(BusError::Failed(why)) => {
                Err(self.own_fault().await.map_or(Error::Remote(why), Error::NoRelay))
            }
            Err(BusError::Conflict(why)) => Err(Error::OtherVersion(why)),
            Err(BusError::InvalidArgs(why)) => Err(Error::Remote(why)),
            Err(other) => Err(Error::NoRelay(other.to_string())),
        }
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
        async { self.cluster().await?.wake_for(cores, memory_mib, count).await }.await.is_ok()
    }
}
