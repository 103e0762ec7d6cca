//! The end of a job: its nodes stay for a fetch, and one that is cut short can be continued, whatever fails meanwhile.

use crate::checkpoints::{LOSSES, MINUTE, TROUBLES, advances, checkpoints, heal, is_back, kill_node, strike};
use crate::fault::Fault;
use crate::site::{Site, request};
use crate::state::Content;
use crate::story::{self, FIRST};
use std::time::Duration;
use trimtab_vc::order::Call;
use trimtab_vc::record::{Record, Request, Stage};

const GRACE_S: u64 = 10;
const CONTINUE: Call = Call::Continue(3600, false);

/// A job with its first checkpoint. Its user's program is gone.
async fn job(seed: u64, lifetime_s: Option<u64>) -> Site {
    let mut site = Site::new(seed).await;
    site.start(FIRST, Request { checkpoint_every_s: Some(10), lifetime_s, ..request("a", 2, 1) }).await;
    site.call("a", Call::Alarm(GRACE_S));
    advances(&mut site, None).await;
    site.run_for(Duration::from_secs(4)).await;
    site.world.lock().fate("a").is_protected = true;
    site
}

fn is_ending(site: &Site) -> bool {
    site.ending("a").is_some()
}

fn is_kept(site: &Site) -> bool {
    site.record("a").is_some_and(Record::is_kept) && site.world.lock().domains().next().is_none()
}

fn running(site: &Site) -> usize {
    site.world.lock().domains().filter(|(_, it)| it.is_running).count()
}

async fn fetch(site: &mut Site, minutes: u32) {
    for _ in 0..3 * minutes {
        site.call("a", Call::Fetching);
        let is_stopped = site.run_until(MINUTE / 3, &|site| running(site) < 2).await;
        assert!(!is_stopped, "a node is stopped during the fetch");
    }
}

/// One fault before the time limit, during the fetch, or while the nodes are ended; and another while the job is continued.
fn is_continued_despite(faults: &[Option<Fault>]) {
    trimtab_sim::for_seeds("any", 60, |seed| {
        story::runtime().block_on(async {
            let mut site = job(seed, Some(40)).await;
            let is_late = |site: &Site| {
                site.record("a").is_none_or(|it| it.until <= Some(site.world.lock().unix_s(FIRST) + 6))
            };
            assert!(site.run_until(MINUTE, if seed % 3 == 0 { &is_late } else { &is_ending }).await);
            if seed % 3 == 2 {
                site.call("a", Call::Keep);
            }
            let time = strike(&mut site, faults).await;
            site.run_for(time).await;
            heal(&mut site);
            assert!(site.reach("a", Some(Call::Keep), &is_kept).await);
            site.call("a", CONTINUE);
            let time = strike(&mut site, faults).await;
            site.run_for(time).await;
            heal(&mut site);
            assert!(site.reach("a", Some(CONTINUE), &|site| site.runs("a")).await);
            site.clear().await;
        });
    });
}

#[test]
fn losses_around_the_time_limit() {
    is_continued_despite(LOSSES);
}

#[test]
fn troubles_around_the_time_limit() {
    is_continued_despite(TROUBLES);
}

#[tokio::test(start_paused = true)]
async fn a_fetch_outlasts_checkpoints_the_time_limit_and_the_service() {
    let mut site = job(1, Some(90)).await;
    fetch(&mut site, 5).await;
    site.world.lock().kill(FIRST);
    site.launch(FIRST);
    fetch(&mut site, 1).await;
    assert!(is_ending(&site));
    assert!(site.world.lock().shared_files.values().any(|it| matches!(it.content, Content::Copy(Some(_)))));
    // No deputy may take the leap for a day of silence.
    site.world.lock().hosts[1..].iter_mut().for_each(|host| host.is_storage_away = true);
    tokio::time::advance(24 * 60 * MINUTE).await;
    assert!(site.reach("a", Some(Call::Fetching), &is_kept).await);
}

#[tokio::test(start_paused = true)]
async fn the_time_to_fetch_begins_when_a_slow_checkpoint_is_over() {
    let mut site = job(2, None).await;
    site.slow_copies(7 * MINUTE);
    assert!(site.run_until(4 * MINUTE, &is_ending).await);
    assert_eq!(running(&site), 0);
    assert!(site.run_until(5 * MINUTE, &|site| running(site) == 2).await);
    assert!(!site.run_until(2 * MINUTE, &|site| running(site) < 2).await);
    assert!(site.reach("a", None, &is_kept).await);
}

#[tokio::test(start_paused = true)]
async fn no_checkpoint_is_of_a_job_that_may_have_had_its_signal() {
    let mut site = job(3, Some(80)).await;
    assert!(site.run_until(3 * MINUTE, &is_ending).await);
    site.reach("a", Some(Call::Keep), &is_kept).await;
    let last = checkpoints(&site).whole.pop().unwrap();
    assert!(last.left_s > Some(GRACE_S + 20), "{last:?}");
    site.call("a", CONTINUE);
    assert!(is_back(&mut site, 0, MINUTE).await);
    // A restart brings the old alarm back.
    site.call("a", Call::Alarm(GRACE_S));
    kill_node(&mut site.world.lock());
    assert!(is_back(&mut site, 1, MINUTE).await);
    site.run_for(2 * MINUTE).await;
    assert!(checkpoints(&site).needs_alarm && checkpoints(&site).whole.pop().unwrap().id == last.id);
    advances(&mut site, Some(Call::Alarm(GRACE_S))).await;
}

#[tokio::test(start_paused = true)]
async fn a_kept_job_outlives_all_reboots_and_counts_in_the_quota_until_its_days_are_over() {
    let mut site = job(4, None).await;
    site.reach("a", Some(Call::Keep), &is_kept).await;
    (0..3).for_each(|host| site.world.lock().power_off(host));
    heal(&mut site);
    [Call::Unpark, Call::Restart, Call::Continue(GRACE_S, false)]
        .into_iter()
        .for_each(|it| site.call("a", it));
    site.run_for(MINUTE).await;
    assert_eq!(site.record("a").unwrap().stage, Stage::Parked);
    let mut large = Request { checkpoint_every_s: Some(60), ..request("b", 1, 1) };
    large.shape.memory_mib = 128 << 10;
    let refused = site.request(FIRST, large).await.unwrap_err().to_string();
    assert!(refused.contains("263168 MiB of parked memory"), "{refused}");
    site.world.lock().fate("a").may_end = true;
    site.world.lock().hosts.iter_mut().for_each(|host| host.clock_s = 7 * 86_400);
    assert!(!site.reach("a", None, &|_| false).await);
    site.clear().await;
}
