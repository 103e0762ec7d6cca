//! The libvirt client and the actuator against real libvirtd, libvirt-dbus and qemu: knobs, manual changes and faults.

mod moving;

use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant};
use trimtab_base::topology::CpuSet;
use trimtab_base::units::GuestId;
use trimtab_tests::site::Builder;
use trimtab_tests::testbed::{proc, wait_for};
use trimtab_tests::{Daemon, Guest, GuestSpec, Host, Site, live};
use trimtab_tuner::control::placement::{EMULATOR, iothread, vcpu};
use trimtab_tuner::control::priority::SHARES;
use trimtab_tuner::control::vcpus;
use trimtab_tuner::decision::{Batch, HeldKnob, Holdings, Outcome, Step};
use trimtab_tuner::knob::{Knob, KnobValue};
use trimtab_tuner::sample::GuestState;
use trimtabd::actuators::Actuator;
use trimtabd::libvirt::knobs::KNOB_IO;
use trimtabd::libvirt::{
    GuestRef, GuestStats, Hypervisor, LibvirtConfig, LibvirtDbus, LibvirtError, LibvirtEvent, Metadata,
    metadata,
};

/// Timeout for expected events, generous enough for a loaded machine.
const PATIENCE: Duration = Duration::from_secs(60);

/// Bound on the samples, out of eight, in which healthy guests lack disk statistics while another guest hangs. One is
/// lost detecting the hang, and emulated guests on a busy machine are sometimes late anyway. If blocked, they would
/// miss all eight.
const SOME: u32 = 4;

/// A pull-mode backup as used by virtnbdbackup and oVirt: qemu exports the disk for a client to read.
const BACKUP: &str = "<domainbackup mode='pull'><server transport='unix' socket='/run/backup.sock'/>\
    <disks><disk name='vda' backup='yes' type='file'><scratch file='/run/backup.qcow2'/></disk></disks></domainbackup>";

/// One host with libvirt-dbus's default thread count.
fn one_host() -> Builder {
    Site::of(1).each(|spec| spec.libvirt_dbus_threads = 4)
}

fn guests(site: &Site, names: &[&str]) -> Vec<Guest> {
    site.host(0).guests(&names.iter().map(|name| GuestSpec::new(name)).collect::<Vec<_>>()).unwrap()
}

/// Directory for guest PID files that are valid in the test's PID namespace. libvirt's own refer to the test host's.
fn pids(host: &Host) -> PathBuf {
    host.dir().join("run/pids")
}

fn config(host: &Host) -> LibvirtConfig {
    LibvirtConfig {
        bus: host.bus_address().parse().unwrap(),
        probe_every: Duration::from_secs(1),
        pid_dir: pids(host),
        ..LibvirtConfig::default()
    }
}

fn id(guest: &Guest) -> GuestId {
    guest.uuid().parse().unwrap()
}

fn cpus(list: &str) -> KnobValue {
    KnobValue::Cpus(list.parse::<CpuSet>().unwrap())
}

fn run<F: Future<Output = ()>>(test: F) {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(test);
}

/// A connected client.
async fn client(host: &Host) -> Arc<LibvirtDbus> {
    let libvirt = Arc::new(LibvirtDbus::start(config(host), &KNOB_IO));
    wait(&libvirt, |event| *event == LibvirtEvent::Connected).await;
    libvirt
}

/// Collects events up to and including the first that satisfies `fits`.
async fn wait(libvirt: &LibvirtDbus, fits: impl Fn(&LibvirtEvent) -> bool) -> Vec<LibvirtEvent> {
    let mut seen = Vec::new();
    let found = tokio::time::timeout(PATIENCE, async {
        loop {
            seen.push(libvirt.next_event().await);
            if fits(&seen[seen.len() - 1]) {
                break;
            }
        }
    });
    let in_time = found.await.is_ok();
    assert!(in_time, "not in time; seen {seen:?}");
    seen
}

