//! Virtual clusters: their records, and the files of a parked one.

use crate::bus::{Bus, TRIMTAB_VCD};
use crate::lists::{assert_kept, field_lines, parsed, path, released, run};
use serde_json::{Value, json};
use std::path::PathBuf;
use std::time::{Duration, UNIX_EPOCH};
use trimtab_tests::testbed::wait_for;

/// The id of the cluster in `49c0351c/`.
const JOB: &str = "solo-569ff2ef";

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

/// Writes a released file below the bus's directory, as one of this host and this user.
fn plant(bus: &Bus, from: &str, to: &str) -> String {
    let owner = format!("\"owner\":{}", rustix::process::getuid().as_raw());
    let text = released(from).1.replace("hosta", &host()).replace("\"owner\":1000", &owner);
    bus.write(to, &text);
    text
}

fn host() -> String {
    std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap().trim().to_owned()
}

#[test]
fn a_parked_cluster_is_taken_over_whole() {
    let Some(bus) = Bus::start() else { return };
    take_over(&bus, "c00ea48", "job-0a1b2c3d", 1);
}

#[test]
fn a_checkpoint_is_taken_over_with_its_cluster() {
    for (commit, id) in [("6dec2fdc", "job-d6f95a0c"), ("49c0351c", JOB)] {
        let Some(bus) = Bus::start() else { return };
        let memory =
            plant_checkpoints(&bus, &format!("{commit}/checkpoint"), &format!("parked/.checkpoints/{id}"));
        take_over(&bus, commit, id, 2);
        assert!(!memory.is_empty() && memory.iter().all(|file| file.exists()), "{memory:?}");
    }
}

#[test]
fn a_cluster_is_recovered_from_its_checkpoint_alone() {
    let Some(bus) = Bus::start() else { return };
    plant_checkpoints(&bus, "49c0351c/checkpoint", &format!("parked/.checkpoints/{JOB}"));
    let then = parsed(std::fs::read(bus.dir().join(format!("parked/.checkpoints/{JOB}/1.json"))).unwrap());
    let _service = bus.trimtab_vcd();
    let look = || parsed(bus.run("trimtab-vc --json ls").stdout).get(0).cloned().ok_or_else(String::new);
    let record = wait_for("the cluster", Duration::from_secs(60), look).unwrap();
    for key in ["name", "owner", "image", "shape", "started", "checkpoints"] {
        assert_kept(key, &then["record"][key], &record[key]);
    }
}

#[test]
fn the_description_of_an_image_is_listed_whole() {
    let dir = tempfile::tempdir().unwrap();
    let (file, text) = released("49c0351c/image.json");
    std::fs::create_dir(dir.path().join("names")).unwrap();
    std::fs::copy(file, dir.path().join("names/mpi@1")).unwrap();
    let listed = parsed(run(dir.path(), "trimtab-vc --json image ls --store ."));
    assert_kept("image ls", &json!([{ "name": "mpi@1", "image": parsed(text) }]), &listed);
}

/// Plants a released directory of checkpoints, and returns the files that stand in for the nodes' memory. They are empty, but have the
/// size and the time of their stamps.
fn plant_checkpoints(bus: &Bus, from: &str, to: &str) -> Vec<PathBuf> {
    let mut all = Vec::new();
    for entry in std::fs::read_dir(path(from)).unwrap().map(Result::unwrap) {
        let [from, to] = [from, to].map(|dir| format!("{dir}/{}", entry.file_name().display()));
        if entry.path().is_dir() {
            all.extend(plant_checkpoints(bus, &from, &to));
            continue;
        }
        let text = plant(bus, &from, &to);
        if let Some(node) = to.strip_suffix(".stamp") {
            let (bytes, modified_s) = serde_json::from_str(&text).unwrap();
            let memory = bus.dir().join(format!("{node}.save"));
            let file = std::fs::File::create(&memory).unwrap();
            file.set_len(bytes).unwrap();
            file.set_modified(UNIX_EPOCH + Duration::from_secs(modified_s)).unwrap();
            all.push(memory);
        }
    }
    all
}

/// Runs the service on a commit's parked cluster, which leaves `free` of the host's three addresses.
fn take_over(bus: &Bus, commit: &str, id: &str, free: u32) {
    let cluster_name = id.split_once('-').unwrap().0;
    let files = [format!("{cluster_name}.json"), format!("{id}.part")].map(|name| {
        let old = parsed(plant(bus, &format!("{commit}/parked/{name}"), &format!("clusters/{name}")));
        (name, old)
    });
    let [(_, cluster), _] = &files;
    bus.write("images/names/mpi@1", &cluster["image"].to_string());
    let service = bus.trimtab_vcd();

    assert_kept("ls", &json!([cluster["record"]]), &parsed(bus.run("trimtab-vc --json ls").stdout));
    assert_eq!(
        json!(bus.call(&TRIMTAB_VCD, "org.trimtab1.VCluster.Key", &[cluster_name]).unwrap()),
        cluster["key"]
    );
    let plan = |nodes: u32| {
        let request = json!({ "nodes": nodes, "shape": cluster["request"]["shape"], "image": "mpi" });
        bus.call(&TRIMTAB_VCD, "org.trimtab1.VCluster.Plan", &[&request.to_string()])
    };
    assert_eq!(parsed(plan(free).unwrap().concat()), json!([[host(), free]]));
    assert!(
        plan(free + 1).is_err_and(|error| error.contains("org.trimtab1.Error.Conflict")),
        "{:?}",
        plan(free + 1)
    );

    assert_eq!(service.stop(), Some(0));
    for (name, mut old) in files {
        // After a reboot, the bus name of its client may be somebody else's.
        old.as_object_mut().unwrap().remove("caller");
        // It told whether the coordinator was new enough to lend addresses, as all are now.
        old.pointer_mut("/part").and_then(Value::as_object_mut).map(|part| part.remove("may_lend"));
        assert_kept(&name, &old, &parsed(std::fs::read(bus.dir().join("clusters").join(&name)).unwrap()));
    }
}
