//! Finds each guest's bottleneck in each run with Trimtab's own policy, from the output of `domstats`.
//!
//! The policy gets the same input as in the daemon: how long threads ran and waited, and disk activity.

use crate::records::{self, Rows};
use crate::spec::tables::Table;
use crate::tools;
use rusqlite::types::Value;
use rusqlite::{Connection, Result};
use std::collections::BTreeMap;
use trimtab_tuner::config::IdentifyConfig;
use trimtab_tuner::identify::features::{Features, RoleLoad};
use trimtab_tuner::identify::{Finding, GuestRole};
use trimtab_tuner::sample::ThreadRole;

/// First and last value of a counter, and when.
type Counter = ((i64, f64), (i64, f64));

/// A guest in a run.
pub(crate) struct Identified {
    pub(crate) node: String,
    pub(crate) guest: String,
    pub(crate) finding: Finding,
    /// The bytes that each disk read and wrote, by its number.
    pub(crate) disk_bytes: BTreeMap<usize, f64>,
}

/// Judges all guests whose host was profiled. `cpus` says how many a node has.
pub(crate) fn identify(
    store: &Connection,
    (batch, run): (i64, i64),
    window: (i64, i64),
    cpus: impl Fn(&str) -> usize,
) -> Result<Vec<Identified>> {
    let Some(tool) = tools::find("domstats") else { return Ok(Vec::new()) };
    let processes = records::processes(store, tool.name, Some(batch), Some(run))?;
    let mut rows = Rows::new(Table::Known(tool), Vec::new(), processes, Some(window));
    let mut guests: BTreeMap<(String, String), BTreeMap<String, Counter>> = BTreeMap::new();
    while let Some((record, process)) = rows.next(store)? {
        let Some(guest) = record.items.first().cloned() else { continue };
        let counters = guests.entry((process.node.clone(), guest)).or_default();
        for (name, value) in rows.columns().iter().zip(&record.cells) {
            let Value::Integer(value) = value else { continue };
            let seen = (record.at_us, *value as f64);
            counters.entry(name.clone()).or_insert((seen, seen)).1 = seen;
        }
    }
    let judge = |((node, guest), counters): ((String, String), BTreeMap<String, Counter>)| {
        let config = IdentifyConfig::default();
        // The statistics do not include affinity, so pinning is never named as the bottleneck.
        let finding = Finding::of(features(&counters), GuestRole::Unknown, cpus(&node), |_| 0.0, &config);
        Identified { node, guest, finding, disk_bytes: disk_bytes(&counters) }
    };
    Ok(guests.into_iter().map(judge).collect())
}

fn disk_bytes(counters: &BTreeMap<String, Counter>) -> BTreeMap<usize, f64> {
    let moved = |disk: usize| -> Option<f64> {
        let of =
            |way| counters.get(&format!("block.{disk}.{way}.bytes")).map(|(first, last)| last.1 - first.1);
        Some(of("rd")? + of("wr")?)
    };
    (0..counters.len()).filter_map(|disk| Some((disk, moved(disk)?))).collect()
}

/// Rates of the counters as the policy wants them.
fn features(counters: &BTreeMap<String, Counter>) -> Features {
    let rate = |name: &str| {
        let (first, last) = counters.get(name)?;
        (last.0 > first.0).then(|| (last.1 - first.1) * 1e6 / (last.0 - first.0) as f64)
    };
    let mut roles = Vec::new();
    let mut threads: Vec<&str> =
        counters.keys().filter_map(|name| name.strip_prefix("thread.")?.strip_suffix(".run")).collect();
    threads.sort_unstable();
    for thread in threads {
        let role = match thread.split_once('.') {
            Some((_, vcpu)) => ThreadRole::Vcpu(vcpu.parse().unwrap_or(0)),
            None if thread == "iothread" => ThreadRole::Iothread(1),
            None => ThreadRole::Emulator,
        };
        let seconds = |what: &str| rate(&format!("thread.{thread}.{what}")).map(|ns| ns / 1e9);
        if let (Some(run), Some(wait)) = (seconds("run"), seconds("wait")) {
            roles.push(RoleLoad { role, run, wait });
        }
    }
    let disks = |ends: &[&str]| {
        let of_disks = counters
            .keys()
            .filter(|name| name.starts_with("block.") && ends.iter().any(|end| name.ends_with(end)));
        let rates: Vec<f64> = of_disks.filter_map(|name| rate(name)).collect();
        (!rates.is_empty()).then(|| rates.iter().sum::<f64>())
    };
    Features {
        points: 1,
        run: roles.iter().map(|load| load.run).sum(),
        wait: roles.iter().map(|load| load.wait).sum(),
        roles,
        disk_bps: disks(&[".rd.bytes", ".wr.bytes"]),
        ops_per_s: disks(&[".rd.reqs", ".wr.reqs", ".fl.reqs"]),
        in_flight: disks(&[".rd.times", ".wr.times"]).map(|ns| ns / 1e9),
        ..Features::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use trimtab_tuner::identify::Bottleneck;

    fn finding(counters: &[(&str, f64)]) -> Finding {
        let counter =
            |(name, a_second): &(&str, f64)| ((*name).to_owned(), ((0, 0.0), (1_000_000, *a_second)));
        let counters = counters.iter().map(counter).collect();
        Finding::of(features(&counters), GuestRole::Unknown, 2, |_| 0.0, &IdentifyConfig::default())
    }

    #[test]
    fn a_burner_that_waits_and_a_writer_whose_threads_wait() {
        let burner = finding(&[("thread.vcpu.0.run", 5e8), ("thread.vcpu.0.wait", 5e8)]);
        assert_eq!((burner.role, burner.bottleneck), (GuestRole::Cpu, Bottleneck::Cpu));
        let writer = finding(&[
            ("thread.vcpu.0.run", 2e8),
            ("thread.vcpu.0.wait", 1e8),
            ("thread.iothread.run", 2e8),
            ("thread.iothread.wait", 3e8),
            ("block.0.wr.reqs", 1000.0),
            ("block.0.wr.times", 9e8),
        ]);
        assert_eq!((writer.role, writer.bottleneck), (GuestRole::Io, Bottleneck::IoService));
        assert_eq!(finding(&[]).bottleneck, Bottleneck::None);
    }
}
