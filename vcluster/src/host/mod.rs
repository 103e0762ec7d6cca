//! Runs nodes on this host as ordered, and removes every trace of them when their cluster ends. Knows nothing of users or quotas.

mod allocations;
mod book;
mod bridges;
mod card;
mod checkpoint;
mod cleanup;
pub mod console;
mod consoles;
mod cores;
mod devices;
mod feed;
mod hypervisor;
mod libvirt;
mod moves;
mod park;
mod park_dir;
mod placement;
mod run;
mod scratch;
mod standing;
mod stopping;
mod supply;
mod xml;

pub use crate::machine::Dirs;
pub use cores::Hardware;
pub use hypervisor::Hypervisor;
pub use libvirt::LibvirtClient;
pub(crate) use park::OVERHEAD_MIB;
pub use stopping::Stop;

use crate::address::Range;
use crate::config::Config;
use crate::error::{Error, Result};
use crate::image;
use crate::locked;
use crate::machine::Machine;
use crate::network::Network;
use crate::order::{Allocation, Answer, Contact, HostState, Order, Status};
use crate::peers::Peers;
use crate::place::{Extras, Room};
use crate::transfer::Ticket;
use allocations::{Allocations, Entry};
use book::Book;
use bridges::Bridges;
use consoles::Consoles;
use cores::Cores;
use devices::Cards;
use futures_util::future::{join_all, join4};
use hypervisor::Queued;
use ipnet::Ipv4Net;
use park_dir::ParkDir;
use scratch::Scratch;
use standing::Standing;
use std::collections::BTreeMap;
use std::fs;
use std::net::Ipv4Addr;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use supply::Supply;
use tokio::sync::Notify;
use tokio::task::JoinHandle;

/// How often to renew a reservation, which trimtabd drops after 10 s.
const RENEW_INTERVAL: Duration = Duration::from_secs(3);
/// The C virtiofsd shipped with qemu up to 7.2, the only one that passes locks to the host. It rejects blocking lock requests.
const LOCKING_VIRTIOFSD: &str = "/usr/lib/qemu/virtiofsd";

/// Executes orders on this host.
pub struct Host {
    /// Host name.
    pub name: String,
    config: Arc<Config>,
    network: Network,
    range: Range,
    ticket: Ticket,
    takes_data: bool,
    machine: Arc<Machine>,
    peers: Arc<Peers>,
    libvirt: Arc<Queued>,
    book: Arc<Book>,
    consoles: Arc<Consoles>,
    cards: Cards,
    park_dir: ParkDir,
    scratch: Scratch,
    pub(crate) bridges: Bridges,
    pub(crate) standing: Standing,
    pub(crate) supply: Supply,
    /// Held while a checksum is computed.
    summing: tokio::sync::Mutex<()>,
    cores: Mutex<Cores>,
    tasks: Mutex<BTreeMap<String, Task>>,
}

/// Handles to the background tasks of one allocation.
struct Task {
    /// Tells `done` that the allocation has changed.
    wake: Arc<Notify>,
    done: JoinHandle<()>,
    /// The names of the boot files, once they are written.
    files: Vec<String>,
    /// What its nodes may reach, known from then on too.
    reach: Vec<Ipv4Net>,
    /// The addresses of all nodes of the cluster.
    nodes: Vec<Ipv4Addr>,
    /// See [`crate::order::BootConfig::is_tagged`].
    is_tagged: bool,
}

impl Host {
    /// Checks that the host called `name` can run with this configuration.
    ///
    /// # Errors
    /// Names the offending key.
    pub fn check_config(name: &str, config: &Config) -> Result<()> {
        config.range(name)?;
        // On Debian 13 that path is a symbolic link to the Rust version.
        if config.shared_locks && !fs::symlink_metadata(LOCKING_VIRTIOFSD).is_ok_and(|file| file.is_file()) {
            return Err(Error::key(
                "shared_locks",
                format!("needs Debian 12's virtiofsd, {LOCKING_VIRTIOFSD}"),
            ));
        }
        let hosts = if config.hosts.is_empty() { vec![name.to_owned()] } else { config.hosts.clone() };
        config.devices.check(&hosts, config.count, config.isolate)?;
        Network::new(config).map(drop)
    }

