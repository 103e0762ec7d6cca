//! Injects faults while a job is parked or its nodes move. The job must go on to the right result, and nothing may be left.
//!
//! Killed services are restarted as systemd would, and a refused command is given again as its user would.

use super::until;
use rustix::process::Signal;
use std::fs;
use std::ops::Range;
use std::process::Stdio;
use std::thread::sleep;
use std::time::Duration;
use trimtab_tests::outcome::{can_migrate, can_run_with};
use trimtab_tests::scenario::vcluster::survive::{self, JOB, Job, SOON, busier, evacuate};
use trimtab_tests::scenario::{Result, ScenarioError};
use trimtab_tests::testbed::{proc, wait_for};
use trimtab_tests::{Daemon, Error, Site, live};
use trimtab_vc::record::Stage;

/// Injects a fault in the given round, and leaves the job running. The round, 0 to 2, says when and where it strikes.
type Fault = fn(&mut Site, usize) -> Result<()>;

#[test]
fn heavy_a_job_survives_each_fault_of_parking() {
    parking(1..2);
}

#[test]
fn long_a_job_survives_each_fault_of_parking_at_three_moments() {
    parking(0..3);
}

#[test]
fn long_a_job_survives_libvirtd_dying_at_any_moment_of_a_restore() {
    play(&[("libvirtd is killed", kill_during_restore)], &(0..30));
}

#[test]
fn long_a_job_survives_libvirtd_dying_before_it_has_started_qemu() {
    play(&[("libvirtd is killed", kill_before_qemu)], &(0..8));
}

#[test]
fn long_a_node_that_hangs_after_a_broken_restore_is_restored_again() {
    play(&[("qemu hangs, and libvirtd is killed", hang_during_restore)], &(0..1));
}

#[test]
fn live_a_job_survives_the_death_of_libvirtd_in_a_move() {
    if can_migrate() {
        play(&[("libvirtd is killed", kill_during_move)], &(1..2));
    }
}

#[test]
fn long_a_job_survives_each_fault_of_a_move_at_three_moments() {
    moving(0..3);
}

#[test]
fn long_nodes_stay_while_the_target_of_a_move_is_full() {
    if can_migrate() {
        play(&[("the target is full", fill_target)], &(0..1));
    }
}

fn parking(rounds: Range<usize>) {
    let faults: [(&str, Fault); 9] = [
        ("trimtab-vcd is killed on the coordinator's host", |site, round| {
            while_parking(site, round, |site| restart(site, 0))
        }),
        ("trimtab-vcd is killed on the other host", |site, round| {
            while_parking(site, round, |site| restart(site, 1))
        }),
        ("trimtabd is killed", |site, round| {
            while_parking(site, round, |site| Ok(site.restart_daemon(round % 2)?))
        }),
        ("libvirtd is killed", |site, round| {
            let host = busier(site);
            while_parking(site, round, |site| kill(site, host, Daemon::Libvirtd))
        }),
        ("libvirt-dbus is killed", |site, round| {
            let host = busier(site);
            while_parking(site, round, |site| kill(site, host, Daemon::LibvirtDbus))
        }),
        ("the disk is too small, or fills up while a node is saved", fill_disk),
        ("a host reboots while the job is parked there", reboot),
        ("a host shuts down under the job", shut_down),
        ("clocks are an hour apart", |site, round| {
            with_clock_ahead(site, round, |site| while_parking(site, 0, |_| Ok(())))
        }),
    ];
    play(&faults, &rounds);
}

fn moving(rounds: Range<usize>) {
    let faults: [(&str, Fault); 6] = [
        ("trimtab-vcd is killed", |site, round| {
            while_moving(site, round, |site, _| restart(site, 0).and_then(|()| restart(site, 1)))
        }),
        ("trimtabd is killed", |site, round| {
            while_moving(site, round, |site, host| Ok(site.restart_daemon(host)?))
        }),
        ("libvirtd is killed", kill_during_move),
        ("libvirt-dbus is killed", |site, round| {
            while_moving(site, round, |site, host| kill(site, host, Daemon::LibvirtDbus))
        }),
        ("the link is cut for 5 s", |site, round| while_moving(site, round, |site, _| cut(site))),
        ("clocks are an hour apart", |site, round| {
            with_clock_ahead(site, round, |site| evacuate(site, busier(site)).map(drop))
        }),
    ];
    if can_migrate() {
        play(&faults, &rounds);
    }
}

/// Plays all faults under one job.
fn play(faults: &[(&str, Fault)], rounds: &Range<usize>) {
    let mut site = live!(can_run_with("mpicc.openmpi"), survive::site());
    let job = Job::start(&site).unwrap();
    for ((name, fault), round) in
        faults.iter().flat_map(|fault| rounds.clone().map(move |round| (fault, round)))
    {
        println!("{name}, round {round}");
        fault(&mut site, round).unwrap();
        job.goes_on(&site).unwrap();
    }
    job.finish(&site).unwrap();
    site.down().unwrap();
}

