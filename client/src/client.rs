//! A client for a running daemon, with a timeout on every call.

use crate::bus::Bus;
use crate::proxy::{ClusterProxy, Error, GUEST, MANAGER, MAX_DECISIONS, ManagerProxy, NAME, PATH};
use crate::records::{
    ClusterRecord, DecisionRecord, GuestRecord, ManagerRecord, MigrationRecord, NoteRecord, PeerRecord,
    SpeedRecord,
};
use std::collections::HashMap;
use std::time::Duration;
use zbus::{Connection, DeserializeDict, OwnedObjectPath, Type, Variant};

/// Timeout for read-only calls.
const READ_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for calls that change state: polkit may prompt for a password, and restoring 200 guests takes a while.
const WRITE_TIMEOUT: Duration = Duration::from_secs(300);

/// Why a call to the daemon failed.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// The bus cannot be reached.
    #[error("{} cannot be reached: {source}", .bus.described())]
    NoBus {
        /// Which bus.
        bus: Bus,
        /// The connection error.
        source: Box<zbus::Error>,
    },
    /// Nobody owns the bus name.
    #[error("trimtabd does not answer on {}; is it running?", .bus.described())]
    Away {
        /// Which bus.
        bus: Bus,
    },
    /// The daemon is on the bus but did not answer in time.
    #[error("trimtabd is on {} but did not answer within {seconds} s; it may be stopped or hung", .bus.described())]
    Hung {
        /// Which bus.
        bus: Bus,
        /// The timeout that expired.
        seconds: u64,
    },
    /// The daemon returned an error or an unexpected reply.
    #[error("{}", text(.0))]
    Daemon(Error),
}

/// The error's message without its D-Bus name, which `trimtabctl` reports as the exit code instead.
fn text(error: &Error) -> String {
    match error {
        Error::NotFound(text)
        | Error::Conflict(text)
        | Error::InvalidArgs(text)
        | Error::Unfinished(text)
        | Error::Failed(text)
        | Error::NotAuthorized(text) => text.clone(),
        Error::ZBus(error) => error.to_string(),
    }
}

/// Selects decisions, notes, moves or speeds from the journal.
#[derive(Clone, Copy, Debug)]
pub struct HistoryQuery<'a> {
    /// Only for this guest (UUID or name).
    pub guest: Option<&'a str>,
    /// Only made at or after this time, milliseconds since the Unix epoch.
    pub since: Option<i64>,
    /// Maximum number of entries, 1..=[`crate::proxy::MAX_DECISIONS`].
    pub limit: u32,
}

impl<'a> HistoryQuery<'a> {
    fn filter(self) -> HashMap<&'static str, Variant<'a>> {
        let mut filter = HashMap::from([("limit", Variant::from(self.limit))]);
        filter.extend(self.guest.map(|guest| ("guest", Variant::from(guest))));
        filter.extend(self.since.map(|since| ("since", Variant::from(since))));
        filter
    }
}

/// The interfaces of one object in `GetManagedObjects`, as far as the client cares.
#[derive(DeserializeDict, Type)]
#[zbus(signature = "a{sa{sv}}")]
struct Interfaces {
    #[zbus(rename = "org.trimtab1.Guest")]
    guest: Option<GuestRecord>,
    #[zbus(rename = "org.trimtab1.Cluster")]
    cluster: Option<ClusterRecord>,
    #[zbus(rename = "org.trimtab1.Peer")]
    peer: Option<PeerRecord>,
}

/// The daemon's D-Bus objects with their properties.
#[derive(Debug, Default)]
pub struct Objects {
    /// Active guests, sorted by name.
    pub guests: Vec<GuestRecord>,
    /// This host's cluster membership.
    pub cluster: ClusterRecord,
    /// The other hosts, by name.
    pub peers: Vec<PeerRecord>,
}

/// A connection to a running daemon.
#[derive(Clone, Debug)]
pub struct Client {
    bus: Bus,
    connection: Connection,
    manager: ManagerProxy<'static>,
}

impl Client {
    /// Connects to the bus. A missing daemon is only noticed at the first call.
    pub async fn connect(bus: &Bus) -> Result<Self, ClientError> {
        let no_bus = |source| ClientError::NoBus { bus: bus.clone(), source: Box::new(source) };
        let connecting = async { bus.builder().method_timeout(WRITE_TIMEOUT).build().await };
        let connection = tokio::time::timeout(READ_TIMEOUT, connecting)
            .await
            .unwrap_or_else(|_| Err(timed_out()))
            .map_err(no_bus)?;
        let manager = ManagerProxy::builder(&connection)
            .cache_properties(zbus::proxy::CacheProperties::No)
            .build()
            .await
            .map_err(no_bus)?;
        Ok(Self { bus: bus.clone(), connection, manager })
    }