    /// Sets up the host.
    ///
    /// # Errors
    /// The configuration is invalid for this host.
    pub fn new(
        config: Config,
        Hardware { cores, limit }: Hardware,
        machine: Arc<Machine>,
        peers: Arc<Peers>,
        libvirt: Box<dyn Hypervisor>,
    ) -> Result<Self> {
        let (range, network) = (config.range(&machine.name)?, Network::new(&config)?);
        let book =
            Arc::new(Book::new(machine.clone(), Allocations::new(range, limit, 2 * config.park.limit_s())));
        let (config, libvirt) = (Arc::new(config), Arc::new(Queued::new(libvirt)));
        Ok(Self {
            name: machine.name.clone(),
            ticket: Ticket::draw(|| machine.system.random())?,
            consoles: Arc::new(Consoles::new(config.clone(), machine.clone(), book.clone(), libvirt.clone())),
            cards: Cards::new(config.clone(), machine.clone(), book.clone(), libvirt.clone()),
            park_dir: ParkDir { config: config.clone(), machine: machine.clone(), turn: Arc::default() },
            scratch: Scratch { config: config.clone(), machine: machine.clone(), book: book.clone() },
            supply: Supply {
                config: config.clone(),
                machine: machine.clone(),
                book: book.clone(),
                peers: peers.clone(),
            },
            bridges: Bridges { config: config.clone(), machine: machine.clone() },
            takes_data: crate::data::nbdkit::is_installed(),
            standing: Standing::new(peers.clone()),
            cores: Mutex::new(cores),
            summing: tokio::sync::Mutex::default(),
            tasks: Mutex::default(),
            config,
            network,
            range,
            machine,
            peers,
            libvirt,
            book,
        })
    }

    /// Resumes managing the nodes that were saved before a restart.
    pub fn adopt(self: &Arc<Self>) {
        self.book.load();
        let all: Vec<Entry> = self.book.lock().entries().cloned().collect();
        for Entry { allocation: Allocation { cluster, shape, .. }, numa, .. } in all {
            for (uuid, id) in numa {
                locked(&self.cores).assigned.entry(uuid).or_insert((Vec::new(), shape)).0.push(id);
            }
            tracing::info!(cluster, "adopted after a restart");
            self.wake(&cluster);
        }
    }

    /// This host's free and total capacity for nodes.
    pub fn room(&self) -> Room {
        let (cards, reasons) = self.cards.free();
        let bandwidth_mbit = self.book.lock().free_mbit();
        let extras = Extras {
            cards,
            withheld: reasons.into_iter().next(),
            scratch_mib: self.scratch.free_mib(),
            bandwidth_mbit,
            takes_data: self.takes_data,
        };
        let allocations = self.book.lock();
        let lendable = allocations.lendable().len() as u32;
        Room { host: self.name.clone(), free: allocations.free(), total: allocations.limit, lendable, extras }
    }

    /// How nodes and other hosts reach this one.
    pub(crate) fn contact(&self) -> Contact {
        Contact { address: self.machine.system.address_towards(self.range.first), ticket: self.ticket }
    }

    /// Whether this host takes nodes.
    pub fn state(&self) -> HostState {
        self.standing.state()
    }