fn failed(why: String) -> Result<()> {
    Err(ScenarioError::Failed(why))
}

fn restart(site: &mut Site, host: usize) -> Result<()> {
    Ok(site.services[host].start_again()?)
}

fn kill(site: &Site, host: usize, daemon: Daemon) -> Result<()> {
    let host = site.host(host);
    host.signal(daemon, Signal::KILL)?;
    Ok(host.start_daemon(daemon)?)
}

fn cut(site: &Site) -> Result<()> {
    site.host(1).cut()?;
    sleep(Duration::from_secs(5));
    Ok(site.host(1).mend()?)
}

/// Gives a command until it succeeds.
fn insist(site: &Site, command: &str) -> Result<()> {
    let give = || site.vc(0, &[command, JOB]).map(drop).map_err(|why| why.to_string());
    Ok(wait_for(command, SOON, give)?)
}

/// Parks and unparks the job with a fault in each: while nodes are paused, while they are copied, or just after.
fn while_parking(site: &mut Site, round: usize, fault: impl Fn(&mut Site) -> Result<()>) -> Result<()> {
    for command in ["park", "unpark"] {
        let mut given = site.services[0].command(&[command, JOB]);
        let mut given =
            given.stdout(Stdio::null()).stderr(Stdio::null()).spawn().map_err(Error::io("trimtab-vc"))?;
        sleep(Duration::from_millis([150, 450, 900][round]));
        fault(site)?;
        wait_for("the command's end", SOON, || given.try_wait().ok().flatten().ok_or_else(|| site.logs()))?;
        insist(site, command)?;
    }
    Ok(())
}

/// Parks and unparks the job. libvirtd is killed on the first host once `find` has found a process there, and `first` has been done with it.
fn break_restore(
    site: &Site,
    find: impl Fn() -> Option<i32>,
    first: impl FnOnce(i32) -> Result<()>,
) -> Result<()> {
    insist(site, "park")?;
    std::thread::scope(|scope| {
        let unparking = scope.spawn(|| insist(site, "unpark"));
        // `wait_for` would look too seldom.
        let found = loop {
            match find() {
                Some(pid) => break pid,
                None if unparking.is_finished() => return failed(format!("no moment\n{}", site.logs())),
                None => sleep(Duration::from_millis(2)),
            }
        };
        first(found)?;
        kill(site, 0, Daemon::Libvirtd).and(unparking.join().unwrap())
    })
}

fn qemu(site: &Site) -> Option<i32> {
    site.host(0).processes("qemu-system-x86").first().copied()
}

/// Each round strikes a little later.
fn kill_during_restore(site: &mut Site, round: usize) -> Result<()> {
    let wait = |_| {
        sleep(Duration::from_millis(10 * round as u64));
        Ok(())
    };
    break_restore(site, || qemu(site), wait)
}

/// Strikes when libvirtd has noted a node that has no pid yet, and in each round a little later.
fn kill_before_qemu(site: &mut Site, round: usize) -> Result<()> {
    let libvirtd = site.host(0).processes("libvirtd")[0];
    let is_starting = || {
        let mut files = fs::read_dir(format!("/proc/{libvirtd}/root/run/libvirt/qemu")).unwrap().flatten();
        files.any(|file| {
            file.path().extension().is_some_and(|it| it == "xml")
                && fs::read_to_string(file.path()).is_ok_and(|status| status.contains("up' pid='0'"))
        })
    };
    let hold = |pid| {
        sleep(Duration::from_millis(15 * round as u64));
        Ok(proc::signal(pid, Signal::STOP)?)
    };
    break_restore(site, || is_starting().then_some(libvirtd), hold)
}

/// The next libvirtd waits for that qemu's monitor for ever.
fn hang_during_restore(site: &mut Site, _: usize) -> Result<()> {
    break_restore(site, || qemu(site), |qemu| Ok(proc::signal(qemu, Signal::STOP)?))
}

