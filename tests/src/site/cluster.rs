//! The daemons of a site as one cluster: joining it, and where a guest is once its moves are over.

use super::Site;
use crate::testbed::wait_for;
use crate::trimtab::{Start, Trimtab, link};
use crate::{Error, Guest, Result};
use serde_json::Value;
use std::time::Duration;

impl Site {
    /// Timeout for a move to settle: more than twice libvirtd's timeout for a dead connection.
    pub const SETTLED: Duration = Duration::from_secs(150);

    /// Starts trimtabd on the first host that has none, and brings it into the cluster.
    pub fn join(&mut self, start: &Start) -> Result<()> {
        let host = self.host(self.daemons.len()).clone();
        self.helpers.push(link(&host)?);
        let daemon = Trimtab::start(&host, start)?;
        match self.daemons.first() {
            None => drop(daemon.ctl(&["cluster", "init", "--address", &host.address()])?),
            Some(first) => daemon.join(first)?,
        }
        self.daemons.push(daemon);
        Ok(())
    }

    /// Waits until every daemon has a summary of every other.
    pub fn meet(&self) -> Result<()> {
        let others = self.daemons.len() - 1;
        self.daemons.iter().try_for_each(|daemon| {
            wait_for("all hosts in sight", Self::SETTLED, || {
                let peers: Vec<Value> =
                    daemon.json(&["cluster", "peers"]).map_err(|error| error.to_string())?;
                let known = peers.iter().filter(|peer| peer["memory_mib"].is_u64()).count();
                if known == others { Ok(()) } else { Err(format!("{known} of {others} known")) }
            })
        })
    }

    /// Waits until the guest runs on exactly one host, with no paused copy and no unfinished move. Returns that host.
    pub fn settled(&self, guest: &Guest) -> Result<usize> {
        let place = wait_for(&format!("{} on one host", guest.name()), Self::SETTLED, || {
            for daemon in &self.daemons {
                let moves = daemon.moves().map_err(|error| error.to_string())?;
                if let Some(open) = moves.iter().find(|it| it.seconds.is_none()) {
                    return Err(format!("{}: {open:?}", daemon.host().name()));
                }
            }
            let [running, paused] = ["--state-running", "--state-paused"]
                .map(|state| self.hosts_with(guest, state).map_err(|error| error.to_string()));
            match (&running?[..], &paused?[..]) {
                ([host], []) => Ok(*host),
                (running, paused) => Err(format!("runs on {running:?}, and is paused on {paused:?}")),
            }
        });
        place.map_err(Error::broken)
    }

    /// The hosts whose `virsh list` shows the guest with this option.
    fn hosts_with(&self, guest: &Guest, state: &str) -> Result<Vec<usize>> {
        let mut found = Vec::new();
        for (at, host) in self.hosts().iter().enumerate() {
            let names = host.virsh(&[&format!("list --name {state}")])?;
            found.extend(names.lines().any(|name| name == guest.name()).then_some(at));
        }
        Ok(found)
    }
}
