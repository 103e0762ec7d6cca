//! Keeps a coordinator's claim to a cluster with checkpoints, and has deputies ready to take it over. `lifecycle::succession` has the rules.

use super::coordinator::Coordinator;
use super::hosts::Hosts;
use super::registry::Handle;
use super::store::Store;
use crate::checkpoint::CheckpointDir;
use crate::lifecycle::cluster::Cluster;
use crate::lifecycle::intent::Cause;
use crate::lifecycle::succession::{self, Act, Deputies, Look, Token, Watch};
use crate::machine::Machine;
use crate::order::{CoordinatorOrder, Order};
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

/// How often a coordinator renames the token and asks its deputies, and how often they look at the token.
const BEAT: Duration = Duration::from_secs(2);
/// A service that has just started has had no time to renew its claim.
const STARTING: Duration = Duration::from_secs(30);

/// Waits until this host may give orders for the cluster.
pub(super) async fn until_held(own: &Coordinator, handle: &Handle) {
    handle.until(|cluster| (!succession::time_left(cluster, own.now()).is_zero()).then_some(())).await;
}

/// Waits until it no longer may.
pub(super) async fn until_lapsed(own: &Coordinator, handle: &Handle) {
    handle.until(Cluster::epoch).await;
    loop {
        match handle.read(|cluster| succession::time_left(cluster, own.now())) {
            Duration::ZERO => break,
            left => sleep(left.min(BEAT)).await,
        }
    }
    tracing::warn!(cluster = handle.id(), "reaches neither park.dir nor its deputies, and gives no orders");
}

/// Renews this host's claim until another has taken over, and then makes the cluster a mirror.
pub(super) async fn hold(own: &Coordinator, handle: &Handle, store: &Store<'_>) {
    let term = handle.until(Cluster::epoch).await.term;
    tokio::select! {
        biased;
        () = beat(own, handle, store, term) => {}
        () = ask_deputies(own, handle, term) => {}
        () = store.keep_saved() => {}
    }
    tracing::warn!(cluster = handle.id(), "another host has taken it over");
    handle.change(succession::step_down);
    handle.read(|cluster| own.saved.save(cluster));
}

/// Renames the token until it is of a later term, or gone for good.
async fn beat(own: &Coordinator, handle: &Handle, store: &Store<'_>, term: u32) {
    // Without park.dir, only the deputies' promises count.
    let Ok(dir) = store.dir() else { return std::future::pending().await };
    loop {
        let (dir, begun) = (dir.clone(), own.now());
        let rename = move |Machine { files, .. }: &Machine| {
            let token = dir.token(&**files);
            let next =
                |it: Token| it.term == term && dir.swap(&**files, it, Token { beat: it.beat + 1, term });
            Ok((token.is_some_and(next), token, dir.is_gone(&**files)))
        };
        let has_lapsed = || handle.read(|cluster| succession::time_left(cluster, own.now()).is_zero());
        match own.machine.blocking(rename).await {
            Ok((true, ..)) => handle.change(|cluster| succession::has_beaten(cluster, begun)),
            Ok((_, Some(token), _)) if token.term > term => return,
            Ok((_, _, true)) if has_lapsed() && begun.uptime > STARTING => return,
            _ => {}
        }
        sleep(BEAT).await;
    }
}

/// Runs forever, renewing the deputies' promises, and finding new deputies.
async fn ask_deputies(own: &Coordinator, handle: &Handle, term: u32) {
    let (coordinator, mut deputies) = (own.name().to_owned(), Deputies::new(own.now()));
    let order = Order::Coordinator(CoordinatorOrder::Deputize { cluster: handle.id(), coordinator, term });
    // A new deputy must answer at once, or its first promise would run out before the second has come.
    let ask = async |host: String, sent, is_new: bool| {
        let Hosts { peers, courier, .. } = &own.hosts;
        (
            if is_new { peers.send(&host, &order).await.ok() } else { courier.ask(&host, &order).await },
            host,
            sent,
        )
    };
    let mut pending = FuturesUnordered::new();
    loop {
        let (sent, hosts) = (own.now(), handle.read(Deputies::rivals));
        let wanted = handle.read(|cluster| deputies.wanted(cluster, sent));
        if wanted > 0 {
            let mut others = own.hosts.peers.site(&own.config).await.unwrap_or_default();
            others.retain(|host| !hosts.contains(host) && handle.read(|it| it.is_reached_from(host)));
            // From a random one on, so that hosts which refuse are passed over, and none is the deputy of all.
            let first = own.machine.system.random().unwrap_or_default() as usize % others.len().max(1);
            others.rotate_left(first);
            pending.extend(others.into_iter().take(wanted).map(|host| ask(host, sent, true)));
        }
        pending.extend(hosts.into_iter().map(|host| ask(host, sent, false)));
        let next = Instant::now() + BEAT;
        while let Ok(Some((answer, host, sent))) = timeout_at(next, pending.next()).await {
            handle.change(|cluster| deputies.answered(cluster, host, answer.as_ref(), sent));
        }
        sleep_until(next).await;
    }
}

pub(super) fn look(dir: &CheckpointDir, Machine { files, .. }: &Machine) -> Look {
    Look { token: dir.token(&**files), stored: dir.load(&**files), is_gone: dir.is_gone(&**files) }
}

/// Watches the directory of a mirrored cluster. Returns why the cluster has ended; `None` if this host has taken it over.
pub(super) async fn watch(own: &Coordinator, handle: &Handle, is_answered: &AtomicBool) -> Option<Cause> {
    handle.until(|cluster| cluster.outlives_coordinator().then_some(())).await;
    let ended =
        || Some(handle.record().why.map_or(Cause::Other("its checkpoints are gone".to_owned()), Cause::from));
    let Ok(dir) = CheckpointDir::new(&own.config.park, &handle.id()) else {
        return std::future::pending().await;
    };
    let mut watch = Watch::new(own.now());
    loop {
        let (looked, dir) = (dir.clone(), dir.clone());
        let act = own.machine.blocking(move |machine| Ok(look(&looked, machine))).await.map(|look| {
            handle.change(|mirror| {
                watch.observe(mirror, look, (own.name(), is_answered.load(Relaxed)), own.now())
            })
        });
        match act {
            Ok(Act::Claim(token, stored)) if own.clusters.contains(handle) => {
                let (next, begun) = (Token { term: token.term + 1, beat: 0 }, own.now());
                if own
                    .machine
                    .blocking(move |it| Ok(dir.swap(&*it.files, token, next)))
                    .await
                    .unwrap_or(false)
                {
                    tracing::warn!(
                        cluster = handle.id(),
                        "its coordinator is lost, and this host takes over"
                    );
                    handle.change(|it| succession::take_over(it, *stored, (own.name(), next.term), begun));
                    return None;
                }
            }
            Ok(Act::Remove) => drop(own.machine.blocking(move |it| Ok(dir.remove(&*it.files))).await),
            Ok(Act::End) => return ended(),
            _ => {}
        }
        sleep(BEAT / 2).await;
    }
}
