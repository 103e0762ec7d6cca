//! The protocol between the host that coordinates a cluster and the hosts that run its nodes: the protocol's version and JSON,
//! inside trimtabd's encrypted frames.
//!
//! ```text
//! Prepare ─> Boot ─> Status, Status, ... ─> End, until it is Ended
//! ```
//!
//! While a cluster runs, the coordinator compares each [`Status`] with what it wants and sends what is missing, so any order may be lost.
//! Orders are idempotent and never contain paths. An allocation that is no longer polled expires, once its [`Order::Limit`] is over.

mod hosts_file;
mod status;

pub use crate::clock::now_s;
pub use hosts_file::HostsFile;
pub use status::{Crowded, Directive, Goal, HostState, Leave, Status};

use crate::data::{DataSet, Servers};
use crate::device::Device;
use crate::error::{Error, Result};
use crate::image::Image;
use crate::is_default;
use crate::place::{Parkable, Room};
use crate::record::{NodeState, Record, Shape};
use crate::transfer::Ticket;
use crate::usage::Usage;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr};
use trimtab_cluster::protocol;

/// A request from the coordinating host. The strings are cluster ids.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Order {
    /// Report the capacity for nodes.
    Room,
    /// Report how nodes and other hosts reach this one.
    Contact,
    /// Reserve room and addresses, and fetch the image.
    Prepare(Allocation),
    /// Start the nodes as soon as the image is there.
    Boot(String, BootConfig),
    /// Report the nodes' states and renew the lease.
    Status(String),
    /// Keep the nodes for so many seconds from now, even if nobody polls them.
    Limit(String, u64),
    /// Remove the cluster's nodes and files.
    End(String),
    /// Refuse if the nodes could not be saved.
    CheckPark(String),
    /// Replace the allocation's directive. Leaving [`Goal::Parked`] is refused if there is no room.
    Set(String, Directive),
    /// Make room for a node from another host, and fetch its image.
    Receive(Allocation, Arrival),
    /// Give up the room of the node with this index, but not its address. Refused while its guest is there.
    Vacate(String, usize),
    /// Refuse unless the cluster's checkpoints can be seen from there, and let its nodes end soon without a coordinator.
    Protect(String, Epoch),
    /// End the nodes of earlier epochs, but keep their addresses. Refused until they are gone.
    Discard(String, Epoch),
    /// An order for the host's coordinator.
    Coordinator(CoordinatorOrder),
    /// An order whose answer has not come in time, with its sender and a number. It is answered with [`Order::Reply`].
    Again(String, u64, Box<Order>),
    /// The answer to the order with this number; `None` while that is being carried out.
    Reply(u64, Option<Box<Answer>>),
}

/// Tells the nodes that a restart brings from those that it ends.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Epoch {
    /// Grows when a deputy takes the cluster over.
    pub term: u32,
    /// Grows with each attempt to restart it.
    pub restart: u32,
}

/// An order from one coordinator to another.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum CoordinatorOrder {
    /// List the clusters that may be parked.
    ListParkable,
    /// Act on a cluster, and answer with its record.
    Call(String, Call),
    /// Coordinate this cluster from now on. Its state is sent in pieces.
    TakeOver(Piece),
    /// Report what the user with this uid has or is about to get there.
    Usage(u32),
    /// Mirror a cluster with checkpoints, and take it over if this order stops coming.
    Deputize {
        /// Cluster id.
        cluster: String,
        /// The host that sends this.
        coordinator: String,
        /// See [`Epoch::term`].
        term: u32,
    },
}

/// What users and other coordinators can ask of a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Call {
    /// Only report.
    Show,
    /// The user's program is still running.
    KeepAlive,
    /// The user's program is following the cluster's job.
    Attach,
    /// Park it until `Unpark`.
    Park,
    /// Let it go on.
    Unpark,
    /// Park it for this reason. It comes back when there is room, but not within so many seconds.
    Preempt(String, u64),
    /// Tear it down for this reason.
    End(String),
    /// The same, once its job's files have been fetched.
    EndAfterFetch(String),
    /// Take a checkpoint.
    Checkpoint,
    /// End its nodes, and restore them from the last checkpoint.
    Restart,
    /// So many lines of its job's standard output and standard error have been shown.
    Shown([u64; 2]),
    /// Its nodes will signal the job's ranks so many seconds before the time limit.
    Alarm(u64),
    /// Its job has ended, and the files are being fetched.
    Fetching,
    /// The files of all nodes have been fetched.
    Fetched,
    /// Its job has been cut short: end the nodes, but keep the checkpoints.
    Keep,
    /// Restore a job that is kept, for at most so many seconds; with `true`, only while its user's program runs.
    Continue(u64, bool),
    /// Its data sets are served at these addresses from now on.
    Serve(Vec<SocketAddr>),
}

