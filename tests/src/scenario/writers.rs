//! Runs three writers of different weights on one rate-limited NBD disk, and records their throughput.

use super::Result;
use super::course::Course;
use super::nbd::{self, SOCKET};
use crate::{Error, Guest, GuestSpec, Host, Process};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// The writers' names.
pub const NAMES: [&str; 3] = ["heavy", "middle", "light"];
/// The writers' weights.
pub const WEIGHTS: [u32; 3] = [768, 512, 256];
/// A disk rate of 40 MB/s, in nbdkit's bits per second.
pub const SLOW: &str = "320M";
/// A disk rate that the guests cannot reach.
pub const FAST: &str = "100G";
/// Sharing counts as fair within `THERE` of the weights, if at least `USED` of the disk's throughput is used.
const THERE: f64 = 0.15;
const USED: f64 = 0.9;

/// The running writers and their NBD server.
pub struct Writers<'a> {
    host: &'a Host,
    /// The guests, in the order of `NAMES`.
    pub guests: Vec<Guest>,
    server: Process,
    rate: PathBuf,
    /// Megabytes written over time.
    pub course: Course<3>,
}

impl<'a> Writers<'a> {
    /// Starts the NBD server and the guests, which write with O_DIRECT.
    pub fn start(host: &'a Host) -> Result<Self> {
        let rate = host.dir().join("run/slow-disk.rate");
        let parameters = [format!("rate={SLOW}"), format!("rate-file={}", rate.display())];
        let server = nbd::serve(host, "rate", &parameters.each_ref().map(String::as_str))?;
        let spec = |i: usize| {
            GuestSpec::new(NAMES[i]).vcpus(1).weight(WEIGHTS[i]).load("io").disk_on(Path::new(SOCKET))
        };
        let specs: Vec<GuestSpec> = (0..3).map(spec).collect();
        let guests = host.guests(&specs)?;
        Ok(Self { host, guests, server, rate, course: Course::default() })
    }

    /// Removes the guests and stops the server.
    pub fn end(mut self) -> Result<()> {
        let commands = NAMES.map(|name| format!("destroy {name}; undefine {name}"));
        self.host.virsh(&commands.each_ref().map(String::as_str))?;
        self.server.stop()?;
        Ok(())
    }

    /// The NBD server.
    pub fn server(&self) -> &Process {
        &self.server
    }

    /// Sets the disk's rate, in bits per second.
    pub fn deliver(&self, rate: &str) -> Result<()> {
        let new = self.rate.with_extension("new");
        let moved = std::fs::write(&new, rate).and_then(|()| std::fs::rename(&new, &self.rate));
        Ok(moved.map_err(Error::io(format!("write {}", self.rate.display())))?)
    }

    /// Switches the guests to buffered writes.
    pub fn cached(&self) -> Result<()> {
        let line = "setsid sh -c 'while :; do dd if=/dev/zero of=/dev/vda bs=64k conv=notrunc; done' > /dev/null 2>&1 & \
                    echo $! >> /tmp/work.pids";
        self.guests.iter().try_for_each(|guest| {
            guest.load("idle")?;
            Ok(guest.shell(line).map(|_| ())?)
        })
    }

    /// Measures each guest's throughput in MB/s.
    pub fn measure(&mut self, length: Duration) -> Result<[f64; 3]> {
        let host = self.host;
        self.course.measure(length, || nbd::written(host, NAMES))
    }

    /// Seconds until a two-second window matches the weights and nearly reaches `sum` MB/s; `None` on timeout.
    pub fn until_fair(&mut self, weights: [u32; 3], sum: f64, patience: Duration) -> Result<Option<f64>> {
        let start = Instant::now();
        while start.elapsed() < patience {
            let since = start.elapsed();
            let seen = self.measure(Duration::from_secs(2))?;
            if off(seen, weights) <= THERE && seen.iter().sum::<f64>() >= USED * sum {
                return Ok(Some(since.as_secs_f64()));
            }
        }
        Ok(None)
    }
}

/// The largest relative deviation of a guest's share of throughput from its share of weight. Ignores guests of weight 0.
pub fn off(rates: [f64; 3], weights: [u32; 3]) -> f64 {
    let weight = f64::from(weights.iter().sum::<u32>());
    let rate: f64 = (0..3).filter(|&i| weights[i] > 0).map(|i| rates[i]).sum();
    let of = |i: usize| (rates[i] / rate / (f64::from(weights[i]) / weight) - 1.0).abs();
    (0..3).filter(|&i| weights[i] > 0).map(of).fold(0.0, f64::max)
}
