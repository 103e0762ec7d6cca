//! Faults while CPU or disk limits are applied. None may leave a stray limit behind.

use super::ends::restores;
use super::stage::{Ask, NONE, SOON, Stage, endless_trial, quick};
use std::path::{Path, PathBuf};
use std::time::Instant;
use trimtab_tests::Guest;
use trimtab_tests::testbed::wait_for;
use trimtab_tests::trimtab::Trimtab;

/// Sets up an MPI job and a busy neighbour, with competing knob families excluded.
fn play(stage: &Stage) {
    let [job, neighbour] = &stage.burners;
    stage.writer.load("idle").unwrap();
    job.load("ranks:2").unwrap();
    let wish = |guest: &Guest, what: &str| {
        let wishes = format!("<guest>{what}<exclude>placement</exclude></guest>");
        let key = "--uri urn:trimtab:guest:1 --key trimtab --live";
        format!("metadata {} {key} --set '{wishes}'", guest.name())
    };
    stage.host.virsh(&[&wish(job, "<job gang=\"yes\">mpi</job>"), &wish(neighbour, "")]).unwrap();
}

fn holds_nothing(trimtab: &Trimtab) {
    trimtab.until_shown("no knob held", |shown| shown.iter().all(|guest| guest.originals.is_empty()));
}

/// Resets the guests to the state that other tests expect.
fn end(stage: &Stage) {
    let forget =
        |guest: &Guest| format!("metadata {} --uri urn:trimtab:guest:1 --live --remove", guest.name());
    let [job, neighbour] = &stage.burners;
    stage.host.virsh(&[&forget(job), &forget(neighbour)]).unwrap();
    job.load("cpu:2").unwrap();
    stage.writer.load("io").unwrap();
}

/// The quota file of the guest's second vCPU, on cgroup v1 only. The kernel rejects a guest-wide quota below this one,
/// and libvirt reports only the first vCPU's.
fn limit_past_libvirt(guest: &Guest) -> Option<PathBuf> {
    let read = |path: PathBuf| std::fs::read_to_string(path).unwrap_or_default();
    let tasks = std::fs::read_dir(format!("/proc/{}/task", guest.qemu_pid().unwrap())).unwrap().flatten();
    let task = tasks.map(|task| task.path()).find(|task| read(task.join("comm")).starts_with("CPU 1/"))?;
    let groups = read(task.join("cgroup"));
    let of_cpu =
        |line: &&str| line.split(':').nth(1).is_some_and(|names| names.split(',').any(|name| name == "cpu"));
    let group = groups.lines().find(of_cpu)?.splitn(3, ':').nth(2)?;
    let file = Path::new("/sys/fs/cgroup/cpu").join(group.trim_start_matches('/')).join("cpu.cfs_quota_us");
    file.exists().then_some(file)
}

#[test]
fn live_a_job_is_limited_refused_paused_and_left_by_a_killed_daemon() {
    let stage = stage!();
    let untouched = stage.knobs();
    play(&stage);
    let job = &stage.burners[0];
    let past = limit_past_libvirt(job);
    let limit_past = |quota: &str| past.iter().for_each(|file| std::fs::write(file, quota).unwrap());
    limit_past("150000");
    let mut trimtab = stage.daemon(endless_trial());
    if past.is_some() {
        // The kernel accepts the shares but rejects the limit, so both are rolled back.
        let refused = "cpu.quota of burner1 was refused";
        trimtab.decision("a refused limit", |d| d.verdict == "reverted" && d.outcome.contains(refused));
        trimtab.quiet();
        holds_nothing(&trimtab);
        limit_past("-1");
        assert_eq!(stage.unlike(&untouched), NONE, "after a refusal");
        trimtab.ctl(&["resume"]).unwrap();
    }
    let open = trimtab.open_trial();
    assert_eq!(open.knob, "gang", "{open:?}");
    // Pausing the guest lifts its limit.
    stage.host.virsh(&["suspend burner1"]).unwrap();
    trimtab.decision("the end of the trial", |d| d.id == open.id && d.verdict == "reverted");
    holds_nothing(&trimtab);
    assert_eq!(stage.unlike(&untouched), NONE, "of a paused guest");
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
    assert_eq!(stage.unlike(&untouched), NONE);
    end(&stage);
    stage.pulse().beats();
}

#[test]
fn live_a_limited_disk_gets_company_and_is_unplugged() {
    let stage = stage!();
    let rules = stage.host.dir().join("trimtab/rules.d");
    std::fs::create_dir_all(&rules).unwrap();
    let rule = "[rule.slow]\nguests = \"burner2\"\ndisk_mb_per_s = 5\ndisk_iops = 400\n";
    std::fs::write(rules.join("slow.toml"), rule).unwrap();
    let trimtab = stage.daemon(quick("enforce"));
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
    std::fs::remove_dir_all(&rules).unwrap();
    // The next test starts it again, with its disk.
    stage.host.virsh(&["destroy burner2"]).unwrap();
}