/// A piece of a cluster's state.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Piece {
    /// Cluster id.
    pub cluster: String,
    /// Cluster name.
    pub name: String,
    /// The number of this handover. A repeated one is ignored.
    pub handover: u32,
    /// Where `text` belongs, in bytes.
    pub offset: usize,
    /// Part of the state's JSON, which includes the ssh key.
    pub text: String,
    /// In the last piece, the Unix time on the sending host.
    pub sent_s: Option<u64>,
}

impl std::fmt::Debug for Piece {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Piece(..)")
    }
}

/// A node that comes from another host.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Arrival {
    /// Its index in [`Allocation::nodes`]. That list only ever grows.
    pub index: usize,
    /// The addresses of all nodes in that list.
    pub addresses: Vec<Ipv4Addr>,
    /// The host that has saved it; `None` if it comes by migration.
    pub saved_by: Option<String>,
    /// The checkpoint that it comes from instead.
    #[serde(default, skip_serializing_if = "is_default")]
    pub checkpoint: Option<u32>,
}

/// How nodes and other hosts reach a host.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Contact {
    /// The address from which it talks to nodes; `None` if it has no route to them.
    pub address: Option<Ipv4Addr>,
    /// What opens its port for images.
    pub ticket: Ticket,
}

/// The size limit of `org.trimtab1.Orders` for an order or an answer, less what [`Order::Again`] adds.
const MAX_MESSAGE_BYTES: usize = (15 << 10) - 128;
/// The most nodes whose addresses or states fit into one answer.
const MAX_NODES: usize = 800;

/// Serializes plain data, which cannot fail.
fn encode<T: Serialize>(value: &T) -> Vec<u8> {
    [vec![protocol::VERSION], serde_json::to_vec(value).unwrap_or_default()].concat()
}

fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T> {
    // Releases up to 0.3.0 begin with their JSON, whose first character is no version either.
    let (version, json) = bytes.split_first().unwrap_or((&0, &[]));
    protocol::check(*version).map_err(|_| {
        Error::OtherVersion("the two hosts' trimtab-vcd are of different versions".to_owned())
    })?;
    serde_json::from_slice(json).map_err(Error::Protocol)
}

impl Order {
    /// Whether this order and its answers are small enough to travel between hosts.
    pub fn fits(&self) -> bool {
        encode(self).len() <= MAX_MESSAGE_BYTES
            && !matches!(self, Self::Prepare(allocation) if allocation.nodes.len() > MAX_NODES)
    }

    /// Serializes the order for sending.
    pub fn to_bytes(&self) -> Vec<u8> {
        encode(self)
    }

    /// Parses a received order.
    ///
    /// # Errors
    /// It is malformed, or of another version.
    pub fn parse(bytes: &[u8]) -> Result<Self> {
        decode(bytes)
    }
}

impl Answer {
    /// Serializes the answer, shortening console lines until it fits into a message.
    pub fn into_bytes(self) -> Vec<u8> {
        encode(&self.shortened())
    }

    pub(crate) fn shortened(mut self) -> Self {
        if encode(&self).len() > MAX_MESSAGE_BYTES
            && let Self::Record(record, _) = &mut self
        {
            record.nodes.clear();
        }
        for length in [60, 20, 0] {
            if encode(&self).len() > MAX_MESSAGE_BYTES
                && let Self::Status(status) = &mut self
            {
                // The first failure is the one that the user gets to see.
                let failed = status.nodes.iter().position(|(state, _)| *state == NodeState::Down);
                for (_, (_, last_line)) in
                    status.nodes.iter_mut().enumerate().filter(|(at, _)| Some(*at) != failed)
                {
                    last_line.truncate(last_line.floor_char_boundary(length));
                }
            }
        }
        self
    }

    /// Converts a refusal or an unexpected answer into an error.
    pub(crate) fn into_error(self) -> Error {
        Error::Remote(match self {
            Self::Refused(why) => why,
            Self::Ended => "no longer knows this cluster".to_owned(),
            other => format!("unexpected answer: {other:?}"),
        })
    }

    /// Parses a received answer.
    ///
    /// # Errors
    /// It is malformed, or of another version.
    pub fn parse(bytes: &[u8]) -> Result<Self> {
        decode(bytes)
    }
}

