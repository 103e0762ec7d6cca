//! The service on one host: it coordinates the clusters started there, and passes other orders on to `host`.
//!
//! What to do is decided in `lifecycle`. This module waits, sends the orders and writes the files.

mod checkpoints;
mod claims;
mod coordinator;
mod courier;
mod dbus;
mod deputy;
mod handover;
mod hosts;
mod monitor;
mod persist;
mod preempt;
mod quota;
mod registry;
mod restart;
mod start;
mod store;
mod succession;
mod survey;
mod task;

pub use dbus::serve;
pub use registry::Handle;

use crate::config::Config;
use crate::data::Offer;
use crate::error::{Error, Result};
use crate::host::{Hardware, Host, Hypervisor, Stop};
use crate::image::{Image, Tag};
use crate::lifecycle::admission::{self, Application};
use crate::lifecycle::cluster::Cluster;
use crate::lifecycle::handover::{Pieces, point_to};
use crate::lifecycle::intent::Cause;
use crate::locked;
use crate::machine::Machine;
use crate::order::{Answer, Call, CoordinatorOrder, Order, Piece};
use crate::peers::{Peers, Trimtabd};
use crate::record::{Record, Request, Stage};
use crate::usage::Usage;
use coordinator::Coordinator;
use futures_util::future::join_all;
use hosts::Hosts;
use persist::Saved;
use std::net::Ipv4Addr;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use survey::Survey;

/// How long shutdown waits for clusters to be torn down.
const STOP_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a host that shuts down waits for jobs' files to be fetched.
const FETCH_TIMEOUT: Duration = Duration::from_secs(20 * 60);

/// trimtab-vcd on one host, without its D-Bus interface. Callers have been authorized.
pub struct Service {
    own: Arc<Coordinator>,
    pieces: Mutex<Pieces>,
    survey: Survey,
}

impl Service {
    /// Adopts the nodes and clusters that were saved before a restart, and starts the tasks that look after them and take orders.
    ///
    /// # Errors
    /// The configuration is invalid for this host.
    pub fn launch(
        config: Config,
        hardware: Hardware,
        machine: Machine,
        trimtabd: Box<dyn Trimtabd>,
        libvirt: Box<dyn Hypervisor>,
    ) -> Result<Arc<Self>> {
        let (machine, peers) = (Arc::new(machine), Arc::new(Peers::new(trimtabd)));
        let host = Arc::new(Host::new(config.clone(), hardware, machine.clone(), peers.clone(), libvirt)?);
        host.adopt();
        machine.spawn(host.clone().maintain());
        let courier = courier::Courier::new(machine.clone(), peers.clone())?;
        let (hosts, saved) =
            (Hosts { own: host, peers: peers.clone(), courier }, Saved::new(machine.clone()));
        let (clusters, claims, joining) = Default::default();
        let own = Arc::new(Coordinator {
            config,
            machine: machine.clone(),
            hosts,
            clusters,
            claims,
            saved,
            joining,
        });
        for cluster in own.saved.load() {
            if own.clusters.get(&cluster.record().name).is_err() {
                task::spawn(&own, cluster);
            }
        }
        machine.spawn(deputy::scan(own.clone()));
        let service =
            Arc::new(Self { own: own.clone(), pieces: Mutex::default(), survey: Survey::default() });
        machine.spawn(async move { own.saved.remind(&own.hosts, 2 * own.config.park.limit_s()).await });
        let executor = service.clone();
        machine.spawn(peers.serve_orders(machine.clone(), move |order| executor.clone().execute(order)));
        Ok(service)
    }

    /// Admits a request, starts the cluster in the background, and returns its name. `caller` is the client's bus name.
    ///
    /// # Errors
    /// The request is invalid or over the user's quota, or its name is taken.
    pub async fn start(&self, request: Request, owner: u32, caller: String) -> Result<String> {
        let (own, system) = (&self.own, &self.own.machine.system);
        let (tag, image) = self.check(&request).await?;
        if !own.config.slurm.slurmctld.is_empty() {
            admission::check_slurm_names(&request, &own.machine.blocking(|it| it.images.names()).await?)?;
        }
        let application =
            Application { request: &request, owner, image: &tag, host: own.name(), nonce: system.random()? };
        let admit = || own.clusters.read(|others| application.admit(&own.config, others, own.now()));
        // A request that is refused here costs neither orders nor a key.
        own.saved.check_readable(&admit()?.name)?;
        let _claim = own
            .claim(owner, if request.slurm { Usage::default() } else { Usage::of(&request, false) })
            .await?;
        let key = system.generate_key().await?;
        // The runtime has one thread and nothing below awaits, so no other request can take the name.
        let record = admit()?;
        let name = record.name.clone();
        tracing::info!(cluster = name, uid = owner, nodes = request.nodes, shape = %request.shape, "starts");
        let mut cluster = Cluster::new(admission::id(&name, system.random()?), request, record, image, key);
        (cluster.caller, cluster.mtus) = (Some(caller), own.hosts.own.bridges.mtus());
        task::spawn(own, cluster);
        Ok(name)
    }

