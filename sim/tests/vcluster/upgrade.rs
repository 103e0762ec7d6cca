//! Hosts are upgraded one by one to another version of the protocol, minutes apart. No job ends for that, and none runs twice.

use crate::checkpoints::{MINUTE, advances, checkpoints};
use crate::outages::{nodes, running};
use crate::site::{Site, request};
use crate::state::HOSTS;
use crate::story::{self, FIRST, SECOND};
use rand::seq::SliceRandom as _;
use std::time::Duration;
use trimtab_vc::order::Call;
use trimtab_vc::record::Request;

/// Upgrades a host's trimtab-vcd, and its trimtabd unless that is left for later.
fn upgrade(site: &mut Site, host: usize, has_daemon: bool) {
    {
        let mut state = site.world.lock();
        state.kill(host);
        state.hosts[host].service_release += 1;
        state.hosts[host].daemon_release += u8::from(has_daemon);
    }
    site.launch(host);
}

/// Upgrades all hosts in a random order. Returns the fewest nodes that have run meanwhile.
async fn upgrade_all(site: &mut Site, seed: u64) -> usize {
    let (mut hosts, fewest) = (Vec::from_iter(0..HOSTS), std::cell::Cell::new(nodes(site)));
    hosts.shuffle(&mut site.world.lock().random);
    for host in hosts {
        upgrade(site, host, seed.is_multiple_of(2));
        let count = |site: &Site| {
            fewest.set(fewest.get().min(nodes(site)));
            false
        };
        site.run_until(4 * MINUTE, &count).await;
    }
    fewest.get()
}

/// Plays a story with a job that fills two hosts, which has to run at its end.
fn with_job(play: &impl AsyncFn(&mut Site, u64)) {
    trimtab_sim::for_seeds("any", 20, |seed| {
        story::runtime().block_on(async {
            let mut site = running(seed, Request { lifetime_s: None, ..request("a", 2, 2) }).await;
            play(&mut site, seed).await;
            assert!(site.run_until(4 * MINUTE, &|site| site.runs("a")).await, "{:?}", site.ending("a"));
            site.clear().await;
        });
    });
}

async fn protect(site: &mut Site) {
    advances(site, Some(Call::Checkpoint)).await;
    site.run_for(Duration::from_secs(4)).await;
    site.world.lock().fate("a").is_protected = true;
}

#[test]
fn a_job_runs_on() {
    with_job(&async |site, seed| assert_eq!(upgrade_all(site, seed).await, 2));
}

#[test]
fn a_job_that_is_being_parked_waits() {
    with_job(&async |site, seed| {
        site.slow_copies(Duration::from_secs(5));
        site.reach("a", Some(Call::Park), &|site| nodes(site) == 0).await;
        upgrade_all(site, seed).await;
        site.reach("a", Some(Call::Unpark), &|site| site.runs("a")).await;
    });
}

/// Its nodes stand still, so they answer no probe, and the wait is longer than for a silent host.
#[tokio::test(start_paused = true)]
async fn a_job_that_takes_its_first_checkpoint_waits() {
    let mut site = running(1, Request { lifetime_s: None, ..request("a", 2, 2) }).await;
    site.slow_copies(Duration::from_secs(5));
    site.reach("a", Some(Call::Checkpoint), &|site| nodes(site) == 0).await;
    for host in [SECOND, FIRST] {
        upgrade(&mut site, host, true);
        site.run_for(8 * MINUTE).await;
    }
    assert!(site.runs("a"), "{:?}", site.ending("a"));
}

#[test]
fn a_parked_job_with_checkpoints_loses_no_work() {
    with_job(&async |site, seed| {
        protect(site).await;
        site.reach("a", Some(Call::Park), &|site| site.is_parked("a")).await;
        upgrade_all(site, seed).await;
        site.reach("a", Some(Call::Unpark), &|site| site.runs("a")).await;
        assert_eq!(checkpoints(site).restarts, 0);
    });
}

/// More restarts than a job is otherwise allowed without a new checkpoint.
#[test]
fn a_job_with_checkpoints_is_restarted_as_often_as_it_takes() {
    with_job(&async |site, seed| {
        protect(site).await;
        while checkpoints(site).restarts < 5 {
            upgrade_all(site, seed).await;
            assert!(site.runs("a"), "{:?}", site.ending("a"));
        }
    });
}

#[tokio::test(start_paused = true)]
async fn a_deputy_of_another_version_leaves_a_job_to_its_coordinator() {
    let mut site = running(1, request("a", 1, 1)).await;
    protect(&mut site).await;
    assert_eq!((upgrade_all(&mut site, 0).await, checkpoints(&site).restarts), (1, 0));
    assert_eq!(site.record("a").unwrap().coordinator, crate::state::host_name(FIRST));
}

#[tokio::test(start_paused = true)]
async fn a_host_of_another_version_gets_no_node() {
    for has_daemon in [true, false] {
        let mut site = Site::new(1).await;
        upgrade(&mut site, SECOND, has_daemon);
        site.start(FIRST, request("a", 2, 1)).await;
        assert!(site.reach("a", None, &|site| site.runs("a")).await);
        assert!(site.world.lock().hosts[SECOND].domains.is_empty());
    }
}
