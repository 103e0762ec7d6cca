//! The interface between the control loop and the D-Bus server: a snapshot to read and a queue for requests.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, mpsc, oneshot, watch};
use trimtab_client::records::{GuestRecord, ManagerRecord, NoteRecord, SpeedRecord};
use trimtab_policy::advice::Advice;
use trimtab_policy::cluster::peer::HostId;
use trimtab_policy::cluster::plan::{Guest, MovePlan};
use trimtab_policy::cluster::summary::{Admission, Summary};
use trimtab_policy::cluster::wire::Message;
use trimtab_policy::decision::{Decision, DecisionId, Mode};
use trimtab_policy::metrics::Catalogue;
use trimtab_policy::model::CpuUse;
use trimtab_policy::power::Size;
use trimtab_policy::rates::Rates;
use trimtab_policy::units::{GuestId, UnixMs};

/// Text of [`ManagerRecord::libvirt`] while the connection works.
pub(crate) const CONNECTED: &str = "connected";

/// A snapshot of the control loop's state, replaced at every tick.
#[derive(Clone, Debug, Default)]
pub struct View {
    /// Status of the daemon and its host.
    pub status: ManagerRecord,
    /// When this view was published.
    pub time: UnixMs,
    /// All measurements of the last interval.
    pub rates: Arc<Rates>,
    /// The metrics that can be computed from `rates`.
    pub catalogue: Arc<Catalogue>,
    /// Active guests.
    pub guests: BTreeMap<GuestId, GuestRecord>,
    /// The newest decisions, newest first, at most 100.
    pub decisions: Vec<Arc<Decision>>,
    /// The effective configuration, as TOML.
    pub policy_toml: String,
    /// State of the cluster.
    pub cluster: ClusterView,
}

/// The cluster as this host sees it.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ClusterView {
    /// `alone`, `ok`, or why the other hosts are unreachable.
    pub state: String,
    /// This host's cluster address.
    pub address: Option<SocketAddr>,
    /// The other hosts that are alive.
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
    pub state: String,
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
}

/// Selects entries of the journal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Filter {
    /// Only entries about this guest.
    pub guest: Option<GuestId>,
    /// Only entries from this time on, in ms since the Unix epoch.
    pub since: Option<i64>,
    /// Maximum number of entries; for speeds, of points per guest.
    pub limit: u32,
}

/// Why a request failed. Becomes `org.trimtab1.Error.*`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RequestError {
    /// No such guest or decision.
    #[error("{0}")]
    NotFound(String),
    /// The request makes no sense in the present state (e.g. revert of a reverted decision).
    #[error("{0}")]
    Conflict(String),
    /// Bad argument.
    #[error("{0}")]
    InvalidArgs(String),
    /// Some knobs are not restored yet; the text says which and why. The daemon keeps trying.
    #[error("{0}")]
    Unfinished(String),
    /// libvirt, the journal or an actuator failed; the text says what was and was not done.
    #[error("{0}")]
    Failed(String),
}

/// The channel on which a request is answered.
pub type Reply<T> = oneshot::Sender<Result<T, RequestError>>;

/// A piece of a recording on its way to a client.
#[derive(Debug)]
pub struct Chunk {
    /// The bytes to send.
    pub bytes: Arc<[u8]>,
    /// Its part of what may wait for that client.
    pub room: OwnedSemaphorePermit,
}

