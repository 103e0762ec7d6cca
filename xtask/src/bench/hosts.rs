//! The policy on many simulated hosts (policy/tests/closed_loop, docs/internals/METHODS.md).

use super::rows::table;
use crate::workspace;
use anyhow::{Context, Result, bail, ensure};
use serde_json::Value;
use std::process::Stdio;
use trimtab_stats::row::Bound::{self, AtLeast, AtMost};
use trimtab_stats::row::Row;

/// Id, name, bound and unit of a row, in the order in which the simulation prints its figures.
pub(super) type Wanted = (&'static str, &'static str, Bound, &'static str);

/// The name of each simulation, with its rows.
const SIMULATIONS: [(&str, &[Wanted]); 15] = [
    ("many_steady_hpc_hosts", &LAYOUT_ROWS),
    ("many_changing_hpc_hosts", &CHANGING_ROWS),
    ("many_hosts_of_five_writers", &WRITER_ROWS),
    ("many_unmarked_hosts", &HARM_ROWS),
    ("many_unmarked_gains", &SMALL_ROWS),
    ("many_jobs_of_32_vcpus", &WIDE_ROWS),
    ("six_hours_of_many_hosts", &ROWS),
    ("many_large_hosts", &LARGE_ROWS),
    ("many_hosts_of_sixty_guests", &SIXTY_ROWS),
    ("many_victims_among_sixty", &VICTIM_ROWS),
    ("many_useless_and_harmful_changes", &KEPT_ROWS),
    ("many_changes_that_begin_to_cost", &UNDONE_ROWS),
    ("many_reported_gains", &GAIN_ROWS),
    (
        "many_lifted_changes",
        &[("probation.lifted", "time in which kept changes are lifted", AtMost(3.0), "%")],
    ),
    (
        "many_hosts_with_two_caches",
        &[("trials.at-once", "hosts on which trials in two caches overlap", AtLeast(95.0), "%")],
    ),
];

const ROWS: [Wanted; 4] = [
    ("hosts.harmed", "guests 5 % below both their untouched speed and their entitlement", AtMost(0.1), "%"),
    ("hosts.low", "guests' work against untouched, 1st percentile of hosts", AtLeast(0.99), "ratio"),
    ("hosts.mean", "guests' work against untouched, mean of hosts", AtLeast(1.05), "ratio"),
    ("hosts.writes", "knob writes an hour and host", AtMost(3600.0), "1/h"),
];

const LAYOUT_ROWS: [Wanted; 3] = [
    ("layout.of-best", "HPC hosts: gain over that of the best layout", AtLeast(0.9), "ratio"),
    ("layout.gain", "HPC hosts: mean gain", Bound::Reported, "%"),
    ("layout.steady-harmed", "HPC hosts: guests more than 3 % slower", AtMost(0.1), "%"),
];

const CHANGING_ROWS: [Wanted; 2] = [
    ("layout.harmed", "guests come, go and change: those more than 3 % slower", AtMost(0.1), "%"),
    ("layout.changing-gain", "the same: their mean gain", Bound::Reported, "%"),
];

const WRITER_ROWS: [Wanted; 2] = [
    ("layout.writers", "five writers: cache misses saved, over the best layout", AtLeast(0.9), "ratio"),
    ("layout.writers-spread", "the same with their memory spread", AtLeast(0.9), "ratio"),
];

const HARM_ROWS: [Wanted; 2] = [
    ("unmarked.harmed", "no marks: guests that are harmed, latency included", AtMost(0.1), "%"),
    ("unmarked.harmed-no-perf", "the same without perf events", AtMost(0.1), "%"),
];

const SMALL_ROWS: [Wanted; 2] = [
    ("unmarked.small", "no marks: gain over that of the best static setting", AtLeast(0.7), "ratio"),
    ("unmarked.small-no-perf", "the same without perf events", Bound::Reported, "ratio"),
];

const WIDE_ROWS: [Wanted; 2] = [
    ("unmarked.wide", "a job of 32 vCPUs: gain over that of the best static setting", AtLeast(0.7), "ratio"),
    ("unmarked.wide-no-perf", "the same without perf events", Bound::Reported, "ratio"),
];

const SIXTY_ROWS: [Wanted; 4] = [
    ("sixty.steady", "60 guests: gain over that of the best static setting", AtLeast(0.85), "ratio"),
    ("sixty.phases", "60 guests: the same with phases", AtLeast(0.5), "ratio"),
    ("sixty.no-perf", "60 steady guests without perf events", Bound::Reported, "ratio"),
    ("sixty.harmed", "60 guests: those that are harmed in these three cases", AtMost(0.1), "%"),
];

const VICTIM_ROWS: [Wanted; 2] = [
    ("sixty.writer", "one writer among 60 guests: gain over that on a small host", AtLeast(0.9), "ratio"),
    ("sixty.gang", "one gang among 60 guests: gain over that on a small host", AtLeast(0.9), "ratio"),
];

const KEPT_ROWS: [Wanted; 2] = [
    ("trials.useless", "useless changes that are kept, with phases", AtMost(2.0), "%"),
    ("trials.harmful", "changes of -5 % that are kept, with phases", AtMost(0.5), "%"),
];

const UNDONE_ROWS: [Wanted; 2] = [
    ("probation.undone", "kept changes that begin to cost 20 %: undone within 15 min", AtLeast(95.0), "%"),
    ("probation.median", "the same: median time until they are undone", AtMost(900.0), "s"),
];

const GAIN_ROWS: [Wanted; 2] = [
    ("gain.contained", "reported intervals that contain the true gain", AtLeast(80.0), "%"),
    ("gain.width", "their median width, in percentage points", AtMost(25.0), "%"),
];

const LARGE_ROWS: [Wanted; 5] = [
    ("large.mean", "16 to 128 CPUs: work against untouched, mean of hosts", AtLeast(1.05), "ratio"),
    ("large.low", "16 to 128 CPUs: work against untouched, 1st percentile", AtLeast(0.99), "ratio"),
    (
        "large.service-cores",
        "16 to 128 CPUs: against the best static service cores, mean",
        AtLeast(0.95),
        "ratio",
    ),
    ("large.pins", "16 to 128 CPUs: against the best static pins without any, mean", AtLeast(1.0), "ratio"),
    ("large.release", "16 to 128 CPUs: last I/O to last service core, worst", AtMost(10.0), "s"),
];

/// Runs every simulation.
pub(super) fn run(hosts: u32) -> Result<Vec<Value>> {
    let rows = SIMULATIONS.iter().map(|(name, wanted)| simulate(name, hosts, wanted));
    Ok(rows.collect::<Result<Vec<_>>>()?.concat())
}

/// Runs the simulation test `name` and checks its figures against `wanted`.
pub(super) fn simulate(name: &str, hosts: u32, wanted: &[Wanted]) -> Result<Vec<Value>> {
    let mut test = workspace::cargo();
    test.args(["test", "--release", "--locked", "--quiet", "-p", "trimtab-policy", "--test", "closed_loop"]);
    test.args(["--", "--ignored", "--nocapture", name]);
    let output = test.env("HOSTS", hosts.to_string()).stderr(Stdio::inherit()).output()?;
    if !output.status.success() {
        bail!("the simulation failed:\n{}", String::from_utf8_lossy(&output.stdout));
    }
    let text = String::from_utf8(output.stdout)?;
    let figures =
        text.lines().find(|line| line.starts_with('[')).context("the simulation printed no figures")?;
    let figures: Vec<f64> = serde_json::from_str(figures)?;
    ensure!(figures.len() == wanted.len(), "the simulation printed {} figures", figures.len());
    let row =
        |(&(id, name, bound, unit), value): (&Wanted, f64)| Row::new(name, value, bound, unit).figure(id);
    let rows: Vec<Row> = wanted.iter().zip(figures).map(row).collect();
    Ok(table(&rows))
}
