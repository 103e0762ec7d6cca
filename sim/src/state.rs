//! All that a site consists of. The models change it, and talk to each other through its agenda.

use crate::agenda::{Agenda, Life};
use crate::host::Host;
use crate::network::Network;
use crate::precopy::Precopy;
use crate::seeds::Trace;
use rand::rngs::StdRng;
use std::collections::{BTreeMap, BTreeSet};
use trimtab_base::units::{GuestId, MonoNs, UnixMs};
use trimtab_cluster::channel::Channel;
use trimtab_cluster::controller::{Client, Response, Ticket};

/// What the wall clocks show when the simulation begins: a Monday, 00:00.
const EPOCH_MS: i64 = 1_797_206_400_000;

/// Hosts, the network between them, and a clock. Hosts are known by their index.
pub struct Site {
    /// The hosts.
    pub hosts: Vec<Host>,
    /// The network.
    pub network: Network,
    /// The source of all chance.
    pub random: StdRng,
    /// What goes wrong at the end of the next migration.
    pub at_finish: Option<Break>,
    /// How many calls and steps of migrations there have been. Faults are timed by it, so that they also hit short phases.
    pub steps: u64,
    pub(crate) agenda: Agenda,
    pub(crate) requests: BTreeMap<u32, PeerRequest>,
    pub(crate) migrations: BTreeMap<u32, Migration>,
    pub(crate) responses: BTreeMap<Client, Response>,
    /// Guests of which somebody else than Trimtab has ended a whole copy.
    pub(crate) harmed: BTreeSet<GuestId>,
    /// The last number that was given to anything.
    pub(crate) numbers: u32,
    pub(crate) trace: Trace,
}

pub(crate) fn next_number(site: &mut Site) -> u32 {
    site.numbers += 1;
    site.numbers
}

/// The daemon that runs on a host.
pub(crate) fn life_of(site: &Site, host: usize) -> Option<Life> {
    Some(Life { host, number: site.hosts.get(host)?.daemon.as_ref()?.life })
}

pub(crate) fn wall_of(site: &Site, host: usize) -> UnixMs {
    UnixMs(EPOCH_MS + site.agenda.now.ms_since(MonoNs(0)) as i64 + site.hosts[host].clock_ms)
}

/// Prints a step of a run that is being looked into.
pub(crate) fn trace(site: &Site, host: usize, text: std::fmt::Arguments<'_>) {
    site.trace.step(site.agenda.now.secs_since(MonoNs(0)), host, text);
}

/// A fault in the last exchange of a migration, in which the source's libvirtd asks the target's to finish.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Break {
    /// The reply is lost.
    Reply,
    /// The request arrives only after the source has given up.
    Late,
    /// The source's libvirtd is killed while it waits for the reply, and restarted.
    Kill,
    /// The target's copy runs at once, as it does in a migration that Trimtab has not started.
    Runs,
}

/// A request between two daemons that has no answer yet.
pub(crate) struct PeerRequest {
    pub(crate) asker: Life,
    /// The asker's own number for it.
    pub(crate) number: u32,
}

/// A migration job of libvirt.
#[derive(Debug)]
pub(crate) struct Migration {
    pub(crate) guest: GuestId,
    pub(crate) from: usize,
    pub(crate) to: usize,
    /// The call that waits for its end, while its connection lasts.
    pub(crate) caller: Option<(Life, Ticket)>,
    pub(crate) is_trimtabs: bool,
    pub(crate) phase: Phase,
    pub(crate) began: MonoNs,
    /// The domain id of the target's copy.
    pub(crate) incoming: Option<u32>,
    pub(crate) total_mib: f64,
    pub(crate) sent_mib: f64,
    /// `None` for a guest that does not change its memory.
    pub(crate) precopy: Option<Precopy>,
    pub(crate) channel: Channel,
    pub(crate) disks_mib: f64,
    /// The guest's writes keep its disks from ever being in step.
    pub(crate) is_outrun: bool,
    /// When the two libvirtd last heard each other.
    pub(crate) heard: MonoNs,
    /// Why it fails at its next step.
    pub(crate) failure: Option<&'static str>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    /// The target starts qemu.
    Starting,
    Copying,
    /// The source's copy is paused, and the target has been asked to finish.
    Finishing,
    /// The target has replied whether it has the whole guest.
    Finished(bool),
    /// The source's job is over, and the target has yet to notice. With `true`, it first reads the request to finish.
    Abandoned(bool),
}

impl Migration {
    /// Disks are sent first, and no memory before they are in step.
    pub(crate) fn memory_sent_mib(&self) -> f64 {
        if self.is_outrun { 0.0 } else { (self.sent_mib - self.disks_mib).max(0.0) }
    }

    /// Whether the source's domain has a job.
    pub(crate) fn is_job_on(&self, host: usize, guest: GuestId) -> bool {
        (self.from, self.guest) == (host, guest) && !matches!(self.phase, Phase::Abandoned(_))
    }
}
