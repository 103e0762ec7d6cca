//! What a cluster's hosts are told.

use super::cluster::{Cluster, Placement};
use super::intent::Move;
use super::moves::Moves;
use super::polling::Reports;
use super::time::{LEASE_S, Now};
use crate::data::DataSet;
use crate::error::{Error, Result};
use crate::order::{Allocation, Arrival, BootConfig, Directive, Goal, HostsFile, Order, Slurm, User};
use crate::record::{NodeState, Stage};
use std::collections::BTreeMap;
use std::net::SocketAddr;

/// How much longer than needed a host is told to keep nodes, so that it need not be told again after each late answer.
const LIMIT_MARGIN_S: u64 = 30;

/// One host's share of a cluster. It fetches the image from `sources`.
pub(crate) fn allocation(
    cluster: &Cluster,
    nodes: Vec<String>,
    sources: Vec<SocketAddr>,
    now: Now,
) -> Result<Allocation> {
    let old = Error::BadRequest("its cluster was started by an older trimtab-vcd");
    Ok(Allocation {
        cluster: cluster.id.clone(),
        nodes,
        shape: cluster.request.shape,
        image: cluster.image.clone().ok_or(old)?,
        sources,
        shared: cluster.record().shared,
        lease_s: LEASE_S,
        slurm_s: cluster.request.slurm.then_some(now.unix_s),
        is_urgent: cluster.request.urgent,
        // Slurm may put a node of its own into a job with others.
        is_gang: cluster.request.nodes == 1 && !cluster.request.slurm,
        epoch: cluster.epoch(),
        devices: cluster.request.devices.clone(),
        scratch_mib: cluster.request.scratch_mib,
        mtus: cluster.mtus.clone(),
        bandwidth_mbit: cluster.request.bandwidth_mbit,
        data: cluster.request.data.iter().map(|it| DataSet { origin: None, ..it.clone() }).collect(),
    })
}

/// The boot order.
pub(crate) fn boot(cluster: &Cluster, slurm: Option<Slurm>, user: Option<User>) -> Order {
    let (record, logins) = (cluster.record(), cluster.logins.clone());
    let hosts = HostsFile::new(&record.name, !record.slurm, record.nodes.iter().filter_map(|it| it.address));
    let (key, authorized_keys) = cluster.key.clone();
    let boot_config = BootConfig {
        hosts,
        key,
        authorized_keys,
        slurm,
        user,
        logins,
        is_tagged: cluster.is_tagged,
        servers: record.data.servers.clone(),
    };
    Order::Boot(cluster.id.clone(), boot_config)
}

/// The order that has the target of a move make room for the node.
pub(crate) fn receive(cluster: &Cluster, it: &Move, sources: Vec<SocketAddr>, now: Now) -> Result<Order> {
    let saved_by = cluster.is(Stage::Parked).then(|| it.from.clone());
    arrive(cluster, (&it.node, &it.to), (saved_by, None), sources, now)
}

/// The order that has a host restore a node from the checkpoint in hand.
pub(crate) fn restore(
    cluster: &Cluster,
    node: &str,
    host: &str,
    sources: Vec<SocketAddr>,
    now: Now,
) -> Result<Order> {
    let checkpoint = cluster.intent.protection.as_ref().and_then(|it| it.checkpoint);
    let id = checkpoint.ok_or(Error::BadRequest("no checkpoint is chosen"))?.id;
    arrive(cluster, (node, host), (None, Some(id)), sources, now)
}

fn arrive(
    cluster: &Cluster,
    (node, host): (&str, &str),
    (saved_by, checkpoint): (Option<String>, Option<u32>),
    sources: Vec<SocketAddr>,
    now: Now,
) -> Result<Order> {
    let place = cluster.places.iter().find(|place| place.host == host);
    let place = place.ok_or_else(|| Error::NoCluster(cluster.id.clone()))?;
    let addresses: BTreeMap<_, _> =
        cluster.record().nodes.iter().filter_map(|node| Some((&node.name, node.address?))).collect();
    let arrival = Arrival {
        index: place.nodes.iter().take_while(|name| *name != node).count(),
        addresses: place.nodes.iter().filter_map(|name| addresses.get(name).copied()).collect(),
        saved_by,
        checkpoint,
    };
    let order = Order::Receive(allocation(cluster, place.nodes.clone(), sources, now)?, arrival);
    if !order.fits() {
        return Err(Error::OrderTooLarge { host: host.to_owned(), count: place.nodes.len() }.on(host));
    }
    Ok(order)
}

/// What a host's report lacks, in the order in which it is sent.
pub(crate) struct Directions {
    pub host: String,
    /// See [`Order::Limit`]; `None` if it has the right one.
    pub limit_s: Option<u64>,
    pub needs_boot: bool,
    /// The indices of nodes that are elsewhere now.
    pub vacate: Vec<usize>,
    /// `None` if it has the right one.
    pub directive: Option<Directive>,
}

/// The directions for each host that has reported.
pub(crate) fn directions(cluster: &Cluster, moves: &Moves, reports: &Reports, now: Now) -> Vec<Directions> {
    let intent = &cluster.intent;
    let direct = |Placement { host, nodes }: &Placement| {
        let status = reports.statuses.get(host)?;
        let is_target = intent.moving.as_ref().is_some_and(|it| it.to == *host);
        let belongs = |name: &String| {
            let node = cluster.record().nodes.iter().find(|node| node.name == *name);
            node.is_some_and(|node| node.host == *host || node.moving_to.as_ref() == Some(host))
        };
        let states = nodes.iter().zip(&status.nodes).enumerate();
        let strays = states.filter(|(_, (name, (state, _)))| *state != NodeState::Away && !belongs(name));
        let goal = if is_target || cluster.is_on(host) { intent.goal } else { Goal::Running };
        let is_checkpoint = goal == Goal::Paused
            && cluster.is(Stage::Checkpointing)
            && !cluster.record().checkpoints.whole.is_empty();
        let wanted = Directive {
            goal,
            leave: moves.leave(cluster, reports, host, now),
            is_checkpoint,
            awaits_first: cluster.awaits_first(),
            epoch: None,
        };
        let limit_s = cluster.left_s(now) + LIMIT_MARGIN_S;
        let has_limit = status.left_s.is_some_and(|it| it.abs_diff(limit_s) <= LIMIT_MARGIN_S);
        Some(Directions {
            host: host.clone(),
            limit_s: (!has_limit && goal != Goal::Parked).then_some(limit_s),
            needs_boot: (status.needs_boot || status.servers != cluster.record().data.servers)
                && (is_target || cluster.is_on(host) && intent.goal != Goal::Parked),
            vacate: strays.map(|(index, _)| index).collect(),
            directive: (status.directive != wanted).then_some(Directive { epoch: cluster.epoch(), ..wanted }),
        })
    };
    reports.places.iter().filter_map(direct).collect()
}
