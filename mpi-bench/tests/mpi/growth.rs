//! More ranks than are measured pair by pair: the rows grow with the nodes, and every rank's report arrives.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::launch::{is_feasible, mpirun_on_nodes, only_with_open_mpi, run_json, text};

const MATRIX: [&str; 4] = ["run", "net-matrix", "--param=bytes=64", "--param=repetitions=1"];

fn pairs(document: &Value) -> Vec<&Value> {
    let rows = document["results"].as_array().expect("results").iter();
    rows.filter(|row| row["metric"] == "pair").map(|row| &row["params"]).collect()
}

#[test]
fn of_many_ranks_a_sample_is_measured_unless_all_are_asked_for() {
    if !is_feasible(11) {
        return only_with_open_mpi();
    }
    let dir = tempfile::tempdir().expect("tempdir");
    let sample = run_json(11, &MATRIX, dir.path(), 0);
    assert_eq!(pairs(&sample).len(), 15, "every second rank");
    assert!(pairs(&sample).iter().all(|pair| pair["to"].as_u64().is_some_and(|to| to % 2 == 0)));
    let ranks = sample["meta"]["ranks"].as_array().expect("ranks").iter();
    assert!(ranks.map(|rank| rank["rank"].as_u64()).eq((0..11).map(Some)));
    assert_eq!(sample["meta"]["counters"][0]["ranks"].as_array().map(Vec::len), Some(11));
    let all = [&MATRIX[..], &["--param=between=ranks", "--param=rounds=all"]].concat();
    assert_eq!(pairs(&run_json(11, &all, dir.path(), 0)).len(), 55);
}

#[test]
fn between_nodes_one_rank_of_each_is_measured() {
    let Some(mut command) = mpirun_on_nodes("links by node", (2, 2), "") else { return };
    let output = command.args(MATRIX).args(["--param=between=nodes", "--json=-"]).output().expect("starts");
    let document: Value =
        serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{}", text(&output)));
    let shown =
        |pair: &&Value| ["from", "from_host", "to", "to_host"].map(|key| pair[key].to_string()).join(" ");
    assert_eq!(
        pairs(&document).iter().map(shown).collect::<BTreeSet<_>>(),
        [r#"0 "n0" 2 "n1""#.to_owned()].into()
    );
}
