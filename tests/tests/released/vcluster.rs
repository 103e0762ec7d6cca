//! Virtual clusters: their records, and the files of a parked one.

use crate::bus::{Bus, TRIMTAB_VCD};
use crate::lists::{assert_kept, field_lines, parsed, released};
use serde_json::{Value, json};
use std::time::{Duration, UNIX_EPOCH};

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
    take_over(&bus, "c00ea48", "job-0a1b2c3d.part", 1);
}

#[test]
fn a_checkpoint_is_taken_over_with_its_cluster() {
    let Some(bus) = Bus::start() else { return };
    let dir = "parked/.checkpoints/job-d6f95a0c";
    for name in ["1.json", "1-3.token", "97531c6d/job-1.cpu", "97531c6d/job-1.stamp"] {
        plant(&bus, &format!("6dec2fdc/checkpoint/{name}"), &format!("{dir}/{name}"));
    }
    // An empty file with the size and the time of its stamp stands in for the node's memory.
    let memory = bus.dir().join(dir).join("97531c6d/job-1.save");
    let file = std::fs::File::create(&memory).unwrap();
    file.set_len(77_327_104).unwrap();
    file.set_modified(UNIX_EPOCH + Duration::from_secs(1_798_874_350)).unwrap();
    take_over(&bus, "6dec2fdc", "job-d6f95a0c.part", 2);
    assert!(memory.exists());
}

/// Runs the service on a commit's parked cluster, which leaves `free` of the host's three addresses.
fn take_over(bus: &Bus, commit: &str, part: &str, free: u32) {
    let files = ["job.json", part].map(|name| {
        (name, parsed(plant(bus, &format!("{commit}/parked/{name}"), &format!("clusters/{name}"))))
    });
    let [(_, cluster), _] = &files;
    bus.write("images/names/mpi@1", &cluster["image"].to_string());
    let service = bus.trimtab_vcd();

    assert_kept("ls", &json!([cluster["record"]]), &parsed(bus.run("trimtab-vc --json ls").stdout));
    assert_eq!(json!(bus.call(&TRIMTAB_VCD, "org.trimtab1.VCluster.Key", &["job"]).unwrap()), cluster["key"]);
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
        assert_kept(name, &old, &parsed(std::fs::read(bus.dir().join("clusters").join(name)).unwrap()));
    }
}
