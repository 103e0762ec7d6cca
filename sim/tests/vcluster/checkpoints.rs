//! A job with checkpoints must come back from any loss, and never run twice.

use crate::fault::{self, Fault};
use crate::site::{Site, request};
use crate::state::{Content, HOSTS, State};
use crate::story::{FIRST, SECOND, SPARE};
use crate::{qemu, story};
use rand::RngExt;
use rand::seq::{IndexedRandom as _, IteratorRandom as _};
use std::time::Duration;
use trimtab_vc::order::{Call, HostState};
use trimtab_vc::record::{Checkpoints, Request, Stage};

const SEEDS: u64 = 2;
/// A run with random faults covers minutes, so it gets fewer seeds than the others.
const FAULT_SEEDS: u64 = 20;
pub(crate) const MINUTE: Duration = Duration::from_secs(60);

/// What takes nodes, or seems to. `None` is the death of one.
pub(crate) const LOSSES: &[Option<Fault>] =
    &[None, Some(Fault::Reboot), Some(Fault::Reboot), Some(Fault::LongPartition), Some(Fault::Kill)];
pub(crate) const TROUBLES: &[Option<Fault>] = &[
    None,
    Some(Fault::Libvirt),
    Some(Fault::FullDisk),
    Some(Fault::StorageAway),
    Some(Fault::Delay),
    Some(Fault::Loss),
    Some(Fault::LostReplies),
];

pub(crate) fn checkpoints(site: &Site) -> Checkpoints {
    site.record("a").map(|it| it.checkpoints.clone()).unwrap_or_default()
}

/// Waits until the job runs, and has a checkpoint that it has not now.
pub(crate) async fn advances(site: &mut Site, wish: Option<Call>) {
    let before = checkpoints(site).whole.pop();
    let is_new =
        |it: Checkpoints| !it.is_wanted && it.whole.last().is_some_and(|it| Some(it) != before.as_ref());
    assert!(site.reach("a", wish, &|site| site.runs("a") && is_new(checkpoints(site))).await);
}

/// A job on the first two hosts, with its first checkpoint and its deputies.
async fn protected(seed: u64, every_s: u64) -> Site {
    let mut site = Site::new(seed).await;
    site.start(FIRST, Request { checkpoint_every_s: Some(every_s), ..request("a", 2, 1) }).await;
    advances(&mut site, None).await;
    site.run_for(Duration::from_secs(4)).await;
    site.world.lock().fate("a").is_protected = true;
    site
}

pub(crate) fn kill_node(state: &mut State) {
    let nodes: Vec<_> = state.domains().map(|(host, it)| (host, it.node.uuid.clone())).collect();
    if let Some((host, uuid)) = nodes.choose(&mut state.random) {
        qemu::end(state, *host, uuid).expect("it exists");
    }
}

/// Waits for the end of the restart after the one of this number.
pub(crate) async fn is_back(site: &mut Site, restarts: u32, limit: Duration) -> bool {
    site.run_until(limit, &|site| site.runs("a") && checkpoints(site).restarts > restarts).await
}

pub(crate) fn heal(site: &mut Site) {
    fault::cure(&mut site.world.lock());
    (0..HOSTS).for_each(|host| site.launch(host));
}

/// Lets one of the faults strike one host at a random step of whatever goes on, and returns when it has.
pub(crate) async fn strike(site: &mut Site, faults: &[Option<Fault>]) -> Duration {
    let time = {
        let state = &mut *site.world.lock();
        let (fault, host) =
            (*faults.choose(&mut state.random).expect("a fault"), state.random.random_range(0..3));
        let strike = move |state: &mut State| match fault {
            Some(fault) => fault.strike(state, host),
            None => kill_node(state),
        };
        state.fuse = Some((state.steps + state.random.random_range(0..150), Box::new(strike)));
        match fault {
            Some(Fault::Reboot | Fault::Kill | Fault::StorageAway | Fault::FullDisk) => {
                state.some_ms(0..100_000)
            }
            Some(fault) => fault.duration(state),
            None => state.some_ms(0..3_000),
        }
    };
    assert!(site.run_until(MINUTE, &|site| site.world.lock().fuse.is_none()).await);
    time
}

