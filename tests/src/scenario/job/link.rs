//! A guest with small messages beside one that fills the link to another host.

use super::round_trips_ms;
use crate::scenario::{Result, ScenarioError};
use crate::testbed::wait_for;
use crate::trimtab::{Start, Trimtab};
use crate::{Error, Guest, GuestSpec, Process, Site};
use std::time::Duration;
use trimtab_stats::sample::median;

/// The link's rate, and the longest wait in its queue.
const MBIT_PER_S: u32 = 10;
const QUEUE_MS: u32 = 100;

/// The guests on the first host, and its daemon.
pub struct Link {
    /// It enforces, and shares links only if asked to.
    pub daemon: Trimtab,
    /// The guest that waits for each answer.
    pub asker: Guest,
    /// The guest that sends as fast as it can.
    pub sender: Guest,
    _sink: Process,
    /// The hosts.
    pub site: Site,
}

impl Link {
    /// Starts the hosts and the silent guests.
    pub fn start(shares: bool) -> Result<Self> {
        let site = Site::of(2).start()?;
        site.host(1).slow(site.host(0), MBIT_PER_S, QUEUE_MS)?;
        let mut sink = site.host(1).command("busybox");
        sink.args(["nc", "-ll", "-p", "9", "-e", "dd", "of=/dev/null", "bs=64k"]);
        let sink = site.host(1).spawn(sink, &site.host(1).dir().join("log/sink.out"))?;
        let spec = |name: &str, address: u32| GuestSpec {
            disk: None,
            iothreads: 0,
            ip: Some(format!("10.77.0.{address}/24")),
            ..GuestSpec::new(name).vcpus(1)
        };
        let [asker, sender] = site
            .host(0)
            .guests(&[spec("asker", 51), spec("sender", 52)])?
            .try_into()
            .map_err(|_| failed("two guests"))?;
        let config = format!("[policy.network]\nlink_mbit_per_s = {MBIT_PER_S}.0\nshare = {shares}\n");
        let daemon = Trimtab::start(site.host(0), &Start { config, ..Start::mode("enforce") })?;
        Ok(Self { daemon, asker, sender, _sink: sink, site })
    }

    /// Has libvirt use stand-ins for what this kernel lacks. Returns whether it lacks anything.
    pub fn make_up_for_modules(&self) -> Result<bool> {
        Ok(!self.site.host(0).exec(&["sh", "-c", include_str!("tc.sh")])?.is_empty())
    }

    /// Starts or ends the small messages. Each is sent when the last has been answered.
    pub fn ask(&self, is_on: bool) -> Result<()> {
        let ask = "setsid sh -c 'while :; do ping -A -q -c 1000 10.77.0.2; done' >/dev/null 2>&1 & echo $! >/tmp/asks";
        Ok(self.asker.shell(if is_on { ask } else { "kill -9 -$(cat /tmp/asks)" }).map(drop)?)
    }

    /// Waits until the daemon has seen how fast the asker is on an empty link.
    pub fn seen_asking(&self) -> Result<()> {
        wait_for("the asker's packets", Duration::from_secs(60), || {
            let said = self.daemon.ctl(&["guest", "asker", "--json"]).map_err(|error| error.to_string())?;
            let guest: serde_json::Value = serde_json::from_str(&said).map_err(|error| error.to_string())?;
            if guest["sent_bytes_per_s"].as_f64() > Some(2_000.0) { Ok(()) } else { Err(said) }
        })?;
        std::thread::sleep(Duration::from_secs(3));
        Ok(())
    }

    /// Starts or ends the stream.
    pub fn send(&self, is_on: bool) -> Result<()> {
        let send = "nc 10.77.0.2 9 -e dd if=/dev/zero bs=64k >/dev/null 2>&1 & echo $! >/tmp/sends";
        Ok(self.sender.shell(if is_on { send } else { "kill -9 $(cat /tmp/sends)" }).map(drop)?)
    }

    /// The median round trip as the asker sees it, in ms.
    pub fn round_trip_ms(&self) -> Result<f64> {
        let said = self.asker.shell("ping -c 30 -i 0.11 10.77.0.2")?;
        Ok(median(&round_trips_ms(&said)).ok_or(Error::Answer(said))?)
    }

    /// The bytes per second that arrive on the second host, over this time.
    pub fn throughput(&self, length: Duration) -> Result<f64> {
        let read = || -> Result<(f64, std::time::Instant)> {
            let text = self.site.host(1).exec(&["cat", "/sys/class/net/up0/statistics/rx_bytes"])?;
            Ok((text.trim().parse().map_err(|_| failed(&text))?, std::time::Instant::now()))
        };
        let (before, begun) = read()?;
        std::thread::sleep(length);
        let (after, ended) = read()?;
        Ok((after - before) / (ended - begun).as_secs_f64())
    }

    /// Waits until the daemon names the asker's bottleneck `network`, and returns why it does nothing.
    pub fn named(&self, patience: Duration) -> Result<String> {
        Ok(wait_for("the bottleneck network", patience, || match self.daemon.held_back("asker") {
            Ok(seen) if seen.bottleneck == "network" => Ok(seen.why_nothing.unwrap_or_default()),
            other => Err(format!("{other:?}")),
        })?)
    }

    /// Waits until a limit is in force for good.
    pub fn limited(&self) -> Result<()> {
        Ok(wait_for("a kept limit", super::PATIENCE, || {
            std::thread::sleep(Duration::from_secs(2));
            let all = self.daemon.decisions().map_err(|error| error.to_string())?;
            if all.iter().any(|it| it.knob == "network" && it.is_in_force()) {
                Ok(())
            } else {
                Err(format!("{all:?}"))
            }
        })?)
    }
}

fn failed(why: &str) -> ScenarioError {
    ScenarioError::Failed(why.to_owned())
}
