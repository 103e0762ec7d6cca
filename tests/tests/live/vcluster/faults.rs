//! Injects faults while a job runs. The job must either complete once or fail with a reason, and nothing may be left behind.
//!
//! Nodes are containers, except where libvirt is killed. Killed services are restarted as systemd would; all other recovery is up to
//! trimtab-vcd.

use rustix::process::Signal;
use std::fs;
use std::process::{Child, Output, Stdio};
use std::thread::sleep;
use std::time::Duration;
use trimtab_tests::scenario::vcluster::SMALL;
use trimtab_tests::scenario::{Result, ScenarioError};
use trimtab_tests::site::containers::set_fault;
use trimtab_tests::testbed::{proc, wait_for};
use trimtab_tests::{Daemon, Error, Nodes, Site, live};

/// Cleanup timeout: the 60 s lease, plus a margin for a busy machine.
const CLEAN: Duration = Duration::from_secs(75);

/// Injects a fault in the given round and checks the outcome. The round, 0 to 2, says when and where it strikes.
type Fault = fn(&mut Site, usize) -> Result<()>;

#[test]
fn live_a_host_is_lost() {
    play(Nodes::Containers, &[lose_host]);
}

#[test]
fn live_a_node_is_refused_an_image_damaged_the_disk_full_or_the_last_room_wanted_twice() {
    play(Nodes::Containers, &[refuse_node, corrupt_image, fill_disk, race_for_room]);
}

#[test]
fn live_a_member_without_virtual_clusters_is_not_given_a_node() {
    let mut site = live!(Site::of(2).vcd(Nodes::Containers, "\nhosts = []"));
    site.services[1].process_mut().kill().unwrap();
    assert_eq!(
        site.vc(0, &["up", "x", "-n", "2", "--mem=128M", "--dry-run"]).unwrap().trim(),
        "hosta: 2 of 2"
    );
}

#[test]
fn live_a_job_whose_mpi_daemon_is_killed_has_failed() {
    let site = live!(Site::of(2).vcd(Nodes::Containers, ""));
    let job = start_job(&site, 100).unwrap();
    wait_until_running(&site, 100).unwrap();
    site.host(1).exec(&["pkill", "-KILL", "-x", "prted|orted"]).unwrap();
    let output = wait_for_job(job).unwrap();
    let is_told = String::from_utf8_lossy(&output.stderr).contains("lost communication with a remote daemon");
    assert!(is_told && !output.status.success(), "{output:?}");
    site.clean(CLEAN).unwrap();
    site.down().unwrap();
}

#[test]
fn live_a_script_whose_mpi_daemon_is_killed_has_failed_wherever_its_messages_go() {
    let site = live!(Site::of(2).vcd(Nodes::Guests, "boot_s = 600"));
    let start = |line: &str| {
        let mut run =
            site.services[0].command(&["run", "-n2", "--mem=256M", "--script", "--", "sh", "-c", line]);
        run.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
    };
    let ranks = "mpirun sh -c '[ $PMIX_RANK = 0 ] || kill -KILL $VICTIM; sleep 5' > log 2>&1";
    let lost = wait_for_job(start(&ranks.replace("$VICTIM", "$PPID"))).unwrap();
    assert!(lost.status.code().is_some_and(|code| code != 0 && code != 125), "{lost:?}");
    // A rank's failure is the script's business.
    let handled = wait_for_job(start(&(ranks.replace("$VICTIM", "$$") + " || mpirun echo again"))).unwrap();
    assert!(handled.status.success() && handled.stdout == b"again\nagain\n", "{handled:?}");
    assert!(!String::from_utf8_lossy(&handled.stderr).contains("killed"), "{handled:?}");
    site.down().unwrap();
}

#[test]
fn live_a_node_never_boots() {
    // Only here: in other tests this time-out would race with that for a lost host.
    play_with("boot_s = 15", Nodes::Containers, &[never_boot]);
}

#[test]
fn live_trimtab_vc_or_trimtabd_is_killed() {
    play(Nodes::Containers, &[kill_client, kill_daemon]);
}

#[test]
fn live_trimtab_vcd_is_killed() {
    play(Nodes::Containers, &[kill_service, kill_service_during_boot]);
}

#[test]
fn long_libvirtd_or_libvirt_dbus_is_killed() {
    play(Nodes::Guests, &[libvirtd, libvirt_dbus]);
}

fn play(nodes: Nodes, faults: &[Fault]) {
    play_with("", nodes, faults);
}

fn play_with(config: &str, nodes: Nodes, faults: &[Fault]) {
    let mut site = live!(Site::of(2).vcd(nodes, config));
    // Brings the image to the second host.
    expect_success(&run_job(&site).unwrap()).unwrap();
    for (number, fault) in faults.iter().enumerate() {
        for round in 0..3 {
            println!("fault {number}, round {round}");
            fault(&mut site, round).unwrap();
            site.clean(CLEAN).unwrap();
        }
    }
    site.down().unwrap();
}

