//! A recording of real guests, begun while the daemon tunes them, replays with the daemon's findings.

use super::stage::{Ask, quick};
use serde_json::Value;

#[test]
fn live_a_recording_begun_during_a_trial_replays_tick_by_tick() {
    let stage = stage!();
    stage.crowd();
    let trimtab = stage.daemon(&quick("enforce"));
    trimtab.decision("a first trial", |_| true);
    let file = stage.host.dir().join("trial.rec");
    let file = file.to_str().unwrap();
    trimtab.ctl(&["record", "--for", "15s", "--anonymize", file]).unwrap();
    let report: Value = trimtab.json(&["replay", file]).unwrap();
    assert!(report["ticks"].as_u64() >= Some(10) && report["differing_ticks"] == 0, "{report:#}");
    let guests = report["guests"].as_array().unwrap();
    assert!(guests.len() == 3 && guests.iter().all(|guest| guest["speed"].is_number()), "{report:#}");
    assert!(!report["decisions"].as_array().unwrap().is_empty(), "{report:#}");
    assert!(!report.to_string().contains("writer"), "{report:#}");
    println!("{}", trimtab.ctl(&["replay", file]).unwrap());
    trimtab.stop().unwrap();
}
