//! Fields of `--json` output and of result files.

use crate::lists::{compare, field_lines, golden, released, run};
use serde_json::{Value, json};
use std::os::unix::fs::PermissionsExt;
use trimtab_tests::skip;
use trimtab_tests::trimtab::program;

#[test]
fn json_fields_of_trimtabctl_are_still_there() {
    let documents = golden("json").into_iter().map(|(name, text)| (name.replace("ctl-", ""), text));
    compare("json.txt", &field_lines(documents));
}

#[test]
fn json_fields_of_trimtab_lab_are_still_there() {
    let dir = tempfile::tempdir().unwrap();
    let virsh = dir.path().join("virsh");
    std::fs::write(&virsh, "#!/bin/sh\nprintf \"Domain: 'g'\\n  cpu.time=5\\n\\n\"\n").unwrap();
    std::fs::set_permissions(&virsh, PermissionsExt::from_mode(0o755)).unwrap();
    std::fs::copy(released("experiment.toml").0, dir.path().join("x.toml")).unwrap();
    println!("{}", run(dir.path(), "trimtab-lab run x.toml"));
    let plain = ["ls", "show", "compare", "identify", "query", "report"].map(|name| (name, name));
    let commands = plain.into_iter().chain([("show-run", "show --run 1"), ("plot", "plot --x n --y value")]);
    let documents =
        commands.map(|(name, line)| (name, run(dir.path(), &format!("trimtab-lab {line} --json"))));
    compare("json-lab.txt", &field_lines(documents));
}

#[test]
fn json_fields_of_trimtab_bench_are_still_there() {
    if program("trimtab-bench").is_err() {
        return skip("json_fields_of_trimtab_bench_are_still_there", &"not built");
    }
    let dir = tempfile::tempdir().unwrap();
    let written_by = |line: &str, file: &str| {
        let screen = run(dir.path(), &format!("trimtab-bench {line}{file}"));
        std::fs::read_to_string(dir.path().join(file)).expect(&screen)
    };
    let documents = [
        ("list", run(dir.path(), "trimtab-bench list --json")),
        ("run", written_by("run dgemm --size 1M --repeat 3 --json=", "run.json")),
        ("ior", written_by("ior -t 64k -b 256k -O summaryFormat=JSON,summaryFile=", "ior.json")),
    ];
    compare("json-bench.txt", &field_lines(documents));
}

#[test]
fn json_fields_of_trimtab_vc_are_still_there() {
    let dir = tempfile::tempdir().unwrap();
    let blob = json!({ "sha256": "0".repeat(64), "size": 1 });
    let image =
        json!({ "kernel": blob, "initrd": blob, "root": blob, "made": 1, "packages": { "openmpi": "4.1" } });
    std::fs::create_dir(dir.path().join("names")).unwrap();
    std::fs::write(dir.path().join("names/mpi@1"), image.to_string()).unwrap();
    let commands = [
        ("image-ls", "image ls --store ."),
        ("error", "image rm none@1 --store ."),
        ("slurm-conf", "slurm-conf -n 2"),
    ];
    let documents =
        commands.map(|(name, line)| (name, run(dir.path(), &format!("trimtab-vc --json {line}"))));
    compare("json-vc.txt", &field_lines(documents));
}

/// trimtab-vcd exchanges these as JSON on D-Bus, and trimtab-vc prints the record.
#[test]
fn requests_and_records_of_virtual_clusters_survive_a_round_trip() {
    use trimtab_vc::record::{NodeState, Record, Request, Stage};
    #[derive(serde::Serialize, serde::Deserialize)]
    struct Cluster {
        request: Request,
        record: Record,
        stages: Vec<Stage>,
        node_states: Vec<NodeState>,
    }
    let text = released("cluster.json").1;
    let old: Value = serde_json::from_str(&text).unwrap();
    let new = json!(serde_json::from_str::<Cluster>(&text).unwrap());
    assert_eq!((&new["stages"], &new["node_states"]), (&old["stages"], &old["node_states"]));
    let [old, new] = [old, new].map(|value| field_lines([("cluster", value.to_string())]));
    assert!(old.is_subset(&new), "gone: {:?}", Vec::from_iter(old.difference(&new)));
}