    /// Validates a request, and finds its image.
    async fn check(&self, request: &Request) -> Result<(Tag, Image)> {
        admission::check(request)?;
        let wanted = request.image.clone();
        let (tag, image) = self.own.machine.blocking(move |it| it.images.find(&wanted)).await?;
        admission::check_extras(request, &self.own.config, &tag, &image).map(|()| (tag, image))
    }

    /// The number of nodes that each host would get. Nothing is started.
    ///
    /// # Errors
    /// The request is invalid, or there is no room.
    pub async fn plan(&self, request: &Request) -> Result<Vec<(String, u32)>> {
        self.check(request).await?;
        let Coordinator { config, hosts, .. } = &*self.own;
        hosts.distribute(self.survey.rooms(hosts.rooms(config)).await, config, request, &[])
    }

    /// A cluster that was started from this host or is coordinated by it.
    ///
    /// # Errors
    /// There is none of that name, or its file cannot be read.
    pub fn cluster(&self, name: &str) -> Result<Handle> {
        self.own.clusters.get(name).or_else(|why| self.own.saved.check_readable(name).and(Err(why)))
    }

    /// The records of those that exist.
    pub fn list(&self) -> Vec<Record> {
        self.own.clusters.filter(|cluster| !cluster.is(Stage::Gone)).iter().map(Handle::record).collect()
    }

    /// Carries out a user's call, wherever the cluster is coordinated.
    ///
    /// # Errors
    /// The coordinator refuses, or does not answer.
    pub async fn call(&self, handle: &Handle, call: Call) -> Result<()> {
        self.own.call(handle, call).await
    }

    /// Parks a cluster, as its user asks.
    ///
    /// # Errors
    /// Its saved memory would exceed her quota; or as [`Self::call`].
    pub async fn park(&self, handle: &Handle) -> Result<()> {
        self.call_within_quota(handle, Call::Park).await
    }

    /// [`Self::call`], unless the memory that it saves would exceed the user's quota.
    ///
    /// # Errors
    /// As [`Self::park`].
    pub async fn call_within_quota(&self, handle: &Handle, call: Call) -> Result<()> {
        let (owner, more) = handle.read(|cluster| (cluster.record().owner, cluster.usage_by(&call)));
        let _claim = self.own.claim(owner, more).await?;
        self.call(handle, call).await
    }

    /// Makes `caller` the client that follows the cluster's job.
    ///
    /// # Errors
    /// As [`Self::call`].
    pub async fn attach(&self, handle: &Handle, caller: Option<String>) -> Result<()> {
        handle.change(|cluster| cluster.caller = caller);
        self.call(handle, Call::Attach).await
    }

    /// How users serve data sets on this host.
    async fn data_offer(&self) -> Offer {
        let (data, address) = (&self.own.config.data, self.own.hosts.peers.own_address().await);
        Offer {
            address: address.unwrap_or(Ipv4Addr::LOCALHOST.into()),
            ports: data.ports,
            filters: data.filters.clone(),
        }
    }

    /// Has a cluster's hosts read its data sets from these ports of this host. A user can point them nowhere else.
    async fn serve_data(&self, handle: &Handle, ports: &[u16]) -> Result<()> {
        let Offer { address, ports: [first, last], .. } = self.data_offer().await;
        if ports.len() != handle.read(|it| it.request.data.len())
            || !ports.iter().all(|it| (first..=last).contains(it))
        {
            return Err(Error::BadRequest("each data set needs one port of data.ports"));
        }
        self.call(handle, Call::Serve(ports.iter().map(|port| (address, *port).into()).collect())).await
    }

    /// Begins to tear a cluster down at once, as its user asks.
    ///
    /// # Errors
    /// Its coordinator is silent. The cluster ends when that is back.
    pub async fn discard(&self, handle: &Handle) -> Result<()> {
        handle.change(|cluster| cluster.stop = Some(Cause::User));
        self.pass_on(handle, Call::End(Cause::User.to_string())).await
    }

    /// [`Self::discard`], but the nodes of a job stay for a fetch.
    ///
    /// # Errors
    /// Also if the job has no nodes, and only its checkpoints can bring its files back. Nothing has changed then.
    pub async fn end(&self, handle: &Handle) -> Result<()> {
        if handle.read(|it| it.record().is_kept() && it.record().unfetched) {
            return Err(Error::BadRequest(
                "the job's files have not been fetched; get them with trimtab-vc continue, or give them up with down --discard",
            ));
        }
        if !self.own.coordinates(handle) {
            handle.change(Cluster::remember_end);
        }
        self.pass_on(handle, Call::EndAfterFetch(Cause::User.to_string())).await
    }

