//! The load summary that each host gossips. It is all that the planner knows about a host.
//!
//! It names no guests; affinity constraints appear only as hashed labels.

use super::guest::Guest;
use super::migration::{Calibration, Route};
use super::peer::HostId;
use super::room::{Cpu, MAX_WAIT_SHARE, Memory};
use super::state::shown_as;
use super::version::Version;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;
pub use trimtab_base::constraints::{Label, hash};
use trimtab_base::topology::CpuGroups;
use trimtab_base::units::MonoNs;

/// Maximum host name length in bytes, as in Linux.
const MAX_NAME: usize = 64;
/// Maximum number of labels sent, which keeps a summary within 256 bytes.
const MAX_LABELS: usize = 24;
/// A change of this share of the host's capacity is announced early.
const SIGNIFICANT_CHANGE: f64 = 0.10;
/// Older summaries are not used to choose targets.
const MAX_AGE_S: f64 = 15.0;

/// Whether a host accepts guests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Admission {
    /// Accepts guests.
    #[default]
    Open,
    /// Accepts no guests and migrates its own away.
    Evacuating,
    /// Accepts no guests and keeps its own.
    Cordoned,
}

impl Admission {
    /// The stricter of the two.
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        if self == Self::Evacuating || other == Self::Open { self } else { other }
    }
}

impl fmt::Display for Admission {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Open => "open",
            Self::Evacuating => "evacuating",
            Self::Cordoned => "cordoned",
        })
    }
}

impl FromStr for Admission {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        shown_as(text, [Self::Open, Self::Cordoned, Self::Evacuating])
            .ok_or_else(|| format!("'{text}' is not open, cordoned or evacuating"))
    }
}

/// A host's capacity, load and constraints.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Summary {
    /// The host name, which `only` is matched against.
    pub name: String,
    /// CPU capacity and load, if known.
    pub cpu: Option<Cpu>,
    /// Total and free memory, if known.
    pub memory: Option<Memory>,
    /// Whether the host accepts guests.
    pub admission: Admission,
    /// Hash of the CPU model. A guest without a named CPU model moves only between hosts with the same hash.
    pub cpu_model: u32,
    /// The `apart` and `together` labels of its guests.
    pub labels: BTreeSet<Label>,
    /// `labels` was truncated, so no guest with a label may be sent to this host.
    pub more_labels: bool,
    /// Fingerprint of the next cluster key, during a rotation.
    pub next_key: Option<u32>,
    /// The cgroup version of the guests' CPU controller.
    pub cpu_groups: Option<CpuGroups>,
    /// Memory actually in use, if known. Only used in messages.
    pub used_mib: Option<u64>,
    /// Memory promised to guests beyond the host's total, in MiB. It has to be freed before another guest fits.
    pub excess_mib: u64,
    /// How far `cluster.memory_factor` inflates the total: 50 for a factor of 1.5.
    pub overcommit_percent: u16,
    /// The release that its daemon belongs to.
    pub version: Option<Version>,
    /// The rate that a move may use beside the host's jobs, if they need its link.
    pub copy_mib_per_s: Option<u16>,
    /// Share of the time that guests stall on memory. Known only for the local host.
    #[serde(skip)]
    pub memory_wait: f64,
    /// Memory available outside the pool of huge pages, if there is one. Known only for the local host.
    #[serde(skip)]
    pub normal_pages_mib: Option<u64>,
    /// Timing of migrations to this host, filled in from the local history.
    #[serde(skip)]
    pub calibration: Calibration,
    /// The link and the limits of migrations to this host, filled in by the local one.
    #[serde(skip)]
    pub route: Route,
    /// Why the local host sends no guests there for now, worded to follow the host's name.
    #[serde(skip)]
    pub unavailable: Option<String>,
}

impl Summary {
    /// Counts the CPU, memory and labels of an arriving guest.
    pub fn add_guest(&mut self, guest: &Guest) {
        self.cpu = self.cpu.map(|cpu| cpu.with(guest.cores));
        self.set_balance_mib(self.balance_mib() - signed(guest.memory_mib));
        self.normal_pages_mib = self.normal_pages_mib.map(|mib| mib.saturating_sub(guest.copied_mib()));
        self.labels.extend(guest.rules.labels());
    }

    /// Frees the CPU and memory of a departing guest. Its labels stay, because other guests may share them.
    pub fn remove_guest(&mut self, guest: &Guest) {
        self.cpu = self.cpu.map(|cpu| cpu.with(-guest.cores));
        self.set_balance_mib(self.balance_mib() + signed(guest.memory_mib));
    }

    /// Free memory; negative if more is promised than the host has.
    pub(super) fn balance_mib(&self) -> i64 {
        self.memory.map_or(0, |memory| signed(memory.free_mib) - signed(self.excess_mib))
    }

    pub(super) fn set_balance_mib(&mut self, mib: i64) {
        if let Some(memory) = &mut self.memory {
            (memory.free_mib, self.excess_mib) = (mib.max(0).unsigned_abs(), mib.min(0).unsigned_abs());
        }
    }

    /// Whether the host is being evacuated.
    pub fn is_evacuating(&self) -> bool {
        self.admission == Admission::Evacuating
    }

    /// Whether memory stalls justify a move. The threshold is the same as for CPU wait.
    pub fn is_short_of_memory(&self) -> bool {
        self.memory_wait > MAX_WAIT_SHARE
    }