/// Two faults in a row, the second often during the restart that the first has caused. Without a wish, a host is evacuated.
fn survives(wish: Option<&Call>, faults: &[Option<Fault>]) {
    trimtab_sim::for_seeds("any", FAULT_SEEDS, |seed| {
        story::runtime().block_on(async {
            let mut site = protected(seed, 10).await;
            wish.iter().for_each(|call| site.call("a", (*call).clone()));
            if wish.is_none() {
                site.admit(seed as usize % 2, HostState::Evacuating);
            }
            for _ in 0..2 {
                let time = strike(&mut site, faults).await;
                site.run_for(time).await;
                heal(&mut site);
            }
            (0..HOSTS).for_each(|host| site.admit(host, HostState::Open));
            advances(&mut site, Some(Call::Unpark)).await;
            site.clear().await;
        });
    });
}

#[test]
fn losses_during_checkpoints() {
    survives(Some(&Call::Checkpoint), LOSSES);
}

#[test]
fn troubles_during_checkpoints() {
    survives(Some(&Call::Checkpoint), TROUBLES);
}

#[test]
fn losses_during_a_restart() {
    survives(Some(&Call::Restart), LOSSES);
}

#[test]
fn troubles_during_a_restart() {
    survives(Some(&Call::Restart), TROUBLES);
}

#[test]
fn losses_during_parking() {
    survives(Some(&Call::Park), LOSSES);
}

#[test]
fn losses_during_an_evacuation() {
    survives(None, LOSSES);
}

