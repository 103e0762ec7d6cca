//! What a host publishes about its cluster.

use super::health::Sign;
use super::outsider::Outsider;
use super::peer::HostId;
use super::plan::MovePlan;
use super::power::Mac;
use super::state::{ClusterState, MoveState, OffState};
use super::summary::{Admission, Summary};
use core::net::SocketAddr;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use trimtab_base::units::{GuestId, UnixMs};

/// The cluster as this host sees it.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ClusterView {
    /// The rate that a copy may use beside the jobs of this host, if they need its link.
    pub copy_mib_per_s: Option<u16>,
    /// Whether it can reach the other hosts.
    pub state: ClusterState,
    /// This host's cluster address.
    pub address: Option<SocketAddr>,
    /// The other hosts that are alive, including those of another version.
    pub peers: BTreeMap<HostId, PeerView>,
    /// Planned moves of this host's guests.
    pub plan: Arc<MovePlan>,
    /// Whether this host is open, cordoned or evacuating.
    pub admission: Admission,
    /// Why it takes no guests, if a reason is known.
    pub reason: Option<String>,
    /// Moves in progress.
    pub moves: Vec<MoveView>,
    /// `None` unless this host is being evacuated.
    pub evacuation: Option<EvacuationView>,
    /// The guests that balancing would move, if they did not have to stay.
    pub crowded: Vec<Crowded>,
}

/// A guest that waits for CPUs, and that only its own move would help.
#[derive(Clone, Debug, PartialEq)]
pub struct Crowded {
    /// Its name.
    pub guest: String,
    /// The share of its time that it waits.
    pub wait_share: f64,
    /// How long its move would take.
    pub move_s: f64,
}

/// The progress of an evacuation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EvacuationView {
    /// Every guest has left, or the remaining ones cannot be moved for now.
    pub ended: bool,
    /// Each guest that has not left, with the reason.
    pub remaining: Vec<(String, String)>,
    /// Why `remaining` may be incomplete.
    pub error: Option<String>,
    /// What stays besides running guests, one line each: guests that are shut off or saved, and old copies of disks.
    pub left_behind: Vec<String>,
}

/// A migration to or from this host. The journal stores it in this form.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct MoveView {
    /// ID of the move, the same on both hosts.
    pub id: String,
    /// UUID of the guest.
    pub uuid: GuestId,
    /// Name of the guest.
    pub guest: String,
    /// Source host.
    pub from: String,
    /// Destination host.
    pub to: String,
    /// The reason; empty if this host does not know it.
    pub why: String,
    /// Current stage, or the result.
    pub state: MoveState,
    /// When it began.
    pub began: UnixMs,
    /// How long it took; absent while it is under way.
    pub seconds: Option<f64>,
    /// Predicted duration.
    pub expected_s: Option<f64>,
    /// Downtime of the guest, as measured by the source host.
    pub downtime_s: Option<f64>,
    /// Predicted downtime.
    pub expected_downtime_s: Option<f64>,
    /// The migration marker in the guest's metadata.
    pub mark: String,
    /// Memory that was copied at least once. Calibrates the prediction for later moves.
    pub memory_mib: u64,
    /// Data on disks that were copied. Calibrates the prediction for later moves.
    #[serde(default)]
    pub disks_mib: u64,
    /// CPU usage of the guest. Calibrates the prediction for later moves.
    pub cores: f64,
}

/// Another host.
#[derive(Clone, Debug, PartialEq)]
pub struct PeerView {
    /// Its cluster address.
    pub address: SocketAddr,
    /// Its latest load report, if one has arrived.
    pub summary: Option<Summary>,
    /// Why it takes no guests, if a reason is known.
    pub reason: Option<String>,
    /// Set if it is of another version. It has no summary then.
    pub outsider: Option<Outsider>,
}

/// The health and power of this host.
#[derive(Clone, Debug, PartialEq)]
pub struct MachineView<'a> {
    /// One line on its health.
    pub health: String,
    /// Its signs of failure, oldest first.
    pub signs: &'a [Sign],
    /// Which drives are watched, once that is known.
    pub drives: Option<&'a str>,
    /// Why it stays on or goes off; `None` outside a cluster.
    pub power: Option<String>,
    /// The total time that it has been off on purpose.
    pub off_s: u64,
    /// The other hosts that are off on purpose, by name.
    pub hosts_off: &'a [HostOff],
}

/// A host that is off on purpose.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HostOff {
    /// Its name.
    pub name: String,
    /// Whether it is being woken.
    pub state: OffState,
    /// When it went off.
    pub since: UnixMs,
    /// The addresses to wake it by.
    pub macs: Vec<Mac>,
}
