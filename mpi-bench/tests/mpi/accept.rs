//! A slow rank or node is named. Nodes are namespaces with host names of their own, and one is slowed down for real, by
//! far more than a busy machine could do to the others.

use std::fs;
use std::path::Path;
use std::process::{Command, Output};

use serde_json::{Value, json};

use crate::launch::{PROGRAM, is_feasible, mpirun_on_nodes, run, text};

const SMALL: [&str; 4] = ["--size=1MiB", "--param=bytes=64k", "--param=repetitions=5", "--timeout=120"];
/// Gives node n1 a tenth of a CPU: its rank is stopped for 9 ms of every 10. The loop must end when the rank is a zombie,
/// since MPICH's launcher may not reap it while the loop holds its descriptors.
const THROTTLED: &str = r#"if [ $node = 1 ]; then
    (set +e; while [ -e /proc/$$/exe ] && kill -STOP $$; do sleep 0.009; kill -CONT $$; sleep 0.001; done) >/dev/null 2>&1 &
fi"#;

fn read(path: &Path) -> Value {
    serde_json::from_str(&fs::read_to_string(path).expect("written")).expect("JSON")
}

fn accept(nodes: u32, script: &str, dir: &Path, args: &[&str]) -> Option<Output> {
    let mut command = mpirun_on_nodes("suite accept", (nodes, 1), script)?;
    let noise = (!args.contains(&"--in-turns")).then_some("--param=seconds=0.1");
    Some(
        command
            .args(["suite", "accept"])
            .args(SMALL)
            .args(noise)
            .args(args)
            .current_dir(dir)
            .output()
            .expect("starts"),
    )
}

#[test]
fn a_slow_node_fails_the_cluster_and_is_named_and_drawn() {
    let dir = tempfile::tempdir().expect("tempdir");
    let args = [
        "--in-turns",
        "--tolerance=60%",
        "--param=dgemm.n=600",
        "--repeat=4",
        "--json=a.json",
        "--html=a.html",
    ];
    let Some(output) = accept(3, THROTTLED, dir.path(), &args).filter(|_| is_feasible(3)) else { return };
    let shown = text(&output);
    assert_eq!(output.status.code(), Some(1), "{shown}");
    assert!(shown.contains("\nn1: compute ") && shown.contains("\nFAIL: "), "{shown}");
    assert!(shown.contains("slowest: rank 1 on n1"), "{shown}");
    let document = read(&dir.path().join("a.json"));
    let findings = document["acceptance"]["findings"].as_array().expect("findings").iter();
    let slow: Vec<&Value> =
        findings.filter(|found| found["what"] == "compute").map(|found| &found["nodes"]).collect();
    assert_eq!((slow, &document["acceptance"]["links"]), (vec![&json!(["n1"])], &json!(3)));
    let page = fs::read_to_string(dir.path().join("a.html")).expect("a page");
    assert!(page.contains("n1: compute ") && page.contains("stands out") && page.contains("between nodes"));
    let again = Command::new(PROGRAM).arg("show").arg(dir.path().join("a.json")).output().expect("starts");
    assert!(text(&again).contains("\nn1: compute "), "{}", text(&again));
}

#[test]
fn equal_nodes_pass_until_one_loses_memory_or_the_stored_run_was_faster() {
    let dir = tempfile::tempdir().expect("tempdir");
    let at = |name: &str| dir.path().join(name);
    let Some(output) = accept(2, "", dir.path(), &["--tolerance=90%", "--json=good.json"]) else { return };
    assert!(
        output.status.success() && text(&output).contains("PASS: 0 of 2 nodes and 0 of 1 links"),
        "{}",
        text(&output)
    );
    let mut stored = read(&at("good.json"));
    let node = &stored["meta"]["nodes"][1];
    assert!(node["name"] == "n1" && node["cpu_features"].is_array() && node["cpus"].is_u64(), "{node}");
    assert!(stored["results"][0]["samples"].as_array().is_some_and(|laps| laps.len() >= 5));
    stored["spreads"][0]["nodes"][0]["slowest_rank_value"] = json!(1e6);
    // Another code path has won the stored run's trial.
    for spread in stored["spreads"].as_array_mut().expect("spreads") {
        spread["params"]["loops"] = json!("other");
    }
    fs::write(at("good.json"), stored.to_string()).expect("written");
    fs::write(at("meminfo"), "MemTotal: 900000 kB\nMemAvailable: 800000 kB\n").expect("written");
    let small = "if [ $node = 1 ]; then mount --bind meminfo /proc/meminfo; fi";
    let Some(output) = accept(2, small, dir.path(), &["--tolerance=90%", "--against=good.json"]) else {
        return;
    };
    let shown = text(&output);
    assert_eq!(output.status.code(), Some(1), "{shown}");
    assert!(shown.contains("n1: memory_kib is 900000; its peers have"), "{shown}");
    assert!(shown.contains("\nn0: compute ") && shown.contains("below the stored run"), "{shown}");
    assert!(!shown.contains("cannot be compared"), "{shown}");

    std::os::unix::fs::symlink("both", at("link")).expect("a link");
    for options in [
        ["--against=good.json", "--json=./good.json"],
        ["--against=good.json", "--junit=./good.json"],
        ["--json=both", "--junit=./both"],
        ["--json=both", "--junit=link"],
    ] {
        let refused = accept(2, "true", dir.path(), &options).expect("it ran before");
        assert_eq!(refused.status.code(), Some(2), "{}", text(&refused));
        assert_eq!(fs::read_to_string(at("good.json")).expect("kept"), stored.to_string());
    }
    assert!(fs::read_to_string(at("both")).expect("a verdict").starts_with('{'), "XML has replaced the JSON");
}