    /// Makes a call that a mirror repeats.
    async fn pass_on(&self, handle: &Handle, call: Call) -> Result<()> {
        match self.call(handle, call).await {
            Err(why @ (Error::HostLost(..) | Error::NoRelay(_))) => {
                Err(Error::Remote(format!("{} will end when its coordinator is back; {why}", handle.name())))
            }
            _ => Ok(()),
        }
    }

    /// Executes an order from another host.
    pub async fn execute(self: Arc<Self>, order: Order) -> Answer {
        match order {
            Order::Again(sender, number, order) => {
                let machine = self.own.machine.clone();
                machine.spawn(async move {
                    self.own.hosts.courier.reply((sender, number), self.carry_out(*order)).await;
                });
            }
            Order::Reply(number, answer) => self.own.hosts.courier.deliver(number, answer.map(|it| *it)),
            order => return self.carry_out(order).await,
        }
        Answer::Done
    }

    async fn carry_out(&self, order: Order) -> Answer {
        match order {
            Order::Coordinator(CoordinatorOrder::TakeOver(piece)) => self.take_over(&piece).await.into(),
            Order::Coordinator(CoordinatorOrder::Deputize { cluster, coordinator, term }) => {
                deputy::deputize(&self.own, &cluster, (&coordinator, term)).await.into()
            }
            Order::Coordinator(order) => self.own.answer(order),
            order => self.own.hosts.own.execute(order).await,
        }
    }

    /// Receives a piece of a cluster's state, and after the last one coordinates it.
    async fn take_over(&self, piece: &Piece) -> Result<()> {
        let own = &self.own;
        let known = own.clusters.get(&piece.name).ok();
        let receive =
            |known: Option<&Cluster>| locked(&self.pieces).receive(piece, known, own.name(), own.now());
        let received =
            known.as_ref().map_or_else(|| receive(None), |it| it.read(|known| receive(Some(known))));
        let Some(cluster) = received? else { return Ok(()) };
        own.saved.try_save(&cluster)?;
        tracing::info!(cluster = cluster.id, "taken over");
        task::spawn(own, cluster);
        if let Some(mirror) = known.filter(|known| known.id() == piece.cluster) {
            // Ends the calls that are watching it.
            mirror.change(|mirror| point_to(mirror, own.name()));
        }
        // The other host is about to forget it. A refusal would make two coordinators.
        drop(own.saved.flush(&own.clusters.get(&piece.name)?).await);
        Ok(())
    }

    /// Ends the clusters and nodes that would not outlive such a stop, and waits for that. The next start adopts the others.
    pub async fn stop(&self, how: Stop) {
        let own = &self.own;
        if how != Stop::Restart {
            handover::wait_for_all(own).await;
            if own.config.park.at_shutdown {
                self.park_all().await;
            }
        }
        if how == Stop::Host && tokio::time::timeout(FETCH_TIMEOUT, self.end_all()).await.is_err() {
            tracing::error!("some jobs' files have not been fetched in time");
        }
        let stays = if how == Stop::Host { Cluster::outlives_host } else { Cluster::outlives_service };
        let all = own.clusters.filter(|it| it.is_coordinated_by(own.name()) && !stays(it));
        let end = async |handle: &Handle| {
            handle.change(|cluster| cluster.stop = Some(Cause::ServiceStops));
            handle.until(|cluster| cluster.is(Stage::Gone).then_some(())).await;
        };
        if tokio::time::timeout(STOP_TIMEOUT, join_all(all.iter().map(end))).await.is_err() {
            tracing::error!("some nodes could not be removed yet; the next start does it");
        }
        own.hosts.own.stop(how).await;
        own.saved.files.flush_all().await;
    }

    /// Has the clusters end or restart that this host coordinates or has nodes of, and waits while their jobs' files are fetched.
    async fn end_all(&self) {
        let own = &self.own;
        let end = async |handle: &Handle| {
            if !handle.read(Cluster::outlives_host) {
                handle.change(|cluster| cluster.end_after_fetch(Cause::ServiceStops.to_string()));
            }
            let is_over = |it: &Cluster| it.is(Stage::Gone) || it.outlives_host() && !it.is(Stage::Ending);
            handle.until(|it| (is_over(it) || !it.is_coordinated_by(own.name())).then_some(())).await;
        };
        let all = own.clusters.filter(|cluster| cluster.is_coordinated_by(own.name()));
        tokio::join!(own.hosts.own.wait_until_left(), join_all(all.iter().map(end)));
    }

    /// Parks all clusters that this host coordinates or has nodes of, and waits until they are parked or have failed to.
    async fn park_all(&self) {
        let own = &self.own;
        let park = async |handle: &Handle| {
            handle.change(|cluster| cluster.park_for_shutdown(own.name()));
            handle.wake();
            handle.until(|cluster| (!cluster.is_parking()).then_some(())).await;
        };
        let all = own.clusters.filter(|cluster| cluster.is_coordinated_by(own.name()));
        tokio::join!(own.hosts.own.wait_until_parked(), join_all(all.iter().map(park)));
    }
}
