//! Every move ends: at a limit, when it is cancelled, or with its guest on the target however slow that is.

use super::{has_stayed, leave, start, with_hosts};
use rustix::process::Signal;
use std::time::{Duration, Instant};
use trimtab_tests::scenario::disks::{Hosts, LOCAL, Scribe, Work};
use trimtab_tests::testbed::{proc, qemu_major, wait_for};
use trimtab_tests::{Daemon, promise_eq};

/// A guest that changes 4 MiB of memory all the time never converges at this rate.
const NARROW: &str = "bandwidth_mib_per_s = 2";
/// From qemu 10.0 on, this gives parallel streams.
const STREAMS: &str = "encrypt = false\nstreams = 3";
const PATIENCE: Duration = Duration::from_secs(60);

/// How far qemu throttles the guest, in percent.
fn throttle(hosts: &Hosts, guest: &str) -> u32 {
    let job = hosts.host(0).virsh(&[&format!("domjobinfo {guest}")]).unwrap_or_default();
    let figure = job.lines().find_map(|line| line.strip_prefix("Auto converge throttle:"));
    figure.map_or(0, |figure| figure.trim().parse().unwrap())
}

/// Asserts that the guest runs on the first host only, and that qemu neither migrates nor throttles it.
#[track_caller]
fn runs_at_full_speed(hosts: &Hosts, guest: &str) {
    let qemu = hosts.host(0).virsh(&[&format!("qemu-monitor-command {guest} query-migrate")]).unwrap();
    // On a busy machine the deadline may come before qemu has begun.
    let is_over = qemu.contains("\"status\":\"cancelled\"") || qemu.contains("\"return\":{}");
    assert!(is_over && !qemu.contains("throttle"), "{qemu}");
    promise_eq!(hosts.host(1).virsh(&["list --all --name"]).unwrap().trim(), "");
    hosts.goes_on(guest).unwrap();
}

/// Starts an evacuation, and waits until the move has come this far.
fn evacuate_until(hosts: &Hosts, what: &str, has_come: impl Fn() -> bool) {
    hosts.wait_until_known(0).unwrap();
    hosts.ctl(0, &["evacuate"]).unwrap();
    let state = || if has_come() { Ok(()) } else { Err(format!("{:?}", hosts.last_move(0))) };
    wait_for(what, PATIENCE, state).unwrap();
}

/// Starts the guest `log` with a full local disk, and waits until that is being copied. Returns what it held.
fn copy_begins(hosts: &Hosts, work: Work) -> Vec<Vec<u8>> {
    hosts.sh(0, "head -c 16M /dev/urandom > $LOCAL/log.raw").unwrap();
    let before = start(hosts, &Scribe::new("log", work, &hosts.disks(&[format!("{LOCAL}/log.raw")])));
    let is_copied =
        || hosts.host(0).virsh(&["domjobinfo log"]).is_ok_and(|job| job.contains("File processed"));
    evacuate_until(hosts, "the copy", is_copied);
    before
}

/// Waits until the target has deleted the unfinished copy.
fn is_cleared_away(hosts: &Hosts) {
    let is_cleared =
        || Some(hosts.sh(1, "ls $LOCAL").unwrap()).filter(|files| !files.is_empty()).map_or(Ok(()), Err);
    wait_for("the unfinished copy to be deleted", PATIENCE, is_cleared).unwrap();
}

#[test]
fn live_a_guest_that_never_converges_is_given_up_at_each_limit() {
    with_hosts("shared", |hosts| {
        hosts.start(0, &Scribe::new("busy", Work::Churn, "")).unwrap();
        for (settings, key, most) in [
            (
                "max_throttle_percent = 0\ndeadline_s_per_gib = 1",
                "deadline of 10 s (cluster.deadline_s_per_gib)",
                0,
            ),
            ("max_throttle_percent = 25", "cluster.max_throttle_percent", 30),
            ("max_throttle_s = 1", "cluster.max_throttle_s", 50),
        ] {
            hosts.configure("shared", &format!("{NARROW}\n{settings}")).unwrap();
            let (mut highest, told) = (0, std::sync::OnceLock::new());
            std::thread::scope(|scope| {
                let evacuation = scope.spawn(|| told.set(hosts.evacuate(0).unwrap()));
                while !evacuation.is_finished() {
                    highest = highest.max(throttle(hosts, "busy"));
                    std::thread::sleep(Duration::from_millis(500));
                }
            });
            println!("{key}: {:?} s, throttled by {highest} %", hosts.last_move(0).unwrap().unwrap().seconds);
            has_stayed(hosts, told.get().unwrap(), "busy", key);
            assert!(highest <= most && (highest > 0) == (most > 0), "{key}: {highest} %");
            runs_at_full_speed(hosts, "busy");
        }
    });
}

