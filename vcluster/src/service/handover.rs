//! Sends a cluster to its next coordinator, and keeps its mirror up to date. `lifecycle::handover` has the rules.

use super::coordinator::Coordinator;
use super::registry::Handle;
use super::succession;
use crate::error::{Error, Result};
use crate::lifecycle::cluster::Cluster;
use crate::lifecycle::handover::{self, Mirror};
use crate::lifecycle::intent::Cause;
use crate::lifecycle::time::{HOST_TIMEOUT, Timer};
use crate::order::{Call, CoordinatorOrder, Order, Piece};
use crate::place::Room;
use futures_util::future::join_all;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// How often the coordinator is asked for the record.
const MIRROR_POLL: Duration = Duration::from_millis(500);
/// Pause between attempts to hand a cluster over.
const RETRY: Duration = Duration::from_secs(5);

/// Chooses the next coordinator if one is needed, preferably a host that reaches the nodes, and has some. Returns whether it did.
pub(super) async fn begin(own: &Coordinator, handle: &Handle, attempts: &mut Timer) -> bool {
    let is_wanted = || handle.read(|cluster| handover::is_wanted(cluster, own.hosts.own.state()));
    if !is_wanted() || !attempts.is_due(own.now(), RETRY) {
        return false;
    }
    let rank = async |room: Room| {
        let address = own.hosts.peers.contact(&room.host).await.and_then(|it| it.address);
        let is_shut_out = |cluster: &Cluster| address.is_none_or(|it| !cluster.logins.contains(&it));
        (handle.read(|cluster| (is_shut_out(cluster), !cluster.is_on(&room.host))), room.host)
    };
    let mut hosts = join_all(own.hosts.rooms(&own.config).await.into_iter().map(rank)).await;
    hosts.retain(|(_, host)| handle.read(|cluster| handover::may_take(cluster, host)));
    hosts.sort_by_key(|(rank, _)| *rank);
    for (_, host) in hosts {
        if send_piece(own, &host, handle.read(handover::probe)).await.is_ok() && is_wanted() {
            let is_saved = handle.change(|cluster| {
                handover::begin(cluster, &host);
                // Otherwise a restart would find the old file, and coordinate beside the other host.
                own.saved.save(cluster)
            });
            if is_saved {
                tracing::info!(cluster = handle.id(), host, "handing over");
            } else {
                handle.change(|cluster| handover::undo_begin(cluster, own.name()));
            }
            return is_saved;
        }
    }
    false
}

async fn send_piece(own: &Coordinator, host: &str, piece: Piece) -> Result<()> {
    // No insisting: nobody polls the nodes meanwhile.
    super::hosts::done(
        host,
        own.hosts.send(host, Order::Coordinator(CoordinatorOrder::TakeOver(piece))).await,
    )
}

async fn send_state(own: &Coordinator, handle: &Handle, host: &str) -> Result<()> {
    let pieces = handle.read(handover::split)?;
    let mut silence = None;
    for (left, piece) in (0..pieces.len()).rev().zip(pieces) {
        match send_piece(own, host, Piece { sent_s: (left == 0).then(|| own.now().unix_s), ..piece }).await {
            Ok(()) => {}
            // Only its answer may be late. But then a refusal may only mean that this piece is.
            Err(why @ Error::HostLost(..)) if left > 0 => silence = Some(why),
            Err(why) => return Err(silence.unwrap_or(why)),
        }
    }
    Ok(())
}

/// Completes a handover, then keeps the record up to date. Returns why the cluster has ended; `None` if it is back here.
pub(super) async fn mirror(own: &Coordinator, handle: &Handle) -> Option<Cause> {
    let is_answered = AtomicBool::new(true);
    tokio::select! {
        biased;
        ended = follow(own, handle, &is_answered) => ended,
        ended = succession::watch(own, handle, &is_answered) => ended,
    }
}

async fn follow(own: &Coordinator, handle: &Handle, is_answered: &AtomicBool) -> Option<Cause> {
    let mut mirror = Mirror::new(own.now());
    while own.clusters.contains(handle) {
        let asked = if handle.read(|cluster| cluster.intent().is_handing_over) {
            complete(own, handle).await
        } else {
            let end = handle.read(|cluster| {
                let stop = cluster.stop.as_ref().map(|cause| Call::End(cause.to_string()));
                stop.or(cluster.intent().end.clone().map(Call::EndAfterFetch))
            });
            let alive = if own.has_client(handle).await { Call::KeepAlive } else { Call::Show };
            own.forward(handle, end.unwrap_or(alive)).await
        };
        is_answered.store(asked.is_ok(), Ordering::Relaxed);
        if asked.is_ok() && own.coordinates(handle) {
            break;
        }
        let host = handle.record().coordinator;
        if asked.is_err()
            && !handle.read(Cluster::outlives_coordinator)
            && (!handle.read(|it| it.is_on(&host)) || own.has_nodes(handle, &host).await)
        {
            handle.read(|cluster| mirror.excuse(cluster, own.now()));
        }
        if let Some(cause) = handle.read(|cluster| mirror.asked(cluster, asked, own.now())) {
            return Some(cause);
        }
        sleep(MIRROR_POLL).await;
    }
    None
}

/// Sends the state to the next coordinator. While that is silent, the nodes' leases are renewed from here.
async fn complete(own: &Coordinator, handle: &Handle) -> Result<()> {
    let host = handle.read(|cluster| cluster.record().coordinator.clone());
    // After a reboot, too, this host must know that it may have given the cluster away.
    let sent = match own.hosts.renewing(handle, own.saved.flush(handle)).await {
        Ok(()) => send_state(own, handle, &host).await,
        Err(why) => Err(why),
    };
    match sent {
        Ok(()) => {}
        Err(why @ Error::OnHost(..)) => {
            tracing::warn!(cluster = handle.id(), %why, "the handover was refused");
            handle.change(|cluster| handover::point_to(cluster, own.name()));
            sleep(RETRY).await;
        }
        // A deputy counts on the leases to expire.
        Err(why) if handle.read(Cluster::is_protected) => return Err(why),
        Err(why) => {
            own.hosts.renew(handle).await;
            return Err(why);
        }
    }
    handle.change(handover::finish);
    handle.read(|cluster| own.saved.save(cluster));
    Ok(())
}

/// Waits briefly until the clusters that should leave this host's coordinator have done so.
pub(super) async fn wait_for_all(own: &Coordinator) {
    let is_due = |cluster: &Cluster| {
        cluster.intent().is_handing_over
            || cluster.is_coordinated_by(own.name()) && handover::is_wanted(cluster, own.hosts.own.state())
    };
    let done = async {
        own.hosts.own.standing.update_state().await;
        while !own.clusters.filter(is_due).is_empty() {
            sleep(MIRROR_POLL).await;
        }
    };
    drop(timeout(HOST_TIMEOUT, done).await);
}
