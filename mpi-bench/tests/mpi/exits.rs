//! The kernels for what leaves a guest: which CPUs they use under a launcher's binding, and what they refuse.

use std::process::Output;

use serde_json::{Value, json};

use crate::launch::{PROGRAM, launcher, run, text, without_kill_delay};

/// Runs the kernels with threads on ranks that are each bound to `cpus`, in which `$rank` is the rank.
fn bound(ranks: u32, cpus: &str, more: &[&str]) -> Output {
    let script = format!("rank=${{OMPI_COMM_WORLD_RANK-$PMI_RANK}}; exec taskset -c {cpus} \"$0\" \"$@\"");
    let mut command = without_kill_delay(launcher(ranks));
    command.args([
        "sh",
        "-c",
        &script,
        PROGRAM,
        "run",
        "wake-up",
        "unmap",
        "--param=seconds=0.01",
        "--json=-",
    ]);
    command.args(more).output().expect("starts")
}

#[test]
fn threads_get_the_cpus_of_the_job_and_no_others() {
    for (ranks, cpus, more, expected) in [
        (2, "$rank", &[][..], json!([0, 1])),
        (1, "0,1", &[], json!([0, 1])),
        (1, "0,1", &["--param=cpus=64"], json!([0, 1])),
        (2, "1", &["--param=cpus=1"], json!([1])),
    ] {
        let output = bound(ranks, cpus, more);
        assert!(output.status.success(), "{}", text(&output));
        let document: Value = serde_json::from_slice(&output.stdout).expect("JSON");
        let rows = document["results"].as_array().expect("results");
        let is_right = |row: &Value| row["params"]["cpu"] == expected && row["value"].as_f64() > Some(0.0);
        assert!(rows.len() == 4 && rows.iter().all(is_right), "{ranks} on {cpus}: {rows:?}");
    }
    let output = bound(1, "1", &[]);
    assert!(output.status.code() == Some(2) && text(&output).contains("--bind-to none"), "{}", text(&output));
}

#[test]
fn parameters_out_of_range_are_named() {
    for (kernel, param) in [
        ("clock", "seconds=NaN"),
        ("timer", "sleep_us=0"),
        ("unmap", "cpus=0"),
        ("tlb-miss", "pages=0"),
        ("first-touch", "bytes=1125899906842624"),
    ] {
        let output = run(1, &["run", kernel, "--param", param]);
        let is_named = text(&output).contains(&format!("{kernel}: parameter {param}"));
        assert!(output.status.code() == Some(2) && is_named, "{}", text(&output));
    }
}
