//! A job that late 0.2.0 has started and checkpointed is restarted, followed and finished by today's programs.
//!
//! Saved memory is too large to be a fixture, so a real node is saved. It runs that release's job.sh, and the cluster's files keep
//! only the keys that the release wrote.

use super::{record, until};
use serde_json::Value;
use std::fs::{self, File};
use std::path::Path;
use trimtab_tests::outcome::can_run_with;
use trimtab_tests::scenario::vcluster::survive::{self, JOB, Job};
use trimtab_tests::testbed::proc;
use trimtab_tests::{Nodes, Site, live};
use trimtab_vc::record::Stage;

const RELEASED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/released/6dec2fdc");

/// What the release's `trimtab-vc run` did on the first node, once job.sh and the program were there.
const START: &str = r#"mkdir -p /tmp/job; cd /dev/shm/trimtab-job; : > mpirun.sh; echo TERM 30 > ending
    echo "exec /bin/sh -c 'exec \"\$0\" \"\$@\"' /tmp/steps exact" > rank.sh
    OMPI_ALLOW_RUN_AS_ROOT=1 OMPI_ALLOW_RUN_AS_ROOT_CONFIRM=1 busybox sh $PWD/job.sh start /tmp/job 0 0"#;

fn copy_to_node(site: &Site, from: &str, to: &str) {
    let script = format!("mkdir -p $(dirname {to}) && cat > {to} && chmod 755 {to}");
    let mut command = site.services[0].command(&["ssh", JOB, "--", "sh", "-c", &script]);
    assert!(command.stdin(File::open(from).unwrap()).status().unwrap().success());
}

/// Removes the keys that the release's file lacks.
fn keep_keys_of(released: &Value, today: &mut Value) {
    match (released, today) {
        (Value::Object(released), Value::Object(today)) => {
            today.retain(|key, _| released.contains_key(key));
            today.iter_mut().for_each(|(key, value)| keep_keys_of(&released[key], value));
        }
        (Value::Array(released), Value::Array(today)) => {
            for value in today {
                keep_keys_of(released.first().unwrap_or(&Value::Null), value);
            }
        }
        _ => {}
    }
}

fn read(file: &Path) -> Value {
    serde_json::from_slice(&fs::read(file).unwrap()).unwrap()
}

#[test]
fn live_a_job_restarts_from_a_checkpoint_of_an_earlier_release() {
    let config = "boot_s = 600\ngrace_s = 60\n[park]\ndir = '$WORK/parked'";
    let mut site = live!(can_run_with("mpicc.openmpi"), Site::of(1).vcd(Nodes::Guests, config));
    site.vc(0, &["up", JOB, "-n1", "--mem=128M"]).unwrap();
    copy_to_node(&site, &survive::compile(&site).unwrap(), "/tmp/steps");
    copy_to_node(&site, &format!("{RELEASED}/job.sh"), "/dev/shm/trimtab-job/job.sh");
    site.vc(0, &["ssh", JOB, "--", "sh", "-c", START]).unwrap();
    let job = Job::attach_exact(&site).unwrap();
    job.goes_on(&site).unwrap();
    site.vc(0, &["checkpoint", JOB]).unwrap();
    job.goes_on(&site).unwrap();
    let taken = record(&site).unwrap().checkpoints.whole;

    // The node is lost during the upgrade. The release wrote no checksums, and only root could read its memory.
    site.services[0].process_mut().kill().unwrap();
    for node in site.host(0).processes("qemu-system-x86") {
        proc::signal(node, rustix::process::Signal::KILL).unwrap();
    }
    let dir = fs::read_dir(site.work().join("parked/.checkpoints")).unwrap().next().unwrap().unwrap().path();
    let age = format!("cd {}; rm -f */*.sum; chmod 600 */*.save", dir.display());
    site.host(0).exec(&["sh", "-ec", &age]).unwrap();
    let (released, own) = (read(&Path::new(RELEASED).join("checkpoint/1.json")), site.host(0).dir());
    for file in [dir.join("1.json"), own.join("run/trimtab-vc/job.json")] {
        let mut state = read(&file);
        keep_keys_of(&released, &mut state);
        fs::write(file, state.to_string()).unwrap();
    }
    site.services[0].start_again().unwrap();

    let back = until(&site, "the restart", |it| it.stage == Stage::Ready && it.checkpoints.restarts == 1);
    assert_eq!(back.unwrap().checkpoints.whole, taken);
    job.goes_on(&site).unwrap();
    // The old script sends no checksums, so a client that has seen the job go back would not vouch for its output.
    let job = job.reattach(&site, 0).unwrap();
    job.goes_on(&site).unwrap();
    site.vc(0, &["checkpoint", JOB]).unwrap();
    job.finish(&site).unwrap();
    site.down().unwrap();
}
