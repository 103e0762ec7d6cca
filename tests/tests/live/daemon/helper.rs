//! The privileged helper with real guests: the threads that it frees and reserves, and its death.

use super::stage::{SOON, quick};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use std::time::Duration;
use trimtab_tests::outcome::can_migrate;
use trimtab_tests::testbed::wait_for;
use trimtab_tests::trimtab::{Start, Trimtab};
use trimtab_tests::{Guest, GuestSpec, Host, Process, Site, live, promise_eq};

fn spec(name: &str) -> GuestSpec {
    GuestSpec { linux: false, ..GuestSpec::new(name) }
}

/// One file of /proc for each thread of the guest.
fn of_threads(guest: &Guest, file: &str) -> Vec<String> {
    let tasks = std::fs::read_dir(format!("/proc/{}/task", guest.qemu_pid().unwrap())).unwrap();
    tasks.flatten().filter_map(|task| std::fs::read_to_string(task.path().join(file)).ok()).collect()
}

fn until(what: &str, limit: Duration, holds: impl Fn() -> bool) {
    wait_for(what, limit, || holds().then_some(()).ok_or_else(String::new)).unwrap();
}

fn signal_helper(host: &Host, signal: Signal) {
    let [pid] = host.processes("trimtab-helper")[..] else { panic!("there is not one helper") };
    kill_process(Pid::from_raw(pid).unwrap(), signal).unwrap();
}

fn sensor(trimtab: &Trimtab, name: &str) -> String {
    trimtab.json::<Value>(&["status"]).unwrap()["sensors"][name].as_str().unwrap().to_owned()
}

/// As after `virsh migrate` of a guest that Trimtab has pinned.
#[test]
fn live_threads_that_began_under_a_pin_are_freed_with_it() {
    let site = live!(Site::of(1).cpus(&[0, 1]));
    let host = site.host(0);
    let held = "<held xmlns='urn:trimtab:held:1'><knob name='emulator.affinity' original='cpus:all' set='cpus:0'/></held>";
    let guest = host.guest(&GuestSpec { metadata: held.to_owned(), iothreads: 0, ..spec("came") }).unwrap();
    host.virsh(&["emulatorpin came 0 --config", "destroy came", "start came"]).unwrap();
    let pinned = || {
        let all = of_threads(&guest, "status");
        all.iter().filter(|status| status.contains("Cpus_allowed_list:\t0\n")).count()
    };
    assert!(pinned() > 1);
    let trimtab = Trimtab::start(host, &Start::mode("observe")).unwrap();
    trimtab.given_back().unwrap();
    promise_eq!(pinned(), 0);
}

#[test]
fn live_the_daemon_outlives_its_helper_and_says_what_is_missing_without_one() {
    let site = live!(Site::of(1));
    let host = site.host(0);
    let _guest = host.guest(&spec("idle")).unwrap();
    let mut trimtab = Trimtab::start(host, &quick("observe")).unwrap();
    let has_knob = |trimtab: &Trimtab| {
        trimtab.json::<Value>(&["guest", "idle"]).is_ok_and(|it| it["knobs"]["cpu.reservation"] == "-1")
    };
    let read_again =
        |shares: u32| host.virsh(&[&format!("schedinfo idle --live cpu_shares={shares}")]).unwrap();
    until("perf events", SOON, || !sensor(&trimtab, "perf").starts_with("off") && has_knob(&trimtab));
    assert_eq!(sensor(&trimtab, "helper"), "on");
    signal_helper(host, Signal::STOP);
    read_again(500);
    until("the knob's absence", SOON, || !has_knob(&trimtab));
    signal_helper(host, Signal::KILL);
    until("a new helper", SOON, || !read_again(600).is_empty() && has_knob(&trimtab));
    trimtab.restart_with(&Start { config: "sensors.helper = false".to_owned(), ..quick("observe") }).unwrap();
    assert!(sensor(&trimtab, "helper").starts_with("off: by configuration; no perf events, no reservations"));
    assert_eq!(sensor(&trimtab, "perf"), "off: sensors.helper is false");
}