/// Runs blocking testbed work without stalling the client's tasks.
async fn beside<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    tokio::task::spawn_blocking(work).await.unwrap()
}

fn of(stats: &[GuestStats], guest: &Guest) -> GuestStats {
    stats
        .iter()
        .find(|s| s.id == Some(id(guest)))
        .unwrap_or_else(|| panic!("no {}: {stats:?}", guest.name()))
        .clone()
}

/// The CPU affinity of the guest thread named `comm`.
fn allowed(guest: &Guest, comm: &str) -> String {
    let tasks = std::fs::read_dir(format!("/proc/{}/task", guest.qemu_pid().unwrap())).unwrap();
    let task = tasks
        .map(|task| task.unwrap().path())
        .find(|task| std::fs::read_to_string(task.join("comm")).unwrap().trim().starts_with(comm))
        .unwrap_or_else(|| panic!("no thread {comm}"));
    let status = std::fs::read_to_string(task.join("status")).unwrap();
    status.lines().find_map(|l| l.strip_prefix("Cpus_allowed_list:")).unwrap().trim().to_owned()
}

/// Sets a knob as the engine does, first saving the original value in the guest's metadata.
async fn write(
    actuator: &Actuator<LibvirtDbus>,
    guest: &Guest,
    knob: Knob,
    from: &KnobValue,
    to: &KnobValue,
) -> Outcome {
    let (guest, guest_name) = (id(guest), guest.name().to_owned());
    let held = HeldKnob { restore_to: Some(from.clone()), ..HeldKnob::new(from.clone(), to.clone()) };
    let save = Some(Holdings { knobs: [(knob, held)].into(), ..Holdings::default() });
    let step = Step { guest, guest_name: guest_name.clone(), knob, from: from.clone(), to: to.clone() };
    actuator
        .write(&Batch { guest, guest_name, save, steps: vec![step], ..Batch::default() })
        .await
        .outcomes
        .remove(0)
}

#[test]
fn live_knobs_are_turned_undone_and_given_up_to_the_admin() {
    let site = live!(one_host());
    let guests = site.host(0).guests(&[GuestSpec { max_vcpus: 3, ..GuestSpec::new("a") }]).unwrap();
    let a = &guests[0];
    let host = site.host(0).clone();
    run(async {
        let libvirt = client(&host).await;
        let actuator = Actuator::new(libvirt.clone(), "/sys".into());
        let before = libvirt.knobs(id(a)).await.unwrap();
        check_stats(&libvirt, a).await;
        let all = before[&vcpu(0)].clone();
        let (of_card, names): (Vec<&str>, Vec<&str>) =
            before.keys().map(Knob::as_str).partition(|name| name.starts_with("net-"));
        assert_eq!(of_card.len(), 2, "{of_card:?}");
        let known = [
            "cpu.period",
            "cpu.quota",
            "cpu.shares",
            "emulator.affinity",
            "iothread1.affinity",
            "vcpu0.affinity",
            "vcpu1.affinity",
            "vcpus.online",
            "vda.bytes_per_s",
            "vda.identity",
            "vda.requests_per_s",
        ];
        assert_eq!(names, known);
        let shares = before[&SHARES].clone();
        let steps = [
            (vcpu(1), &all, cpus("1"), Some("CPU 1/")),
            (EMULATOR, &all, cpus("0"), None),
            (iothread(1), &all, cpus("1"), Some("IO iothread1")),
            (SHARES, &shares, KnobValue::Number(2048), None),
        ];
        for (knob, from, to, thread) in &steps {
            assert_eq!(write(&actuator, a, *knob, from, to).await, Outcome::Done, "{knob}");
            assert_eq!(write(&actuator, a, *knob, from, to).await, Outcome::AlreadySo, "{knob}");
            assert_eq!(libvirt.knobs(id(a)).await.unwrap()[knob], *to);
            if let Some(thread) = thread {
                assert_eq!(allowed(a, thread), to.to_string(), "{thread}");
            }
        }
        // Changes are live only and do not reach the persistent definition.
        let definition = host.virsh(&["dumpxml a --inactive"]).unwrap();
        assert!(!definition.contains("cputune") && !definition.contains("urn:trimtab:held"), "{definition}");
        for (knob, from, to, _) in &steps {
            assert_eq!(write(&actuator, a, *knob, to, from).await, Outcome::Done, "{knob}");
        }
        trimtab_tests::promise_eq!(libvirt.knobs(id(a)).await.unwrap(), before);
        wait(&libvirt, |e| *e == LibvirtEvent::Tunable(id(a))).await;

        // A manual change is detected and not overwritten.
        host.virsh(&["vcpupin a 0 0 --live"]).unwrap();
        wait(&libvirt, |e| *e == LibvirtEvent::Tunable(id(a))).await;
        let refused = |why: String| Outcome::Refused(why);
        assert_eq!(
            write(&actuator, a, vcpu(0), &all, &cpus("1")).await,
            refused(format!("somebody moved it: it is 0 and not {all}"))
        );
        // Invalid values are rejected, by us or by libvirt, and change nothing.
        let nowhere = write(&actuator, a, vcpu(1), &all, &cpus("4000")).await;
        assert_eq!(nowhere, refused("CPU 4000 is not online".to_owned()));
        let huge = write(&actuator, a, SHARES, &shares, &KnobValue::Number(1 << 40)).await;
        assert!(matches!(huge, Outcome::Refused(_)), "{huge}");
        assert_eq!(libvirt.knobs(id(a)).await.unwrap()[&SHARES], shares);

        check_outside_pins(&host, &libvirt, a, &all).await;
        check_backup(&host, &actuator, a, &all).await;
        check_hot_plug(&actuator, a).await;
    });
    a.wait_ticks(2).unwrap();
}

