//! What one user's clusters may cost another's, without any fault.

use crate::checkpoints::{MINUTE, advances};
use crate::site::{Site, request};
use crate::story::{FIRST, SECOND, SPARE};
use crate::world::World;
use std::time::Duration;
use trimtab_vc::error::Error;
use trimtab_vc::order::{Call, HostState};
use trimtab_vc::record::{NodeState, Request};

const SEEDS: u64 = 20;

/// A site on which only the first host takes nodes, and has room for many.
async fn one_large_host(seed: u64) -> Site {
    let world = World::new(seed);
    world.lock().vcpus = 6;
    let site = Site::of(world).await;
    [SECOND, SPARE].into_iter().for_each(|host| site.admit(host, HostState::Cordoned));
    site
}

fn domains(site: &Site, name: &str) -> usize {
    site.world.lock().domains().filter(|(_, it)| it.node.cluster == name).count()
}

#[tokio::test(start_paused = true)]
async fn a_small_cluster_does_not_wait_for_all_starts_or_saves_of_a_large_one() {
    for seed in 0..SEEDS {
        let mut site = one_large_host(seed).await;
        site.start(FIRST, request("large", 5, 1)).await;
        site.start(FIRST, request("small", 1, 1)).await;
        site.reach("small", None, &|site| domains(site, "small") == 1).await;
        assert!(domains(&site, "large") < 5, "seed {seed}");
        site.reach("large", None, &|site| site.runs("large") && site.runs("small")).await;
        site.slow_copies(Duration::from_secs(20));
        let is_saving = |site: &Site| {
            site.record("large").is_some_and(|it| it.nodes.iter().any(|node| node.state == NodeState::Saved))
        };
        site.reach("large", Some(Call::Park), &is_saving).await;
        site.reach("small", Some(Call::Park), &|site| site.is_parked("small")).await;
        assert!(domains(&site, "large") >= 2, "seed {seed}");
    }
}

#[tokio::test(start_paused = true)]
async fn starts_at_one_moment_on_two_hosts_do_not_both_get_the_quota() {
    for seed in 0..SEEDS {
        let site = Site::new(seed).await;
        let large = |name| Request { urgent: true, ..request(name, 5, 1) };
        let both = tokio::join!(site.request(FIRST, large("a")), site.request(SECOND, large("b")));
        let is_refused =
            |it: &Result<_, Error>| it.as_ref().is_err_and(|why| why.to_string().contains("quota"));
        assert!(is_refused(&both.0) || is_refused(&both.1), "seed {seed}: {both:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_small_job_runs_on_while_a_large_node_is_written() {
    for wish in [Call::Checkpoint, Call::Park] {
        let (mut site, mut large) = (one_large_host(1).await, request("large", 2, 1));
        large.shape.memory_mib = 4096;
        site.start(FIRST, large).await;
        site.start(FIRST, request("a", 1, 1)).await;
        site.reach("large", None, &|site| site.runs("large") && site.runs("a")).await;
        site.slow_copies(MINUTE);
        site.call("large", wish);
        site.run_for(MINUTE / 6).await;
        site.call("a", Call::Checkpoint);
        assert!(!site.run_until(3 * MINUTE / 2, &|site| !site.runs("a")).await, "it stands still");
        advances(&mut site, None).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_cluster_with_checkpoints_is_not_parked_for_its_addresses() {
    let mut site = one_large_host(1).await;
    // It takes all of the host's addresses.
    site.start(FIRST, Request { may_park: true, ..request("a", 6, 1) }).await;
    site.reach("a", None, &|site| site.runs("a")).await;
    site.call("a", Call::Checkpoint);
    advances(&mut site, None).await;
    site.start(FIRST, Request { urgent: true, ..request("urgent", 1, 1) }).await;
    site.world.lock().fate("urgent").may_end = true;
    site.reach("urgent", None, &|site| !site.runs("a")).await;
    assert!(site.is_gone("urgent") && site.runs("a"), "{:?}", site.record("a"));
}

#[tokio::test(start_paused = true)]
async fn a_parked_cluster_returns_at_once_if_the_urgent_one_is_refused() {
    let mut site = one_large_host(1).await;
    site.start(FIRST, Request { may_park: true, ..request("a", 2, 3) }).await;
    site.reach("a", None, &|site| site.runs("a")).await;
    site.world.lock().hosts[FIRST].is_crowded = true;
    site.start(FIRST, Request { urgent: true, ..request("urgent", 1, 3) }).await;
    site.world.lock().fate("urgent").may_end = true;
    assert!(site.run_until(MINUTE / 3, &|site| site.ending("urgent").is_some()).await);
    assert!(site.is_parked("a"), "{:?}", site.record("a"));
    site.world.lock().hosts[FIRST].is_crowded = false;
    // The hold would last for a minute.
    assert!(site.run_until(MINUTE / 3, &|site| site.runs("a")).await, "{:?}", site.record("a"));
}

#[tokio::test(start_paused = true)]
async fn bandwidth_is_booked_while_a_cluster_runs() {
    let mut site = one_large_host(1).await;
    let capped = |name, nodes| Request { bandwidth_mbit: 400, ..request(name, nodes, 1) };
    site.start(FIRST, capped("a", 2)).await;
    site.reach("a", None, &|site| site.runs("a")).await;
    site.start(FIRST, capped("b", 1)).await;
    site.world.lock().fate("b").may_end = true;
    assert!(!site.reach("b", None, &|site| site.runs("b")).await);
    let why = site.ending("b").unwrap().why.clone().unwrap();
    assert!(why.contains("h0 has 200 Mbit/s of its link free"), "{why}");

    site.reach("a", Some(Call::Park), &|site| site.is_parked("a")).await;
    site.start(FIRST, capped("c", 1)).await;
    site.reach("c", None, &|site| site.runs("c")).await;
    site.admit(SECOND, HostState::Open);
    site.reach("a", Some(Call::Unpark), &|site| site.runs("a")).await;
    assert_eq!(site.world.lock().hosts[FIRST].domains.len(), 2);
}