fn unexpected(what: &str, output: &Output) -> ScenarioError {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
    let (out, err) = (text(&output.stdout), text(&output.stderr));
    ScenarioError::Failed(format!("{what}; it ended with {}: {out} {err}", output.status))
}

/// Checks that the job completed on both nodes.
fn expect_success(output: &Output) -> Result<()> {
    let lines = String::from_utf8_lossy(&output.stdout).lines().filter(|line| *line == "done").count();
    // A container sees all CPUs of its host, and has a rank for each.
    if output.status.success() && lines >= 2 {
        Ok(())
    } else {
        Err(unexpected("the job should have run", output))
    }
}

/// Checks that trimtab-vc failed with one of these messages.
fn expect_error(output: &Output, why: &[&str]) -> Result<()> {
    let text = String::from_utf8_lossy(&output.stderr);
    if output.status.code() == Some(125) && why.iter().any(|why| text.contains(why)) {
        return Ok(());
    }
    Err(unexpected(&format!("its user should have been told of '{}'", why.join("' or '")), output))
}

/// Starts a job that sleeps for `seconds`.
fn start_job(site: &Site, seconds: u32) -> Result<Child> {
    let line = format!("sleep {seconds}; echo done");
    let mut run = site.services[0].command(&[&SMALL[..], &["sh", "-c", &line]].concat());
    Ok(run.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().map_err(Error::io("trimtab-vc"))?)
}

fn run_job(site: &Site) -> Result<Output> {
    wait_for_job(start_job(site, 0)?)
}

fn wait_for_job(job: Child) -> Result<Output> {
    Ok(job.wait_with_output().map_err(Error::io("wait for trimtab-vc"))?)
}

/// Waits until that job is running on the second host.
fn wait_until_running(site: &Site, seconds: u32) -> Result<()> {
    let line = format!("sleep {seconds}");
    Ok(wait_for("the job", Duration::from_secs(120), || {
        let found = site.host(1).exec(&["pgrep", "-fx", &line]);
        found.map(drop).map_err(|_| "it does not run".to_owned())
    })?)
}

/// Kills every trimtab-vc on the first host.
fn kill_clients(site: &Site) -> Result<()> {
    let clients = site.host(0).processes("trimtab-vc");
    Ok(clients.into_iter().try_for_each(|pid| proc::signal(pid, Signal::KILL))?)
}

/// Empties the second host's image cache and slows its download to about 10 s, or lifts that limit.
fn throttle_download(site: &Site, is_on: bool) -> Result<()> {
    let network = site.host(0);
    let peer = format!("to-{}", site.host(1).name());
    if !is_on {
        network.exec(&["tc", "qdisc", "del", "dev", &peer, "root"])?;
        return Ok(());
    }
    let blobs = site.services[1].images().join("blobs");
    fs::remove_dir_all(&blobs).map_err(Error::io("empty the cache"))?;
    site.host(1).give("trimtab-vc", "755", &blobs)?;
    let slow = ["rate", "24mbit", "burst", "64kb", "latency", "50ms"];
    network.exec(&[&["tc", "qdisc", "add", "dev", &peer, "root", "tbf"][..], &slow].concat())?;
    Ok(())
}

fn lose_host(site: &mut Site, round: usize) -> Result<()> {
    if round == 0 {
        throttle_download(site, true)?;
    }
    let job = start_job(site, 1000)?;
    match round {
        0 => sleep(Duration::from_secs(2)),
        1 => sleep(Duration::from_millis(500)),
        _ => wait_until_running(site, 1000)?,
    }
    site.services[1].process_mut().kill()?;
    for pid in site.host(1).processes("unshare") {
        proc::signal(pid, Signal::KILL)?;
    }
    let output = wait_for_job(job)?;
    if round == 0 {
        throttle_download(site, false)?;
    }
    site.services[1].start_again()?;
    expect_error(&output, &["hostb is lost", "on hostb: ", "hostb: "])
}

fn refuse_node(site: &mut Site, round: usize) -> Result<()> {
    let host = site.host(round % 2).clone();
    set_fault(&host, "refuse", Some("cannot allocate memory"))?;
    let output = run_job(site);
    set_fault(&host, "refuse", None)?;
    expect_error(&output?, &["cannot allocate memory"])
}

fn corrupt_image(site: &mut Site, _: usize) -> Result<()> {
    let blobs = site.services[1].images().join("blobs");
    let largest = fs::read_dir(blobs).map_err(Error::io("list the cache"))?.flatten();
    let largest = largest.max_by_key(|file| file.metadata().map_or(0, |metadata| metadata.len()));
    let path = largest.ok_or_else(|| ScenarioError::Failed("the cache is empty".to_owned()))?.path();
    fs::File::options()
        .write(true)
        .open(&path)
        .and_then(|file| std::os::unix::fs::FileExt::write_all_at(&file, b"noise", 1 << 20))
        .map_err(Error::io("damage an image"))?;
    expect_success(&run_job(site)?)
}

