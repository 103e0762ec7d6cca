//! Follows the recipes for a controller and a data source in docs/internals/ARCHITECTURE.md, and checks them end to end.
//!
//! The daemon is a second instance of this test program, on a private bus with a fake libvirt-dbus. Its guests are
//! shells that burn CPU.

mod blkio;
mod io;
mod threads;

use crate::bus::PrivateBus;
use crate::libvirt::stand_in;
use clap::Parser as _;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};
use trimtab_client::{Client, HistoryQuery};
use trimtab_tuner::control::{Families, Family};
use trimtabd::cli::Cli;
use trimtabd::setup::{Registry, read_config, run_daemon};

/// Generous, because the contention must persist before a decision and the CPUs are saturated meanwhile.
const IN_TIME: Duration = Duration::from_secs(60);

/// The number of busy guests: more than there are CPUs, so that they have to wait.
const BUSY: u8 = 4;

static FAMILIES: &[&Family] = &[&blkio::FAMILY];

/// A child process that is killed on drop.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

/// Starts a process that looks like a qemu with one busy vCPU. It exits after 90 s.
fn guest(number: u8, pid_dir: &Path) -> Running {
    let burn = r#"printf "CPU 0/TCG" >/proc/self/comm; while ((SECONDS < 90)); do :; done"#;
    let (name, argument) = (format!("g{number}"), format!("guest=g{number},debug-threads=on"));
    let child = Command::new("bash").args(["-c", burn, "qemu", "-name", &argument]).spawn().unwrap();
    std::fs::write(pid_dir.join(format!("{name}.pid")), child.id().to_string()).unwrap();
    Running(child)
}

#[tokio::test]
#[ignore = "only a part of the next test"]
async fn the_daemon() {
    let cli = Cli::parse_from(["trimtabd", "--bus", "session", "--mode", "enforce"]);
    let config = read_config(&cli).unwrap();
    let registry = Registry {
        families: Families(FAMILIES),
        knobs: &[&io::BlkioIo],
        sources: vec![Box::new(threads::Threads)],
    };
    run_daemon(cli, config, registry).await.unwrap();
}

#[tokio::test]
async fn a_new_family_and_a_new_source_work_from_sensor_to_trimtabctl() {
    let bus = PrivateBus::start();
    let (_libvirt, desk) = stand_in(&bus, 0).await;
    let dir = tempfile::tempdir().unwrap();
    let pid_dir = dir.path().join("libvirt/qemu/run");
    std::fs::create_dir_all(&pid_dir).unwrap();
    let _guests: Vec<Running> = (0..BUSY).map(|number| guest(number, &pid_dir)).collect();
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.args(["--ignored", "--exact", "registry::the_daemon"]).env_clear().stdout(Stdio::null());
    command.env("DBUS_SESSION_BUS_ADDRESS", bus.address()).env("XDG_RUNTIME_DIR", dir.path());
    let mut daemon = Running(command.env("HOME", dir.path()).spawn().unwrap());

    let started = Instant::now();
    let client = loop {
        assert!(started.elapsed() < IN_TIME, "the daemon is not there");
        match Client::connect(&bus.bus()).await {
            Ok(client) if client.status().await.is_ok() => break client,
            _ => tokio::time::sleep(Duration::from_millis(200)).await,
        }
    };
    let decision = loop {
        let all = client.decisions(HistoryQuery { guest: None, since: None, limit: 1 }).await.unwrap();
        if let Some(decision) = all.into_iter().next() {
            break decision;
        }
        assert!(started.elapsed() < IN_TIME, "no decision: {:?}", client.guests().await);
        tokio::time::sleep(Duration::from_millis(200)).await;
    };
    assert_eq!((&*decision.knob, &*decision.guest_name), ("blkio", "g0"));
    while desk.blkio_weights() != [(0, 800)].into() {
        assert!(started.elapsed() < IN_TIME, "not turned: {:?}", desk.blkio_weights());
        tokio::time::sleep(Duration::from_millis(20)).await;
    }

    let (_, text, error) = crate::ctl::on(&bus, &["guest", "g0"]).await;
    for line in ["blkio.weight", "threads_total"] {
        assert!(text.contains(line), "{line} is missing: {text}{error}");
    }
    // On SIGTERM the daemon restores the knob.
    let pid = rustix::process::Pid::from_child(&daemon.0);
    rustix::process::kill_process(pid, rustix::process::Signal::TERM).unwrap();
    let ended = loop {
        // Do not block: the fake libvirt has to keep answering.
        tokio::time::sleep(Duration::from_millis(50)).await;
        if let Some(ended) = daemon.0.try_wait().unwrap() {
            break ended;
        }
    };
    assert!(ended.success());
    assert_eq!(desk.blkio_weights(), [(0, 500)].into());
}
