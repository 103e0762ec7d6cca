//! Virtual clusters: their records, the orders between hosts, and the files of a parked one.

use crate::bus::{Bus, TRIMTAB_VCD};
use crate::lists::{assert_kept, field_lines, parsed, released};
use serde_json::{Value, json};
use trimtab_vc::order::{Answer, Order};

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

/// What is read and written again has to be what a host that has not been upgraded sends and expects.
#[test]
fn orders_and_answers_between_hosts_survive_a_round_trip() {
    for line in released("c00ea48/orders.jsonl").1.lines() {
        assert_kept(line, &parsed(line), &parsed(Order::parse(line.as_bytes()).expect(line).to_json()));
    }
    for line in released("c00ea48/answers.jsonl").1.lines() {
        assert_kept(line, &parsed(line), &parsed(Answer::parse(line.as_bytes()).expect(line).into_json()));
    }
}

/// The service removes a file that it cannot read, and with it the only way back to a parked job.
#[test]
fn a_parked_cluster_is_taken_over_whole() {
    let Some(bus) = Bus::start() else { return };
    let host = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap();
    let owner = format!("\"owner\":{}", rustix::process::getuid().as_raw());
    let files = ["job.json", "job-0a1b2c3d.part"].map(|name| {
        let text = released(&format!("c00ea48/parked/{name}")).1;
        let text = text.replace("hosta", host.trim()).replace("\"owner\":1000", &owner);
        bus.write(&format!("clusters/{name}"), &text);
        (name, parsed(text))
    });
    let [(_, cluster), _] = &files;
    bus.write("images/names/mpi@1", &cluster["image"].to_string());
    let service = bus.trimtab_vcd();

    assert_kept("ls", &json!([cluster["record"]]), &parsed(bus.run("trimtab-vc --json ls").stdout));
    assert_eq!(json!(bus.call(&TRIMTAB_VCD, "org.trimtab1.VCluster.Key", &["job"]).unwrap()), cluster["key"]);
    // Its nodes keep two of the host's three addresses.
    let plan = |nodes: u32| {
        let request = json!({ "nodes": nodes, "shape": cluster["request"]["shape"], "image": "mpi" });
        bus.call(&TRIMTAB_VCD, "org.trimtab1.VCluster.Plan", &[&request.to_string()])
    };
    assert_eq!(parsed(plan(1).unwrap().concat()), json!([[host.trim(), 1]]));
    assert!(plan(2).is_err_and(|error| error.contains("org.trimtab1.Error.Conflict")), "{:?}", plan(2));

    assert_eq!(service.stop(), Some(0));
    for (name, mut old) in files {
        // After a reboot, the bus name of its client may be somebody else's.
        old.as_object_mut().unwrap().remove("caller");
        assert_kept(name, &old, &parsed(std::fs::read(bus.dir().join("clusters").join(name)).unwrap()));
    }
}
