//! Has trimtabd migrate ordinary guests aside when a virtual cluster does not fit.

use super::Peers;
use crate::config::Config;
use crate::locked;
use crate::order::{Answer, Order};
use crate::record::Shape;
use futures_util::future::join_all;
use std::time::Duration;
use tokio::time::sleep;

/// Pause between requests. It also lets the new room show up in the hosts' summaries.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// Ten minutes of polling, which is the most that trimtabd considers worthwhile.
const MAX_POLLS: u32 = 120;

impl Peers {
    /// Makes room for `nodes` nodes on the peers and, with `ask_local`, on this host. Returns whether placement is worth another try.
    pub async fn make_room(
        &self,
        config: &Config,
        name: &str,
        shape: Shape,
        nodes: u32,
        ask_local: bool,
    ) -> bool {
        let rooms = self.rooms(config).await;
        let missing = rooms.iter().fold(nodes, |left, room| left.saturating_sub(room.free.fits(shape)));
        // Moving guests does not help where trimtab-vcd's own limits are what stops the next node.
        let candidates = rooms.iter().map(|room| async move {
            let Ok(Answer::Room(limit)) = self.send(&room.host, &Order::Room).await else { return None };
            let id = locked(&self.directory).others.get(&room.host)?.0.clone();
            (limit.free.fits(shape) > room.free.fits(shape)).then_some(id)
        });
        let hosts =
            join_all(candidates).await.into_iter().flatten().chain(ask_local.then(String::new)).collect();
        let node = (name, f64::from(shape.vcpus) / config.vcpus_per_cpu, shape.memory_mib);
        let ask = |host: String, commit| async move { self.trimtabd.make_room(&host, node, commit).await };
        negotiate(hosts, missing as usize, POLL_INTERVAL, ask).await
    }
}

/// Has the `missing` cheapest hosts make room for one node each; nothing moves if fewer can. `ask` returns the MiB still to be migrated.
async fn negotiate<F: Future<Output = Option<u64>>>(
    hosts: Vec<String>,
    missing: usize,
    interval: Duration,
    ask: impl Fn(String, bool) -> F,
) -> bool {
    let costs = join_all(hosts.iter().map(|host| ask(host.clone(), false))).await;
    let mut pending: Vec<(u64, String)> =
        costs.into_iter().zip(hosts).filter_map(|(mib, host)| Some((mib?, host))).collect();
    if missing == 0 || pending.len() < missing {
        return false;
    }
    pending.sort();
    pending.truncate(missing);
    for _ in 0..MAX_POLLS {
        for (mib, host) in &mut pending {
            let Some(left) = ask(host.clone(), true).await else { return false };
            *mib = left;
        }
        // Asking a finished host again would make room for yet another node.
        pending.retain(|(mib, _)| *mib > 0);
        sleep(interval).await;
        if pending.is_empty() {
            return true;
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::RefCell;

    #[tokio::test]
    async fn the_cheapest_hosts_make_room_or_none_does() {
        for (missing, expected) in [(1, "1"), (2, "122"), (4, "")] {
            // A host's name is its cost, which falls by one with every commit.
            let commits = RefCell::new(String::new());
            let ask = |host: String, commit| {
                if commit {
                    commits.borrow_mut().push_str(&host);
                }
                let done = commits.borrow().matches(&host).count() as u64;
                std::future::ready(host.parse::<u64>().ok().map(|cost| cost - done))
            };
            let hosts = ["3", "refuses", "1", "2"].map(String::from).into();
            assert_eq!(negotiate(hosts, missing, Duration::ZERO, ask).await, !expected.is_empty());
            assert_eq!(*commits.borrow(), expected);
        }
    }
}
