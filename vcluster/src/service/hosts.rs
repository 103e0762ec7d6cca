//! All hosts as a coordinator sees them, its own among them: their room, and the way to give them orders.

use super::courier::Courier;
use super::registry::Handle;
use crate::config::Config;
use crate::error::{Error, Result};
use crate::host::Host;
use crate::lifecycle::cluster::{Cluster, Placement};
use crate::lifecycle::time::HOST_TIMEOUT;
use crate::order::{Answer, HostState, Order};
use crate::peers::Peers;
use crate::place::{Room, place};
use crate::record::Request;
use futures_util::future::join_all;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The longest pause before a host is asked again whether it has removed a cluster.
const END_POLL: Duration = Duration::from_millis(400);
/// How often leases are renewed while a round waits.
const RENEWAL: Duration = Duration::from_secs(2);

/// Reads an answer that should be [`Answer::Done`].
pub(super) fn done(host: &str, answer: Result<Answer>) -> Result<()> {
    match answer {
        Ok(Answer::Done) => Ok(()),
        Ok(other) => Err(other.into_error().on(host)),
        Err(why) => Err(why.unanswered_by(host)),
    }
}

/// This host and its peers.
pub(super) struct Hosts {
    pub own: Arc<Host>,
    pub peers: Arc<Peers>,
    pub courier: Courier,
}

impl Hosts {
    /// Sends an order to a peer, or executes it locally.
    pub(super) async fn send(&self, host: &str, order: Order) -> Result<Answer> {
        if host == self.own.name {
            return Ok(self.own.execute(order).await);
        }
        self.courier.send(host, &order).await
    }

    /// [`Self::send`], but waits for a peer that is slow.
    pub(super) async fn insist(&self, host: &str, order: Order) -> Result<Answer> {
        if host == self.own.name {
            self.send(host, order).await
        } else {
            self.courier.insist(host, &order).await
        }
    }

    /// Insists on an order that is answered with [`Answer::Done`]. A refusal is an [`Error::OnHost`].
    pub(super) async fn order(&self, host: &str, order: Order) -> Result<()> {
        done(host, self.insist(host, order).await)
    }

    /// Asks a cluster's hosts for their status, which also renews the leases. It insists where the cluster needs the answer.
    pub(super) async fn poll(&self, handle: &Handle, places: &[Placement]) -> Vec<Result<Answer>> {
        let poll = async |Placement { host, .. }: &Placement| {
            let (order, is_needed) = (Order::Status(handle.id()), handle.read(|it| it.waits_for(host)));
            if is_needed { self.insist(host, order).await } else { self.send(host, order).await }
        };
        join_all(places.iter().map(poll)).await
    }

    /// Renews a cluster's leases. The order does that, whenever its answer comes.
    pub(super) async fn renew(&self, handle: &Handle) {
        let places = handle.read(Cluster::places_in_use);
        join_all(places.iter().map(|place| self.send(&place.host, Order::Status(handle.id())))).await;
    }

    /// Does work that may wait for one host or a disk, without letting the leases on the other hosts expire.
    pub(super) async fn renewing<T>(&self, handle: &Handle, work: impl Future<Output = T>) -> T {
        let renew = async {
            sleep(RENEWAL).await;
            loop {
                tokio::join!(self.renew(handle), sleep(RENEWAL));
            }
        };
        tokio::select! {
            biased;
            done = work => done,
            never = renew => never,
        }
    }

    /// Removes a cluster from its hosts. Returns whether all have confirmed that.
    pub(super) async fn tear_down(&self, id: &str, places: &[Placement]) -> bool {
        !join_all(places.iter().map(|place| self.end(id, &place.host))).await.contains(&false)
    }

    async fn end(&self, id: &str, host: &str) -> bool {
        let mut wait = END_POLL / 8;
        // Do not wait forever for a lost host: its lease expires anyway.
        let end = Instant::now() + HOST_TIMEOUT;
        loop {
            match self.send(host, Order::End(id.to_owned())).await {
                Ok(Answer::Ended) => return true,
                Err(why) if Instant::now() > end => {
                    tracing::error!(cluster = id, host, %why, "teardown not confirmed");
                    return false;
                }
                _ => {}
            }
            sleep(wait).await;
            wait = (wait * 2).min(END_POLL);
        }
    }

    /// The capacity of this host and of all peers that take guests. This host comes first, so it wins ties: it has the image.
    pub(super) async fn rooms(&self, config: &Config) -> Vec<Room> {
        let mut rooms = self.peers.rooms(config).await;
        if self.own.state() == HostState::Open {
            rooms.insert(0, self.own.room());
        }
        rooms
    }

    /// For the `chosen` hosts, replaces what is free by trimtabd's measurements with what is not allocated to nodes.
    pub(super) async fn use_allocated(&self, rooms: &mut [Room], chosen: impl Fn(&String) -> bool) {
        let mut asked = Vec::new();
        for room in rooms {
            if chosen(&room.host) {
                asked.push(async {
                    if let Ok(Answer::Room(own)) = self.insist(&room.host, Order::Room).await {
                        (room.free, room.extras) = (own.free, own.extras);
                    }
                });
            }
        }
        join_all(asked).await;
    }

    /// Returns the number of nodes for each host, skipping those in `full`.
    pub(super) async fn plan(
        &self,
        config: &Config,
        request: &Request,
        full: &[String],
    ) -> Result<Vec<(String, u32)>> {
        self.distribute(self.rooms(config).await, config, request, full)
    }

    /// [`Self::plan`], for rooms that are known.
    pub(super) fn distribute(
        &self,
        mut rooms: Vec<Room>,
        config: &Config,
        request: &Request,
        full: &[String],
    ) -> Result<Vec<(String, u32)>> {
        rooms.retain(|room| !full.contains(&room.host));
        for room in rooms.iter_mut().filter(|_| request.urgent) {
            room.free.addresses = room.free.addresses.saturating_add(room.lendable);
        }
        let mut lacks = String::new();
        for room in &mut rooms {
            let listed =
                request.devices.iter().map(|kind| config.devices.listed(*kind, &room.host).len() as u32);
            room.total.addresses = listed.fold(room.total.addresses, u32::min);
            let most = room.extras.fit(request);
            if most < room.free.fits(request.shape) {
                lacks += &format!("; {} has {}", room.host, room.extras.describe(request));
                // A node takes a card as it takes an address.
                room.free.addresses = most;
            }
        }
        let mut counts = place(&rooms, request.nodes, request.shape, request.pack);
        if let Err(Error::NoRoom { is_final, details }) = &mut counts {
            *details += &lacks;
            // A host that is missing now may have room later.
            let is_listed = |name: &String| rooms.iter().any(|room| room.host == *name);
            *is_final &= full.is_empty() && config.hosts.iter().chain([&self.own.name]).all(is_listed);
        }
        let hosts = rooms.into_iter().map(|room| room.host).zip(counts?);
        Ok(hosts.filter(|(_, count)| *count > 0).collect())
    }
}
