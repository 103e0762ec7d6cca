//! Who is alive: hosts that come, die, come back, and are cut off.

use crate::common::met;
use trimtab_cluster::node::Node;
use trimtab_sim::Site;
use trimtab_sim::bench::many;

fn node(site: &Site, host: usize) -> &Node {
    site.hosts[host].controller().and_then(|it| it.node()).expect("it takes part")
}

fn all(site: &Site) -> bool {
    site.hosts.iter().all(|host| host.peers() == 2)
}

/// Whether the first two hosts see only each other.
fn two(site: &Site) -> bool {
    site.hosts[..2].iter().all(|host| host.peers() == 1)
}

#[test]
fn a_hundred_hosts_hear_of_a_death() {
    met(&many(100));
}

#[test]
fn three_hosts_lose_nobody() {
    for seed in 1..=3 {
        let mut site = Site::new(3, seed);
        site.network.loss = 0.05;
        site.run_for(10 * 3_600_000);
        for host in &site.hosts {
            let rejoins = host.controller().unwrap().node().unwrap().own().rejoins;
            assert_eq!((host.tally.peers_lost, rejoins), (0, 0), "{}, seed {seed}", host.name);
        }
    }
}

faults! {
    a_host_that_dies_or_is_cut_off_is_missed_and_back_soon: |seed| {
        let mut site = Site::new(3, seed);
        // They start within the first second.
        assert!(site.run_until(3_000, all), "they do not meet");
        site.run_for(30_000);
        site.kill_daemon(2);
        assert!(site.run_until(10_000, two), "its death is not known");
        site.start_daemon(2);
        assert!(site.run_until(2_000, all), "it is not back");
        site.run_for(30_000);
        site.network.cut(2);
        site.run_for(60_000);
        assert!(two(&site) && site.hosts[2].peers() == 0);
        site.network.mend();
        assert!(site.run_until(10_000, all), "the cluster is not whole again");
        assert_eq!(node(&site, 0).own().rejoins + node(&site, 1).own().rejoins, 0);
    };
}

#[test]
fn a_restarted_daemon_is_taken_for_the_new_one_at_once() {
    let mut site = Site::new(3, 1);
    site.warm_up();
    site.kill_daemon(1);
    site.run_for(500);
    site.start_daemon(1);
    site.run_for(1_500);
    let boots = [0, 2].map(|host| node(&site, host).peers().map(|(peer, _)| peer.boot).max());
    assert_eq!((all(&site), boots), (true, [Some(2); 2]));
}

#[test]
fn who_leaves_is_gone_at_once() {
    let mut site = Site::new(3, 1);
    site.warm_up();
    site.stop_daemon(2);
    assert!(site.run_until(1_000, two));
}