#[test]
fn a_wrong_result_names_its_node() {
    let dir = tempfile::tempdir().expect("tempdir");
    let damage = "if [ $node = 1 ]; then export TRIMTAB_BENCH_CORRUPT=1; fi";
    let Some(output) = accept(2, damage, dir.path(), &["--tolerance=90%"]) else { return };
    assert_eq!(output.status.code(), Some(1), "{}", text(&output));
    assert!(text(&output).contains("dgemm did not verify: rank 1 on n1: "), "{}", text(&output));
}

#[test]
fn hpccoutf_has_minimum_mean_and_maximum() {
    let dir = tempfile::tempdir().expect("tempdir");
    let report = dir.path().join("out.txt").display().to_string();
    let output = run(2, &["suite", "hpcc", "--variant=star", "--size=64k", "--output", &report]);
    assert!(output.status.success(), "{}", text(&output));
    let report = fs::read_to_string(report).expect("written");
    let figure = |start: &str| -> f64 {
        let line = report.lines().find_map(|line| line.strip_prefix(start));
        line.and_then(|rest| rest.parse().ok()).unwrap_or_else(|| panic!("{start}: {report}"))
    };
    for what in ["Gflop/s", "GUP/s", "Triad GB/s"] {
        let [min, mean, max] =
            ["Minimum", "Average", "Maximum"].map(|word| figure(&format!("{word} {what} ")));
        assert!(0.0 < min && min <= mean && mean <= max, "{report}");
    }
    assert!((figure("Average Gflop/s ") - figure("StarDGEMM_Gflops=")).abs() < 1e-4, "{report}");
}

