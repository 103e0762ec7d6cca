//! Hosts are upgraded one by one to another version of the protocol. Meanwhile the two kinds name each other, and exchange no guest.

use crate::common::{SETTLED_MS, SOURCE, TARGET, begin_move, pair, run_some_steps, start};
use trimtab_cluster::summary::Admission;
use trimtab_sim::{Guest, Site};

fn upgrade(site: &mut Site, host: usize) {
    site.stop_daemon(host);
    assert!(site.run_until(120_000, |site| !site.hosts[host].has_daemon()));
    // Its farewell would count as a replay if the next daemon overtook it.
    site.run_for(1_000);
    site.hosts[host].release = 1;
    site.start_daemon(host);
}

/// The hosts of another version that a host shows.
fn named(site: &Site, host: usize) -> Vec<String> {
    let peers = site.view(host).expect("its daemon runs").peers.into_values();
    let mut names: Vec<String> = peers.filter_map(|peer| Some(peer.outsider?.name)).collect();
    names.sort();
    names
}

/// Upgrades one end of a move at any moment of it, and the other much later.
fn during_a_move(order: [usize; 2]) -> impl Fn(u64) {
    move |seed| {
        let (mut site, id) = pair(seed);
        site.warm_up();
        begin_move(&mut site);
        run_some_steps(&mut site, 40);
        for host in order {
            upgrade(&mut site, host);
            site.run_for(SETTLED_MS);
        }
        site.settle(SETTLED_MS);
        assert_eq!(site.place_of(id), Some(TARGET));
    }
}

faults! {
    hosts_of_two_versions_name_each_other_and_keep_their_guests: |seed| {
        let mut site = Site::new(3, seed);
        let id = start(&mut site, 0, Guest::new("g", 1.0, 1024));
        site.warm_up();
        upgrade(&mut site, 0);
        site.admit(0, Admission::Evacuating);
        site.run_for(1_200_000);
        assert_eq!([0, 1, 2].map(|host| named(&site, host).join(" ")), ["h1 h2", "h0", "h0"]);
        assert_eq!((site.place_of(id), site.hosts[0].peers(), site.hosts[1].peers()), (Some(0), 0, 1));
        upgrade(&mut site, 1);
        assert!(site.run_until(120_000, |site| site.place_of(id) == Some(1)));
        upgrade(&mut site, 2);
        let is_whole = |site: &Site| (0..3).all(|at| site.hosts[at].peers() == 2 && named(site, at).is_empty());
        assert!(site.run_until(30_000, is_whole));
        assert!(site.hosts.iter().all(|host| host.tally.bad_frames == 0));
    };
    source_first: during_a_move([SOURCE, TARGET]);
    target_first: during_a_move([TARGET, SOURCE]);
}