    /// Executes an order. It may wait for a small file, but slower work continues in the background.
    pub async fn execute(self: &Arc<Self>, order: Order) -> Answer {
        match order {
            Order::Room => Answer::Room(self.room()),
            Order::Contact => Answer::Contact(self.contact()),
            Order::Prepare(allocation) => match self.prepare(allocation).await {
                Ok(addresses) => Answer::Addresses(addresses),
                Err(error) => Answer::Refused(error.to_string()),
            },
            Order::Boot(cluster, boot_config) => {
                self.write_boot_files(&cluster, &boot_config);
                self.status(&cluster)
            }
            Order::Status(cluster) => self.status(&cluster),
            Order::Limit(cluster, left_s) => {
                let ends_s = self.machine.system.unix_s().saturating_add(left_s);
                self.book.note(&cluster, |entry| entry.ends_s = Some(ends_s)).into()
            }
            Order::End(cluster) => self.end(&cluster),
            Order::CheckPark(cluster) => self.check_park(&cluster).await.into(),
            Order::Set(cluster, directive) => self.direct(&cluster, directive).await.into(),
            Order::Receive(allocation, arrival) => self.receive(&allocation, &arrival).await.into(),
            Order::Vacate(cluster, index) => self.vacate(&cluster, index).await.into(),
            Order::Protect(cluster, epoch) => self.protect(&cluster, epoch).await.into(),
            Order::Discard(cluster, epoch) => self.discard(&cluster, epoch),
            Order::Coordinator(_) | Order::Again(..) | Order::Reply(..) => {
                Answer::Refused("this order is for a coordinator".to_owned())
            }
        }
    }

    fn status(&self, cluster: &str) -> Answer {
        let status = self.book.lock().status(self.book.now_ms(), cluster);
        let status = status.and_then(|it| {
            let allocations = self.book.lock();
            let entry = allocations.get(cluster).ok()?;
            let left_s = entry.ends_s.map(|end| end.saturating_sub(self.machine.system.unix_s()));
            Some(self.standing.add_to(Status { left_s, ..it }, &entry.allocation.nodes))
        });
        status.map_or_else(|| self.book.unknown(cluster), Answer::Status)
    }

    /// Wakes an allocation's task, or starts it.
    fn wake(self: &Arc<Self>, cluster: &str) {
        let start = || {
            let wake = Arc::new(Notify::new());
            let done = self.machine.spawn(self.clone().run_allocation(cluster.to_owned(), wake.clone()));
            Task { wake, done, files: Vec::new(), reach: Vec::new(), nodes: Vec::new(), is_tagged: false }
        };
        locked(&self.tasks).entry(cluster.to_owned()).or_insert_with(start).wake.notify_one();
    }

    /// Checks that nodes of this allocation could run here.
    fn check(&self, allocation: &Allocation) -> Result<()> {
        let mut names = allocation.nodes.iter().chain([&allocation.cluster]);
        names.try_for_each(|name| image::name(name).map(drop))?;
        self.standing.check_not_stopping()?;
        self.book.check_readable()?;
        self.bridges.check()?;
        crate::data::check(&allocation.data)?;
        allocation.check_clock(self.machine.system.unix_s())?;
        if allocation.shared && self.config.shared.is_empty() {
            return Err(Error::key("shared", "not set in this host's vcluster.toml"));
        }
        Ok(())
    }

    async fn prepare(self: &Arc<Self>, allocation: Allocation) -> Result<Vec<Ipv4Addr>> {
        self.check(&allocation)?;
        // A repeated order renews the reservation.
        self.reserve(&allocation, allocation.nodes.len()).await?;
        let (mut cards, count) = (Vec::new(), allocation.nodes.len());
        if !self.book.lock().contains(&allocation.cluster) {
            cards = self.cards.choose(&allocation.devices, count)?;
            if allocation.scratch_mib > 0
                && allocation.scratch_mib.saturating_mul(count as u64) > self.scratch.free_mib()
            {
                return Err(Error::key("scratch_dir", "has too little room"));
            }
        }
        let (addresses, is_new) = self.book.lock().prepare(self.book.now_ms(), &allocation)?;
        if is_new {
            self.book.lock().update(&allocation.cluster, |entry| entry.cards = cards);
            self.wake(&allocation.cluster);
            self.machine.spawn(self.clone().renew_reservation(allocation.cluster));
        }
        Ok(addresses)
    }

    /// Reserves CPU and memory with trimtabd, so that migrations do not count on them.
    async fn reserve(&self, allocation: &Allocation, nodes: usize) -> Result<()> {
        let cores = nodes as f64 * f64::from(allocation.shape.vcpus) / self.config.vcpus_per_cpu;
        self.peers
            .reserve(&allocation.cluster, cores, allocation.shape.memory_mib.saturating_mul(nodes as u64))
            .await
    }

