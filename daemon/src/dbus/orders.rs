//! `org.trimtab1.Orders`. The doc comments of the members are the API's documentation: they appear in the introspection.
//!
//! Must not: change anything without asking `auth` first.

use super::Shared;
use super::doc::ExportedInterface;
use super::peer::Peer;
use super::request::{LONG, QUICK, ask, ask_host};
use crate::handle::{Handle, OrderRequest, Request};
use tokio::sync::oneshot;
use trimtab_client::auth::Action;
use trimtab_client::proxy::Error;
use trimtab_client::records::PeerRecord;
use trimtab_cluster::peer::HostId;
use trimtab_cluster::plan::Guest;
use trimtab_cluster::promise::Answer;
use trimtab_cluster::wire::Message;
use zbus::message::Header;
use zbus::{Connection, interface};

/// The largest order that fits into an encrypted frame.
const MAX_ORDER_BYTES: usize = 15 << 10;

/// A second interface of the object at `/org/trimtab1/cluster`.
pub(super) struct Orders {
    shared: Shared,
}

impl Orders {
    pub(super) fn new(shared: Shared) -> Self {
        Self { shared }
    }

    async fn allow(&self, connection: &Connection, header: &Header<'_>) -> Result<(), Error> {
        self.shared.auth.allow(connection, header, Action::Orders).await
    }
}

fn host_id(text: &str) -> Result<HostId, Error> {
    u64::from_str_radix(text, 16)
        .map(HostId)
        .map_err(|_| Error::InvalidArgs(format!("'{text}' is not a host id")))
}

fn new_guest(name: String, cores: f64, memory_mib: u64) -> Result<Guest, Error> {
    if !(0.0..=1e6).contains(&cores) {
        return Err(Error::InvalidArgs(format!("{cores} is not a valid number of CPUs")));
    }
    Ok(Guest::new(name, cores, memory_mib))
}

/// MiB that a peer, or this host, has to migrate to fit one more such guest. With `commit` it starts doing so.
pub(super) async fn make_room(
    handle: &Handle,
    host: Option<HostId>,
    guest: Guest,
    commit: bool,
) -> Result<u64, Error> {
    let (reply, answer) = oneshot::channel();
    // If the control loop is gone, `reply` is dropped with the request.
    drop(handle.requests.send(Request::Order(OrderRequest::MakeRoom(host, guest, commit, reply))).await);
    match answer.await {
        Ok(Ok(Message::Answer(Answer::Room(_, mib)))) => Ok(mib),
        Ok(Ok(Message::Answer(Answer::Refused(_, why)))) => Err(Error::Conflict(why)),
        Ok(Err(why)) => Err(Error::Failed(why)),
        _ => Err(Error::Failed("the host did not answer".to_owned())),
    }
}

impl ExportedInterface for Orders {
    const DOC: &'static str = "For other services of Trimtab, which give each other orders between hosts and need room for guests of \
        theirs. All methods need org.trimtab1.orders. This object is also on the bus name org.trimtab1.orders, where no user's call comes between.";
}

#[interface(name = "org.trimtab1.Orders")]
impl Orders {
    /// Give the service on another host an order, and get its answer. host: identity of the peer.
    /// Errors: InvalidArgs, Conflict (it runs another version), Failed (it is not there, or did not answer), NotAuthorized.
    #[zbus(out_args("answer"))]
    async fn send(
        &self,
        host: &str,
        order: Vec<u8>,
        #[zbus(connection)] connection: &Connection,
        #[zbus(header)] header: Header<'_>,
    ) -> Result<Vec<u8>, Error> {
        let host = host_id(host)?;
        if order.len() > MAX_ORDER_BYTES {
            return Err(Error::InvalidArgs(format!("{} bytes are too long for an order", order.len())));
        }
        self.allow(connection, &header).await?;
        let view = self.shared.handle.view.borrow().clone();
        if let Some(outsider) = view.cluster.peers.get(&host).and_then(|peer| peer.outsider.as_ref()) {
            return Err(Error::Conflict(format!("it {}", outsider.version)));
        }
        match ask_host(&self.shared.handle, host, Message::Order(order)).await? {
            Message::Order(answer) => Ok(answer),
            _ => Err(Error::Failed("the answer was to something else".to_owned())),
        }
    }

