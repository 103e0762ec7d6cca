//! Which guests move while the load changes.

use crate::common::{met, moved, start};
use trimtab_cluster::config::ClusterMode;
use trimtab_sim::bench::{enforcing, waves};
use trimtab_sim::{Guest, Host, Site};

#[test]
fn waves_of_load_are_met_with_few_moves() {
    met(&waves(60, 2));
}

/// Two hosts of this size with two guests each. A guest's name begins with the number of its first host.
fn two(cores: u32) -> Site {
    let mut site = enforcing(2, cores, 64, 1);
    for (host, name) in [(0, "0a"), (0, "0b"), (1, "1a"), (1, "1b")] {
        start(&mut site, host, Guest::new(name, 0.0, 8 << 10));
    }
    site
}

/// `wants` gives what the guests that began on a host want, by the second.
fn run(mut site: Site, minutes: u64, wants: impl Fn(usize, u64) -> f64) -> Site {
    for second in (0..minutes * 60).step_by(10) {
        for host in &mut site.hosts {
            host.set_load(|guest| wants(usize::from(guest.name.starts_with('1')), second));
        }
        site.run_for(10_000);
    }
    site
}

fn first_is_full(host: usize, _: u64) -> f64 {
    if host == 0 { 6.0 } else { 0.5 }
}

#[test]
fn one_sample_decides_nothing() {
    // Whose turn it is wants all of its host and more; in the mean nothing is short.
    for cores in [8, 10, 12] {
        let turns = |host: usize, second: u64| if (second / 30) % 2 == host as u64 { 6.0 } else { 0.0 };
        assert_eq!(moved(&run(two(cores), 60, turns)), 0, "{cores} cores");
    }
}

#[test]
fn a_boot_that_is_still_in_the_window_moves_nobody() {
    let boot = |host: usize, second: u64| if host == 0 && second < 140 { 12.0 } else { 0.1 };
    assert_eq!(moved(&run(two(8), 30, boot)), 0);
}

#[test]
fn nothing_moves_where_nothing_is_to_be_gained() {
    assert_eq!(moved(&run(two(8), 30, |_, _| 5.0)), 0, "both are full");
    assert_eq!(moved(&run(two(8), 30, |_, _| 0.1)), 0, "both are idle");
    assert_eq!(
        moved(&run(two(8), 30, |host, _| if host == 0 { 4.0 } else { 0.0 })),
        0,
        "one just fills its host"
    );
}

#[test]
fn a_full_host_gives_one_guest_away_and_then_all_is_quiet() {
    let site = run(two(8), 30, first_is_full);
    assert_eq!((moved(&site), site.hosts.iter().map(Host::wanted_cores).collect()), (1, vec![6.0, 7.0]));
}

#[test]
fn in_mode_advise_the_journal_names_a_guest_once_for_each_shortage_and_a_reload_moves_it() {
    let mut site = two(8);
    site.hosts[0].settings.cluster.mode = ClusterMode::Advise;
    // Otherwise the plans could choose either of two equal guests.
    site.edit_guest(0, Guest::new("0b", 0.0, 0).id, |guest| guest.rules.stay = true).unwrap();
    let advice = |site: &Site| {
        site.hosts[0].disk.notes.iter().filter(|note| note.contains("should run on h1")).count()
    };
    site = run(site, 20, first_is_full);
    assert_eq!((advice(&site), moved(&site)), (1, 0), "{:?}", site.hosts[0].disk.notes);
    site = run(run(site, 10, |_, _| 0.1), 10, first_is_full);
    assert_eq!((advice(&site), moved(&site)), (2, 0));
    site.configure(0, |settings| settings.cluster.mode = ClusterMode::Enforce);
    assert_eq!(moved(&run(site, 1, first_is_full)), 1);
}

#[test]
fn a_crowded_node_is_named_and_runs_at_full_speed_once_it_is_released() {
    let mut site = enforcing(3, 16, 256, 1);
    let [node, neighbour] = [("node", 12.0), ("neighbour", 12.0)].map(|(name, cores)| {
        let mut guest = Guest::new(name, cores, 32 << 10);
        guest.rules.stay = true;
        guest
    });
    let (id, other) = (node.id, Guest::new("other-node", 12.0, 32 << 10));
    [(0, node), (0, neighbour), (1, other)]
        .into_iter()
        .for_each(|(host, guest)| _ = start(&mut site, host, guest));
    // Guests share a host's cores by what they want, and a job is as slow as its slowest node.
    let speed = |site: &Site| {
        [site.place_of(id).unwrap(), 1]
            .map(|at| 16.0 / site.hosts[at].wanted_cores())
            .into_iter()
            .fold(1.0, f64::min)
    };
    let named = |site: &Site| site.view(0)?.crowded.into_iter().find(|it| it.guest == "node");
    site.configure(0, |settings| settings.cluster.mode = ClusterMode::Advise);
    assert!(!site.run_until(600_000, |site| named(site).is_some()));
    site.configure(0, |settings| settings.cluster.mode = ClusterMode::Enforce);
    site.run_for(30_000);
    assert!((named(&site).unwrap().wait_share + speed(&site) - 1.0).abs() < 0.05 && speed(&site) < 0.7);
    site.edit_guest(0, id, |it| (it.rules.stay, it.rules.only) = (false, vec!["h2".to_owned()])).unwrap();
    site.run_for(600_000);
    assert!(moved(&site) == 1 && speed(&site) >= 0.9 && site.view(0).unwrap().crowded.is_empty());
}