#[tokio::test(start_paused = true)]
async fn a_node_that_has_moved_to_a_silent_host_is_not_restored_beside_itself() {
    for (seed, has_died) in (0..SEEDS).flat_map(|seed| [(seed, false), (seed, true)]) {
        let mut site = protected(seed, 3600).await;
        site.admit(SECOND, HostState::Evacuating);
        let arrived = |site: &Site| {
            let state = site.world.lock();
            let found = state.domains().find(|(host, it)| *host == SPARE && it.is_running);
            found.map(|(_, it)| it.node.uuid.clone())
        };
        assert!(site.run_until(MINUTE, &|site| arrived(site).is_some()).await);
        Fault::Kill.strike(&mut site.world.lock(), SPARE);
        if let Some(uuid) = arrived(&site).filter(|_| has_died) {
            qemu::end(&mut site.world.lock(), SPARE, &uuid).expect("it exists");
        }
        let is_restarted = is_back(&mut site, 0, 3 * MINUTE).await;
        assert_eq!(is_restarted, has_died, "seed {seed}");
        heal(&mut site);
        advances(&mut site, Some(Call::Checkpoint)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_job_is_back_within_90_s_of_the_death_of_any_host() {
    for (seed, host) in (0..SEEDS).flat_map(|seed| [(seed, FIRST), (seed, SECOND)]) {
        let mut site = protected(seed, 3600).await;
        let until = site.record("a").unwrap().until.unwrap();
        // Whoever had the image may be gone.
        site.world.lock().hosts.iter_mut().for_each(|host| host.has_image = false);
        site.world.lock().hosts.iter_mut().for_each(|host| host.is_image_lost = true);
        site.world.lock().power_off(host);
        assert!(is_back(&mut site, 0, Duration::from_secs(80)).await, "seed {seed}, host {host}");
        assert!(site.record("a").unwrap().until.unwrap() >= until + 50, "the lost time is given back");
        // Its addresses stay taken.
        site.launch(host);
        site.world.lock().hosts.iter_mut().for_each(|host| host.is_image_lost = false);
        site.run_for(MINUTE / 6).await;
        site.start(host, request("b", 1, 2)).await;
        site.reach("b", None, &|site| site.runs("b")).await;
        site.clear().await;
    }
}

#[tokio::test(start_paused = true)]
async fn no_job_is_restarted_for_what_has_not_harmed_it() {
    let faults = [
        (Fault::LongPartition, SPARE),
        (Fault::Reboot, SPARE),
        (Fault::StorageAway, FIRST),
        (Fault::FullDisk, FIRST),
    ];
    for (seed, (fault, host)) in (0..SEEDS).flat_map(|seed| faults.map(|it| (seed, it))) {
        let mut site = protected(seed, 10).await;
        fault.strike(&mut site.world.lock(), host);
        site.run_for(3 * MINUTE / 2).await;
        assert!(site.run_until(MINUTE / 6, &|site| site.runs("a")).await, "seed {seed}, {fault:?}");
        assert_eq!(checkpoints(&site).failure.is_some(), host == FIRST, "seed {seed}, {fault:?}");
        heal(&mut site);
        advances(&mut site, None).await;
        assert_eq!(checkpoints(&site).restarts, 0, "seed {seed}, {fault:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_whose_host_has_no_service_to_end_it_is_waited_for() {
    let mut site = protected(1, 3600).await;
    site.world.lock().kill(SECOND);
    assert!(!is_back(&mut site, 0, 5 * MINUTE).await);
    let said = site.record("a").unwrap().to_string();
    assert!(said.starts_with("restarting (an old node still runs, at 10.77.0.106"), "{said}");
    site.launch(SECOND);
    assert!(is_back(&mut site, 0, MINUTE / 3).await);
}

#[tokio::test(start_paused = true)]
async fn a_damaged_checkpoint_is_passed_over_and_without_any_the_nodes_are_left_alone() {
    for (seed, is_seen) in (0..SEEDS).flat_map(|seed| [(seed, true), (seed, false)]) {
        let mut site = protected(seed, 3600).await;
        advances(&mut site, Some(Call::Checkpoint)).await;
        let damage = |site: &Site, id: u32, is_seen: bool| {
            let state = &mut *site.world.lock();
            let files =
                state.shared_files.iter_mut().filter(|(path, _)| path.contains(&format!("/{id:08x}/")));
            let (_, file) =
                files.filter(|(path, _)| path.ends_with(".save")).choose(&mut state.random).unwrap();
            (file.content, file.modified_s) = (Content::Copy(None), file.modified_s + u64::from(is_seen));
        };
        let [older, newer] = checkpoints(&site).whole[..] else { panic!("two are kept") };
        damage(&site, newer.id, is_seen);
        kill_node(&mut site.world.lock());
        assert!(is_back(&mut site, 0, MINUTE).await, "seed {seed}");
        let now = checkpoints(&site);
        assert_eq!((now.whole, now.last_restart.unwrap().from), (vec![older], Some(older.at)));
        damage(&site, older.id, true);
        site.call("a", Call::Restart);
        site.run_for(MINUTE).await;
        assert!(site.runs("a") && checkpoints(&site).failure.unwrap().contains("damaged"));
    }
}

/// Flips a bit of one node's memory in the directory of this name, which changes neither its size nor its time.
fn flip(site: &Site, dir: &str) {
    let state = &mut *site.world.lock();
    let files = state.shared_files.keys().filter(|path| path.contains(dir) && path.ends_with(".save"));
    state.flipped.insert(files.choose(&mut state.random).expect("a file").clone());
}

#[test]
fn a_flipped_bit_is_found_before_a_restore() {
    trimtab_sim::for_seeds("any", 6, |seed| {
        story::runtime().block_on(async {
            let mut site = protected(seed, 3600).await;
            site.admit(SPARE, HostState::Cordoned);
            advances(&mut site, Some(Call::Checkpoint)).await;
            site.run_for(Duration::from_secs(3)).await;
            let [older, newer] = checkpoints(&site).whole[..] else { panic!("two are kept") };
            flip(&site, &format!("/{:08x}/", newer.id));
            if seed % 2 == 0 {
                kill_node(&mut site.world.lock());
            } else {
                site.call("a", Call::Restart);
            }
            assert!(is_back(&mut site, 0, MINUTE).await);
            assert_eq!(checkpoints(&site).whole, [older]);
            flip(&site, &format!("/{:08x}/", older.id));
            site.call("a", Call::Restart);
            site.run_for(MINUTE).await;
            assert!(site.runs("a") && checkpoints(&site).failure.unwrap().contains("damaged"));
        });
    });
}

#[tokio::test(start_paused = true)]
async fn a_parked_job_with_a_flipped_bit_goes_back_to_its_checkpoint() {
    let mut site = protected(1, 3600).await;
    site.reach("a", Some(Call::Park), &|site| site.is_parked("a")).await;
    site.run_for(Duration::from_secs(3)).await;
    flip(&site, "/park/h");
    site.call("a", Call::Unpark);
    assert!(is_back(&mut site, 0, MINUTE).await, "{:?}", site.record("a"));
    assert!(checkpoints(&site).last_restart.unwrap().why.contains("checksum"));
}

#[tokio::test(start_paused = true)]
async fn a_checkpoint_without_checksums_is_restored() {
    let mut site = protected(1, 3600).await;
    assert_eq!(site.world.lock().shared_files.extract_if(.., |path, _| path.ends_with(".sum")).count(), 2);
    kill_node(&mut site.world.lock());
    assert!(is_back(&mut site, 0, MINUTE).await);
}

#[tokio::test(start_paused = true)]
async fn three_restarts_without_a_checkpoint_are_enough_and_leave_the_files_to_be_fetched() {
    let mut site = protected(2, 3600).await;
    for restarts in 0..7 {
        if restarts == 3 {
            advances(&mut site, Some(Call::Checkpoint)).await;
            site.call("a", Call::Restart);
        } else {
            kill_node(&mut site.world.lock());
        }
        assert!(is_back(&mut site, restarts, MINUTE / 3).await, "{restarts}");
    }
    site.world.lock().fate("a").may_end = true;
    kill_node(&mut site.world.lock());
    site.run_for(MINUTE).await;
    let record = site.ending("a").unwrap();
    assert!(
        record.stage == Stage::Ending && record.why.as_ref().unwrap().contains("restarted 3 times"),
        "{record:?}"
    );
    assert_eq!(site.world.lock().domains().filter(|(_, it)| it.is_running).count(), 1);
    site.clear().await;
}

#[tokio::test(start_paused = true)]
async fn neither_parking_nor_the_wait_for_room_uses_up_the_lifetime_of_a_job_that_is_restarted() {
    let mut site = Site::new(4).await;
    site.start(FIRST, Request { checkpoint_every_s: Some(3600), lifetime_s: Some(60), ..request("a", 2, 1) })
        .await;
    advances(&mut site, None).await;
    site.world.lock().fate("a").is_protected = true;
    site.reach("a", Some(Call::Park), &|site| site.is_parked("a")).await;
    (0..HOSTS).for_each(|host| site.admit(host, HostState::Cordoned));
    site.run_for(5 * MINUTE / 2).await;
    site.call("a", Call::Restart);
    site.run_for(3 * MINUTE / 2).await;
    assert_eq!(site.record("a").unwrap().stage, Stage::Restarting);
    (0..HOSTS).for_each(|host| site.admit(host, HostState::Open));
    assert!(is_back(&mut site, 0, MINUTE / 4).await);
}

#[tokio::test(start_paused = true)]
async fn a_host_that_cannot_restore_is_passed_over_and_not_the_checkpoint() {
    let mut site = protected(5, 3600).await;
    advances(&mut site, Some(Call::Checkpoint)).await;
    let whole = checkpoints(&site).whole;
    site.world.lock().hosts[SECOND].has_image = false;
    site.world.lock().hosts[SECOND].is_image_lost = true;
    site.world.lock().shared_files.retain(|path, _| !path.contains(".blob"));
    site.world.lock().hosts[SPARE].has_image = true;
    kill_node(&mut site.world.lock());
    assert!(is_back(&mut site, 0, MINUTE).await);
    assert!(site.has_left("a", SECOND) && checkpoints(&site).whole == whole);
}

#[tokio::test(start_paused = true)]
async fn each_new_sign_of_failing_hardware_makes_one_checkpoint() {
    let mut site = protected(3, 3600).await;
    for (host, since, is_taken) in
        [(SPARE, 1, false), (SECOND, 1, true), (SECOND, 1, false), (SECOND, 2, true)]
    {
        let before = checkpoints(&site).whole;
        site.world.lock().hosts[host].sign = Some(since);
        site.run_for(MINUTE / 6).await;
        assert_eq!(checkpoints(&site).whole != before, is_taken, "{host} {since}");
    }
}

#[tokio::test(start_paused = true)]
async fn checkpoints_count_twice_in_the_quota() {
    let site = Site::new(1).await;
    let mut large = request("a", 3, 1);
    large.shape.memory_mib = 50 << 10;
    let refused = site.request(FIRST, Request { checkpoint_every_s: Some(60), ..large }).await.unwrap_err();
    assert!(refused.to_string().contains("307200 MiB of parked memory"), "{refused}");
}

#[tokio::test(start_paused = true)]
async fn a_host_that_is_cut_off_while_its_node_stops_for_a_checkpoint_ends_that_node() {
    let mut site = protected(1, 20).await;
    let has_stopped =
        |site: &Site| site.world.lock().domains().any(|(host, it)| host == SECOND && !it.is_running);
    assert!(site.run_until(MINUTE, &has_stopped).await);
    site.world.lock().network.cut(SECOND);
    site.run_for(MINUTE / 2).await;
    assert!(site.world.lock().domains().all(|(host, _)| host != SECOND), "it keeps its node");
    assert!(is_back(&mut site, 0, 2 * MINUTE).await);
}

#[tokio::test(start_paused = true)]
async fn a_long_checkpoint_outlasts_missed_polls() {
    let mut site = protected(1, 3600).await;
    site.slow_copies(3 * MINUTE);
    site.call("a", Call::Checkpoint);
    for _ in 0..7 {
        site.run_for(MINUTE / 3).await;
        site.world.lock().network.cut(SECOND);
        site.run_for(MINUTE / 6).await;
        heal(&mut site);
    }
    let now = checkpoints(&site);
    assert_eq!((now.whole.len(), now.failure, now.restarts), (2, None, 0));
}
