//! The helper behind a real socket, with a stand-in for qemu whose threads are real. Most tests need root.

use super::*;
use rustix::net::{AddressFamily, SocketAddrUnix, SocketType};
use std::os::fd::AsFd;
use std::process::{Child, Command, Stdio};
use std::time::Instant;

const PATIENCE: Duration = Duration::from_secs(5);
const STAND_IN: &str = "TRIMTAB_TEST_QEMU";

/// The body of the stand-in: two vCPUs that spin, and one that sleeps.
#[test]
fn qemu() {
    if std::env::var_os(STAND_IN).is_none() {
        return;
    }
    for (name, spins) in [("CPU 0/KVM", true), ("CPU 1/KVM", true), ("CPU 2/KVM", false)] {
        let work = move || loop {
            if spins { std::hint::spin_loop() } else { std::thread::park() }
        };
        let _: std::thread::JoinHandle<()> =
            std::thread::Builder::new().name(name.to_owned()).spawn(work).unwrap();
    }
    std::thread::sleep(Duration::from_secs(30));
}

fn until(what: &str, limit: Duration, mut holds: impl FnMut() -> bool) {
    let start = Instant::now();
    while !holds() {
        assert!(start.elapsed() < limit, "{what}");
        std::thread::sleep(Duration::from_millis(5));
    }
}

/// A listening socket, and a guest with a pid file.
struct Rig {
    dir: tempfile::TempDir,
    listener: OwnedFd,
    qemu: Child,
    pid: i32,
    vcpus: Vec<guest::Thread>,
}

impl Rig {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let listener = rustix::net::socket(AddressFamily::UNIX, SocketType::SEQPACKET, None).unwrap();
        rustix::net::bind(&listener, &SocketAddrUnix::new(dir.path().join("socket")).unwrap()).unwrap();
        rustix::net::listen(&listener, 8).unwrap();
        let mut command = Command::new(std::env::current_exe().unwrap());
        command.args(["--exact", "helper::tests::qemu", "--", "-name", "guest=g"]).env(STAND_IN, "1");
        let qemu = command.stdout(Stdio::null()).spawn().unwrap();
        let pid = i32::try_from(qemu.id()).unwrap();
        std::fs::write(dir.path().join("g.pid"), pid.to_string()).unwrap();
        std::fs::write(dir.path().join("driver.pid"), std::process::id().to_string()).unwrap();
        let guest = guest::Guests::default().get(pid).unwrap();
        until("three vCPUs", PATIENCE, || guest.vcpus().len() == 3);
        Self { dir, listener, qemu, pid, vcpus: guest.vcpus() }
    }

    /// `None` unless this is root on a machine whose CPUs it may all use.
    fn privileged(test: &str) -> Option<Self> {
        let rig = rustix::process::geteuid().is_root().then(Self::new);
        let rig = rig
            .filter(|rig| reservations::check(&rig.vcpus).is_ok() && rig.vcpus[0].cpus().unwrap().len() > 1);
        if rig.is_none() {
            assert!(std::env::var_os("TRIMTAB_REQUIRE_LIVE").is_none_or(|it| it != "1"), "{test} needs root");
            io::Write::write_all(
                &mut io::stderr(),
                format!("SKIPPED {test}: it needs root and all of two CPUs or more\n").as_bytes(),
            )
            .unwrap();
        }
        rig
    }

    fn serve(&self, uid: u32) -> std::thread::JoinHandle<()> {
        let (listener, dir) = (self.listener.try_clone().unwrap(), self.dir.path().to_owned());
        std::thread::spawn(move || server::run(listener.as_fd(), uid, &dir).unwrap())
    }

    fn client(&self, patience: Duration) -> Helper {
        Helper::new(Place::Socket(self.dir.path().join("socket")), patience)
    }

    fn reserved(&self) -> usize {
        self.vcpus.iter().filter(|vcpu| reservations::left_on(std::slice::from_ref(vcpu)).is_some()).count()
    }
}

impl Drop for Rig {
    fn drop(&mut self) {
        self.qemu.kill().unwrap();
        self.qemu.wait().unwrap();
    }
}

fn own_uid() -> u32 {
    rustix::process::geteuid().as_raw()
}

#[test]
fn another_user_gets_no_answer() {
    let rig = Rig::new();
    rig.serve(own_uid() + 1);
    assert!(is_away(&rig.client(PATIENCE).probe().unwrap_err()));
}

#[test]
fn only_the_threads_of_a_guest_are_touched() {
    let (rig, own) = (Rig::new(), i32::try_from(std::process::id()).unwrap());
    rig.serve(own_uid());
    let helper = rig.client(PATIENCE);
    let no_guest = format!("process {own} is no guest");
    assert_eq!(helper.switches(own, own, false).unwrap_err().to_string(), no_guest);
    assert_eq!(helper.reserve(own, 1_000).unwrap_err().to_string(), no_guest);
    assert_eq!(helper.follow_emulator(own, &CpuSet::one(0)).unwrap_err().to_string(), no_guest);
    for tid in [own, 0, -1] {
        assert_eq!(helper.switches(rig.pid, tid, false).unwrap_err().raw_os_error(), Some(libc::ESRCH));
    }
    if helper.probe().unwrap().software.is_ok() {
        let event = helper.switches(rig.pid, rig.vcpus[0].tid, true).unwrap();
        until("run time", PATIENCE, || perf::count(&event).unwrap() > 0);
    }
}

