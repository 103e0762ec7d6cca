//! The policy on many simulated hosts (policy/tests/closed_loop): `hours.rs`, whose loads change all the time, and others.

use crate::workspace;
use anyhow::{Context, Result, bail, ensure};
use serde_json::{Value, json};
use std::process::Stdio;

/// Id of the figure, name, unit, bound, and whether less is better, in the order in which the simulation prints its figures.
pub(super) type Row = (&'static str, &'static str, &'static str, f64, bool);

const ROWS: [Row; 4] = [
    ("hosts.low", "guests' work against untouched, 1st percentile of hosts", "ratio", 0.99, false),
    ("hosts.mean", "guests' work against untouched, mean of hosts", "ratio", 1.05, false),
    ("hosts.restored", "the same after everything was put back, mean of hosts", "ratio", 0.98, false),
    ("hosts.writes", "knob writes an hour and host", "1/h", 20.0, true),
];

const LARGE_ROWS: [Row; 5] = [
    ("large.mean", "16 to 128 CPUs: work against untouched, mean of hosts", "ratio", 1.05, false),
    ("large.low", "16 to 128 CPUs: work against untouched, 1st percentile", "ratio", 0.99, false),
    (
        "large.service-cores",
        "16 to 128 CPUs: against the best static service cores, mean",
        "ratio",
        0.95,
        false,
    ),
    ("large.pins", "16 to 128 CPUs: against the best static pins without any, mean", "ratio", 1.0, false),
    ("large.release", "16 to 128 CPUs: last I/O to last service core, worst", "s", 10.0, true),
];

/// Returns the rows and whether every bound is met.
pub(super) fn run(hosts: u32) -> Result<(Vec<Value>, bool)> {
    let (mut rows, small_met) = simulate("six_hours_of_many_hosts", hosts, &ROWS)?;
    let (large, large_met) = simulate("many_large_hosts", hosts, &LARGE_ROWS)?;
    rows.extend(large);
    Ok((rows, small_met && large_met))
}

/// Runs the simulation test `name` and checks its figures against `wanted`.
pub(super) fn simulate(name: &str, hosts: u32, wanted: &[Row]) -> Result<(Vec<Value>, bool)> {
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
    let mut all_met = true;
    let rows = wanted.iter().zip(figures).map(|(&(id, name, unit, bound, less), value)| {
        let pass = if less { value <= bound } else { value >= bound };
        all_met &= pass;
        let bound = format!("{} {bound}", if less { "<=" } else { ">=" });
        println!("{name:<58} {value:8.3} {unit:<5} {bound}  {}", if pass { "met" } else { "MISSED" });
        json!({"id": id, "name": name, "value": value, "bound": bound, "unit": unit, "pass": pass})
    });
    let rows = rows.collect();
    Ok((rows, all_met))
}