/// The statistics of the guest named "a" cover its disk, its network card and its balloon.
async fn check_stats(libvirt: &LibvirtDbus, a: &Guest) {
    let stats = of(&libvirt.bulk_stats().await.unwrap(), a);
    assert_eq!((stats.name.as_str(), stats.state), ("a", GuestState::Running));
    let (disks, cards) = (stats.blocks.unwrap(), stats.nets.unwrap());
    assert_eq!((disks.len(), disks[0].name.as_str(), cards.len()), (1, "vda", 1));
    assert!(disks[0].rd_bytes.is_some() && disks[0].wr_time_ns.is_some() && cards[0].tx_bytes.is_some());
    assert!(stats.balloon_kib.unwrap() > 0);
}

/// Pins set outside libvirt count as the guest's own (spheenik/vfio-isolate 5).
async fn check_outside_pins(host: &Host, libvirt: &LibvirtDbus, a: &Guest, all: &KnobValue) {
    let pid = a.qemu_pid().unwrap().to_string();
    std::fs::create_dir(pids(host)).unwrap();
    std::fs::write(pids(host).join("a.pid"), &pid).unwrap();
    let taskset = |cpus: &str| {
        assert!(Command::new("taskset").args(["-acp", cpus, &pid]).output().unwrap().status.success());
    };
    host.virsh(&[&format!("vcpupin a 0 {all} --live")]).unwrap();
    taskset("1");
    assert_eq!(libvirt.knobs(id(a)).await.unwrap()[&vcpu(1)], cpus("1"));
    taskset(&all.to_string());
}

/// A backup can take hours and must not block knob changes (abbbi/virtnbdbackup 205).
async fn check_backup(host: &Host, actuator: &Actuator<LibvirtDbus>, a: &Guest, all: &KnobValue) {
    let backup = host.dir().join("run/backup.xml");
    std::fs::write(&backup, BACKUP).unwrap();
    host.virsh(&[&format!("backup-begin a {}", backup.display())]).unwrap();
    assert!(host.virsh(&["domjobinfo a"]).unwrap().contains("Backup"));
    assert_eq!(write(actuator, a, vcpu(1), all, &cpus("0")).await, Outcome::Done);
    assert_eq!(write(actuator, a, vcpu(1), &cpus("0"), all).await, Outcome::Done);
    host.virsh(&["domjobabort a"]).unwrap();
}