/// Starts a guest that changes its memory ten times as fast as the link carries it.
fn start_sweeping(hosts: &Hosts, settings: &str) {
    hosts.configure("shared", settings).unwrap();
    hosts.host(1).slow(hosts.host(0), 8, 50).unwrap();
    hosts.start(0, &Scribe::new("busy", Work::Sweep, "")).unwrap();
}

/// Whether qemu's parameters for migration have this text.
fn qemu_has(hosts: &Hosts, text: &str) -> bool {
    hosts.host(0).virsh(&["qemu-monitor-command busy query-migrate-parameters"]).unwrap().contains(text)
}

/// Asserts that the guest has started once, and has found all its pages as it left them.
fn has_its_memory(hosts: &Hosts) {
    (0..12).for_each(|_| hosts.goes_on("busy").unwrap());
    promise_eq!(['B', 'X'].map(|letter| hosts.printed("busy", letter)), [1, 0]);
}

#[test]
fn live_a_guest_that_never_converges_leaves_in_the_pause_that_was_announced() {
    with_hosts("shared", |hosts| {
        start_sweeping(hosts, "max_pause_s = 60\nmax_throttle_s = 30");
        leave(hosts, 0, &["busy"]);
        let it = hosts.last_move(0).unwrap().unwrap();
        let (announced, paused) = (it.expected_downtime_s.unwrap(), it.downtime_s.unwrap());
        println!("announced {announced:.1} s, paused {paused:.1} s");
        assert!(hosts.ctl(0, &["notes"]).unwrap().contains(&format!("is paused for about {announced:.0} s")));
        assert!(announced > 5.0 && (paused / announced - 1.0).abs() <= 0.3, "{it:?}");
        has_its_memory(hosts);
    });
}

#[test]
fn live_a_paused_guest_runs_again_when_its_link_dies() {
    cut_link_during_pause("");
}

#[test]
fn live_a_paused_guest_runs_again_when_the_link_of_its_streams_dies() {
    cut_link_during_pause(STREAMS);
}

fn cut_link_during_pause(settings: &str) {
    with_hosts("shared", |hosts| {
        start_sweeping(hosts, &format!("max_pause_s = 55\nmax_throttle_s = 3\n{settings}"));
        evacuate_until(hosts, "the pause", || hosts.running(0).unwrap().is_empty());
        let since = Instant::now();
        hosts.host(1).cut().unwrap();
        hosts.goes_on("busy").unwrap();
        println!("paused for {:?}", since.elapsed());
        assert!(since.elapsed() < Duration::from_secs(55));
        hosts.host(1).mend().unwrap();
        hosts.ctl(0, &["uncordon"]).unwrap();
        has_its_memory(hosts);
    });
}

