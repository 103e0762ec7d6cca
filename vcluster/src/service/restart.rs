//! Sends the orders of a restart. `lifecycle::restart` has the rules.

use super::coordinator::Coordinator;
use super::registry::Handle;
use super::store::Store;
use crate::error::{Error, Result};
use crate::lifecycle::cluster::Cluster;
use crate::lifecycle::orders;
use crate::lifecycle::polling::Reports;
use crate::lifecycle::restart::{self, Fence, Next, Restarting};
use crate::order::Order;
use crate::record::Stage;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use futures_util::{StreamExt as _, stream};
use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// The pause before hosts are asked again whether their old nodes have ended, while a restart waits for that.
const DISCARD_POLL: Duration = Duration::from_millis(200);
/// The same once the cluster runs without them.
const REMIND: Duration = Duration::from_secs(5);
/// How many addresses are tried at a time.
const PROBES: usize = 256;
/// How long a round waits for hosts that are being woken.
const WAKE_PATIENCE: Duration = Duration::from_secs(3);

/// Tells the hosts of earlier epochs to end their nodes, however late they come back. Returns only why the cluster has to end.
pub(super) async fn discard_all(own: &Coordinator, handle: &Handle) -> Error {
    let (id, mut fence, mut saved) = (handle.id(), Fence::default(), None);
    // A host that is lost holds up no other.
    let (mut asked, mut pending) = (BTreeSet::new(), FuturesUnordered::new());
    loop {
        let due = |it: &Cluster| {
            let protection =
                it.intent().protection.as_ref().filter(|it| !it.stale.is_empty() || it.is_taken_over)?;
            Some((protection.epoch, protection.stale.keys().cloned().collect::<Vec<_>>()))
        };
        if handle.read(due).is_none() {
            pending.clear();
            asked.clear();
        }
        let (epoch, hosts) = handle.until(due).await;
        // The next run of this service must not use an epoch again.
        if saved == Some(epoch) || own.saved.commit(handle).await {
            saved = Some(epoch);
            for host in hosts.into_iter().filter(|host| asked.insert((epoch, host.clone()))) {
                let order = Order::Discard(id.clone(), epoch);
                pending.push(async move { (own.hosts.insist(&host, order).await, epoch, host) });
            }
            let mut answers = (epoch, Vec::new());
            while let Ok(Some((answer, of, host))) = timeout(DISCARD_POLL, pending.next()).await {
                asked.remove(&(of, host.clone()));
                answers.1.extend((of == epoch).then_some((host, answer)));
            }
            match handle.change(|cluster| fence.observe(cluster, answers, &own.config, own.now())) {
                Ok(false) => {}
                Ok(true) => match survivor(own, handle).await {
                    Some(at) => handle
                        .change(|it| restart::waits(it, Some(format!("an old node still runs, at {at}")))),
                    None => handle.change(|cluster| Fence::pass(cluster, epoch)),
                },
                Err(why) => return why,
            }
        }
        sleep(DISCARD_POLL).await;
        let is_needed =
            |it: &Cluster| it.intent().protection.as_ref().is_some_and(|it| !it.is_fenced()).then_some(());
        if pending.is_empty() {
            drop(timeout(REMIND, handle.until(is_needed)).await);
        }
    }
}

/// The address of an old node that still answers, as one does whose host has no trimtab-vcd to end it.
async fn survivor(own: &Coordinator, handle: &Handle) -> Option<Ipv4Addr> {
    let addresses: Vec<Ipv4Addr> = handle.record().nodes.iter().filter_map(|node| node.address).collect();
    let probe = async |address| own.machine.system.answers(address).await.then_some(address);
    let answers: Vec<_> = stream::iter(addresses).map(probe).buffered(PROBES).collect().await;
    answers.into_iter().flatten().next()
}

/// Does what is due in this round of a restart.
///
/// # Errors
/// The cluster has to end.
pub(super) async fn advance(
    (own, handle, store): (&Coordinator, &Handle, &Store<'_>),
    restarting: &mut Restarting,
    reports: &Reports,
) -> Result<()> {
    match handle.change(|cluster| restarting.advance(cluster, reports, own.now()))? {
        Next::Wait if handle.read(|cluster| cluster.is(Stage::Ready)) => {
            tracing::info!(cluster = handle.id(), "runs again");
        }
        Next::Wait => {}
        Next::Place => {
            if let Err(why) = store.verify().await {
                handle.change(|cluster| restart::waits(cluster, Some(why.to_string())));
                return Ok(());
            }
            let mut rooms = own.hosts.rooms(&own.config).await;
            // trimtabd's summaries still count the nodes that have just ended.
            let hosts: Vec<String> =
                handle.read(|it| it.places_in_use().into_iter().map(|it| it.host).collect());
            own.hosts.use_allocated(&mut rooms, |host| hosts.contains(host)).await;
            if handle.change(|cluster| restarting.place(cluster, rooms, own.now()))? {
                handle.wake();
            } else {
                let (shape, nodes) = handle.read(|cluster| (cluster.request.shape, cluster.request.nodes));
                drop(timeout(WAKE_PATIENCE, own.hosts.peers.wake(&own.config, shape, nodes)).await);
            }
        }
        // The next run of this service must know every host that may have a node.
        Next::Announce(nodes) if own.saved.commit(handle).await => {
            let hosts: Vec<String> = handle.read(Cluster::hosts).into_iter().collect();
            let of_host = async |host: &String| {
                let on_host = nodes.iter().filter(|(_, to)| to == host).map(|(node, _)| node);
                announce(own, handle, host, on_host).await.err().map(|why| (host.clone(), why))
            };
            for (host, why) in join_all(hosts.iter().map(of_host)).await.into_iter().flatten() {
                tracing::warn!(cluster = handle.id(), %why, "the restart begins again");
                handle.change(|cluster| restarting.failed(cluster, &host, &why));
            }
        }
        Next::Announce(_) => {}
    }
    Ok(())
}

async fn announce(
    own: &Coordinator,
    handle: &Handle,
    host: &str,
    nodes: impl Iterator<Item = &String>,
) -> Result<()> {
    for (at, node) in nodes.enumerate() {
        if at == 0 {
            own.protect(handle, host).await?;
        }
        let sources = own.hosts.peers.sources(&[], own.config.port);
        let order = handle.read(|cluster| orders::restore(cluster, node, host, sources, own.now()))?;
        own.hosts.order(host, order).await?;
    }
    Ok(())
}
