//! `noise-allreduce`: the slowdown by the number of ranks, and the node that the others wait for.

use std::fs;

use serde_json::Value;

use crate::launch::{is_feasible, mpirun_on_nodes, only_with_open_mpi, run, text};

/// Stops node n5 for 2 ms in every 100. `read` waits on a pipe, since starting `sleep` would disturb the other nodes as well.
const STOPPED: &str = r#"if [ $node = 5 ]; then
    bash -c 'exec 3<> <(:); while [ -e /proc/$0/exe ] && kill -STOP $0; do read -t .002 -u 3; kill -CONT $0; read -t .098 -u 3; done' $$ >/dev/null 2>&1 &
fi"#;

/// The parameter `key` of each row of a metric.
fn each(document: &Value, metric: &str, key: &str) -> Vec<Value> {
    let rows = document["results"].as_array().expect("results").iter();
    rows.filter(|row| row["metric"] == metric).map(|row| row["params"][key].clone()).collect()
}

#[test]
fn the_slowdown_is_measured_by_ranks_with_and_without_load() {
    // With four nodes, two of them load the network; with fewer, all but two ranks do.
    for (nodes, each_node, quiet, loaded) in
        [(4, 2, &[1, 2, 4, 8][..], &[2, 4][..]), (1, 5, &[1, 2, 4, 5], &[2])]
    {
        let command = mpirun_on_nodes("noise under load", (nodes, each_node), "");
        let Some(mut command) = command.filter(|_| is_feasible(nodes * each_node)) else { return };
        let output = command
            .args(["run", "noise-allreduce", "--param=seconds=0.25", "--json=-"])
            .output()
            .expect("starts");
        assert!(output.status.success(), "{}", text(&output));
        let document: Value = serde_json::from_slice(&output.stdout).expect("JSON");
        assert_eq!(each(&document, "slowdown_quiet", "ranks"), quiet);
        assert_eq!(each(&document, "slowdown_loaded", "ranks"), loaded);
        assert_eq!(
            each(&document, "delay", "node"),
            ["n0", "n1", "n2", "n3"][..if nodes > 1 { 4 } else { 0 }]
        );
        for row in document["results"].as_array().expect("results") {
            let (metric, value) =
                (row["metric"].as_str().expect("a name"), row["value"].as_f64().expect("verified"));
            assert!(!metric.starts_with("slowdown") || value >= 1.0, "{row}");
            assert!(metric != "load" || value > 0.0, "{row}");
        }
    }
    let refused = run(2, &["run", "noise-allreduce", "--param=load=yes"]);
    assert!(
        refused.status.code() == Some(2) && text(&refused).contains("needs 4 ranks"),
        "{}",
        text(&refused)
    );
}

#[test]
fn suite_accept_names_the_one_of_eight_nodes_that_is_stopped_now_and_then() {
    if !is_feasible(8) {
        return only_with_open_mpi();
    }
    let Some(mut command) = mpirun_on_nodes("a stopped node", (8, 1), STOPPED) else { return };
    let dir = tempfile::tempdir().expect("tempdir");
    command.args([
        "suite",
        "accept",
        "--size=64k",
        "--param=bytes=4k",
        "--param=repetitions=2",
        "--repeat=5",
    ]);
    let output = command.arg("--junit=a.xml").current_dir(dir.path()).output().expect("starts");
    assert_eq!(output.status.code(), Some(1), "{}", text(&output));
    let xml = fs::read_to_string(dir.path().join("a.xml")).expect("written");
    let xml = roxmltree::Document::parse(&xml).expect("XML");
    // The nodes share this machine's CPUs, so other figures may stand out too.
    let noisy = xml
        .descendants()
        .filter(|it| it.has_tag_name("failure") && it.text().is_some_and(|it| it.contains(": noise ")));
    let noisy: Vec<_> = noisy.filter_map(|failure| failure.parent()?.attribute("name")).collect();
    assert_eq!(noisy, ["n5"], "{}", text(&output));
}