/// Hot-plug a vCPU. Without KVM it cannot be unplugged, but the undo still counts as successful.
async fn check_hot_plug(actuator: &Actuator<LibvirtDbus>, a: &Guest) {
    if !trimtab_tests::outcome::can_hot_plug(a) {
        return;
    }
    let (two, three) = (KnobValue::Number(2), KnobValue::Number(3));
    assert_eq!(write(actuator, a, vcpus::KNOB, &two, &three).await, Outcome::Done);
    let uses = || if a.console().contains("cpus=0-2") { Ok(()) } else { Err(a.console()) };
    wait_for("a guest that uses its new vCPU", PATIENCE, uses).unwrap();
    let undone = write(actuator, a, vcpus::KNOB, &three, &two).await;
    assert!(matches!(undone, Outcome::Done | Outcome::AlreadySo), "{undone}");
}

#[test]
fn live_metadata_is_read_and_its_changes_are_seen() {
    let site = live!(one_host());
    let host = site.host(0).clone();
    let specs = [GuestSpec::new("a"), GuestSpec::new("weighty").weight(2048)];
    let guests = host.guests(&specs).unwrap();
    run(async {
        let libvirt = client(&host).await;
        let Metadata { settings, held, mark, .. } = libvirt.metadata(id(&guests[0])).await.unwrap();
        assert_eq!((settings, held, mark), (None, None, None));
        let xml = libvirt.metadata(id(&guests[1])).await.unwrap().settings.unwrap();
        let (meta, errors) = metadata::parse("weighty", &xml);
        assert_eq!((meta.weight, errors), (Some(2048), vec![]));
        let set = "metadata a --uri urn:trimtab:guest:1 --key trimtab --live --set '<guest><off/></guest>'";
        host.virsh(&[set]).unwrap();
        wait(&libvirt, |e| *e == LibvirtEvent::Metadata(id(&guests[0]))).await;
        let xml = libvirt.metadata(id(&guests[0])).await.unwrap().settings.unwrap();
        assert!(metadata::parse("a", &xml).0.excluded, "{xml}");
    });
}

#[test]
fn live_guests_appear_disappear_and_are_renamed() {
    let site = live!(one_host());
    let host = site.host(0).clone();
    run(async {
        let libvirt = client(&host).await;
        assert_eq!(libvirt.guests().await.unwrap(), []);
        let a = beside({
            let host = host.clone();
            move || host.guest(&GuestSpec::new("a")).unwrap()
        })
        .await;
        let is_a = |event: &LibvirtEvent| *event == LibvirtEvent::Lifecycle(id(&a));
        wait(&libvirt, is_a).await;
        let names = |list: Vec<GuestRef>| list.into_iter().map(|g| (g.id, g.name)).collect::<Vec<_>>();
        assert_eq!(names(libvirt.guests().await.unwrap()), [(id(&a), "a".to_owned())]);
        assert_eq!(of(&libvirt.bulk_stats().await.unwrap(), &a).name, "a");

        host.virsh(&["destroy a"]).unwrap();
        wait(&libvirt, is_a).await;
        assert_eq!(libvirt.guests().await.unwrap(), []);
        assert!(matches!(libvirt.knobs(id(&a)).await, Err(LibvirtError::Gone(_))));
        let odd = "odd näme, 1";
        host.virsh(&[&format!("domrename a '{odd}'"), &format!("start '{odd}'")]).unwrap();
        wait(&libvirt, is_a).await;
        // Start and rename are separate events. Both have been sent by the time virsh exits.
        assert_eq!(names(libvirt.guests().await.unwrap()), [(id(&a), odd.to_owned())]);
        assert_eq!(of(&libvirt.bulk_stats().await.unwrap(), &a).name, odd);

        // qemu crashes.
        let pid = host.processes("qemu-system-x86")[0];
        proc::signal(pid, rustix::process::Signal::KILL).unwrap();
        tokio::time::timeout(PATIENCE, async {
            while !libvirt.guests().await.unwrap().is_empty() {
                wait(&libvirt, is_a).await;
            }
        })
        .await
        .unwrap();
    });
}

