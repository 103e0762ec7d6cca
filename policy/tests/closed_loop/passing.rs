//! Guests that come and go within seconds, as CI machines do, beside others that stay.

use super::world::World;
use super::world::host::Load;
use trimtab_tuner::decision::{Mode, Verdict};

/// Runs the noisy neighbour for an hour, with a new burner that lives for 8 s every 15 s. Returns what the writer wrote
/// in the last ten minutes.
fn an_hour(mode: Mode) -> (World, f64) {
    let (mut w, writer, ..) = World::neighbours(2048, mode, 1);
    w.host.step_ns = 500_000;
    let mut before = 0;
    for round in 0..240 {
        if round == 200 {
            before = w.host.guests[&writer].bytes;
        }
        let ci = w.guest(&format!("ci-{round}"), Load::Burner, 2, 1024);
        w.seconds(8);
        w.host.stop(ci);
        w.seconds(7);
    }
    let wrote = (w.host.guests[&writer].bytes - before) as f64;
    (w, wrote)
}

#[test]
fn those_that_stay_are_tuned() {
    let untouched = an_hour(Mode::Observe).1;
    let (w, tuned) = an_hour(Mode::Enforce);
    let failed = w.decisions().filter(|d| d.outcome.contains(" while measuring")).count();
    let summary = format!(
        "{:.2} times as much, {} kept, {failed} ended by a change of the load, {} writes\n{}",
        tuned / untouched,
        w.count(Verdict::Kept),
        w.writes,
        w.story()
    );
    println!("{summary}");
    assert!(tuned >= 1.3 * untouched && failed <= 1, "{summary}");
    w.assert_clean();
}
