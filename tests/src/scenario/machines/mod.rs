//! Real hosts with invented hardware: files laid over /sys and /proc, and stand-ins for services on each host's private bus.

pub mod health;
pub mod stand_ins;

use super::{Result, ScenarioError};
use crate::{Error, Host, Site};
use serde_json::Value;
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// Far more than any step takes.
const PATIENCE: Duration = Duration::from_secs(90);
const POLL: Duration = Duration::from_millis(500);

/// Starts hosts with 16 GiB and a network port each, but no trimtabd yet.
pub fn start(count: usize) -> Result<Site> {
    let site = Site::of(count).start()?;
    for (index, host) in site.hosts().iter().enumerate() {
        host.exec(&["sh", "-c", include_str!("hardware.sh")])?;
        put(host, "proc/meminfo", &meminfo(15, 0))?;
        put(host, "sys/class/net/eno1/device/vendor", "0x8086")?;
        put(host, "sys/class/net/eno1/carrier", "1")?;
        put(host, "sys/class/net/eno1/address", &format!("02:00:00:00:00:{index:02x}"))?;
    }
    Ok(site)
}

/// Polls until `probe` succeeds. A timeout reports its last complaint and all logs.
pub fn wait(site: &Site, mut probe: impl FnMut() -> Result<(), String>) -> Result<()> {
    let begin = Instant::now();
    while let Err(seen) = probe() {
        if begin.elapsed() > PATIENCE {
            return Err(ScenarioError::Failed(format!("{seen}\n{}", site.logs())));
        }
        std::thread::sleep(POLL);
    }
    Ok(())
}

/// Waits until a trimtabctl command on a host prints all these texts.
pub fn shows(site: &Site, host: usize, command: &str, texts: &[&str]) -> Result<()> {
    let words: Vec<_> = command.split(' ').collect();
    wait(site, || {
        let output = site.ctl(host, &words).map_err(|error| error.to_string())?;
        let missing = texts.iter().find(|text| !output.contains(**text));
        missing.map_or(Ok(()), |text| Err(format!("host {host}: no '{text}' in {command}:\n{output}")))
    })
}

/// Waits until this many guests run on a host.
pub fn runs(site: &Site, host: usize, count: usize) -> Result<()> {
    wait(site, || {
        let guests: Vec<Value> = site.daemons[host].json(&["guests"]).map_err(|error| error.to_string())?;
        let running = guests.iter().filter(|guest| guest["state"] == "running").count();
        if running == count { Ok(()) } else { Err(format!("host {host} runs {running} guests, not {count}")) }
    })
}

/// Writes a file below the host's /run/ram in place, because the daemon keeps it open.
pub fn put(host: &Host, path: &str, text: &str) -> Result<()> {
    let file = PathBuf::from(format!("/proc/{}/root/run/ram/{path}", host.init_pid()));
    let write = || {
        file.parent().map_or(Ok(()), std::fs::create_dir_all)?;
        let mut open =
            std::fs::File::options().write(true).create(true).truncate(false).mode(0o755).open(&file)?;
        open.write_all(text.as_bytes())?;
        open.set_len(text.len() as u64)
    };
    Ok(write().map_err(Error::io(format!("write {}", file.display())))?)
}

/// A /proc/meminfo of 16 GiB.
pub fn meminfo(available_gib: u64, corrupted_kib: u64) -> String {
    let free = available_gib << 20;
    format!(
        "MemTotal: 16777216 kB\nMemFree: {free:8} kB\nMemAvailable: {free:8} kB\nHardwareCorrupted: {corrupted_kib} kB\n"
    )
}
