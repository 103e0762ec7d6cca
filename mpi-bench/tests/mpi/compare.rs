//! `compare` as users call it, on the files of two runs: text, charts and exit codes.

use std::fs;
use std::path::Path;
use std::process::{Command, Output};

use serde_json::{Value, json};

use crate::launch::{PROGRAM, run_json, text};

/// A result file. Each row: kernel, metric, parameters, samples.
fn write(path: &Path, rows: &[(&str, &str, Value, &[f64])]) {
    let row = |(name, metric, params, samples): &(&str, &str, Value, &[f64])| {
        json!({"name": name, "variant": "mpi", "params": params, "metric": metric, "unit": "u", "value": samples.first(),
               "ci95": null, "samples": samples, "verified": true, "residual": null})
    };
    let document = json!({"meta": {}, "results": rows.iter().map(row).collect::<Vec<_>>()});
    fs::write(path, document.to_string()).expect("written");
}

fn compare(dir: &Path, args: &[&str]) -> Output {
    Command::new(PROGRAM).arg("compare").args(args).current_dir(dir).output().expect("starts")
}

/// The line that begins with `head`.
fn line<'a>(shown: &'a str, head: &str) -> &'a str {
    let found = shown.lines().find(|line| line.trim_start().starts_with(head));
    found.unwrap_or_else(|| panic!("{head}: {shown}"))
}

/// Two runs on different hosts. All incidental parameters differ, but only HPL's size does.
fn two_runs(dir: &Path) {
    let pair = |host: &str, to: u64| json!({"bytes": 8, "from": 0, "to": to, "from_host": host, "to_host": format!("{host}{to}")});
    write(
        &dir.join("host.json"),
        &[
            ("net-matrix", "pair", pair("n", 1), &[2.0, 2.01]),
            ("net-matrix", "pair", pair("n", 2), &[2.0, 2.01]),
            ("random-access", "gups", json!({"table_words": 32, "updates": 128}), &[1.0, 1.01]),
            (
                "b-eff",
                "natural_ring_latency",
                json!({"latency_pairs": 4, "bandwidth_pairs": 4}),
                &[1.0, 1.01],
            ),
            ("ior-posix", "read", json!({"block": 8, "page_cache": "cold"}), &[1.0, 1.01]),
            ("noise-quantum", "interruptions", json!({"rank": 0, "cpu": 0}), &[0.0, 0.0]),
            ("hpl", "gflops", json!({"n": 8}), &[1.0, 1.01]),
        ],
    );
    write(
        &dir.join("vm.json"),
        &[
            ("net-matrix", "pair", pair("v", 1), &[1.0, 1.005]),
            ("net-matrix", "pair", pair("v", 2), &[2.0, 2.01]),
            ("random-access", "gups", json!({"table_words": 32, "updates": 90}), &[0.5, 0.505]),
            (
                "b-eff",
                "natural_ring_latency",
                json!({"latency_pairs": 3, "bandwidth_pairs": 2}),
                &[2.0, 2.02],
            ),
            ("ior-posix", "read", json!({"block": 8, "page_cache": "cached"}), &[9.0, 9.01]),
            ("noise-quantum", "interruptions", json!({"rank": 0, "cpu": 3}), &[7.0, 7.1]),
            ("hpl", "gflops", json!({"n": 9}), &[1.0, 1.01]),
        ],
    );
}

#[test]
fn two_runs_are_matched_row_by_row() {
    let dir = tempfile::tempdir().expect("tempdir");
    two_runs(dir.path());
    let args = ["vm.json", "host.json", "--baseline", "host", "-v", "--svg", "new", "--html", "page.html"];
    let output = compare(dir.path(), &args);
    assert_eq!(output.status.code(), Some(0), "{}", text(&output));
    let shown = String::from_utf8_lossy(&output.stdout).into_owned();
    let begin: Vec<&str> = shown.lines().take(3).collect();
    assert_eq!(begin[..2], ["vm against host", "! size of hpl (mpi): n 9, baseline 8"], "{shown}");
    assert_eq!(begin[2], "4 worse, 1 better, 1 not comparable", "{shown}");
    let (_, every) = shown.split_once("\n\n").expect("every row after the summary");
    for (head, expected) in [
        ("net-matrix pair to=1 ", "-50 % worse"),
        ("net-matrix pair to=2 ", "no difference shown"),
        ("random-access mpi gups ", "-50 % worse"),
        ("b-eff natural_ring_latency ", "-50 % worse"),
        ("ior-posix read ", "better (page cache: cached, baseline cold)"),
        ("noise-quantum interruptions ", "- worse"),
        ("hpl gflops ", "not comparable"),
    ] {
        assert!(line(every, head).contains(expected), "{head}: {shown}");
    }
    let picture = fs::read_to_string(dir.path().join("new/gain-vm.svg")).expect("a picture");
    let page = fs::read_to_string(dir.path().join("page.html")).expect("a page");
    for text in [&picture, &page] {
        assert!(text.contains("vm against host, the largest difference of each kernel"));
    }
    assert!(page.contains("size of hpl (mpi): n 9, baseline 8"));
}