fn fill_disk(site: &mut Site, _: usize) -> Result<()> {
    let (host, images) = (site.host(1).clone(), site.services[1].images().display().to_string());
    let small = format!("mount -t tmpfs -o size=4m small {images} && mkdir {images}/blobs {images}/names");
    host.exec(&["sh", "-c", &small])?;
    host.give("trimtab-vc", "755", site.services[1].images())?;
    let output = run_job(site);
    let left = host.exec(&["ls", "-A", &format!("{images}/blobs")])?;
    host.exec(&["umount", "-l", &images])?;
    expect_error(&output?, &["No space left on device"])?;
    if left.lines().any(|file| file.starts_with(".part")) {
        return Err(ScenarioError::Failed(format!("left of the image: {left}")));
    }
    Ok(())
}

fn kill_client(site: &mut Site, round: usize) -> Result<()> {
    let job = start_job(site, 1000)?;
    sleep(Duration::from_millis(300 + 700 * round as u64));
    kill_clients(site)?;
    wait_for_job(job)?;
    Ok(site.clean(Duration::from_secs(10))?)
}

fn kill_service(site: &mut Site, round: usize) -> Result<()> {
    let job = start_job(site, 6)?;
    wait_until_running(site, 6)?;
    for at in if round == 2 { 0..2 } else { round..round + 1 } {
        site.services[at].start_again()?;
    }
    expect_success(&wait_for_job(job)?)
}

fn kill_daemon(site: &mut Site, round: usize) -> Result<()> {
    let job = start_job(site, 4)?;
    match round {
        0 => {}
        1 => sleep(Duration::from_millis(500)),
        _ => wait_until_running(site, 4)?,
    }
    site.restart_daemon(0)?;
    let output = wait_for_job(job)?;
    // A cluster that was still starting may have failed to reach its peer.
    expect_success(&output)
        .or_else(|why| if round == 2 { Err(why) } else { expect_error(&output, &["hostb"]) })
}

fn libvirtd(site: &mut Site, round: usize) -> Result<()> {
    restart_during_job(site, round, Daemon::Libvirtd)
}

fn libvirt_dbus(site: &mut Site, round: usize) -> Result<()> {
    restart_during_job(site, round, Daemon::LibvirtDbus)
}

/// Kills a daemon of the second host at some moment, and starts it again as systemd and the bus would.
fn restart_during_job(site: &mut Site, round: usize, daemon: Daemon) -> Result<()> {
    let job = start_job(site, 5)?;
    let is = |stage: &str| {
        wait_for(stage, Duration::from_secs(60), || {
            let all = site.vc(0, &["ls"]).map_err(|error| error.to_string())?;
            if all.contains(stage) { Ok(()) } else { Err(all) }
        })
    };
    match round {
        0 => {}
        1 => is("boot ")?,
        _ => is("ready")?,
    }
    let host = site.host(1);
    host.signal(daemon, Signal::KILL)?;
    host.start_daemon(daemon)?;
    let output = wait_for_job(job)?;
    expect_success(&output)
        .or_else(|why| if round == 2 { Err(why) } else { expect_error(&output, &["on hostb: "]) })
}

fn never_boot(site: &mut Site, round: usize) -> Result<()> {
    let host = site.host(round % 2).clone();
    set_fault(&host, "silent", Some(""))?;
    let output = run_job(site);
    set_fault(&host, "silent", None)?;
    expect_error(&output?, &["no answer within 15 s from"])
}

fn race_for_room(site: &mut Site, _: usize) -> Result<()> {
    // Each wants most of what both hosts have.
    let want = ["run", "-n", "2", "--vcpus", "9", "--mem", "128M", "--", "sh", "-c", "sleep 1; echo ran"];
    let start = || -> Result<Child> {
        let mut run = site.services[0].command(&want);
        Ok(run.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().map_err(Error::io("trimtab-vc"))?)
    };
    let users = [start()?, start()?];
    let mut ran = 0;
    for user in users {
        let output = wait_for_job(user)?;
        if output.status.success() {
            ran += 1;
        } else {
            expect_error(&output, &["there is no room", "are left for nodes"])?;
        }
    }
    if ran == 0 { Err(ScenarioError::Failed("neither of them got it".to_owned())) } else { Ok(()) }
}

fn kill_service_during_boot(site: &mut Site, round: usize) -> Result<()> {
    let job = start_job(site, 1)?;
    sleep(Duration::from_millis(400));
    site.services[round % 2].start_again()?;
    let output = wait_for_job(job)?;
    // Its nodes may have been up already. On a busy machine the kill can also hit the call that starts them, which is not repeated.
    let why =
        ["there is no cluster", "no longer knows this cluster", "has ended", "trimtab-vcd does not answer"];
    expect_success(&output).or_else(|_| expect_error(&output, &why))
}