    /// The manager's methods and signals. Wrap each call in [`Client::read`] or [`Client::write`].
    pub fn manager(&self) -> &ManagerProxy<'static> {
        &self.manager
    }

    /// The connection, e.g. to build a proxy of another interface.
    pub fn connection(&self) -> &Connection {
        &self.connection
    }

    /// Runs a read-only call with a timeout of 10 s.
    pub async fn read<T>(&self, call: impl Future<Output = Result<T, Error>>) -> Result<T, ClientError> {
        self.with_timeout(READ_TIMEOUT, call).await
    }

    /// Runs a state-changing call with a timeout of 300 s, after checking that the daemon responds at all.
    pub async fn write<T>(&self, call: impl Future<Output = Result<T, Error>>) -> Result<T, ClientError> {
        self.status().await?;
        self.with_timeout(WRITE_TIMEOUT, call).await
    }

    async fn with_timeout<T>(
        &self,
        limit: Duration,
        call: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, ClientError> {
        let hung = || ClientError::Hung { bus: self.bus.clone(), seconds: limit.as_secs() };
        let result = tokio::time::timeout(limit, call).await.map_err(|_| hung())?;
        result.map_err(|error| match error {
            Error::ZBus(zbus::Error::FDO(fdo)) => match *fdo {
                zbus::fdo::Error::ServiceUnknown(_) | zbus::fdo::Error::NameHasNoOwner(_) => {
                    ClientError::Away { bus: self.bus.clone() }
                }
                zbus::fdo::Error::NoReply(_) | zbus::fdo::Error::Timeout(_) => hung(),
                other => ClientError::Daemon(Error::ZBus(zbus::Error::FDO(Box::new(other)))),
            },
            Error::ZBus(zbus::Error::InputOutput(source)) => {
                ClientError::NoBus { bus: self.bus.clone(), source: zbus::Error::InputOutput(source).into() }
            }
            other => ClientError::Daemon(other),
        })
    }

    /// The manager's properties.
    pub async fn status(&self) -> Result<ManagerRecord, ClientError> {
        self.read(self.get_all(PATH, MANAGER)).await
    }

    /// All objects with their properties.
    pub async fn objects(&self) -> Result<Objects, ClientError> {
        let call = async {
            let interface = "org.freedesktop.DBus.ObjectManager";
            let reply = self
                .connection
                .call_method(Some(NAME), PATH, Some(interface), "GetManagedObjects", &())
                .await?;
            let objects: HashMap<OwnedObjectPath, Interfaces> = reply.body().deserialize()?;
            Ok(objects)
        };
        let mut all = Objects::default();
        for interfaces in self.read(call).await?.into_values() {
            all.guests.extend(interfaces.guest);
            all.peers.extend(interfaces.peer);
            all.cluster = interfaces.cluster.unwrap_or(all.cluster);
        }
        all.guests.sort_by(|a, b| (&a.name, &a.uuid).cmp(&(&b.name, &b.uuid)));
        all.peers.sort_by(|a, b| (&a.name, &a.id).cmp(&(&b.name, &b.id)));
        Ok(all)
    }

    /// All guests with their properties, by name.
    pub async fn guests(&self) -> Result<Vec<GuestRecord>, ClientError> {
        Ok(self.objects().await?.guests)
    }

    /// The cluster's methods. Wrap each call in [`Client::read`] or [`Client::write`].
    pub async fn cluster(&self) -> Result<ClusterProxy<'static>, ClientError> {
        let builder =
            ClusterProxy::builder(&self.connection).cache_properties(zbus::proxy::CacheProperties::No);
        self.read(async { Ok(builder.build().await?) }).await
    }

    /// Decisions, newest first.
    pub async fn decisions(&self, query: HistoryQuery<'_>) -> Result<Vec<DecisionRecord>, ClientError> {
        self.read(self.manager.decisions(&query.filter())).await
    }

    /// Every decision that was made at or after this time, newest first.
    pub async fn all_decisions(&self, since: i64) -> Result<Vec<DecisionRecord>, ClientError> {
        let mut filter = HistoryQuery { guest: None, since: Some(since), limit: MAX_DECISIONS }.filter();
        let mut all = Vec::new();
        loop {
            let page = self.read(self.manager.decisions(&filter)).await?;
            let last = page.get(MAX_DECISIONS as usize - 1).map(|it| it.id);
            all.extend(page);
            let Some(last) = last else { return Ok(all) };
            filter.insert("before", last.into());
        }
    }

    /// Moves in progress, then past moves, newest first.
    pub async fn moves(&self, query: HistoryQuery<'_>) -> Result<Vec<MigrationRecord>, ClientError> {
        let cluster = self.cluster().await?;
        self.read(cluster.moves(&query.filter())).await
    }

    /// Notes, newest first.
    pub async fn notes(&self, query: HistoryQuery<'_>) -> Result<Vec<NoteRecord>, ClientError> {
        self.read(self.manager.notes(&query.filter())).await
    }

    /// The speed history of guests, with at most `limit` points each. Covers the last hour by default.
    pub async fn speeds(&self, query: HistoryQuery<'_>) -> Result<Vec<SpeedRecord>, ClientError> {
        self.read(self.manager.speeds(&query.filter())).await
    }

    /// One guest by name or UUID.
    pub async fn guest(&self, name: &str) -> Result<GuestRecord, ClientError> {
        let path = self.read(self.manager.get_guest(name)).await?;
        self.read(self.get_all(path.as_str(), GUEST)).await
    }

    async fn get_all<T>(&self, path: &str, interface: &str) -> Result<T, Error>
    where
        T: for<'d> serde::Deserialize<'d> + Type,
    {
        let properties = Some("org.freedesktop.DBus.Properties");
        let reply =
            self.connection.call_method(Some(NAME), path, properties, "GetAll", &(interface,)).await?;
        Ok(reply.body().deserialize()?)
    }
}

fn timed_out() -> zbus::Error {
    std::io::Error::new(std::io::ErrorKind::TimedOut, "no answer").into()
}