/// The hosts have PID namespaces, of which the tracepoints know nothing.
#[test]
fn live_the_stalls_of_real_guests_reach_the_display() {
    let site = live!(Site::of(1));
    let host = site.host(0);
    let metadata =
        "<guest xmlns='urn:trimtab:guest:1'><latency-target-ms>5</latency-target-ms></guest>".to_owned();
    let _guest = host.guest(&GuestSpec { metadata, ..spec("idle") }).unwrap();
    let trimtab = Trimtab::start(host, &quick("observe")).unwrap();
    wait_for("a p99 of its waiting", SOON, || {
        let shown: Value = trimtab.json(&["guest", "idle"]).map_err(|error| error.to_string())?;
        let has_waited = shown["wait_p99_ms"].as_f64().is_some_and(|p99| p99 > 0.0);
        has_waited.then_some(()).ok_or_else(|| format!("{}: {shown}", sensor(&trimtab, "stalls")))
    })
    .unwrap();
}

/// Holds a reservation for the guest as a daemon would, and asks for it again whenever the file /run/asked/again appears.
const HOLDER: &str = r#"use IO::Socket::UNIX; $| = 1; $pid = `cat /run/libvirt/qemu/job.pid` + 0;
    for (1..2400) {
        if (unlink '/run/asked/again') {
            $s = IO::Socket::UNIX->new(Peer => '/run/trimtab/helper', Type => SOCK_SEQPACKET) or die;
            $s->send(qq({"Reserve": {"pid": $pid, "runtime_us": 1200}})); $s->recv($answer, 999); print "$answer\n";
        }
        select undef, undef, undef, .05;
    }"#;

/// The number of the guest's threads under `SCHED_DEADLINE`.
fn reserved(guest: &Guest) -> usize {
    let is_reserved = |stat: &String| stat.rsplit_once(") ").unwrap().1.split(' ').nth(38) == Some("6");
    of_threads(guest, "stat").into_iter().filter(is_reserved).count()
}

fn holder(host: &Host) -> Process {
    host.give("trimtab", "700", "/run/asked".as_ref()).unwrap();
    let mut command = host.command_as("trimtab", None, "perl");
    command.args(["-e", HOLDER]);
    host.spawn(command, &host.dir().join("log/holder.out")).unwrap()
}

fn reserve(guest: &Guest, holder: &Process, vcpus: usize) {
    guest.host().exec(&["touch", "/run/asked/again"]).unwrap();
    let is_whole = || (reserved(guest) == vcpus).then_some(()).ok_or_else(|| holder.output());
    wait_for("a reservation", SOON, is_whole).unwrap();
}

/// On two CPUs, the kernel would not admit the second reservation if the first had kept its bandwidth. All hosts of all tests share
/// that bandwidth, so this one runs alone.
#[test]
fn loaded_a_reservation_of_eight_vcpus_stays_behind_in_a_migration() {
    let site = live!(can_migrate(), Site::of(2));
    let mut guest = site
        .host(0)
        .guest(&GuestSpec { vcpus: 8, max_vcpus: 8, disk: None, iothreads: 0, ..spec("job") })
        .unwrap();
    for (from, to) in [(site.host(0), site.host(1)), (site.host(1), site.host(0))] {
        let holder = holder(from);
        reserve(&guest, &holder, 8);
        from.virsh(&[&format!("migrate job --live --p2p qemu+tcp://{}/system", to.name())]).unwrap();
        guest = guest.on(to);
        promise_eq!(reserved(&guest), 0);
        assert_eq!(to.virsh(&["domstate job"]).unwrap().trim(), "running");
    }
}

#[test]
fn live_a_reservation_yields_to_a_pin_and_outlives_neither_its_holder_nor_the_helper() {
    let site = live!(Site::of(1));
    let host = site.host(0);
    let guest = host.guest(&GuestSpec { max_vcpus: 3, ..spec("job") }).unwrap();
    let mut holder = holder(host);
    let (reserve, reserved) = (|vcpus| reserve(&guest, &holder, vcpus), || reserved(&guest));
    reserve(2);
    host.virsh(&["setvcpus job 3 --live"]).unwrap();
    until("a reservation for the new vCPU", SOON, || reserved() == 3);
    signal_helper(host, Signal::KILL);
    until("its end with the helper", SOON, || reserved() == 0);
    reserve(3);
    drop(host.virsh(&["vcpupin job 0 0 --live"]));
    until("its end for a pin", SOON, || reserved() == 0);
    host.virsh(&["vcpupin job 0 0 --live", "vcpupin job 0 r --live"]).unwrap();
    reserve(3);
    holder.kill().unwrap();
    until("its end with the holder", SOON, || reserved() == 0);
}