/// A request to the control loop.
#[derive(Debug)]
pub enum Request {
    /// Change the mode until the daemon restarts, or until a reload changes the configured mode.
    SetMode(Mode, Reply<()>),
    /// Stop tuning and revert running trials. Sampling continues.
    Pause(Reply<()>),
    /// Pause and restore all knobs. Replies with one line per knob once they are restored.
    PauseAndRestore(Reply<Vec<String>>),
    /// Resume tuning.
    Resume(Reply<()>),
    /// Decisions from the journal, newest first.
    Decisions(Filter, Reply<Vec<Decision>>),
    /// One decision from the journal.
    Decision(DecisionId, Reply<Decision>),
    /// Notes from the journal, newest first.
    Notes(Filter, Reply<Vec<NoteRecord>>),
    /// Moves in progress, then past moves from the journal, newest first.
    Moves {
        /// Only moves of this guest. A name or UUID, because the guest may have left this host.
        guest: Option<String>,
        /// Only moves that began at or after this time.
        since: UnixMs,
        /// Maximum number of moves.
        limit: u32,
        /// Receives the result.
        reply: Reply<Vec<MoveView>>,
    },
    /// The speed history of guests, from the journal.
    Speeds(Filter, Reply<Vec<SpeedRecord>>),
    /// Demand on each usable CPU, per guest. Computed on request because it is too expensive for every tick.
    CpuUses(Reply<Vec<CpuUse>>),
    /// Why nothing is being done about a guest's bottleneck.
    WhyNothing(GuestId, Reply<Option<String>>),
    /// Recommended changes to a guest's XML that need a restart.
    Advice(GuestId, Reply<Vec<Advice>>),
    /// Undo a kept or pending decision. Replies with one line per change once its knobs are restored.
    Revert(DecisionId, Reply<Vec<String>>),
    /// Restore the knobs of one guest, or of all. Replies with one line per knob once they are restored.
    Restore(Option<GuestId>, Reply<Vec<String>>),
    /// Record every tick from now on, until the receiver is dropped or falls behind.
    Record(Reply<mpsc::UnboundedReceiver<Chunk>>),
    /// Reload the configuration. If it is invalid, the old one stays in effect.
    Reload(Reply<()>),
    /// Join or leave a cluster, or rotate its key. Replies with the admin's next step.
    Cluster(ClusterCommand, Reply<String>),
    /// Choose a host for a new guest.
    Place(Guest, Reply<MovePlan>),
    /// Resume the local copy of a guest whose move is stuck because the other host is permanently down.
    Adopt(String, Reply<String>),
    /// Stop the move of one guest, or all moves. Replies with their ids.
    Cancel(Option<String>, Reply<Vec<String>>),
    /// A request from another Trimtab service.
    Order(OrderRequest),
}

/// A request from another Trimtab service on this host.
#[derive(Debug)]
pub enum OrderRequest {
    /// Send a request to a peer.
    Ask(HostId, Message, oneshot::Sender<Result<Message, String>>),
    /// Wait for an order from a peer; replies with its number and payload.
    Next(Reply<(u32, Vec<u8>)>),
    /// Answer the order with this number.
    Answer(u32, Vec<u8>, Reply<()>),
    /// Reserve room on this host for 10 s. Repeating the request renews it.
    Reserve(Guest, Reply<()>),
    /// Cancel the reservation with this name.
    Release(String, Reply<()>),
    /// Ask a peer, or this host, what it would cost to make room for a new guest; with `true`, to make it.
    MakeRoom(Option<HostId>, Guest, bool, oneshot::Sender<Result<Message, String>>),
}

/// An admin's command that changes the cluster membership.
#[derive(Debug)]
pub enum ClusterCommand {
    /// Create a new cluster with this host as its only member.
    Init {
        /// The address to advertise to peers.
        address: SocketAddr,
    },
    /// Join an existing cluster.
    Join {
        /// The address of any member.
        to: SocketAddr,
        /// The address to advertise to peers.
        address: SocketAddr,
        /// The contents of the cluster's key file.
        keys: String,
    },
    /// Leave the cluster and delete its key.
    Leave,
    /// Perform one step of a key rotation.
    RotateKey(KeyStep),
    /// Open, cordon or evacuate this host, optionally with the admin's reason.
    Admit(Admission, Option<String>),
    /// Switch a host off or on.
    Power(PowerCommand),
}

/// A command about hosts that are, or could be, off.
#[derive(Debug)]
pub enum PowerCommand {
    /// Have this host prove that it wakes.
    Test,
    /// Wake the host of this name.
    Wake(String),
    /// Wake enough hosts for this many new guests of this size.
    WakeFor(Size, u32),
    /// Forget the host of this name.
    Forget(String),
}

/// The steps of a key rotation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeyStep {
    /// On the first host: make the next key, if there is none.
    Make,
    /// On the other hosts: install the first host's key file, given as text.
    Take(String),
    /// On the first host: use the next key, which all others have by then.
    Use,
    /// Use the next key even though that cuts off the hosts that lack it.
    CutOff,
}

/// Gives other tasks access to the control loop.
#[derive(Clone, Debug)]
pub struct Handle {
    /// Requests to the loop.
    pub requests: mpsc::Sender<Request>,
    /// The loop's latest snapshot.
    pub view: watch::Receiver<Arc<View>>,
}