#[test]
fn guests_that_cannot_be_listed_are_not_taken_for_none() {
    let dir = tempfile::tempdir().unwrap();
    server::end_all(&dir.path().join("absent")).unwrap();
    std::fs::create_dir(dir.path().join("g.pid")).unwrap();
    assert_eq!(server::end_all(dir.path()).unwrap_err().kind(), ErrorKind::IsADirectory);
    let released = Service::of_libvirt(dir.path()).answer(&Request::Release { pid: 1 }, 0);
    assert_eq!(released.unwrap_err().kind(), ErrorKind::IsADirectory);
}

#[test]
fn a_helper_that_hangs_costs_one_time_out_and_its_late_answer_is_dropped() {
    let rig = Rig::new();
    let (helper, start) = (rig.client(Duration::from_millis(500)), Instant::now());
    assert!((0..20).all(|_| is_away(&helper.energy().unwrap_err())));
    assert!(start.elapsed() < PATIENCE && helper.status().contains("does not answer"));
    helper.release(rig.pid).unwrap();
    assert_eq!(helper.reservation(rig.pid), None);
    rig.serve(own_uid());
    until("an answer", PATIENCE, || helper.probe().inspect_err(|error| assert!(is_away(error))).is_ok());
    assert_eq!(helper.status(), "on");
}

#[test]
fn a_reservation_limits_its_vcpus_over_renewals_and_ends_with_its_connection() {
    let Some(rig) = Rig::privileged("a_reservation_limits_its_vcpus") else { return };
    let (server, helper) = (rig.serve(0), rig.client(PATIENCE));
    assert_eq!(helper.reservation(rig.pid), Some(None));
    assert!(helper.reserve(rig.pid, 8_000).is_err() && helper.reserve(rig.pid, 0).is_err());
    helper.reserve(rig.pid, 1_600).unwrap();
    let (start, ran_ns) = (Instant::now(), rig.vcpus[0].run_ns().unwrap());
    let mut has_paused = false;
    while start.elapsed() < Duration::from_millis(2_600) {
        assert_eq!(helper.reservation(rig.pid), Some(Some(1_600)));
        for _ in 0..20 {
            has_paused |= rig.reserved() < 3;
            std::thread::sleep(Duration::from_millis(2));
        }
    }
    let part = (rig.vcpus[0].run_ns().unwrap() - ran_ns) as f64 / start.elapsed().as_nanos() as f64;
    assert!(has_paused && (0.15..0.26).contains(&part), "{has_paused} {part}");
    drop(helper);
    server.join().unwrap();
    assert_eq!(rig.reserved(), 0);
}

#[test]
fn a_reservation_is_whole_or_absent() {
    let Some(rig) = Rig::privileged("a_reservation_is_whole_or_absent") else { return };
    let (server, helper) = (rig.serve(0), rig.client(PATIENCE));
    if rig.vcpus[0].cpus().unwrap().len() == 2 {
        assert!(helper.reserve(rig.pid, 5_600).unwrap_err().to_string().contains("admits no more"));
        assert_eq!((rig.reserved(), helper.reservation(rig.pid)), (0, Some(None)));
    }
    helper.reserve(rig.pid, 1_200).unwrap();
    helper.reserve(rig.pid, 1_500).unwrap();
    assert_eq!((rig.reserved(), reservations::left_on(&rig.vcpus)), (3, Some(1_500)));
    let chrt = Command::new("chrt").args(["--batch", "--pid", "0", &rig.vcpus[0].tid.to_string()]).status();
    assert!(chrt.unwrap().success());
    until("the end", PATIENCE, || rig.reserved() == 0);
    assert_eq!(helper.reservation(rig.pid), None);
    helper.release(rig.pid).unwrap();
    assert_eq!(deadline::policy(&rig.vcpus[0]), Some(deadline::Policy::Foreign));
    drop(helper);
    server.join().unwrap();
}

#[test]
fn what_a_killed_helper_has_left_is_seen_and_ended() {
    let Some(rig) = Rig::privileged("what_a_killed_helper_has_left") else { return };
    let here = Helper::default();
    assert!(here.reserve(rig.pid, 1_200).is_err());
    deadline::enter(&rig.vcpus[2], 1_200).unwrap();
    assert_eq!(here.reservation(rig.pid), Some(Some(1_200)));
    here.release(rig.pid).unwrap();
    assert_eq!((rig.reserved(), here.reservation(rig.pid)), (0, None));
    deadline::enter(&rig.vcpus[2], 1_200).unwrap();
    rig.serve(0);
    assert_eq!(rig.client(PATIENCE).reservation(rig.pid), Some(None));
}
