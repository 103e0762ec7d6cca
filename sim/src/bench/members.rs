//! What membership costs, and how well it tells the dead from the living.

use super::sites::large;
use crate::{Guest, Host, Site};
use rand::RngExt;
use trimtab_cluster::controller::Controller;
use trimtab_cluster::node::Node;
use trimtab_stats::row::Bound::AtMost;
use trimtab_stats::row::Row;

fn node(host: &Host) -> Option<&Node> {
    host.controller().and_then(Controller::node)
}

/// Traffic of many hosts, and how fast they learn that one has died.
pub fn many(hosts: usize) -> Vec<Row> {
    let mut site = large(hosts, 32, 128);
    for host in 0..hosts {
        site.start_guest(host, Guest::new(format!("g{host}"), 20.0, 64 << 10), false).expect("libvirt runs");
    }
    site.run_for(300_000);
    assert!(site.hosts.iter().all(|host| host.peers() == hosts - 1), "a host is unknown after 5 min");
    let sent = |site: &Site| site.hosts.iter().map(|host| host.tally.sent_bytes).sum::<u64>();
    let before = sent(&site);
    site.run_for(120_000);
    let traffic = (sent(&site) - before) as f64 / 120.0 / hosts as f64 / 1e3;
    let mut gone: Vec<f64> = (0..3).flat_map(|_| kill_one(&mut site)).collect();
    gone.sort_by(f64::total_cmp);
    let known = gone.get((gone.len() * 99).div_ceil(100).saturating_sub(1)).copied();
    let name = format!("{hosts} hosts, 5 % loss");
    vec![
        Row::new(format!("{name}: traffic a host"), Some(traffic), AtMost(25.0), "KB/s")
            .figure("cluster.traffic"),
        Row::new(format!("{name}: death known to 99 %"), known, AtMost(20.0), "s"),
    ]
}

/// Kills a daemon. Returns for each host that knew it the seconds until it has learnt that; infinite after a minute.
fn kill_one(site: &mut Site) -> Vec<f64> {
    let dead = site.random.random_range(0..site.hosts.len());
    let (died, id, mut seconds) = (site.now(), site.id(dead), Vec::new());
    site.kill_daemon(dead);
    let knows = |host: &Host| node(host).is_some_and(|node| node.peers().any(|(peer, _)| peer.host == id));
    let mut unaware: Vec<usize> = (0..site.hosts.len()).filter(|at| knows(&site.hosts[*at])).collect();
    site.run_until(60_000, |site| {
        let aware = unaware.extract_if(.., |at| !knows(&site.hosts[*at]));
        seconds.extend(aware.map(|_| site.now().secs_since(died)));
        unaware.is_empty()
    });
    seconds.extend(unaware.iter().map(|_| f64::INFINITY));
    seconds
}
