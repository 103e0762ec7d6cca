//! Places a new cluster's nodes, and has them booted.

use super::coordinator::Coordinator;
use super::preempt::{let_return, preempt};
use super::registry::Handle;
use crate::error::{Error, Result};
use crate::lifecycle::cluster::Placement;
use crate::lifecycle::orders;
use crate::lifecycle::placing::{self, Placing, Remedy};
use crate::network::{MAX_SUBNETS, choose_logins};
use crate::order::{Answer, Order};
use crate::place::Parkable;
use crate::record::Request;
use futures_util::future::join_all;
use std::net::Ipv4Addr;
use std::time::Duration;
use tokio::time::sleep;

/// The shortest pause before placement is tried again.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// Places and boots all nodes. If a host refuses, placement starts over without it.
pub(super) async fn bring_up(own: &Coordinator, handle: &Handle) -> Result<()> {
    // The user's program serves the data sets once it has the cluster's key.
    handle
        .until(|it| (it.record().data.servers.addresses.len() == it.request.data.len()).then_some(()))
        .await;
    let (name, request) = (handle.name(), handle.read(|cluster| cluster.request.clone()));
    let mut search = Search { own, name, request, placing: Placing::default(), preempted: Vec::new() };
    loop {
        let plan = match search.plan().await {
            Ok(plan) => plan,
            Err(why) => {
                let_return(own, &search.name, &search.preempted).await;
                return Err(why);
            }
        };
        // Recorded first, so that teardown reaches every host that may have received an order.
        handle.change(|cluster| placing::assign(cluster, plan));
        let places = handle.read(|cluster| cluster.places().to_vec());
        match own.hosts.renewing(handle, prepare(own, handle, &places, &search.placing)).await {
            Err(Error::OnHost(host, why)) => {
                tracing::info!(cluster = search.name, host, %why, "looking for room elsewhere");
                own.hosts.tear_down(&handle.id(), &places).await;
                search.placing.refused(host, &why);
            }
            addresses => {
                let_return(own, &search.name, &search.preempted).await;
                return boot(own, handle, &places, &addresses?).await;
            }
        }
    }
}

/// The search for room for one cluster.
struct Search<'a> {
    own: &'a Coordinator,
    name: String,
    request: Request,
    placing: Placing,
    /// The clusters that have been parked for it.
    preempted: Vec<Parkable>,
}

impl Search<'_> {
    /// Returns the number of nodes for each host, once all fit.
    async fn plan(&mut self) -> Result<Vec<(String, u32)>> {
        'again: loop {
            let plan = self.own.hosts.plan(&self.own.config, &self.request, &self.placing.full()).await;
            let Err(Error::NoRoom { details, is_final }) = plan else { return plan };
            for &remedy in self.placing.remedies(&self.request, is_final) {
                let has_helped = self.try_remedy(remedy).await?;
                if self.placing.retry(remedy, has_helped) {
                    continue 'again;
                }
            }
            return Err(self.placing.give_up(&details, is_final));
        }
    }

    /// Returns whether there may be more room now.
    async fn try_remedy(&mut self, remedy: Remedy) -> Result<bool> {
        let (own, Request { nodes, shape, .. }, full) = (self.own, &self.request, self.placing.full());
        let local = own.hosts.own.room();
        let is_full = full.contains(&local.host);
        let elsewhere = nodes.saturating_sub(if is_full { 0 } else { local.free.fits(*shape) });
        Ok(match remedy {
            Remedy::Preempt => {
                self.preempted = preempt(own, &self.name, &self.request, &full).await?;
                !self.preempted.is_empty()
            }
            Remedy::Wait => {
                // Two requests may each have won one host and backed off; the jitter breaks the tie.
                let jitter_ms = 4 * u64::from(own.machine.system.random()? % 256);
                sleep(RETRY_DELAY + Duration::from_millis(jitter_ms)).await;
                true
            }
            Remedy::Wake => own.hosts.peers.wake(&own.config, *shape, elsewhere).await,
            Remedy::MakeRoom => {
                // This host's share is reserved all or nothing, so one more slot is only sure to help a single node.
                let ask_local = is_full && *nodes == 1;
                own.hosts.peers.make_room(&own.config, &self.name, *shape, elsewhere, ask_local).await
            }
        })
    }
}