#[test]
fn options_of_the_suite_are_checked_before_it_runs() {
    let dir = tempfile::tempdir().expect("tempdir");
    fs::write(dir.path().join("old.json"), r#"{"meta": {}, "results": []}"#).expect("written");
    for (args, said) in [
        (["accept", "--against=old.json"], "--against old.json: not a finished run of suite accept"),
        (["accept", "--tolerance=0"], "--tolerance"),
        (["accept", "--limits=old.json"], "old.json:1:1: "),
        (["accept", "--for=60"], "with a unit"),
        (["accept", "--param=dgemm.n=0"], "must be at least 1"),
        (["quick", "--junit=a.xml"], "are for suite accept"),
        (["quick", "--in-turns"], "are for suite accept"),
    ] {
        let mut command = Command::new(PROGRAM);
        command.arg("suite").args(args).arg("--json=old.json").current_dir(dir.path());
        let output = command.output().expect("starts");
        assert_eq!(read(&dir.path().join("old.json"))["meta"], json!({}), "{args:?}");
        assert!(output.status.code() == Some(2) && text(&output).contains(said), "{}", text(&output));
    }
}

#[test]
fn a_limit_on_hpl_fails_equal_nodes_that_each_solve_a_system_of_their_own() {
    let dir = tempfile::tempdir().expect("tempdir");
    fs::write(dir.path().join("limits.toml"), "min_hpl_gflops = 1e6\nmin_dgemm_gflops = 1e-6")
        .expect("written");
    let Some(mut command) = mpirun_on_nodes("HPL on each node", (2, 2), "") else { return };
    command.args(["suite", "accept", "--repeat=1", "--limits=limits.toml", "--json=a.json", "--html=a.html"]);
    let output = command.args(SMALL).current_dir(dir.path()).output().expect("starts");
    let shown = text(&output);
    let missed: Vec<&str> = shown.lines().filter(|it| it.contains("the limit")).map(|it| &it[..7]).collect();
    assert_eq!((output.status.code(), missed), (Some(1), vec!["n0: HPL", "n1: HPL"]), "{shown}");
    let document = read(&dir.path().join("a.json"));
    let hpl = &document["spreads"].as_array().and_then(|all| all.last()).expect("spreads")["params"];
    assert!(hpl["p"] == 1 && hpl["q"] == 2, "{hpl}");
    assert_eq!(fs::read_to_string(dir.path().join("a.html")).expect("a page").matches(">limit<").count(), 2);
}

/// The nodes share 600 MB. On n1 another process keeps overwriting a word in the middle of the pattern, which it knows by its size; n2
/// computes wrongly.
const DECAYING: &str = r#"mount --bind meminfo /proc/meminfo
if [ $node = 2 ]; then export TRIMTAB_BENCH_CORRUPT=1; fi
if [ $node = 1 ]; then
    (set +e; while [ -e /proc/$$/exe ]; do
        grep ' rw-p .* 0 *$' /proc/$$/maps | while IFS='- ' read from to rest; do
            [ $((0x$to - 0x$from)) -gt 140000000 ] && printf decayed. | dd of=/proc/$$/mem bs=8 seek=$(((0x$from + 0x$to) / 16)) conv=notrunc
        done
    done) >/dev/null 2>&1 &
fi"#;

#[test]
fn a_burn_in_finds_changed_memory_and_wrong_results_while_the_healthy_node_goes_on() {
    let dir = tempfile::tempdir().expect("tempdir");
    fs::write(dir.path().join("meminfo"), "MemTotal: 900000 kB\nMemAvailable: 600000 kB\n").expect("written");
    let Some(output) =
        accept(3, DECAYING, dir.path(), &["--for=4s", "--memory=80%", "--repeat=1", "--json=a.json"])
    else {
        return;
    };
    let shown = text(&output);
    assert_eq!(output.status.code(), Some(1), "{shown}");
    for (node, fault) in [("n1: burn-in", "rank 1: memory has changed"), ("n2: burn-in", "did not verify")] {
        assert!(shown.lines().any(|line| line.starts_with(node) && line.contains(fault)), "{shown}");
    }
    let document = read(&dir.path().join("a.json"));
    let nodes = &document["meta"]["burn_in"];
    assert!(nodes[0]["fault"].is_null() && nodes[0]["seconds"].as_f64() >= Some(4.0), "{nodes}");
    assert!(nodes[0]["gflops"].as_f64() > Some(0.0) && nodes[1]["gflops"].is_null(), "{nodes}");
    assert_eq!(nodes[0]["bytes"], 160_000 << 10);
}

#[test]
fn a_node_that_crashes_leaves_a_failure_in_the_files() {
    for (laps, said) in [
        ("--repeat=1000", "the measurements have not finished"),
        ("--repeat=1", "the burn-in has not finished"),
    ] {
        let dir = tempfile::tempdir().expect("tempdir");
        let crash = format!(
            "if [ $node = 1 ]; then
                (while [ -e /proc/$$/exe ]; do grep -q '{said}' a.html && kill -KILL $$; sleep 0.1; done) >/dev/null 2>&1 &
            fi"
        );
        let args = ["--for=1m", "--memory=0.1%", laps, "--tolerance=99%", "--json=a.json", "--html=a.html"];
        let Some(output) = accept(2, &crash, dir.path(), &args) else { return };
        assert!(!output.status.success(), "{}", text(&output));
        assert_eq!(read(&dir.path().join("a.json"))["acceptance"]["passed"], false);
        assert!(fs::read_to_string(dir.path().join("a.html")).expect("a page").contains(said));
    }
}

#[test]
fn no_earlier_pass_outlives_a_run_that_cannot_begin() {
    let dir = tempfile::tempdir().expect("tempdir");
    let at = |name: &str| dir.path().join(name);
    fs::write(at("one.toml"), "min_nodes = 1").expect("written");
    let suite = |args: &[&str], launched: &str| {
        let mut command = Command::new(PROGRAM);
        command.args([
            "suite",
            "accept",
            "--repeat=1",
            "--json=a.json",
            "--html=a.html",
            "--junit=a.xml",
            SMALL[0],
        ]);
        command.args(args).env("SLURM_STEP_NUM_TASKS", launched).current_dir(dir.path());
        command.output().expect("starts").status.code()
    };
    let says_pass = || {
        let page = fs::read_to_string(at("a.html")).expect("a page");
        let xml = fs::read_to_string(at("a.xml")).expect("XML");
        [
            read(&at("a.json"))["acceptance"]["passed"] == true,
            page.contains("PASS"),
            !xml.contains("<failure"),
        ]
    };
    // The launcher does not fit the library, and a file is missing.
    for (args, launched, code) in [(&[][..], "2", 3), (&["--against=none.json"], "1", 3)] {
        assert_eq!((suite(&["--limits=one.toml"], "1"), says_pass()), (Some(0), [true; 3]));
        let figures = read(&at("a.json"))["spreads"].as_array().map(Vec::len);
        assert_eq!((suite(args, launched), says_pass()), (Some(code), [false; 3]), "{args:?}");
        assert_eq!(read(&at("a.json"))["spreads"].as_array().map(Vec::len), figures);
    }
}

#[test]
fn a_burn_in_in_a_guest_needs_to_be_told_its_memory() {
    let dir = tempfile::tempdir().expect("tempdir");
    fs::write(dir.path().join("meminfo"), "MemTotal: 900000 kB\nMemAvailable: 100000 kB\n").expect("written");
    let small = "mount --bind meminfo /proc/meminfo";
    let Some(output) = accept(2, small, dir.path(), &["--for=1s", "--repeat=1"]) else { return };
    let is_refused = output.status.code() == Some(2) && text(&output).contains("--memory");
    assert_eq!(is_refused, trimtab_bench::host::hypervisor() != "none", "{}", text(&output));
}