    /// Where the others reach this host (empty if it is alone), and the other hosts, with the properties of org.trimtab1.Peer that say
    /// where they are and what room they have.
    /// Errors: NotAuthorized.
    #[zbus(out_args("address", "peers"))]
    async fn members(
        &self,
        #[zbus(connection)] connection: &Connection,
        #[zbus(header)] header: Header<'_>,
    ) -> Result<(String, Vec<PeerRecord>), Error> {
        self.allow(connection, &header).await?;
        let view = self.shared.handle.view.borrow().clone();
        let peers = view.cluster.peers.keys().map(|id| Peer::new(self.shared.handle.clone(), *id).record());
        Ok((view.cluster.address.map(|address| address.to_string()).unwrap_or_default(), peers.collect()))
    }

    /// The guests that wait for CPUs, and that balancing would move if they did not have to stay. Each has its name, the share of its
    /// time that it waits, and the seconds that its move would take.
    /// Errors: NotAuthorized.
    #[zbus(out_args("guests"))]
    async fn crowded(
        &self,
        #[zbus(connection)] connection: &Connection,
        #[zbus(header)] header: Header<'_>,
    ) -> Result<Vec<(String, f64, f64)>, Error> {
        self.allow(connection, &header).await?;
        let view = self.shared.handle.view.borrow().clone();
        Ok(view.cluster.crowded.iter().map(|it| (it.guest.clone(), it.wait_share, it.move_s)).collect())
    }

    /// Wait for an order from another host: its number, and what it says.
    /// Errors: Failed (none came within a minute), NotAuthorized.
    #[zbus(out_args("number", "order"))]
    async fn next(
        &self,
        #[zbus(connection)] connection: &Connection,
        #[zbus(header)] header: Header<'_>,
    ) -> Result<(u32, Vec<u8>), Error> {
        self.allow(connection, &header).await?;
        ask(&self.shared.handle, LONG, |reply| Request::Order(OrderRequest::Next(reply))).await
    }

    /// Answer an order.
    /// Errors: NotAuthorized.
    async fn answer(
        &self,
        number: u32,
        answer: Vec<u8>,
        #[zbus(connection)] connection: &Connection,
        #[zbus(header)] header: Header<'_>,
    ) -> Result<(), Error> {
        self.allow(connection, &header).await?;
        ask(&self.shared.handle, QUICK, |reply| Request::Order(OrderRequest::Answer(number, answer, reply)))
            .await
    }

    /// Keep room on this host for 10 s, or longer if asked again. name: any word for it; cores: what the guests will keep busy.
    /// Errors: NotFound (this host is in no cluster), Conflict (there is no room), NotAuthorized.
    async fn reserve(
        &self,
        name: String,
        cores: f64,
        memory_mib: u64,
        #[zbus(connection)] connection: &Connection,
        #[zbus(header)] header: Header<'_>,
    ) -> Result<(), Error> {
        let guest = new_guest(name, cores, memory_mib)?;
        self.allow(connection, &header).await?;
        let request = |reply| Request::Order(OrderRequest::Reserve(guest, reply));
        ask(&self.shared.handle, QUICK, request).await
    }

    /// Ask how many MiB a host has to migrate so that one more guest of this size fits. host: the peer's id, or empty for this host. With
    /// commit it makes the room: repeat the call at least every 30 s, with the same name, until it returns 0. guest: name, busy cores, MiB.
    /// Errors: InvalidArgs, Conflict (it cannot make room), Failed (it did not answer), NotAuthorized.
    #[zbus(out_args("mib"))]
    async fn make_room(
        &self,
        host: &str,
        guest: (String, f64, u64),
        commit: bool,
        #[zbus(connection)] connection: &Connection,
        #[zbus(header)] header: Header<'_>,
    ) -> Result<u64, Error> {
        let host = (!host.is_empty()).then(|| host_id(host)).transpose()?;
        let guest = new_guest(guest.0, guest.1, guest.2)?;
        self.allow(connection, &header).await?;
        make_room(&self.shared.handle, host, guest, commit).await
    }

    /// The room is not needed any more, or the guests are there.
    /// Errors: NotAuthorized.
    async fn release(
        &self,
        name: String,
        #[zbus(connection)] connection: &Connection,
        #[zbus(header)] header: Header<'_>,
    ) -> Result<(), Error> {
        self.allow(connection, &header).await?;
        ask(&self.shared.handle, QUICK, |reply| Request::Order(OrderRequest::Release(name, reply))).await
    }
}
