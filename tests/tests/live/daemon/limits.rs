//! Faults while CPU or disk limits are applied. None may leave a stray limit behind.

use super::ends::restores;
use super::stage::{Ask, NONE, SOON, Stage, endless_trial, quick};
use std::path::Path;
use std::time::Instant;
use trimtab_tests::Guest;
use trimtab_tests::outcome::only_with;
use trimtab_tests::promise_eq;
use trimtab_tests::testbed::{proc, wait_for};
use trimtab_tests::trimtab::Trimtab;

/// The loads of an MPI job and a busy neighbour.
const JOB: [&str; 3] = ["idle", "ranks:2", "cpu:2"];

/// Marks the job, and excludes competing knob families.
fn mark(stage: &Stage) {
    let [job, neighbour] = &stage.burners;
    let wish = |guest: &Guest, what: &str| {
        let wishes = format!("<guest>{what}<exclude>placement</exclude></guest>");
        let key = "--uri urn:trimtab:guest:1 --key trimtab --live";
        format!("metadata {} {key} --set '{wishes}'", guest.name())
    };
    stage
        .host
        .virsh(&[&wish(job, "<job gang=\"yes\">mpi</job>"), &wish(neighbour, "<vcpus independent=\"yes\"/>")])
        .unwrap();
}

fn holds_nothing(trimtab: &Trimtab) {
    trimtab.until_shown("no knob held", |shown| shown.iter().all(|guest| guest.originals.is_empty()));
}

/// On cgroup v1 the kernel rejects a guest's quota below that of one of its vCPUs, and libvirt reports only the first vCPU's.
#[test]
fn loaded_a_limit_that_cgroup_v1_refuses_is_rolled_back() {
    if Path::new("/sys/fs/cgroup/cgroup.controllers").exists() {
        return only_with("cgroup v1");
    }
    let stage = stage!(JOB);
    let untouched = stage.knobs();
    mark(&stage);
    let second = proc::vcpu_task(stage.burners[0].qemu_pid().unwrap(), 1).unwrap();
    let quota = proc::cpu_group(&second).unwrap().join("cpu.cfs_quota_us");
    std::fs::write(&quota, "150000").unwrap();
    let trimtab = stage.daemon(&endless_trial());
    // The kernel accepts the shares but rejects the limit, so both are rolled back.
    let refused = "cpu.quota of burner1 was refused";
    trimtab.decision("a refused limit", |d| d.verdict == "reverted" && d.outcome.contains(refused));
    trimtab.quiet();
    holds_nothing(&trimtab);
    std::fs::write(&quota, "-1").unwrap();
    promise_eq!(stage.unlike(&untouched), NONE);
    stage.pulse().beats();
}

#[test]
fn loaded_a_job_is_limited_paused_and_left_by_a_killed_daemon() {
    let stage = stage!(JOB);
    let untouched = stage.knobs();
    mark(&stage);
    let mut trimtab = stage.daemon(&endless_trial());
    let open = trimtab.open_trial();
    assert_eq!(open.knob, "gang", "{open:?}");
    // Pausing the guest lifts its limit.
    stage.host.virsh(&["suspend burner1"]).unwrap();
    trimtab.decision("the end of the trial", |d| d.id == open.id && d.verdict == "reverted");
    holds_nothing(&trimtab);
    promise_eq!(stage.unlike(&untouched), NONE, "of a paused guest");
    stage.host.virsh(&["resume burner1"]).unwrap();

    // The admin adds a vCPU quota of their own, then the daemon is killed.
    trimtab.open_trial();
    stage.host.virsh(&["schedinfo burner1 --live vcpu_quota=5000"]).unwrap();
    trimtab.ticks(4);
    assert_ne!(stage.unlike(&untouched), NONE);
    trimtab.process_mut().kill().unwrap();
    let since = Instant::now();
    // As systemd does after every exit.
    restores(&stage, "--restore=temporary");
    println!("limits are lifted {:.1} s after the daemon was killed", since.elapsed().as_secs_f64());
    assert_ne!(stage.unlike(&untouched), NONE, "the admin's stays");
    stage.host.virsh(&["schedinfo burner1 --live vcpu_quota=-1"]).unwrap();
    promise_eq!(stage.unlike(&untouched), NONE);
    stage.pulse().beats();
}

#[test]
fn live_a_limited_disk_gets_company_and_is_unplugged() {
    let stage = stage!(linux: &["burner2"]);
    let rules = stage.host.dir().join("trimtab/rules.d");
    std::fs::create_dir_all(&rules).unwrap();
    let rule = "[rule.slow]\nguests = \"burner2\"\ndisk_mb_per_s = 5\ndisk_iops = 400\n";
    std::fs::write(rules.join("slow.toml"), rule).unwrap();
    let trimtab = stage.daemon(&quick("enforce"));
    trimtab.ctl(&["pause"]).unwrap();
    let limits = |what: &str, wanted: [u32; 2]| {
        wait_for(what, SOON, || {
            let told = stage.host.virsh(&["blkdeviotune burner2 vda"]).map_err(|error| error.to_string())?;
            let of = |name: &str| {
                told.lines().find(|line| line.starts_with(name))?.split(' ').next_back()?.parse().ok()
            };
            let is: [Option<u32>; 2] = [of("total_bytes_sec"), of("total_iops_sec")];
            if is == wanted.map(Some) { Ok(()) } else { Err(format!("{is:?}")) }
        })
        .unwrap_or_else(|error| panic!("{error}\n{}", trimtab.log()));
    };
    let on = [5_000_000, 400];
    limits("the rule's limits", on);
    // Hot-plug a second disk: both must have limits.
    let file = "/var/lib/libvirt/images/second.raw";
    stage.host.exec(&["truncate", "-s", "1M", file]).unwrap();
    let how = "--targetbus virtio --driver qemu --subdriver raw --live";
    stage.host.virsh(&[&format!("attach-disk burner2 {file} vdb {how}")]).unwrap();
    limits("the limits beside a second disk", on);
    stage.host.virsh(&["detach-disk burner2 vdb --live"]).unwrap();
    limits("limits again", on);
    // Detaching the disk removes its limits. Nothing is left to restore, and tuning continues.
    stage.host.virsh(&["detach-disk burner2 vda --live"]).unwrap();
    holds_nothing(&trimtab);
    trimtab.stop().unwrap();
}
