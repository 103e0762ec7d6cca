//! Every registered kernel, in every variant: verified when left alone, and caught when its result is damaged on purpose.
//! (The fault is injected between run and verify; see the feature `fault-injection`.)

use std::collections::{BTreeMap, BTreeSet};

use crate::launch::{mpirun, run_json, text};
use serde_json::Value;
use trimtab_bench::registry;
use trimtab_bench::spec::Spec;

/// Small enough for a debug build. Some kernels measure for seconds whatever the size is.
const SMALL: [&str; 10] = [
    "--size=256k",
    "--seed=3",
    "--timeout=120",
    "--param=units=1000",
    "--param=quanta=20",
    "--param=seconds=0.05",
    "--param=iterations=2",
    "--param=skip=0",
    "--param=repetitions=2",
    "--param=b-eff.bandwidth_bytes=4k",
];

/// Groups the kernels by rank count. Each group is one job, since launching takes longer than most kernels.
fn groups() -> BTreeMap<u32, Vec<&'static Spec>> {
    let mut groups: BTreeMap<u32, Vec<&'static Spec>> = BTreeMap::new();
    for entry in registry::all() {
        let ranks = u32::try_from(entry.spec.min_ranks.max(2)).expect("positive");
        groups.entry(ranks).or_default().push(entry.spec);
    }
    groups
}

fn names<'a>(kernels: &[&'a Spec]) -> Vec<&'a str> {
    kernels.iter().map(|kernel| kernel.name).collect()
}

/// The rows of one kernel, which has to have some for each of its variants.
fn rows_of<'a>(document: &'a Value, kernel: &Spec) -> Vec<&'a Value> {
    let rows = document["results"].as_array().expect("results");
    let rows: Vec<&Value> = rows.iter().filter(|row| row["name"] == kernel.name).collect();
    let variants: BTreeSet<&str> = rows.iter().filter_map(|row| row["variant"].as_str()).collect();
    assert_eq!(variants, kernel.variants.iter().map(|v| v.name()).collect(), "{}", kernel.name);
    rows
}

#[test]
fn left_alone_every_kernel_verifies() {
    for (ranks, kernels) in groups() {
        let dir = tempfile::tempdir().expect("tempdir");
        let dir_name = dir.path().display().to_string();
        let args = [&["run"][..], &names(&kernels), &["--dir", &dir_name], &SMALL].concat();
        let document = run_json(ranks, &args, dir.path(), 0);
        for kernel in kernels {
            for row in rows_of(&document, kernel) {
                assert_eq!(row["verified"], true, "{row}");
                assert!(row["value"].as_f64().is_some_and(f64::is_finite), "{row}");
                let metric =
                    kernel.metrics.iter().find(|m| row["metric"] == m.name).expect("metric in the spec");
                assert_eq!(row["unit"], metric.unit);
            }
        }
    }
}

#[test]
fn damaged_every_kernel_is_caught_and_shows_no_figure() {
    for (ranks, kernels) in groups() {
        let dir = tempfile::tempdir().expect("tempdir");
        let json = dir.path().join("out.json");
        let output = mpirun(ranks)
            .arg("run")
            .args(names(&kernels))
            .args(SMALL)
            .arg("--dir")
            .arg(dir.path())
            .arg("--json")
            .arg(&json)
            .env("TRIMTAB_BENCH_CORRUPT", "1")
            .output()
            .expect("the launcher starts");
        assert_eq!(output.status.code(), Some(1), "{}", text(&output));
        let document: Value =
            serde_json::from_str(&std::fs::read_to_string(&json).expect("JSON")).expect("valid");
        assert_eq!(document["meta"]["fault_injection"], true);
        let printed = String::from_utf8_lossy(&output.stdout).into_owned();
        for kernel in kernels {
            for row in rows_of(&document, kernel) {
                assert_eq!(row["verified"], false, "{row}");
                assert!(
                    row["value"].is_null() && row["samples"].as_array().is_some_and(Vec::is_empty),
                    "{row}"
                );
            }
            for metric in kernel.metrics {
                assert!(!printed.contains(metric.unit) || printed.contains("invalid"), "{printed}");
            }
        }
    }
}
