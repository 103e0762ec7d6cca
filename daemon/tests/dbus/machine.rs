//! The machine's background task, with a stand-in for logind on a private bus.

use crate::bus::PrivateBus;
use std::future::ready;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use trimtabd::machine::{Job, Machine, MachineEvent};
use zbus::fdo;

/// Notes that it was asked to switch off, and gives this answer.
struct Logind(Arc<AtomicBool>, fdo::Result<()>);

#[zbus::interface(name = "org.freedesktop.login1.Manager")]
impl Logind {
    fn list_inhibitors(&self) -> Vec<(String, String, String, String, u32, u32)> {
        Vec::new()
    }

    fn can_power_off(&self) -> String {
        "yes".to_owned()
    }

    fn power_off(&self, interactive: bool) -> fdo::Result<()> {
        self.0.store(!interactive, Relaxed);
        self.1.clone()
    }
}

fn start(bus: &PrivateBus, guests: Result<usize, String>) -> Machine {
    Machine::start(bus.bus(), bus.dir().join("state"), bus.dir().join("wake"), false, move || {
        ready(guests.clone())
    })
}

/// Runs the job and all before it, and returns the first result.
async fn run(machine: &mut Machine, job: Job) -> MachineEvent {
    machine.jobs.send(job).unwrap();
    machine.jobs.send(Job::AskLogind).unwrap();
    machine.events.recv().await.unwrap()
}

/// Whether logind was asked to switch off, and whether the host takes back its notice.
async fn switch_off(guests: Result<usize, String>, answer: fdo::Result<()>) -> (bool, bool) {
    let (bus, was_asked) = (PrivateBus::start(), Arc::<AtomicBool>::default());
    let logind = bus.bus().builder().serve_at("/org/freedesktop/login1", Logind(was_asked.clone(), answer));
    let _logind = logind.name("org.freedesktop.login1").build().await.unwrap();
    let event = run(&mut start(&bus, guests), Job::PowerOff).await;
    (was_asked.load(Relaxed), matches!(event, MachineEvent::StillOn(_)))
}

#[tokio::test]
async fn a_guest_that_starts_at_the_last_moment_keeps_the_host_on() {
    assert_eq!(switch_off(Ok(0), Ok(())).await, (true, false));
    assert_eq!(switch_off(Ok(1), Ok(())).await, (false, true));
    assert_eq!(switch_off(Err("libvirt is away".to_owned()), Ok(())).await, (false, true));
}

#[tokio::test]
async fn only_a_refusal_of_logind_opens_the_host_again() {
    assert_eq!(switch_off(Ok(0), Err(fdo::Error::AccessDenied(String::new()))).await, (true, true));
    assert_eq!(switch_off(Ok(0), Err(fdo::Error::NoReply(String::new()))).await, (true, false));
}

#[tokio::test]
async fn a_state_that_could_not_be_written_is_written_later() {
    let bus = PrivateBus::start();
    let machine = &mut start(&bus, Ok(0));
    run(machine, Job::Save(Box::default())).await;
    std::fs::create_dir(bus.dir().join("state")).unwrap();
    run(machine, Job::AskLogind).await;
    assert!(bus.dir().join("state/machine.json").exists());
}

/// A drive of which udisks2 has no SMART data, as any NVMe drive before its version 2.10.
struct Drive;

#[zbus::interface(name = "org.freedesktop.UDisks2.Drive")]
impl Drive {
    #[zbus(property)]
    fn connection_bus(&self) -> &str {
        ""
    }
}

struct Block;

#[zbus::interface(name = "org.freedesktop.UDisks2.Block")]
impl Block {
    #[zbus(property)]
    fn drive(&self) -> zbus::OwnedObjectPath {
        "/org/freedesktop/UDisks2/drives/d".try_into().unwrap()
    }
}

#[tokio::test]
async fn udisks2_may_start_after_the_daemon() {
    let bus = PrivateBus::start();
    let mut machine =
        Machine::start(bus.bus(), bus.dir().into(), bus.dir().join("wake"), true, || ready(Ok(0)));
    let mut status = async || {
        let event = tokio::time::timeout(std::time::Duration::from_secs(60), machine.events.recv()).await;
        let Ok(Some(MachineEvent::Drives(_, status))) = event else { panic!("{event:?}") };
        status
    };
    assert_eq!(status().await, "off: udisks2 does not run");
    let udisks = bus.bus().builder().serve_at("/org/freedesktop/UDisks2", fdo::ObjectManager);
    let udisks = udisks.serve_at("/org/freedesktop/UDisks2/drives/d", Drive);
    let udisks = udisks.serve_at("/org/freedesktop/UDisks2/block_devices/nvme0n1", Block);
    let _udisks = udisks.name("org.freedesktop.UDisks2").build().await.unwrap();
    assert_eq!(status().await, "0 watched by udisks2; no SMART data of nvme0n1");
}