/// One host's share of a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Allocation {
    /// Cluster id.
    pub cluster: String,
    /// Names of the nodes on that host.
    pub nodes: Vec<String>,
    /// Size of each node.
    pub shape: Shape,
    /// The image to boot; its package list may be omitted.
    pub image: Image,
    /// Hosts to download the image from, in order of preference.
    pub sources: Vec<SocketAddr>,
    /// Whether to mount the shared directories.
    pub shared: bool,
    /// The allocation expires if it is not polled for this long, and has no [`Order::Limit`] left.
    pub lease_s: u64,
    /// Unix time on slurmctld's host, to detect clock skew; `None` if the nodes are not for Slurm.
    pub slurm_s: Option<u64>,
    /// If no addresses are free, it borrows those of parked clusters.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_urgent: bool,
    /// Its one node runs all ranks of the job, so that trimtabd may treat it as a gang.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_gang: bool,
    /// The epoch of its nodes, once the cluster has checkpoints.
    #[serde(default, skip_serializing_if = "is_default")]
    pub epoch: Option<Epoch>,
    /// The kinds of cards that each node gets one of.
    #[serde(default, skip_serializing_if = "is_default")]
    pub devices: BTreeSet<Device>,
    /// The size of each node's scratch disk; 0 for none.
    #[serde(default, skip_serializing_if = "is_default")]
    pub scratch_mib: u64,
    /// The bridges whose MTU was above 1500 where the cluster was started. No node has a larger one.
    #[serde(default, skip_serializing_if = "is_default")]
    pub mtus: BTreeMap<String, u32>,
    /// What each node may send and receive; 0 for no limit.
    #[serde(default, skip_serializing_if = "is_default")]
    pub bandwidth_mbit: u32,
    /// The data sets that each node gets.
    #[serde(default, skip_serializing_if = "is_default")]
    pub data: Vec<DataSet>,
}

/// Leaves a margin below 30 s, the lifetime of job credentials that `slurm-conf --alone` sets (`cred_expire`).
const MAX_CLOCK_SKEW_S: u64 = 20;

impl Allocation {
    /// Checks that this host's clock is close enough to slurmctld's for nodes to accept jobs.
    ///
    /// # Errors
    /// States the skew.
    pub fn check_clock(&self, now_s: u64) -> Result<()> {
        let Some(slurm_s) = self.slurm_s.filter(|slurm_s| now_s.abs_diff(*slurm_s) > MAX_CLOCK_SKEW_S) else {
            return Ok(());
        };
        let way = if now_s > slurm_s { "ahead of" } else { "behind" };
        Err(Error::ClockSkew(now_s.abs_diff(slurm_s), way))
    }
}

/// The cluster-wide settings and secrets that each node reads at boot.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BootConfig {
    /// Names and addresses of all nodes.
    pub hosts: HostsFile,
    /// Private ssh key.
    pub key: String,
    /// Public ssh key.
    pub authorized_keys: String,
    /// Present if the nodes run slurmd.
    pub slurm: Option<Slurm>,
    /// The user that logins run as; root if `None`.
    pub user: Option<User>,
    /// The hosts' addresses on the nodes' network, from which users log in.
    #[serde(default, skip_serializing_if = "is_default")]
    pub logins: Vec<Ipv4Addr>,
    /// The nodes' filters know each other by a tag in their MACs, instead of by a list of addresses.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_tagged: bool,
    /// Where the data sets are read from.
    #[serde(default, skip_serializing_if = "is_default")]
    pub servers: Servers,
}

/// An account to create on the nodes, with the same ids as on the host.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct User {
    /// The line for /etc/passwd.
    pub passwd: String,
    /// The lines for /etc/group.
    pub group: String,
}

/// What slurmd needs to join the cluster.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Slurm {
    /// Address of slurmctld, as `HOST:PORT`.
    pub slurmctld: String,
    /// The cluster's munge key.
    pub munge_key: Vec<u8>,
    /// SlurmUser's line of /etc/passwd: slurmd needs that account, with the same uid as on the controller.
    pub passwd: Option<String>,
}

impl std::fmt::Debug for BootConfig {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Seed(..)")
    }
}

/// A host's reply to an [`Order`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Answer {
    /// The host's capacity for nodes.
    Room(Room),
    /// How the host is reached.
    Contact(Contact),
    /// The assigned addresses, in the order of [`Allocation::nodes`].
    Addresses(Vec<Ipv4Addr>),
    /// The allocation's current status.
    #[serde(rename = "seen")]
    Status(Status),
    /// The host has no allocation for this cluster.
    Ended,
    /// The order was refused for this reason.
    Refused(String),
    /// The order was carried out.
    Done,
    /// A cluster's record, without its nodes if they do not fit, and the Unix time on its host.
    Record(Box<Record>, u64),
    /// The clusters that may be parked.
    Parkable(Vec<Parkable>),
    /// What a user has.
    Usage(Usage),
}

impl From<Result<()>> for Answer {
    fn from(result: Result<()>) -> Self {
        result.map_or_else(|error| Self::Refused(error.to_string()), |()| Self::Done)
    }
}

#[cfg(test)]
mod tests;