/// Sends `Prepare` to every host and returns the nodes' addresses. A refusal is an [`Error::OnHost`].
async fn prepare(
    own: &Coordinator,
    handle: &Handle,
    places: &[Placement],
    placing: &Placing,
) -> Result<Vec<Ipv4Addr>> {
    let hosts: Vec<String> = places.iter().map(|place| place.host.clone()).collect();
    let mut prepares = Vec::new();
    // All sizes are checked before any host starts downloading the image.
    for (at, place) in places.iter().enumerate() {
        let sources = own.hosts.peers.sources(&hosts[..at], own.config.port);
        let order = Order::Prepare(
            handle.read(|cluster| orders::allocation(cluster, place.nodes.clone(), sources, own.now()))?,
        );
        if place.host != own.name() && !order.fits() {
            return Err(Error::OrderTooLarge { host: place.host.clone(), count: place.nodes.len() });
        }
        prepares.push(async {
            if placing.waits_for(&place.host) {
                return own.hosts.insist(&place.host, order).await;
            }
            own.hosts.send(&place.host, order).await.map_err(|why| why.unanswered_by(&place.host))
        });
    }
    let mut addresses = Vec::new();
    for (host, answer) in hosts.iter().zip(join_all(prepares).await) {
        match answer.map_err(|error| error.on(host))? {
            Answer::Addresses(more) => addresses.extend(more),
            other => return Err(other.into_error().on(host)),
        }
    }
    Ok(addresses)
}

/// Settles what the nodes' filters let through. That includes other hosts, since a cluster may be handed to them. One that is rebooting
/// or asleep is taken to have the address that it had last, or else that of its trimtabd. With neither, it is shut out.
async fn plan_filter(own: &Coordinator, handle: &Handle) {
    let peers = &own.hosts.peers;
    let alive = peers.site(&own.config).await.unwrap_or_else(|_| peers.names());
    let find = async |host: &String| Some((host.clone(), peers.contact(host).await?.address?));
    let found = join_all(alive.iter().map(find)).await.into_iter().flatten().collect();
    let known = own.saved.logins(found).await;
    let address = |host: &String| known.get(host).copied().or_else(|| peers.address(host));
    let home = own.hosts.own.contact().address;
    let absent = || own.config.hosts.iter().filter(|host| *host != own.name() && !alive.contains(host));
    let site = || alive.iter().chain(absent());
    let all: Vec<Ipv4Addr> = site().filter_map(address).chain(home).collect();
    let mut logins = choose_logins(&all);
    logins.extend(home.filter(|it| !logins.contains(it)));
    let shuts_out = logins.len() < all.len() || absent().any(|host| address(host).is_none());
    let chosen = site().filter(|host| address(host).is_some_and(|it| logins.contains(&it))).cloned();
    let reached_from = chosen.chain([own.name().to_owned()]).filter(|_| shuts_out).collect();
    let is_tagged = own.config.hosts.len() > MAX_SUBNETS;
    handle.change(|it| (it.logins, it.reached_from, it.is_tagged) = (logins, reached_from, is_tagged));
}

/// Records the nodes' addresses and tells every host to boot.
async fn boot(
    own: &Coordinator,
    handle: &Handle,
    places: &[Placement],
    addresses: &[Ipv4Addr],
) -> Result<()> {
    handle.change(|cluster| placing::set_addresses(cluster, addresses));
    if !handle.read(|cluster| cluster.request.slurm) {
        if own.config.isolate {
            plan_filter(own, handle).await;
        } else {
            // Another host may isolate its nodes all the same.
            let home = own.hosts.own.contact().address;
            handle.change(|cluster| cluster.logins = Vec::from_iter(home));
        }
    }
    let order = own.boot_order(handle).await?;
    let answers = join_all(places.iter().map(|place| own.hosts.insist(&place.host, order.clone()))).await;
    for (Placement { host, .. }, answer) in places.iter().zip(answers) {
        match answer.map_err(|error| error.on(host))? {
            Answer::Status(_) => {}
            other => return Err(other.into_error().on(host)),
        }
    }
    Ok(())
}