#[test]
fn live_an_encrypted_move_has_no_parallel_streams() {
    with_hosts("shared", |hosts| {
        start_sweeping(hosts, "streams = 3");
        evacuate_until(hosts, "throttling", || throttle(hosts, "busy") > 0);
        let has = hosts.host(0).virsh(&["qemu-monitor-command busy query-migrate-capabilities"]).unwrap();
        promise_eq!(has.contains(r#"{"state":false,"capability":"multifd"}"#), true, "{has}");
        hosts.ctl(0, &["uncordon"]).unwrap();
    });
}

#[test]
fn live_parallel_streams_and_a_longer_downtime_reach_qemu_and_are_taken_back() {
    with_hosts("shared", |hosts| {
        start_sweeping(hosts, &format!("{STREAMS}\nmax_downtime_ms = 500"));
        let has_grown =
            || hosts.host(0).virsh(&["migrate-getmaxdowntime busy"]).is_ok_and(|ms| ms.trim() == "500");
        evacuate_until(hosts, "a longer downtime", has_grown);
        assert_eq!(qemu_has(hosts, "\"multifd-channels\":3"), qemu_major() >= 10);
        hosts.ctl(0, &["moves", "--cancel"]).unwrap();
        runs_at_full_speed(hosts, "busy");
        assert!(qemu_has(hosts, "\"downtime-limit\":300"));
        hosts.host(1).slow(hosts.host(0), 1_000, 50).unwrap();
        leave(hosts, 0, &["busy"]);
        has_its_memory(hosts);
    });
}

#[test]
fn live_a_throttled_move_is_stopped_on_either_host_and_by_uncordon() {
    with_hosts("shared", |hosts| {
        hosts.configure("shared", NARROW).unwrap();
        hosts.start(0, &Scribe::new("busy", Work::Churn, "")).unwrap();
        assert_eq!(hosts.ctl(0, &["moves", "--cancel"]).unwrap(), "No guest is on its way.\n");
        for (host, command, state) in [
            (0, &["moves", "--cancel", "busy"][..], "stayed: cancelled"),
            (0, &["uncordon"], "stayed: the evacuation was called off"),
            (1, &["moves", "--cancel", "--json"], "stayed: given up: its target has called it off"),
        ] {
            evacuate_until(hosts, "throttling", || throttle(hosts, "busy") > 0);
            let unknown = hosts.ctl(host, &["moves", "--cancel", "other"]).unwrap_err().to_string();
            assert!(unknown.contains("exit status: 5"), "{unknown}");
            let stopped = Instant::now();
            let said = hosts.ctl(host, command).unwrap();
            let is_over =
                || hosts.last_move(0).unwrap().filter(|it| it.seconds.is_some()).ok_or_else(String::new);
            let over = wait_for("the end of the move", Duration::from_secs(5), is_over).unwrap();
            println!("{command:?}: over after {:?}: {said}", stopped.elapsed());
            assert_eq!(over.state, state);
            runs_at_full_speed(hosts, "busy");
        }
        hosts.ctl(0, &["uncordon"]).unwrap();
    });
}

#[test]
fn live_a_disk_that_is_written_faster_than_the_link_carries_moves_only_if_its_guest_may_be_slowed() {
    with_hosts("copied", |hosts| {
        hosts.configure("copied", "bandwidth_mib_per_s = 2").unwrap();
        let before = copy_begins(hosts, Work::Flood);
        hosts.ctl(0, &["moves", "--cancel"]).unwrap();
        hosts.goes_on("log").unwrap();
        is_cleared_away(hosts);
        hosts.configure("copied", "bandwidth_mib_per_s = 2\nmax_throttle_percent = 0").unwrap();
        has_stayed(
            hosts,
            &hosts.evacuate(0).unwrap(),
            "log",
            "faster than the link carries it, and must not be slowed",
        );
        is_cleared_away(hosts);
        hosts.configure("copied", "bandwidth_mib_per_s = 2").unwrap();
        leave(hosts, 0, &["log"]);
        assert!(hosts.ctl(0, &["notes"]).unwrap().contains("its writes wait for the target"));
        let [here, there] = [0, 1].map(|host| hosts.last_move(host).unwrap().unwrap());
        println!("{here:?}");
        assert_eq!(here.expected_s, there.expected_s, "the promise outlasts the first attempt");
        promise_eq!(hosts.lost_bytes("log", &before).unwrap(), 0);
    });
}

#[test]
fn live_a_link_that_dies_while_a_disk_is_copied_costs_no_write() {
    with_hosts("copied", |hosts| {
        hosts.configure("copied", "bandwidth_mib_per_s = 1").unwrap();
        let before = copy_begins(hosts, Work::Write);
        hosts.host(1).cut().unwrap();
        std::thread::sleep(Duration::from_secs(10));
        hosts.goes_on("log").unwrap();
        std::thread::sleep(Duration::from_secs(35));
        hosts.host(1).mend().unwrap();
        let is_over =
            || hosts.last_move(0).unwrap().filter(|it| it.seconds.is_some()).ok_or_else(String::new);
        let over = wait_for("the end of the move", 2 * PATIENCE, is_over).unwrap();
        println!("{over:?}");
        hosts.ctl(0, &["uncordon"]).unwrap();
        assert!(over.state.starts_with("stayed"), "{over}");
        is_cleared_away(hosts);
        promise_eq!(hosts.lost_bytes("log", &before).unwrap(), 0);
    });
}

#[test]
fn live_a_target_that_is_slow_to_start_qemu_is_waited_for() {
    with_hosts("shared", |hosts| {
        let reload = "kill -HUP $(pidof libvirtd); sleep 2";
        // Longer than a transfer may stand still.
        let hook = "#!/bin/sh\n[ $2 != prepare ] || [ $1 != slow ] || { [ -e /run/guests/starts ] || sleep 43; echo >> /run/guests/starts; }";
        let script = format!(
            "mkdir -p /etc/libvirt/hooks; cd /etc/libvirt/hooks; echo '{hook}' > qemu; chmod +x qemu; {reload}"
        );
        hosts.sh(1, &script).unwrap();
        hosts.start(0, &Scribe::new("slow", Work::Idle, "")).unwrap();
        leave(hosts, 0, &["slow"]);
        assert_eq!(hosts.sh(1, "wc -l < /run/guests/starts").unwrap(), "1\n");
    });
}

/// The next libvirtd waits for that qemu's monitor for ever.
#[test]
fn live_a_copy_that_hangs_while_it_starts_is_ended() {
    break_start(":", |_| ());
}

/// libvirtd leaves this status if it dies a few milliseconds earlier. The next one lists the domain for ever, and cannot destroy it.
#[test]
fn live_a_copy_that_has_no_qemu_while_it_starts_is_named_and_its_move_ends() {
    let no_pid = r#"cd /run/libvirt/qemu; kill -KILL $(cat db.pid); sed -i "/<domstatus/s/pid='[0-9]*'/pid='0'/" db.xml"#;
    break_start(no_pid, |hosts| {
        await_move(hosts, 0, "stayed");
        await_move(hosts, 1, "did not come");
        let notes = hosts.ctl(1, &["notes", "--json"]).unwrap();
        assert!(notes.contains("delete /run/libvirt/qemu/db.xml on hostb"), "{notes}");
        hosts.sh(1, "rm /run/libvirt/qemu/db.xml").unwrap();
        hosts.host(1).signal(Daemon::Libvirtd, Signal::KILL).unwrap();
        hosts.host(1).start_daemon(Daemon::Libvirtd).unwrap();
    });
}

/// Waits until a host's newest move is one of the guest db, with this outcome.
fn await_move(hosts: &Hosts, host: usize, outcome: &str) {
    wait_for(outcome, 3 * PATIENCE, || match hosts.last_move(host) {
        Ok(Some(it)) if it.guest == "db" && it.state.starts_with(outcome) => Ok(()),
        other => Err(format!("{other:?}")),
    })
    .unwrap();
}

/// Stops the target's qemu as it starts, kills its libvirtd, and runs a script there before the next libvirtd starts. After
/// `mend`, the guest must arrive.
fn break_start(script: &str, mend: fn(&Hosts)) {
    with_hosts("copied", |hosts| {
        hosts.sh(0, "image $LOCAL/db.raw raw 1").unwrap();
        let before =
            start(hosts, &Scribe::new("db", Work::Write, &hosts.disks(&[format!("{LOCAL}/db.raw")])));
        let target = hosts.host(1);
        hosts.ctl(0, &["evacuate"]).unwrap();
        let began = Instant::now();
        // `wait_for` would look too seldom.
        let hung = loop {
            match target.processes("qemu-system-x86").first() {
                Some(pid) => break *pid,
                None => assert!(began.elapsed() < PATIENCE, "no qemu has started"),
            }
        };
        proc::signal(hung, Signal::STOP).unwrap();
        target.signal(Daemon::Libvirtd, Signal::KILL).unwrap();
        hosts.sh(1, script).unwrap();
        target.start_daemon(Daemon::Libvirtd).unwrap();
        mend(hosts);
        await_move(hosts, 0, "moved");
        assert!(!proc::alive(hung));
        promise_eq!(hosts.lost_bytes("db", &before).unwrap(), 0);
    });
}

#[test]
fn live_a_copy_whose_source_has_gone_waits_until_it_is_adopted() {
    with_hosts("shared", |hosts| {
        hosts.configure("shared", NARROW).unwrap();
        hosts.start(0, &Scribe::new("db", Work::Churn, "")).unwrap();
        let is_copied =
            || hosts.host(0).virsh(&["domjobinfo db"]).is_ok_and(|job| job.contains("Memory processed"));
        evacuate_until(hosts, "the copy", is_copied);
        // libvirt finishes the migration, but nobody can tell the target that the source's qemu has ended.
        let source = hosts.site.daemons[0].process().pid();
        proc::signal(source, Signal::STOP).unwrap();
        hosts.host(0).virsh(&["migrate-setspeed db 1000"]).unwrap();
        let has_left =
            || hosts.host(0).processes("qemu-system-x86").first().map_or(Ok(()), |pid| Err(pid.to_string()));
        wait_for("the source's qemu to end", PATIENCE, has_left).unwrap();
        hosts.host(1).cut().unwrap();
        await_move(hosts, 1, "in doubt");
        promise_eq!(hosts.running(1).unwrap(), [""; 0]);
        hosts.ctl(1, &["adopt", "db"]).unwrap();
        await_move(hosts, 1, "moved");
        assert_eq!(hosts.place("db").unwrap(), 1);
        hosts.host(1).mend().unwrap();
        proc::signal(source, Signal::CONT).unwrap();
        await_move(hosts, 0, "moved");
        promise_eq!((hosts.place("db").unwrap(), hosts.printed("db", 'B')), (1, 1));
    });
}
