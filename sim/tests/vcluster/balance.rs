//! A crowded node moves if that pays. `tests/site/balance.rs` has trimtabd's part.

use crate::checkpoints::{LOSSES, MINUTE, advances, heal, strike};
use crate::site::{Site, request};
use crate::story::{self, FIRST, SECOND, SPARE};
use trimtab_vc::order::Call;
use trimtab_vc::record::Request;

/// A job whose second node loses half of its time.
async fn crowded(seed: u64, lifetime_s: u64, move_s: Option<u32>) -> Site {
    let mut site = Site::new(seed).await;
    site.start(FIRST, Request { lifetime_s: Some(lifetime_s), ..request("a", 2, 2) }).await;
    site.reach("a", None, &|site| site.runs("a")).await;
    site.world.lock().hosts[SECOND].is_crowded = true;
    site.world.lock().hosts[SECOND].move_s = move_s;
    site
}

fn is_moving(site: &Site) -> bool {
    site.record("a").is_some_and(|it| it.nodes.iter().any(|node| node.moving_to.is_some()))
}

#[tokio::test(start_paused = true)]
async fn a_node_moves_once_its_job_is_old_enough_to_repay_that() {
    let mut site = crowded(1, 86_400, Some(30)).await;
    assert!(!site.run_until(MINUTE * 3 / 2, &is_moving).await);
    assert!(site.run_until(MINUTE, &|site| site.has_left("a", SECOND)).await);
    assert!(!site.run_until(MINUTE, &is_moving).await);
    site.clear().await;
}

#[tokio::test(start_paused = true)]
async fn none_moves_without_balancing_near_the_end_or_without_room_for_all_that_are_crowded() {
    for (lifetime_s, move_s, other) in
        [(86_400, None, SECOND), (200, Some(30), SECOND), (86_400, Some(1), SPARE), (86_400, Some(1), FIRST)]
    {
        let mut site = crowded(1, lifetime_s, move_s).await;
        site.world.lock().hosts[other].is_crowded = true;
        site.world.lock().hosts[other].move_s = move_s.filter(|_| other != SPARE);
        assert!(!site.run_until(3 * MINUTE, &is_moving).await, "{lifetime_s} {move_s:?} {other}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_move_that_does_not_begin_makes_way_for_checkpoints() {
    let mut site = crowded(1, 86_400, Some(1)).await;
    assert!(site.run_until(MINUTE, &is_moving).await);
    site.world.lock().hosts[SPARE].is_crowded = true;
    advances(&mut site, Some(Call::Checkpoint)).await;
    site.world.lock().hosts[SPARE].is_crowded = false;
    assert!(!site.run_until(3 * MINUTE, &is_moving).await);
}

#[test]
fn losses_while_a_crowded_node_moves() {
    trimtab_sim::for_seeds("any", 20, |seed| {
        story::runtime().block_on(async {
            let mut site = crowded(seed, 86_400, Some(4)).await;
            advances(&mut site, Some(Call::Checkpoint)).await;
            assert!(site.run_until(MINUTE, &is_moving).await);
            site.world.lock().fate("a").is_protected = true;
            let time = strike(&mut site, LOSSES).await;
            site.run_for(time).await;
            heal(&mut site);
            advances(&mut site, Some(Call::Checkpoint)).await;
            site.clear().await;
        });
    });
}