/// Polls statistics once a second, like the daemon. Returns the slowest call and how often `others` lacked disk
/// statistics.
async fn rhythm(libvirt: &LibvirtDbus, others: &[&Guest], seconds: u32) -> (Duration, u32) {
    let (mut slowest, mut lacking) = (Duration::ZERO, 0);
    let mut ticks = tokio::time::interval(Duration::from_secs(1));
    for _ in 0..seconds {
        ticks.tick().await;
        let before = Instant::now();
        let stats = libvirt.bulk_stats().await.unwrap();
        slowest = slowest.max(before.elapsed());
        lacking += u32::from(others.iter().any(|guest| of(&stats, guest).blocks.is_none()));
    }
    (slowest, lacking)
}

#[test]
fn live_a_hung_qemu_concerns_nobody_else() {
    let site = live!(one_host());
    let guests = guests(&site, &["a", "b", "c"]);
    let [a, b, c] = &guests[..] else { panic!() };
    let host = site.host(0).clone();
    run(async {
        let libvirt = client(&host).await;
        let actuator = Actuator::new(libvirt.clone(), "/sys".into());
        let limit = config(&host).bulk_timeout;
        let (healthy, lacking) = rhythm(&libvirt, &[a, b, c], 3).await;
        assert!(lacking < 3, "nobody hangs, and nobody has disks");
        let all = libvirt.knobs(id(a)).await.unwrap()[&vcpu(0)].clone();
        a.stop().unwrap();
        let (slowest, lacking) = rhythm(&libvirt, &[b, c], 8).await;
        println!("bulk: healthy {healthy:?}, with a hung one {slowest:?}, lacking {lacking}");
        assert!(lacking < SOME, "others were without disks {lacking} times");
        assert!(slowest < 3 * limit, "a bulk call took {slowest:?}");
        assert_eq!(of(&libvirt.bulk_stats().await.unwrap(), a).blocks, None);

        // Calls to the hung guest now fail fast. The others can still be queried and tuned.
        let before = Instant::now();
        assert!(matches!(libvirt.job_active(id(a)).await, Err(LibvirtError::BackedOff { .. })));
        let first = cpus("0");
        let pin = |guest| write(&actuator, guest, vcpu(0), &all, &first);
        let Outcome::Refused(why) = pin(a).await else { panic!() };
        assert!(why.starts_with("a does not answer"), "{why}");
        assert!(before.elapsed() < config(&host).read_timeout, "a refusal that waited");
        assert_eq!(pin(b).await, Outcome::Done);

        // A second guest hangs. Two stuck calls leave two worker threads free, enough for the third guest.
        b.stop().unwrap();
        let (slowest, lacking) = rhythm(&libvirt, &[c], 8).await;
        assert!(lacking < SOME, "the other one was without disks {lacking} times");
        assert!(slowest < 3 * limit, "a bulk call took {slowest:?}");
        let stats = libvirt.bulk_stats().await.unwrap();
        assert_eq!((of(&stats, b).state, of(&stats, b).blocks), (GuestState::Running, None));
        assert!(matches!(libvirt.job_active(id(b)).await, Err(LibvirtError::BackedOff { .. })));
        assert_eq!(pin(c).await, Outcome::Done);

        // Both guests recover once resumed.
        a.cont().unwrap();
        b.cont().unwrap();
        tokio::time::timeout(PATIENCE, async {
            loop {
                let stats = libvirt.bulk_stats().await.unwrap();
                if guests.iter().all(|guest| of(&stats, guest).blocks.is_some()) {
                    break;
                }
                tokio::time::sleep(Duration::from_millis(200)).await;
            }
        })
        .await
        .unwrap();
        for guest in [a, b, c] {
            assert!(!libvirt.job_active(id(guest)).await.unwrap());
        }
        assert_eq!(pin(a).await, Outcome::Done);
    });
    for guest in &guests {
        guest.wait_ticks(1).unwrap();
    }
}

