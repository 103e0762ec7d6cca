//! Threads in a rank: who gets how many, what is said about it, and that the results still verify.

use std::process::{Command, Stdio};
use std::time::Duration;

use serde_json::Value;

use crate::launch::{PROGRAM, is_feasible, is_mpich, launcher, only_with_open_mpi, run_json, text};

/// Each kernel's threads in a run on ranks that may use CPUs 0 and 1, and what was said.
fn threads(ranks: u32, variable: &str, args: &[&str]) -> (Vec<Option<u64>>, String) {
    let mut command = launcher(ranks);
    command.args(["taskset", "-c", "0,1", PROGRAM, "run", "--size=200k", "--json=-"]).args(args);
    let output = command.env("OMP_NUM_THREADS", variable).output().expect("starts");
    assert!(output.status.success(), "{}", text(&output));
    let document: Value = serde_json::from_slice(&output.stdout).expect("JSON");
    let mut rows: Vec<&Value> = document["results"].as_array().expect("results").iter().collect();
    rows.dedup_by_key(|row| &row["name"]);
    let threads = rows.iter().map(|row| row["params"]["threads"].as_u64());
    (threads.collect(), String::from_utf8_lossy(&output.stderr).into_owned())
}

#[test]
fn the_variable_gives_threads_as_far_as_there_are_cpus() {
    if is_mpich() {
        return only_with_open_mpi();
    }
    let (seen, said) = threads(1, "2,1", &["hpl", "dgemm", "stream", "stream-tuned", "fft"]);
    assert_eq!(seen, [Some(2), Some(2), Some(2), Some(2), None]);
    assert!(said.contains("only one in each rank: fft\n") && !said.contains("taken as"), "{said}");
    for (ranks, variable, expected, words) in [
        (1, "64", Some(2), "OMP_NUM_THREADS=64 is taken as 2"),
        (2, "2", None, "OMP_NUM_THREADS=2 is taken as 1"),
        (1, "many", None, "OMP_NUM_THREADS=\"many\" is ignored"),
    ] {
        let (seen, said) = threads(ranks, variable, &["hpl"]);
        assert!(seen == [expected] && said.contains(words), "{variable} on {ranks}: {seen:?} {said}");
    }
    let (seen, said) = threads(1, "2", &["hpl", "dgemm", "--param=hpl.threads=3"]);
    assert!(seen == [Some(3), Some(2)] && said.contains("threads share CPUs"), "{seen:?} {said}");
}

#[test]
fn results_verify_with_threads_on_any_grid() {
    let dir = tempfile::tempdir().expect("tempdir");
    for (ranks, p, depth, threads) in [(1, 1, 1, 3), (2, 1, 0, 2), (2, 2, 1, 3), (5, 5, 1, 2), (6, 3, 1, 2)] {
        let params = [("n", 601), ("nb", 70), ("p", p), ("depth", depth), ("threads", threads)];
        let params = params.map(|(name, value)| format!("--param={name}={value}"));
        let kernels: &[&str] = if ranks == 1 { &["hpl", "dgemm", "stream"] } else { &["hpl"] };
        let args = [&["run"], kernels, &params.each_ref().map(String::as_str)].concat();
        if is_feasible(ranks) {
            let document = run_json(ranks, &args, dir.path(), 0);
            let is_right = |row: &Value| row["verified"] == true && row["params"]["threads"] == threads;
            assert!(document["results"].as_array().expect("results").iter().all(is_right), "{document}");
        }
    }
}

#[test]
fn threads_are_bound_to_the_places_that_are_asked_for() {
    for args in ["stream -DNTIMES=200", "run stream --size=64m --repeat=50"] {
        let mut command = Command::new("taskset");
        command.args(["-c", "0,1", PROGRAM]).args(args.split(' ')).stdout(Stdio::null());
        command.envs([("OMP_NUM_THREADS", "2"), ("OMP_PLACES", "{1},{0}"), ("OMP_PROC_BIND", "primary")]);
        let mut child = command.spawn().expect("starts");
        let mut bound = 0;
        while bound < 2 && child.try_wait().expect("a child").is_none() {
            std::thread::sleep(Duration::from_millis(10));
            let tasks = std::fs::read_dir(format!("/proc/{}/task", child.id())).expect("tasks").flatten();
            let states = tasks.filter_map(|task| std::fs::read_to_string(task.path().join("status")).ok());
            bound = states.filter(|status| status.contains("Cpus_allowed_list:\t1\n")).count();
        }
        child.kill().expect("killed");
        child.wait().expect("ended");
        assert_eq!(bound, 2, "{args}");
    }
}
