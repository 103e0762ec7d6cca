//! Suite quick as the README starts it: everything, on two ranks, verified.

use std::collections::BTreeSet;

use crate::launch::{is_mpich, mpirun, only_with_open_mpi, text};
use trimtab_bench::registry;

/// Checks that the output fits on one screen.
fn screen(output: &std::process::Output) {
    let shown = text(output);
    // Open MPI's own warnings begin with `[HOST]`. Version 5 has some about network interfaces that it does not need.
    let ours = || shown.lines().filter(|line| !line.starts_with('['));
    assert!(ours().count() <= 40 && ours().all(|line| line.chars().count() <= 100), "{shown}");
    for kernel in registry::all() {
        assert!(shown.contains(kernel.spec.name), "{}: {shown}", kernel.spec.name);
    }
}

#[test]
fn suite_quick_runs_every_kernel_and_verifies_all() {
    // One library is enough: the other one runs the same kernels in the other tests.
    if is_mpich() {
        return only_with_open_mpi();
    }
    let dir = tempfile::tempdir().expect("tempdir");
    let at = dir.path().display().to_string();
    let json = dir.path().join("out.json");
    let mut command = mpirun(2);
    command.args(["suite", "quick", "--dir", &at, "--timeout", "120", "--json"]).arg(&json);
    // A debug build takes half a minute over these; the matrix product has its usual size.
    command.args([
        "--param=hpl.n=500",
        "--param=hpl-node.n=500",
        "--param=log_size=16",
        "--param=units=1000",
    ]);
    let output = command.output().expect("the launcher starts");
    assert_eq!(output.status.code(), Some(0), "{}", text(&output));
    screen(&output);
    let document = std::fs::read_to_string(json).expect("JSON written");
    let document: serde_json::Value = serde_json::from_str(&document).expect("valid JSON");
    let rows = document["results"].as_array().expect("results");
    let ran: BTreeSet<&str> = rows.iter().filter_map(|row| row["name"].as_str()).collect();
    let all: BTreeSet<&str> = registry::all().iter().map(|entry| entry.spec.name).collect();
    assert_eq!(ran, all);
    for row in rows {
        assert_eq!(row["verified"], true, "{row}");
    }
    // A rank's memory overhead beyond the benchmark arrays, including the GEMM packing buffers.
    for rank in document["meta"]["ranks"].as_array().expect("ranks") {
        assert!(rank["beyond_arrays_kib"].as_u64().is_some_and(|kib| kib <= 40 << 10), "{rank}");
    }
}
