//! NPB: EP, CG, IS, MG and FT give their official values on any number of ranks, those included that the originals refuse; the
//! whole family starts every lap afresh.

use crate::launch::{in_namespace, is_feasible, mpirun, run, run_json, text, without_kill_delay};
use trimtab_bench::kernel::Family;
use trimtab_bench::registry;

#[test]
fn class_s_has_the_official_values_on_any_number_of_ranks() {
    let kernels = ["npb-ep", "npb-cg", "npb-is", "npb-mg", "npb-ft"];
    for ranks in [1, 2, 3, 4, 8].into_iter().filter(|&ranks| is_feasible(ranks)) {
        let dir = tempfile::tempdir().expect("tempdir");
        let args = [&["run"][..], &kernels, &["--size", "S", "--timeout", "120"]].concat();
        let document = run_json(ranks, &args, dir.path(), 0);
        let rows = document["results"].as_array().expect("results");
        assert_eq!(rows.len(), 2 * kernels.len(), "Mop/s and time of each");
        for row in rows {
            assert_eq!(row["verified"], true, "{row}");
            assert_eq!(row["params"]["class"], "S");
            assert!(row["value"].as_f64().is_some_and(|value| value > 0.0), "{row}");
        }
    }
}

#[test]
fn class_w_has_the_official_values() {
    // Not CG, whose class W took three times as long as that of the slowest of these.
    let kernels = ["npb-ep", "npb-is", "npb-mg", "npb-ft"];
    let dir = tempfile::tempdir().expect("tempdir");
    let args = [&["run"][..], &kernels, &["--size", "W", "--timeout", "60"]].concat();
    let document = run_json(2, &args, dir.path(), 0);
    let rows = document["results"].as_array().expect("results");
    assert_eq!(rows.len(), 2 * kernels.len());
    for row in rows {
        assert!(row["verified"] == true && row["params"]["class"] == "W", "{row}");
    }
}

#[test]
fn a_second_lap_starts_from_the_same_input() {
    let kernels: Vec<&str> = registry::family(Family::Npb).iter().map(|entry| entry.spec.name).collect();
    let dir = tempfile::tempdir().expect("tempdir");
    let args = [&["run"][..], &kernels, &["--size", "S", "--repeat", "2", "--timeout", "120"]].concat();
    let document = run_json(2, &args, dir.path(), 0);
    let rows = document["results"].as_array().expect("results");
    assert_eq!(rows.len(), 2 * kernels.len());
    for row in rows {
        assert_eq!(row["samples"].as_array().map(Vec::len), Some(2), "{row}");
    }
}

#[test]
fn classes_that_are_too_large_for_the_memory_or_for_mpi_s_counts_are_refused() {
    let dir = tempfile::tempdir().expect("tempdir");
    let meminfo = dir.path().join("meminfo");
    std::fs::write(&meminfo, "MemTotal: 8000000 kB\nMemAvailable: 4000000 kB\n").expect("written");
    let mount = format!("mount --bind {} /proc/meminfo", meminfo.display());
    let memory = ["cg", "is", "mg", "bt", "sp", "lu"].map(|kernel| (kernel, "D", "size=D: needs"));
    let counts = [
        ("ft", "D", "class D needs at least 3 ranks"),
        ("ft", "E", "class E needs at least 17 ranks"),
        ("is", "E", "class E needs at least 17 ranks"),
    ];
    for (kernel, class, said) in memory.into_iter().chain(counts) {
        let mut command = without_kill_delay(mpirun(2));
        command.args(["run", &format!("npb-{kernel}"), "--size", class]);
        let Some(output) = in_namespace("classes D and E", &mount, &command) else { return };
        assert!(
            output.status.code() == Some(2) && text(&output).contains(said),
            "{kernel}: {}",
            text(&output)
        );
    }
}

#[test]
fn ranks_that_a_class_is_too_small_for_are_refused_once() {
    let output = run(20, &["run", "npb-mg", "--size", "S", "--timeout", "60"]);
    assert_eq!(output.status.code(), Some(2), "{}", text(&output));
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert_eq!(stderr.matches("at most 16 ranks; these are 20").count(), 1, "{stderr}");
}
