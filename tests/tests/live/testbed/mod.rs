//! Tests of the testbed itself: hosts, guest loads, fault injection, and cleanup after any kind of exit.

mod ends;
mod traces;

use rustix::process::Signal;
use std::path::Path;
use std::time::Duration;
use trimtab_tests::testbed::{proc, wait_for};
use trimtab_tests::trimtab::program;
use trimtab_tests::{Accel, Daemon, Guest, GuestSpec, Host, Init, Site, live};

/// Arguments of `busctl call` that list the domains.
const LIST_DOMAINS: [&str; 6] =
    ["org.libvirt", "/org/libvirt/QEMU", "org.libvirt.Connect", "ListDomains", "u", "0"];

#[test]
fn loaded_guests_run_their_loads_and_daemons_restart() {
    let site = live!(Site::of(1));
    let host = site.host(0);
    let specs = [
        GuestSpec::new("busy").load("cpu:1").weight(2048),
        GuestSpec { shares: (host.accel() == Accel::Tcg).then_some(512), ..GuestSpec::new("quiet") },
    ];
    let guests = host.guests(&specs).unwrap();
    let (busy, quiet) = (&guests[0], &guests[1]);
    let pids = [busy.qemu_pid().unwrap(), quiet.qemu_pid().unwrap()];
    assert_ne!(pids[0], pids[1]);
    let metadata = host.virsh(&["metadata busy --uri urn:trimtab:guest:1"]).unwrap();
    assert!(metadata.contains("2048"), "{metadata}");

    check_loads(host, busy, quiet);

    // SIGSTOP freezes a guest and SIGCONT resumes it.
    quiet.stop().unwrap();
    assert_eq!(proc::state(pids[1]), Some('T'));
    let still = quiet.ticks();
    std::thread::sleep(Duration::from_secs(2));
    assert_eq!(quiet.ticks(), still);
    quiet.cont().unwrap();
    quiet.wait_ticks(2).unwrap();

    // Restarting services does not affect guests.
    let before = busy.ticks().unwrap();
    check_restarts(host, busy, quiet, pids);
    check_killed_and_frozen_services(host);
    assert_eq!([busy.qemu_pid().unwrap(), quiet.qemu_pid().unwrap()], pids);
    busy.wait_ticks(2).unwrap();
    assert!(busy.ticks().unwrap() > before);

    // libvirt reports a killed guest as shut off.
    quiet.kill().unwrap();
    wait_for("libvirt sees the death", Duration::from_secs(10), || {
        let state = host.virsh(&["domstate quiet"]).map_err(|e| e.to_string())?;
        if state.trim() == "shut off" { Ok(()) } else { Err(state) }
    })
    .unwrap();
    assert!(quiet.qemu_pid().is_err());
    site.down().unwrap();
}

/// Guests run the requested load, which can be changed at run time.
fn check_loads(host: &Host, busy: &Guest, quiet: &Guest) {
    let rates = |guest: &Guest, seconds: u64| {
        let from = guest.stats().unwrap();
        std::thread::sleep(Duration::from_secs(seconds));
        from.rates(&guest.stats().unwrap())
    };
    let (one, idle) = (rates(busy, 2), rates(quiet, 2));
    // Ratios only: the machine may be busy with other tests.
    assert!(one.cpu_cores > 4.0 * idle.cpu_cores, "{one:?} {idle:?}");
    busy.load("io").unwrap();
    quiet.load("cpu:2").unwrap();
    let (writes, burns) = (rates(busy, 3), rates(quiet, 2));
    assert!(writes.write_mb_per_s > 20.0 * one.write_mb_per_s, "{writes:?} {one:?}");
    assert!(burns.cpu_cores > 4.0 * idle.cpu_cores, "{burns:?} {idle:?}");
    // /proc and libvirt agree on the bytes written.
    let by_libvirt = || -> f64 {
        let text = host.virsh(&["domstats busy --block"]).unwrap();
        text.lines().find_map(|l| l.trim().strip_prefix("block.0.wr.bytes=")).unwrap().parse().unwrap()
    };
    // Bracket the libvirt query with two /proc reads: on a busy machine each is slow, and the guest keeps writing.
    let by_proc = || busy.stats().unwrap().written as f64;
    let look = || (by_proc(), by_libvirt(), by_proc());
    let first = look();
    std::thread::sleep(Duration::from_secs(4));
    let last = look();
    let (least, libvirt, most) = (last.0 - first.2, last.1 - first.1, last.2 - first.0);
    let as_told = 0.8 * least..1.25 * most;
    assert!(as_told.contains(&libvirt), "written by libvirt {libvirt}, by /proc {least} to {most}");
    busy.load("idle").unwrap();
    quiet.load("idle").unwrap();
}

