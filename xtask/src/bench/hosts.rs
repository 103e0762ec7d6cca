//! The policy on many simulated hosts (policy/tests/closed_loop): `hours.rs`, whose loads change all the time, and others.

use crate::workspace;
use anyhow::{Context, Result, bail, ensure};
use serde_json::{Value, json};
use std::process::Stdio;
use trimtab_stats::row::Bound::{self, AtLeast, AtMost};
use trimtab_stats::row::Row;

/// Id, name, bound and unit of a row, in the order in which the simulation prints its figures.
pub(super) type Wanted = (&'static str, &'static str, Bound, &'static str);

const ROWS: [Wanted; 4] = [
    ("hosts.low", "guests' work against untouched, 1st percentile of hosts", AtLeast(0.99), "ratio"),
    ("hosts.mean", "guests' work against untouched, mean of hosts", AtLeast(1.05), "ratio"),
    ("hosts.restored", "the same after everything was put back, mean of hosts", AtLeast(0.98), "ratio"),
    ("hosts.writes", "knob writes an hour and host", AtMost(20.0), "1/h"),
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

/// Returns the rows and whether every bound is met.
pub(super) fn run(hosts: u32) -> Result<(Vec<Value>, bool)> {
    let (mut rows, small_met) = simulate("six_hours_of_many_hosts", hosts, &ROWS)?;
    let (large, large_met) = simulate("many_large_hosts", hosts, &LARGE_ROWS)?;
    rows.extend(large);
    Ok((rows, small_met && large_met))
}

/// Runs the simulation test `name` and checks its figures against `wanted`.
pub(super) fn simulate(name: &str, hosts: u32, wanted: &[Wanted]) -> Result<(Vec<Value>, bool)> {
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
    rows.iter().for_each(|row| println!("{row}"));
    Ok((rows.iter().map(|row| json!(row)).collect(), rows.iter().all(Row::passes)))
}