#[test]
fn live_every_daemon_may_be_restarted() {
    let site = live!(one_host());
    let a = &guests(&site, &["a"])[0];
    let host = site.host(0).clone();
    run(async {
        let libvirt = client(&host).await;
        let before = libvirt.knobs(id(a)).await.unwrap();
        for daemon in [Daemon::LibvirtDbus, Daemon::Libvirtd, Daemon::Bus] {
            let restart = tokio::task::spawn_blocking({
                let host = host.clone();
                move || {
                    if daemon == Daemon::Libvirtd {
                        // A restart between two polls may go unnoticed, which is harmless: libvirt-dbus resubscribes to
                        // events. A one-second outage is long enough to be noticed.
                        host.stop(daemon).unwrap();
                        std::thread::sleep(Duration::from_secs(1));
                        host.start_daemon(daemon).unwrap();
                    } else {
                        host.restart(daemon).unwrap();
                    }
                }
            });
            // Keep polling, like the daemon. During the outage, calls must fail rather than block.
            let asking = async {
                loop {
                    let asked = Instant::now();
                    let answer = libvirt.bulk_stats().await;
                    assert!(asked.elapsed() < Duration::from_secs(5), "{daemon:?}: {answer:?}");
                    tokio::time::sleep(Duration::from_millis(200)).await;
                }
            };
            let seen = tokio::select! {
                seen = wait(&libvirt, |e| *e == LibvirtEvent::Connected) => seen,
                () = asking => unreachable!(),
            };
            assert!(matches!(seen[0], LibvirtEvent::Disconnected(_)), "{daemon:?}: {seen:?}");
            println!("{daemon:?}: {seen:?}");
            restart.await.unwrap();
            // Even if its first attempt failed during the restart, the client reconnects and receives events.
            tokio::time::timeout(PATIENCE, async {
                while libvirt.knobs(id(a)).await.ok().as_ref() != Some(&before) {
                    tokio::time::sleep(Duration::from_millis(100)).await;
                }
            })
            .await
            .unwrap();
            for cpu in ["0", "0-1"] {
                host.virsh(&[&format!("vcpupin a 0 {cpu} --live")]).unwrap();
                wait(&libvirt, |e| *e == LibvirtEvent::Tunable(id(a))).await;
            }
            assert_eq!(of(&libvirt.bulk_stats().await.unwrap(), a).name, "a");
        }
    });
    a.wait_ticks(1).unwrap();
}

#[test]
fn live_nobody_asks_and_still_events_of_a_new_libvirtd_arrive() {
    let site = live!(one_host());
    let a = &guests(&site, &["a"])[0];
    let host = site.host(0).clone();
    run(async {
        let libvirt = client(&host).await;
        host.stop(Daemon::Libvirtd).unwrap();
        wait(&libvirt, |e| matches!(e, LibvirtEvent::Disconnected(_))).await;
        assert!(matches!(libvirt.bulk_stats().await, Err(LibvirtError::Away(_))));
        beside({
            let host = host.clone();
            move || host.start_daemon(Daemon::Libvirtd).unwrap()
        })
        .await;
        wait(&libvirt, |e| *e == LibvirtEvent::Connected).await;
        host.virsh(&["schedinfo a --live cpu_shares=512"]).unwrap();
        wait(&libvirt, |e| *e == LibvirtEvent::Tunable(id(a))).await;
        assert_eq!(libvirt.knobs(id(a)).await.unwrap()[&SHARES], KnobValue::Number(512));
    });
}