/// Each service can be restarted, and the guests keep their `pids`.
fn check_restarts(host: &Host, busy: &Guest, quiet: &Guest, pids: [i32; 2]) {
    for daemon in [Daemon::Libvirtd, Daemon::LibvirtDbus, Daemon::Bus] {
        host.restart(daemon).unwrap();
        assert_eq!([busy.qemu_pid().unwrap(), quiet.qemu_pid().unwrap()], pids, "after {daemon:?}");
    }
    host.stop(Daemon::LibvirtDbus).unwrap();
    assert!(!host.busctl("call").args(LIST_DOMAINS).output().unwrap().status.success());
    host.start_daemon(Daemon::LibvirtDbus).unwrap();
    let list = host.busctl("call").args(LIST_DOMAINS).output().unwrap();
    assert!(String::from_utf8_lossy(&list.stdout).contains(busy.object_path().as_str()), "{list:?}");
}

/// A killed service disappears at once. A frozen one stays but does not reply.
fn check_killed_and_frozen_services(host: &Host) {
    host.signal(Daemon::Libvirtd, Signal::KILL).unwrap();
    assert!(host.processes("libvirtd").is_empty() && host.virsh(&["list"]).is_err());
    host.start_daemon(Daemon::Libvirtd).unwrap();
    host.signal(Daemon::LibvirtDbus, Signal::STOP).unwrap();
    let within = |seconds: &str| {
        let mut command = host.command("timeout");
        command.args([seconds, "busctl", "--system", "call"]).args(LIST_DOMAINS);
        command.output().unwrap().status.success()
    };
    assert!(!within("1"));
    host.signal(Daemon::LibvirtDbus, Signal::CONT).unwrap();
    assert!(within("30"));
}

#[test]
fn live_processes_run_inside_the_host() {
    let site = live!(Site::of(2));
    let (a, b) = (site.host(0), site.host(1));
    // Two hosts can reach each other until the link is cut.
    let ping = |to: &Host| {
        let script = format!("exec 3<>/dev/tcp/{}/16509", to.address());
        a.command("timeout").args(["1", "bash", "-c", &script]).output().unwrap().status.success()
    };
    let reached = || if ping(b) { Ok(()) } else { Err("no answer".to_owned()) };
    wait_for("the wire", Duration::from_secs(20), reached).unwrap();
    b.cut().unwrap();
    assert!(!ping(b));
    b.mend().unwrap();
    wait_for("the mended wire", Duration::from_secs(20), reached).unwrap();
    // `exec` and `spawn` run inside the host's namespaces and cgroups.
    assert_eq!(a.exec(&["hostname"]).unwrap().trim(), "hosta");
    let groups = a.exec(&["cat", "/proc/self/cgroup"]).unwrap();
    assert!(groups.lines().all(|l| l.ends_with(":/") || l.ends_with(":/init.scope")), "{groups}");
    let mut sleeper = a.command("sleep");
    sleeper.arg("1000");
    let log = a.dir().join("log/sleeper.out");
    let mut sleeper = a.spawn(sleeper, &log).unwrap();
    assert_eq!(proc::command_line(sleeper.pid()).unwrap(), "sleep 1000");
    assert_eq!(proc::namespace(sleeper.pid(), "net"), proc::namespace(a.init_pid(), "net"));
    let pid = sleeper.pid();
    assert_eq!(sleeper.stop().unwrap().code(), None, "ended by the signal");
    assert!(!proc::alive(pid));
    let error = a.exec(&["sh", "-c", "echo why >&2; exit 3"]).unwrap_err().to_string();
    assert!(error.contains("why") && error.contains('3'), "{error}");
    site.down().unwrap();
}

#[test]
fn live_systemd_host_runs_guests() {
    let unit =
        "[Service]\nType=oneshot\nRemainAfterExit=yes\nExecStart=/bin/sh -c 'echo ran > /run/tb-unit-ran'\n";
    let options = Site::of(1).systemd().each(|h| h.units.push(("probe.service".into(), unit.into())));
    let site = live!(options);
    let host = site.host(0);
    assert_eq!(host.spec().init, Init::Systemd);
    assert_eq!(proc::comm(host.init_pid()).unwrap(), "systemd");
    host.exec(&["systemctl", "start", "probe.service"]).unwrap();
    assert_eq!(host.exec(&["cat", "/run/tb-unit-ran"]).unwrap().trim(), "ran");
    let guest = host.guest(&GuestSpec::new("one")).unwrap();
    // A guest that hangs while booting gets a new qemu.
    let hung = guest.qemu_pid().unwrap();
    host.virsh(&["suspend one"]).unwrap();
    let restarted = guest.restart_unless_booted(Duration::from_secs(1));
    // That one may hang by itself, and then gets the second try that every guest has.
    restarted.or_else(|_| guest.restart_unless_booted(Duration::ZERO)).unwrap();
    let pid = guest.qemu_pid().unwrap();
    assert_ne!(pid, hung);
    host.restart(Daemon::Libvirtd).unwrap();
    assert_eq!(guest.qemu_pid().unwrap(), pid);
    guest.wait_ticks(1).unwrap();
    host.virsh(&["vcpupin one 0 0 --live"]).unwrap();
    // The built programs are visible, wherever the build directory is.
    host.exec(&["test", "-x", &program("trimtabd").unwrap().display().to_string()]).unwrap();
    // Writes to the root file system stay in the overlay.
    host.exec(&["sh", "-c", "echo x > /etc/trimtab-testbed-was-here"]).unwrap();
    assert!(!Path::new("/etc/trimtab-testbed-was-here").exists());
    site.down().unwrap();
}