/// In round 0 the disk is too small from the start. Otherwise it shrinks once its room has been checked.
fn fill_disk(site: &mut Site, round: usize) -> Result<()> {
    // On a busy machine a host may have declined its node when the job came back.
    let host = site.host(busier(site));
    let dir = site.work().join("parked").join(host.name()).display().to_string();
    let size = if round == 0 { "64m" } else { "400m" };
    host.exec(&["sh", "-c", &format!("mkdir -p {dir} && mount -t tmpfs -o size={size} small {dir}")])?;
    // No node can be saved meanwhile. The directory appears just before the check of the free space.
    host.signal(Daemon::LibvirtDbus, Signal::STOP)?;
    let parked = std::thread::scope(|scope| {
        let parking = scope.spawn(|| site.vc(0, &["park", JOB]).map_err(|why| why.to_string()));
        let is_checked = || match host.exec(&["ls", &dir]) {
            Ok(names) if names.contains(JOB) || parking.is_finished() => Ok(()),
            other => Err(format!("{other:?}")),
        };
        let checked = wait_for("the check of the disk", SOON, is_checked);
        sleep(Duration::from_millis(500));
        let shrunk = host.exec(&["mount", "-o", "remount,size=20m", &dir]);
        host.signal(Daemon::LibvirtDbus, Signal::CONT)
            .and(checked)
            .and(shrunk)
            .map(|_| parking.join().unwrap())
    })?;
    let left = host.exec(&["find", &dir, "-type", "f"])?;
    host.exec(&["umount", &dir])?;
    match parked {
        Err(why)
            if left.is_empty() && why.contains(if round == 0 { "MiB free" } else { "No space left" }) =>
        {
            Ok(())
        }
        other => failed(format!("{other:?}; left: {left}")),
    }
}

/// Loses what a reboot loses: the services, and /run.
fn reboot(site: &mut Site, round: usize) -> Result<()> {
    insist(site, "park")?;
    for host in if round == 2 { 0..2 } else { round..round + 1 } {
        site.services[host].process_mut().kill()?;
        site.host(host).exec(&["rm", "-r", "/run/trimtab-vc"])?;
        kill(site, host, Daemon::Libvirtd)?;
        site.restart_daemon(host)?;
        restart(site, host)?;
    }
    insist(site, "unpark")
}

/// With `park.at_shutdown` the job is parked, and comes back by itself.
fn shut_down(site: &mut Site, round: usize) -> Result<()> {
    // A host that has declined its node has nothing to park.
    let host = if site.guests()[round % 2] > 0 { round % 2 } else { busier(site) };
    site.services[host].process_mut().stop()?;
    if site.guests() != [0, 0] {
        return failed(format!("guests after the shutdown: {:?}", site.guests()));
    }
    if host == 1 {
        until(site, "the end of parking", |record| record.stage == Stage::Parked)?;
    }
    site.host(host).exec(&["rm", "-r", "/run/trimtab-vc"])?;
    restart(site, host)?;
    until(site, "the job's return", |record| record.stage == Stage::Ready).map(drop)
}

fn with_clock_ahead(site: &mut Site, round: usize, work: impl Fn(&mut Site) -> Result<()>) -> Result<()> {
    site.services[round % 2].start_ahead()?;
    work(site)?;
    restart(site, round % 2)
}

/// Empties a host with a fault: on it at once, on it while a node is copied, or on the target while a node is copied.
fn while_moving(site: &mut Site, round: usize, fault: impl Fn(&mut Site, usize) -> Result<()>) -> Result<()> {
    let (source, before) = (busier(site), site.guests());
    site.ctl(source, &["evacuate"])?;
    if round == 0 {
        until(site, "a target", |record| record.nodes.iter().any(|node| node.moving_to.is_some()))?;
    } else {
        let is_copied =
            || if site.guests()[1 - source] > before[1 - source] { Ok(()) } else { Err(site.logs()) };
        wait_for("a guest on the target", SOON, is_copied)?;
        sleep(Duration::from_millis(300));
    }
    fault(site, if round == 2 { 1 - source } else { source })?;
    // A new evacuation tries again at once what has failed.
    let empty = || {
        site.ctl(source, &["uncordon"]).map_err(|why| why.to_string())?;
        evacuate(site, source).map_err(|why| why.to_string())
    };
    Ok(wait_for("an empty host", 2 * SOON, empty).map(drop)?)
}

fn kill_during_move(site: &mut Site, round: usize) -> Result<()> {
    while_moving(site, round, |site, host| kill(site, host, Daemon::Libvirtd))
}

/// The nodes stay, and the admin is told why. They move once there is room.
fn fill_target(site: &mut Site, _: usize) -> Result<()> {
    if site.guests().contains(&1) || busier(site) == 0 {
        evacuate(site, 0)?;
    }
    site.ctl(1, &["cordon"])?;
    let fill = || {
        site.vc(0, &["up", "full", "-n", "2", "--vcpus", "2", "--mem", "128M", "--pack"])
            .map_err(|why| why.to_string())
    };
    wait_for("a full host", SOON, fill)?;
    let refused = site.ctl(1, &["evacuate", "--wait"]).map_err(|why| why.to_string());
    site.vc(0, &["down", "full"])?;
    match refused {
        Err(why) if why.contains("job-1 stays: there is no room") => {
            until(site, "a move", |record| record.nodes.iter().any(|node| node.host == "hosta"))?;
            evacuate(site, 1).map(drop)
        }
        other => failed(format!("{other:?}")),
    }
}
