//! The faults of a burn-in: wrong results, memory errors and throttling.

use super::{Limits, makeup};
use crate::burn_in::BurnIn;
use crate::document::Document;
use crate::host::health::Health;
use crate::verdict::Finding;

/// The findings and the notes. A count that has a limit must be readable.
pub(super) fn faults(run: &Document, limits: &Limits) -> (Vec<Finding>, Vec<String>) {
    let nodes = BurnIn::of(run);
    let stopped = |it: &BurnIn| {
        let text = format!("stopped after {:.0} s: {}", it.seconds, it.fault.as_ref()?);
        Some(Finding::of_node(&it.node, "burn-in", &text))
    };
    let (mut findings, mut notes): (Vec<_>, _) = (nodes.iter().filter_map(stopped).collect(), Vec::new());
    let mut judge = |what: &str, count: fn(&Health) -> Option<u64>, limit: Option<u64>| {
        let most = limit.unwrap_or(0);
        for it in &nodes {
            let text = match count(&it.health) {
                Some(count) if count > most => {
                    format!("{count} during the burn-in, above the limit ({most})")
                }
                None if limit.is_some() => "cannot be read, so their limit is not checked".to_owned(),
                _ => continue,
            };
            findings.push(Finding::of_node(&it.node, what, &text));
        }
    };
    judge("corrected errors", |it| it.corrected_errors, limits.max_corrected_errors);
    judge("uncorrected errors", |it| it.uncorrected_errors, None);
    // The kernel also counts spikes that are too short to matter (`therm_throt_process`). Those that do matter show in the rate.
    if limits.max_throttle_events.is_some() {
        judge("throttle events", |it| it.throttle_events, limits.max_throttle_events);
    } else {
        let events = |it: &BurnIn| {
            Some(format!("{}: {} throttle events", it.node, it.health.throttle_events.filter(|n| *n > 0)?))
        };
        notes.extend(nodes.iter().filter_map(events));
    }
    let shares = nodes.iter().zip(makeup::nodes(run));
    let shares =
        shares.filter_map(|(it, node)| Some((it.bytes >> 10) as f64 / node[makeup::MEMORY].as_f64()?));
    if let Some(least) = shares.reduce(f64::min).filter(|least| *least < 0.5) {
        notes.push(format!("the burn-in's pattern covered only {:.0} % of a node's memory", 100.0 * least));
    }
    let mut note = |what: &str, is_read: fn(&Health) -> bool, needs: &str| {
        let (blind, all) = (nodes.iter().filter(|it| !is_read(&it.health)).count(), nodes.len());
        notes.extend(
            (blind > 0)
                .then(|| format!("{what} cannot be read on {blind} of {all} nodes; that needs {needs}")),
        );
    };
    note("memory errors", |it| it.corrected_errors.is_some(), "an EDAC driver");
    note("throttling", |it| it.throttle_events.is_some(), "a physical Intel CPU");
    note("energy", |it| it.joules.is_some(), "RAPL counters, and usually root");
    (findings, notes)
}
