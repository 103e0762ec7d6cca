//! Wall clock jumps, while the daemon runs and between runs.
//!
//! The system clock is not touched: a preloaded `clock_gettime` shifts CLOCK_REALTIME for the daemon only. As when the
//! clock is really set, CLOCK_MONOTONIC is unaffected. `outages` covers the apparent jumps of a suspended or stalled
//! host.

use super::stage::{Ask, NONE, QUICK, Stage, endless_trial, quick};
use std::time::{SystemTime, UNIX_EPOCH};
use trimtab_tests::promise_eq;
use trimtab_tests::trimtab::{Start, Trimtab};

const DAY: i64 = 86_400;

/// The year in which a decision was made, by the daemon's clock.
fn year(time: &str) -> i32 {
    time[..4].parse().unwrap()
}

/// All decision IDs, newest first. Asserts that they are monotonic despite clock jumps.
fn numbers(trimtab: &Trimtab) -> Vec<u64> {
    let ids: Vec<u64> = trimtab.decisions().unwrap().iter().map(|decision| decision.id).collect();
    assert!(ids.windows(2).all(|pair| pair[0] > pair[1]), "{ids:?}");
    ids
}

/// Samples in the journal that were taken while the clock was right.
fn samples_of_today(stage: &Stage) -> u32 {
    let journal = rusqlite::Connection::open(stage.state_dir().join("journal.db")).unwrap();
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs() as i64;
    let sql = "SELECT count(*) FROM samples WHERE abs(time_ms / 1000 - ?1) < ?2";
    journal.query_row(sql, [now, DAY], |row| row.get(0)).unwrap()
}

#[test]
fn live_the_wall_clock_jumps() {
    let stage = stage!();
    stage.crowd();
    let (pulse, untouched) = (stage.pulse(), stage.knobs());
    let clock = stage.host.clock().unwrap();
    let shifted = |start: Start| Start { env: clock.env(), ..start };
    let trimtab = stage.daemon(&shifted(endless_trial()));
    let open = trimtab.open_trial();
    let now = year(&open.time);
    // Ticks, metrics and the trial are unaffected.
    for days in [800, -800, 0] {
        clock.shift(days * DAY).unwrap();
        trimtab.ticks(6);
        trimtab.until("figures, on record", |status| status.store == "ok" && status.objective.is_some());
        let seen = trimtab.decision("the decision", |decision| decision.id == open.id);
        assert!(!seen.outcome.contains("gap"), "{seen:?}");
    }
    trimtab.quiet();
    trimtab.stop().unwrap();
    promise_eq!(stage.unlike(&untouched), NONE);
    let samples = samples_of_today(&stage);
    assert!(samples > 0);

    // Decisions use the shifted time. State saved under another clock offset does not block them.
    let mut newest = open.id;
    for (days, expected) in [(800, now + 2), (-800, now - 3)] {
        clock.shift(days * DAY).unwrap();
        let trimtab = stage.daemon(&shifted(quick("enforce")));
        let kept = trimtab.decision("a kept decision", |d| d.verdict == "kept" && d.id > newest);
        assert!((expected..=expected + 1).contains(&year(&kept.time)), "{kept:?}");
        newest = numbers(&trimtab)[0];
        assert_eq!(trimtab.status().unwrap().store, "ok");
        trimtab.quiet();
        trimtab.restore().unwrap();
        promise_eq!(stage.unlike(&untouched), NONE);
        trimtab.stop().unwrap();
    }
    clock.shift(0).unwrap();
    let trimtab = stage.daemon(&shifted(Start { config: QUICK.to_owned(), ..Start::mode("observe") }));
    assert!(numbers(&trimtab).contains(&open.id));
    pulse.beats();
    trimtab.stop().unwrap();
    assert!(samples_of_today(&stage) >= samples, "a start in another time takes no history with it");
}