    /// Whether members of this `together` group run here and will stay, so that the rest must join them.
    pub fn anchors_group(&self, together: Label) -> bool {
        !self.is_evacuating() && self.labels.contains(&together)
    }

    /// Whether the change since `announced` is large enough to announce early.
    pub fn differs(&self, announced: &Self) -> bool {
        let cpu = match (&self.cpu, &announced.cpu) {
            (Some(now), Some(then)) => {
                let moved = |a: f64, b: f64| (a - b).abs() >= SIGNIFICANT_CHANGE * now.cores;
                moved(now.wanted, then.wanted) || moved(now.waiting, then.waiting)
            }
            (now, then) => now != then,
        };
        let memory = match (&self.memory, &announced.memory) {
            (Some(now), Some(then)) => {
                now.free_mib.abs_diff(then.free_mib) as f64 >= SIGNIFICANT_CHANGE * now.total_mib as f64
            }
            (now, then) => now != then,
        };
        cpu || memory || self.admission != announced.admission || self.next_key != announced.next_key
    }

    /// A copy with the name and labels truncated to their limits on the wire.
    pub fn truncated(&self) -> Self {
        let mut short = self.clone();
        short.name.truncate(self.name.floor_char_boundary(MAX_NAME));
        short.labels = self.labels.iter().copied().take(MAX_LABELS).collect();
        short.more_labels = self.labels.len() > MAX_LABELS;
        short
    }
}

/// Clamps a size, which may come from a peer, so that sums of sizes cannot overflow.
pub(crate) fn signed(mib: u64) -> i64 {
    mib.min(1 << 48) as i64
}

/// The latest summary from each peer.
#[derive(Clone, Debug, Default)]
pub struct PeerSummaries(BTreeMap<HostId, (MonoNs, Summary)>);

impl PeerSummaries {
    /// Stores a summary that has just been received.
    pub fn add(&mut self, now: MonoNs, host: HostId, summary: Summary) {
        self.0.insert(host, (now, summary));
    }

    /// Drops the summary of a peer that has left.
    pub fn forget(&mut self, host: HostId) {
        self.0.remove(&host);
    }

    /// A peer's latest summary, however old.
    pub fn last(&self, host: HostId) -> Option<&Summary> {
        self.0.get(&host).map(|(_, summary)| summary)
    }

    /// Every peer's latest summary, however old.
    pub fn all(&self) -> impl Iterator<Item = (&HostId, &Summary)> {
        self.0.iter().map(|(host, (_, summary))| (host, summary))
    }

    /// The summaries that are recent enough to plan with.
    pub fn fresh(&self, now: MonoNs) -> impl Iterator<Item = (&HostId, &Summary)> {
        let fresh = self.0.iter().filter(move |(_, (at, _))| now.secs_since(*at) <= MAX_AGE_S);
        fresh.map(|(host, (_, summary))| (host, summary))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn full() -> Summary {
        Summary {
            name: "ü".repeat(60),
            cpu: Some(Cpu { cores: 0.1, wanted: 0.1, waiting: 0.1 }),
            memory: Some(Memory { total_mib: 64 << 20, free_mib: 64 << 20 }),
            admission: Admission::Cordoned,
            cpu_model: u32::MAX,
            labels: (0..100).map(|n| Label::apart(&n.to_string())).collect(),
            more_labels: false,
            next_key: Some(u32::MAX),
            cpu_groups: Some(CpuGroups::V2),
            used_mib: Some(64 << 20),
            excess_mib: 64 << 20,
            overcommit_percent: 900,
            version: Version::own(),
            copy_mib_per_s: Some(u16::MAX),
            normal_pages_mib: None,
            memory_wait: 0.0,
            calibration: Calibration::default(),
            route: Route::default(),
            unavailable: None,
        }
    }

    #[test]
    fn the_longest_summary_has_256_bytes() {
        let short = full().truncated();
        let bytes = postcard::to_vec(&short).unwrap();
        assert!(bytes.len() <= 256, "{} bytes", bytes.len());
        assert!(short.more_labels && short.name.chars().count() == 32);
    }

    #[test]
    fn a_tenth_of_the_host_is_a_change() {
        let announced = full();
        let with = |change: &dyn Fn(&mut Summary)| {
            let mut now = announced.clone();
            change(&mut now);
            now.differs(&announced)
        };
        assert!(!with(&|_| {}));
        assert!(!with(&|now| now.cpu = Some(Cpu { wanted: 0.109, ..now.cpu.unwrap() })));
        assert!(with(&|now| now.cpu = Some(Cpu { wanted: 0.111, ..now.cpu.unwrap() })));
        assert!(with(&|now| now.memory = Some(Memory { free_mib: 57 << 20, ..now.memory.unwrap() })));
        assert!(with(&|now| now.admission = Admission::Open));
        assert!(with(&|now| now.cpu = None));
    }

    #[test]
    fn what_is_old_is_not_relied_on() {
        let at = |s: u64| MonoNs(s * 1_000_000_000);
        let mut reports = PeerSummaries::default();
        reports.add(at(10), HostId(1), full());
        assert_eq!((reports.fresh(at(25)).count(), reports.fresh(at(26)).count()), (1, 0));
        assert!(reports.last(HostId(1)).is_some());
        reports.forget(HostId(1));
        assert!(reports.last(HostId(1)).is_none());
    }
}