    /// Keeps renewing the reservation until the guests exist and trimtabd accounts for them itself.
    async fn renew_reservation(self: Arc<Self>, cluster: String) {
        let waiting = || self.book.entry(&cluster).ok().filter(|entry| entry.unstarted() > 0);
        tokio::time::sleep(RENEW_INTERVAL).await;
        while let Some(entry) = waiting() {
            if let Err(why) = self.reserve(&entry.allocation, entry.unstarted()).await {
                tracing::warn!(cluster, %why, "cannot renew the reservation");
            }
            tokio::time::sleep(RENEW_INTERVAL).await;
        }
        self.peers.release(&cluster).await;
    }

    fn end(self: &Arc<Self>, cluster: &str) -> Answer {
        if let Err(why) = self.book.set_aside(cluster) {
            return Answer::Refused(why.to_string());
        }
        let uuids = self.book.lock().begin_teardown(cluster);
        if let Some(uuids) = uuids {
            self.machine.spawn(self.clone().tear_down(cluster.to_owned(), uuids));
        }
        if self.book.lock().contains(cluster) {
            return Answer::Refused("its nodes are still being removed".to_owned());
        }
        Answer::Ended
    }

    /// Destroys an allocation's guests and files.
    async fn tear_down(self: Arc<Self>, cluster: String, uuids: Vec<String>) {
        self.remove_nodes(&cluster, &uuids).await;
        self.book.delete(&cluster).await;
        self.scratch.remove(&cluster).await;

        self.book.lock().update(&cluster, |entry| entry.cards.clear());
        self.cards.take_back().await;
        self.book.lock().remove(&cluster);
        tracing::info!(cluster, "removed from this host");
    }

    /// Ends an allocation's task, destroys its guests until libvirt confirms it, and deletes their parked memory.
    async fn remove_nodes(&self, cluster: &str, uuids: &[String]) {
        let task = locked(&self.tasks).remove(cluster);
        self.consoles.close(cluster, None);
        if let Some(Task { wake, done, .. }) = task {
            wake.notify_one();
            if let Err(error) = done.await {
                tracing::error!(cluster, %error, "its task has failed");
            }
        }
        self.peers.release(cluster).await;
        join_all(uuids.iter().map(|uuid| self.destroy(uuid))).await;
        locked(&self.cores).assigned.retain(|uuid, _| !uuids.contains(uuid));
        if let Ok(dir) = self.park_dir.of(&self.name).map(|dir| dir.join(cluster)) {
            self.machine.aside(move |it| it.files.delete_dir(&dir)).await;
        }
    }

    async fn destroy(&self, uuid: &str) {
        let mut wait = Duration::from_millis(100);
        while !self.libvirt.destroy(uuid).await {
            tokio::time::sleep(wait).await;
            wait = (wait * 2).min(Duration::from_secs(5));
        }
    }

    /// Runs forever: serves images, tears down expired allocations, and cleans up after earlier runs of the service.
    pub async fn maintain(self: Arc<Self>) {
        self.machine.images.serve(self.config.port, self.ticket).await;
        join4(
            self.watch_leases(),
            self.follow_link(),
            self.keep_clean(),
            self.standing.follow(&self.machine),
        )
        .await;
    }

    async fn follow_link(&self) {
        loop {
            let link_mbit = self.bridges.read_link().await;
            self.book.lock().link_mbit = link_mbit;
            tokio::time::sleep(Duration::from_secs(30)).await;
        }
    }

    async fn watch_leases(self: &Arc<Self>) {
        loop {
            self.standing.update_state().await;
            let late = self.book.lock().expired(self.book.now_ms(), self.machine.system.unix_s());
            for cluster in late {
                tracing::warn!(cluster, "its coordinator is silent, and its time is up");
                self.end(&cluster);
            }
            let lapsed = self.book.lock().lapsed(self.book.now_ms());
            for cluster in lapsed {
                tracing::warn!(
                    cluster,
                    "its coordinator is silent, so its nodes end, and it may be restarted elsewhere"
                );
                self.begin_discarding(&cluster, None);
            }
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    }
}
