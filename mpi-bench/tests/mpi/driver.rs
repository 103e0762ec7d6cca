//! The driver from the outside: exit codes, one message per error, no hangs, the JSON format.

use std::process::Command;
use std::time::{Duration, Instant};

use crate::launch::{
    PROGRAM, is_feasible, is_mpich, mpirun, only_with_open_mpi, run, run_json, signal_one_rank, text,
};

const SMALL: [&str; 4] = ["--size", "64k", "--timeout", "60"];

fn stderr(output: &std::process::Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

#[test]
fn works_without_a_launcher() {
    let output = Command::new(PROGRAM).args(["run", "dgemm"]).args(SMALL).output().expect("starts");
    assert_eq!(output.status.code(), Some(0), "{}", text(&output));
    assert!(String::from_utf8_lossy(&output.stdout).contains("verified"));
}

/// A child of a Slurm task inherits its variables but is not a rank.
#[test]
fn a_rank_that_somebody_else_was_counts_for_nothing() {
    for (args, code, said) in [
        (&["list"][..], 0, "HPCC 1.5.0 DGEMM"),
        (&["--version"], 0, env!("CARGO_PKG_VERSION")),
        (&["run", "nosuch"], 2, "no kernel is called \"nosuch\""),
        (&["run", "dgemm", "--frob"], 2, "--frob"),
        (
            &["run", "dgemm", "--param", "n=900", "--repeat", "1000000", "--timeout", "0.001"],
            3,
            "within --timeout",
        ),
    ] {
        let mut command = Command::new(PROGRAM);
        command.args(args).env("SLURM_PROCID", "1").env("SLURM_TASK_PID", "1");
        let output = command.output().expect("starts");
        assert_eq!(output.status.code(), Some(code), "{args:?}: {}", text(&output));
        assert!(text(&output).contains(said), "{args:?}: {}", text(&output));
    }
}

#[test]
fn a_full_standard_output_is_an_error_and_a_reader_that_left_is_none() {
    let dir = tempfile::tempdir().expect("tempdir");
    let json = dir.path().join("out.json");
    let run = format!("run dgemm --size 64k --json {}", json.display());
    for (args, redirect, code, said) in [
        ("list", "> /dev/full", 3, "cannot write to standard output: No space left"),
        ("--help", "> /dev/full", 3, "cannot write to standard output: No space left"),
        (&run, "> /dev/full", 3, "cannot write to standard output: No space left"),
        ("run nosuch", "2> /dev/full", 2, ""),
        ("list", "| true", 0, ""),
        (&run, "| true", 0, ""),
        (&run, ">&-", 0, ""),
    ] {
        let script = format!("set -o pipefail; {PROGRAM} {args} {redirect}");
        let output = Command::new("bash").args(["-c", &script]).output().expect("bash starts");
        assert_eq!(output.status.code(), Some(code), "{args} {redirect}: {}", text(&output));
        assert!(stderr(&output).contains(said), "{args} {redirect}: {}", text(&output));
        assert_eq!(stderr(&output).is_empty(), said.is_empty(), "{args} {redirect}: {}", text(&output));
        if args.starts_with("run dgemm") {
            // The results survive even though printing failed.
            let written = std::fs::read_to_string(&json).expect("written");
            assert_eq!(written.matches("\"dgemm\"").count(), 6, "{written}");
            std::fs::remove_file(&json).expect("removed");
        }
    }
}

#[test]
fn list_needs_no_mpi_and_speaks_once() {
    let output = run(3, &["list"]);
    assert_eq!(output.status.code(), Some(0));
    assert_eq!(String::from_utf8_lossy(&output.stdout).matches("HPCC 1.5.0 DGEMM").count(), 1);
}

#[test]
fn json_has_the_contract_on_any_number_of_ranks() {
    for ranks in [1, 2, 3, 4, 8] {
        let dir = tempfile::tempdir().expect("tempdir");
        let args = [&["run", "dgemm", "--repeat", "3", "--seed", "5"][..], &SMALL].concat();
        let document = run_json(ranks, &args, dir.path(), 0);
        let meta = &document["meta"];
        for key in
            ["host", "kernel", "cpu", "mpi_library", "hypervisor", "version", "seed", "command", "counters"]
        {
            assert!(!meta[key].is_null(), "{key} missing");
        }
        assert_eq!(meta["ranks"].as_array().map(Vec::len), Some(ranks as usize));
        assert!(meta["ranks"][0]["affinity"].is_string());
        let rows = document["results"].as_array().expect("results");
        assert_eq!(rows.len(), 2, "single and star");
        for row in rows {
            assert_eq!(row["samples"].as_array().map(Vec::len), Some(3));
            let (low, high) = (row["ci95"][0].as_f64(), row["ci95"][1].as_f64());
            let value = row["value"].as_f64();
            assert!(low <= value && value <= high && low.is_some(), "{row}");
            assert!(row["residual"].as_f64().is_some_and(|r| r < 16.0));
            assert!(row["params"]["n"].as_u64().is_some());
        }
    }
}

#[test]
fn until_stops_at_the_limit() {
    let dir = tempfile::tempdir().expect("tempdir");
    let repeat = ["--repeat", "until", "--ci", "0.0001%", "--max-repeat", "4"];
    let args = [&["run", "dgemm", "--warmup", "--variant", "star"][..], &repeat, &SMALL].concat();
    let document = run_json(2, &args, dir.path(), 0);
    assert_eq!(document["results"][0]["samples"].as_array().map(Vec::len), Some(4));
    assert_eq!(document["meta"]["warmup_laps"], 1);
}

/// Arguments, exit code, and what the one message must name.
const WRONG: &[(&[&str], i32, &str)] = &[
    (&["run", "nosuch"], 2, "nosuch"),
    (&["run", "dgemm", "--param", "frob=1"], 2, "frob"),
    (&["run", "dgemm", "--param", "n=0"], 2, "parameter n=0"),
    (&["run", "dgemm", "--param", "n=many"], 2, "n=many"),
    (&["run", "dgemm", "--param", "dgemm.n=9000000"], 2, "n=9000000"),
    (&["run", "dgemm", "--param", "n=1", "--param", "n=2"], 2, "n is given twice"),
    (&["run", "hpl", "--param", "n=100", "--param", "p=2"], 2, "does not divide the number of ranks, 3"),
    (&["run", "hpl", "--param", "n=100", "--param", "q=0"], 2, "parameter q=0"),
    (&["run", "hpl", "--param", "p=2", "--param", "q=2"], 2, "P x Q = 2 x 2"),
    (&["run", "hpl", "--param", "n=100", "--param", "nb=101"], 2, "parameter nb=101"),
    (&["run", "hpl", "--param", "n=1000000000", "--param", "nb=1000000000"], 2, "parameter n=1000000000"),
    (&["run", "ptrans", "--param", "n=4294967296"], 2, "parameter n=4294967296"),
    (&["run", "mdtest", "--param", "bytes=18446744073709551615"], 2, "parameter bytes=18446744073709551615"),
    (&["run", "osu-allreduce", "--param", "iterations=100000000000000"], 2, "iterations=100000000000000"),
    (&["run", "noise-quantum", "--param", "quanta=100000000000000"], 2, "quanta=100000000000000"),
    (&["run", "dgemm", "--size", "F"], 2, "--size"),
    (&["run", "dgemm", "--variant", "mpi"], 2, "no such variant"),
    (&["run", "dgemm", "--dir", "/nonexistent"], 2, "/nonexistent"),
    (&["run", "dgemm", "--size", "64k", "--json", "/nonexistent/x.json"], 2, "/nonexistent"),
    (&["run", "dgemm", "--size", "64k", "--json", "/proc/x.json"], 3, "/proc/x.json"),
    (&["suite", "hpcc", "--size", "64k", "--output", "/proc/x.txt"], 3, "/proc/x.txt"),
    (&["ior", "-o", "/dev/shm/trimtab-never", "-O", "summaryFile=/proc/x"], 3, "/proc/x"),
    (&["suite", "osu", "--variant", "single"], 2, "no kernel of this suite has such a variant"),
    (&["run", "net-matrix", "--param", "bytes=2g"], 2, "parameter bytes=2147483648"),
];

#[test]
fn wrong_input_is_named_once_and_every_rank_ends() {
    for (args, code, names) in WRONG {
        let begin = Instant::now();
        let output = run(3, args);
        assert_eq!(output.status.code(), Some(*code), "{args:?}: {}", text(&output));
        assert_eq!(stderr(&output).matches(names).count(), 1, "{args:?}: {}", stderr(&output));
        assert!(output.stdout.is_empty(), "before anything runs: {args:?}: {}", text(&output));
        assert!(begin.elapsed() < Duration::from_secs(60));
    }
}

/// BT, SP and LU cannot split class S's cube over seven ranks.
#[test]
fn a_suite_leaves_out_what_does_not_fit_the_ranks_and_a_run_keeps_what_is_finished() {
    if !is_feasible(7) {
        return only_with_open_mpi();
    }
    let dir = tempfile::tempdir().expect("tempdir");
    let json = dir.path().join("out.json");
    let names = |expected: i32, args: &[&str]| -> (Vec<String>, String) {
        let output = mpirun(7).args(args).arg("--json").arg(&json).output().expect("the launcher starts");
        assert_eq!(output.status.code(), Some(expected), "{args:?}: {}", text(&output));
        let document: serde_json::Value =
            serde_json::from_str(&std::fs::read_to_string(&json).expect("JSON written")).expect("valid");
        assert!(document["meta"]["unfinished"].is_null() && document["meta"]["ranks"].is_array());
        let rows = document["results"].as_array().expect("results");
        let mut names: Vec<String> =
            rows.iter().filter_map(|r| r["name"].as_str()).map(str::to_owned).collect();
        names.dedup();
        (names, stderr(&output))
    };
    let (ran, told) = names(0, &["suite", "npb", "--size", "S", "--timeout", "120"]);
    assert_eq!(ran, ["npb-ep", "npb-cg", "npb-is", "npb-mg", "npb-ft"]);
    assert_eq!(told.matches("left out: npb-").count(), 3, "{told}");
    assert_eq!(told.matches("left out: npb-bt: parameter ranks=7").count(), 1, "{told}");
    let by_name = ["run", "npb-ep", "npb-bt", "npb-cg", "--size", "S", "--timeout", "120"];
    let (ran, told) = names(2, &by_name);
    assert_eq!(ran, ["npb-ep"], "{told}");
    assert!(told.contains("npb-bt: parameter ranks=7") && !told.contains("left out"), "{told}");
}

/// Lowers MPI's count limit to 20000 to exercise the path for long messages.
#[test]
fn messages_may_be_longer_than_mpi_counts() {
    let dir = tempfile::tempdir().expect("tempdir");
    let place = dir.path().display().to_string();
    for (ranks, args) in [
        (4, &["fft", "--variant", "mpi", "--param", "log_n=19"][..]),
        (2, &["ptrans", "hpl", "--param", "n=500", "--param", "nb=200", "--param", "p=1", "--param", "q=2"]),
        (2, &["ior-mpiio", "--param", "transfer=64k", "--param", "block=128k", "--param", "view=yes"]),
        (2, &["ior-mpiio", "--param", "transfer=64k", "--param", "block=128k", "--param", "collective=yes"]),
        (
            2,
            &[
                "osu-put-latency",
                "osu-get-latency",
                "osu-latency",
                "--param",
                "iterations=2",
                "--param",
                "min_bytes=64k",
            ],
        ),
    ] {
        let mut command = mpirun(ranks);
        command
            .arg("run")
            .args(args)
            .args(["--dir", &place, "--timeout", "60"])
            .env("TRIMTAB_BENCH_MOST", "20000");
        let output = command.output().expect("starts");
        assert_eq!(output.status.code(), Some(0), "{args:?}: {}", text(&output));
        assert!(text(&output).contains("verified"), "{args:?}: {}", text(&output));
    }
}

/// Simulates a job limit that kills without warning.
#[test]
fn a_killed_run_leaves_what_was_finished() {
    let dir = tempfile::tempdir().expect("tempdir");
    let json = dir.path().join("out.json");
    let args = ["run", "dgemm", "noise-detour", "--size", "64k", "--param", "seconds=600", "--json"];
    let mut child = mpirun(2).args(args).arg(&json).spawn().expect("starts");
    let begin = Instant::now();
    let rows = || {
        let document: serde_json::Value = serde_json::from_str(&std::fs::read_to_string(&json).ok()?).ok()?;
        assert_eq!(document["meta"]["unfinished"], true);
        document["results"].as_array().map(Vec::len)
    };
    while rows() != Some(2) {
        assert!(begin.elapsed() < Duration::from_secs(60), "DGEMM's rows do not appear");
        std::thread::sleep(Duration::from_millis(20));
    }
    signal_one_rank("-KILL", child.id());
    assert!(!child.wait().expect("ends").success());
    assert_eq!(rows(), Some(2));
}

/// util-linux's `script` gives the launcher a terminal; the launchers give the ranks pipes.
#[test]
fn the_bar_is_drawn_on_the_launcher_s_terminal_and_nowhere_else() {
    let shown = |redirect: &str| {
        let launcher = mpirun(2);
        let words = std::iter::once(launcher.get_program()).chain(launcher.get_args());
        let words: Vec<_> = words.map(|word| word.to_string_lossy().into_owned()).collect();
        let line = format!("{} run dgemm --size 64k --timeout 60 {redirect}", words.join(" "));
        let mut script = Command::new("script");
        script.args(["-qec", &line, "/dev/null"]).stdin(std::process::Stdio::null());
        script.envs(launcher.get_envs().filter_map(|(key, value)| Some((key, value?))));
        let output = script.output().expect("script starts");
        assert_eq!(output.status.code(), Some(0), "{}", text(&output));
        String::from_utf8_lossy(&output.stdout).into_owned()
    };
    let on_terminal = shown("");
    assert!(on_terminal.contains("[--------------------] 0/2 dgemm single"), "{on_terminal}");
    assert!(on_terminal.contains("[##########----------] 1/2 dgemm star"), "{on_terminal}");
    assert!(on_terminal.contains("dgemm star: verified"), "{on_terminal}");
    let elsewhere = shown("2> /dev/null");
    assert!(!elsewhere.contains("0/2") && elsewhere.contains("dgemm star: verified"), "{elsewhere}");
}

#[test]
fn ranks_that_do_not_know_of_one_another_are_refused() {
    // Simulate a mismatched launcher by setting the other MPI library's variable.
    let foreign =
        |prefix: &str| if is_mpich() { format!("OMPI_COMM_WORLD_{prefix}") } else { format!("PMI_{prefix}") };
    for (rank, words) in [("0", 1), ("1", 0)] {
        let mut alone = Command::new(PROGRAM);
        alone.args(["run", "dgemm", "--param", "n=16"]).env(foreign("SIZE"), "2").env(foreign("RANK"), rank);
        let output = alone.output().expect("starts");
        assert_eq!(output.status.code(), Some(3), "{}", text(&output));
        assert_eq!(stderr(&output).matches("started 2 processes, but each is alone").count(), words);
        assert!(!text(&output).contains("verified"), "{}", text(&output));
    }
}

/// A local loop, a communicating loop and a write, each of which would take hours.
#[test]
fn a_time_out_ends_one_kernel_and_the_others_go_on() {
    let dir = tempfile::tempdir().expect("tempdir");
    let (files, json) = (dir.path().join("files"), dir.path().join("out.json"));
    std::fs::create_dir(&files).expect("made");
    let mut command = mpirun(2);
    command.args([
        "run",
        "cpu",
        "hpl",
        "npb-lu",
        "ior-posix",
        "noise-quantum",
        "--size",
        "B",
        "--timeout",
        "2",
    ]);
    for param in ["units=1000000000000", "n=8000", "nb=4", "block=1g", "transfer=8", "quanta=10"] {
        command.args(["--param", param]);
    }
    let output = command.arg("--dir").arg(&files).arg("--json").arg(&json).output().expect("starts");
    assert_eq!(output.status.code(), Some(3), "{}", text(&output));
    assert_eq!(stderr(&output).matches("within --timeout\n").count(), 5, "{}", stderr(&output));
    assert!(text(&output).contains("noise-quantum mpi: verified"), "{}", text(&output));
    let json: serde_json::Value =
        serde_json::from_str(&std::fs::read_to_string(json).expect("written")).expect("valid");
    assert!(json["meta"]["unfinished"].is_null(), "{}", json["meta"]);
    // Each rank has its own timer, and the message names rank 1 if that one fired first.
    let error = json["meta"]["errors"][2].as_str().expect("a message");
    assert_eq!(error.trim_start_matches("rank 1: "), "no end of a lap of hpl (mpi) within --timeout");
    let rows = json["results"].as_array().expect("results");
    assert!(!rows.is_empty() && rows.iter().all(|row| row["name"] == "noise-quantum"));
    assert_eq!(std::fs::read_dir(files).expect("there").count(), 0);
}

#[test]
fn a_rank_that_hangs_ends_the_job() {
    let mut launcher = mpirun(2);
    launcher.args(["run", "noise-detour", "--param", "seconds=600", "--timeout", "3"]);
    let child = launcher.stderr(std::process::Stdio::piped()).spawn().expect("starts");
    std::thread::sleep(Duration::from_secs(1));
    signal_one_rank("-STOP", child.id());
    let begin = Instant::now();
    let output = child.wait_with_output().expect("ends");
    assert!(!output.status.success() && begin.elapsed() < Duration::from_secs(60), "{}", text(&output));
    assert_eq!(
        stderr(&output).matches("within --timeout; every rank is stopped").count(),
        1,
        "{}",
        text(&output)
    );
}

#[test]
fn a_signal_and_a_killed_rank_end_the_job() {
    for signal in ["-INT", "-TERM"] {
        let mut child = mpirun(2).args(["run", "dgemm", "--param", "n=6000"]).spawn().expect("starts");
        std::thread::sleep(Duration::from_secs(2));
        let killed = Command::new("kill").args([signal, &child.id().to_string()]).status().expect("kill");
        assert!(killed.success());
        let begin = Instant::now();
        let status = child.wait().expect("ends");
        // Hydra may end with 0 when it was itself told to stop, whatever the codes of the ranks are.
        assert!(!status.success() || is_mpich(), "{signal}");
        assert!(begin.elapsed() < Duration::from_secs(20), "{signal}");
    }
    let mut child = mpirun(2).args(["run", "dgemm", "--param", "n=6000"]).spawn().expect("starts");
    std::thread::sleep(Duration::from_secs(2));
    signal_one_rank("-KILL", child.id());
    let begin = Instant::now();
    assert!(!child.wait().expect("ends").success());
    assert!(begin.elapsed() < Duration::from_secs(20));
}