/// Each difference in setup is reported before the results and suppresses the verdicts that it invalidates.
#[test]
fn what_makes_runs_unequal_is_said_first() {
    let dir = tempfile::tempdir().expect("tempdir");
    let rank = |host: &str, cpus: &str| json!({"host": host, "affinity": cpus});
    let base = json!({"world_size": 2, "size": "quick", "ranks": [rank("a", "0"), rank("a", "1")]});
    let rows: &[(&str, &str, Value, &[f64])] = &[("hpl", "gflops", json!({"n": 8}), &[1.0, 1.01])];
    let with = |name: &str, key: &str, value: Value, samples: &[f64]| {
        let path = dir.path().join(name);
        write(&path, &[(rows[0].0, rows[0].1, rows[0].2.clone(), samples)]);
        let mut document: Value =
            serde_json::from_str(&fs::read_to_string(&path).expect("read")).expect("JSON");
        document["meta"] = base.clone();
        document["meta"][key] = value;
        fs::write(path, document.to_string()).expect("written");
    };
    with("base.json", "seed", json!(1), &[1.0, 1.01]);
    let double = [2.0, 2.01];
    for (key, value, samples, first, verdict) in [
        ("world_size", json!(4), &double[..], "! ranks: 4, baseline 2", "1 not comparable"),
        ("unfinished", json!(true), &double, "! unfinished", "1 better"),
        ("size", json!("auto"), &double, "! size: auto, baseline quick", "1 better"),
        ("ranks", json!([rank("a", "0"), rank("b", "1")]), &double, "! nodes: 2, baseline 1", "1 better"),
        (
            "ranks",
            json!([rank("a", "0"), rank("a", "0")]),
            &double,
            "! shared CPUs: a: 2 ranks on 1 CPU",
            "1 better",
        ),
        (
            "ranks",
            json!([rank("a", "0-3"), rank("a", "0-3")]),
            &double,
            "! CPUs that a rank may use: 4",
            "1 better",
        ),
        ("seed", json!(1), &[2.0], "1 one sample: no verdict", "1 one sample"),
    ] {
        with("other.json", key, value, samples);
        let output = compare(dir.path(), &["base.json", "other.json"]);
        let shown = String::from_utf8_lossy(&output.stdout).into_owned();
        assert!(shown.lines().nth(1).is_some_and(|line| line.starts_with(first)), "{key}: {shown}");
        assert!(shown.contains(verdict), "{key}: {shown}");
        assert_eq!(shown.matches("--repeat 5").count(), usize::from(samples.len() == 1), "{key}: {shown}");
    }
}

#[test]
fn what_cannot_be_compared_is_an_error_with_its_exit_code() {
    let dir = tempfile::tempdir().expect("tempdir");
    two_runs(dir.path());
    fs::write(dir.path().join("rubbish.json"), "{\n]").expect("written");
    for (args, code, names) in [
        (&["host.json"][..], 2, "FILES"),
        (&["host.json", "vm.json", "--baseline", "xen"], 2, "--baseline xen"),
        (&["host.json", "rubbish.json"], 2, "rubbish.json:2"),
        (&["host.json", "none.json"], 3, "none.json"),
        (&["host.json", "vm.json", "--svg", "host.json"], 3, "host.json"),
    ] {
        let output = compare(dir.path(), args);
        assert_eq!(output.status.code(), Some(code), "{args:?}: {}", text(&output));
        assert!(String::from_utf8_lossy(&output.stderr).contains(names), "{args:?}: {}", text(&output));
    }
}

#[test]
fn bandwidths_that_were_measured_with_unwritten_buffers_are_not_comparable() {
    let dir = tempfile::tempdir().expect("tempdir");
    let mut stored = run_json(2, &["run", "b-eff", "--param=bandwidth_bytes=4k"], dir.path(), 0);
    for row in stored["results"].as_array_mut().expect("results") {
        row["params"].as_object_mut().expect("parameters").remove("send_buffer");
    }
    fs::write(dir.path().join("stored.json"), stored.to_string()).expect("written");
    let shown = text(&compare(dir.path(), &["stored.json", "out.json", "-v"]));
    for (metric, is_comparable) in [
        ("ping_pong_bandwidth_avg", false),
        ("natural_ring_bandwidth", false),
        ("ping_pong_latency_avg", true),
    ] {
        assert_eq!(
            !line(&shown, &format!("b-eff {metric}")).contains("not comparable"),
            is_comparable,
            "{shown}"
        );
    }
}
