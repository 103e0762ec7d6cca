//! Both ends of every key's range on a running daemon with real guests. The keys come from their declarations; the
//! daemon's unit tests try them one by one.

use super::stage::SOON;
use serde_json::Value;
use trimtab_tests::testbed::wait_for;
use trimtab_tests::trimtab::{Start, Trimtab};
use trimtabd::config::Config;

const INTERVAL: &str = "sensors.interval_ms";

/// A file with every key at the lower (0) or the upper (1) end of its range, and the interval at an end of its own.
fn file(end: usize, interval_end: usize) -> String {
    let line = |key: &str, range: &str| {
        let end = if key == INTERVAL { interval_end } else { end };
        format!("{key} = {}\n", range.split(" to ").nth(end).unwrap())
    };
    Config::docs().iter().filter_map(|doc| Some(line(&doc.key, doc.range.as_ref()?))).collect()
}

/// Waits for the figures and findings of all guests. The status must never blame a libvirt that is connected.
fn shows_figures(trimtab: &Trimtab, config: &str) {
    wait_for(&format!("figures with {config}"), SOON, || {
        let status = trimtab.ctl(&["status"]).map_err(|error| error.to_string())?;
        assert!(!(status.contains("libvirt: connected") && status.contains("without libvirt")), "{status}");
        let guests: Vec<Value> = trimtab.json(&["guests"]).map_err(|error| error.to_string())?;
        let is_known = |guest: &Value| guest["cpu_cores"].is_number() && guest["bottleneck"] != "unknown";
        let writes = guests.iter().any(|guest| guest["write_bytes_per_s"].as_f64() > Some(0.0));
        let is_fine = status.contains("libvirt: connected") && status.contains("Journal: ok");
        let is_shown = guests.len() == 3 && guests.iter().all(is_known) && writes;
        if is_fine && is_shown && status.contains("% busy") {
            Ok(())
        } else {
            Err(format!("{status}{guests:?}"))
        }
    })
    .unwrap();
}

/// The shortest time-outs are met only on an idle machine.
#[test]
fn loaded_both_ends_of_every_key_leave_figures_and_an_honest_status() {
    let stage = stage!(linux: &["writer"]);
    let pulse = stage.pulse();
    stage.trickle();
    for (end, interval_end) in [(0, 0), (1, 0), (0, 1), (1, 1)] {
        let config = file(end, interval_end);
        let trimtab = stage.daemon(&Start { config: config.clone(), ..Start::mode("advise") });
        shows_figures(&trimtab, &config);
        trimtab.stop().unwrap();
    }
    pulse.beats();
}
