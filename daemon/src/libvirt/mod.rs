//! The `Hypervisor` trait, with an implementation for libvirt-dbus and a fake for unit tests.
//!
//! Every call ends within its timeout, concurrent calls stay below libvirt-dbus's thread count, signals never delay a call, and an
//! unresponsive guest is backed off without affecting others.

mod calls;
mod client;
pub mod config;
mod definition;
pub(crate) mod disks;
mod errors;
pub(crate) mod events;
pub mod fake;
pub mod fake_lookups;
pub mod held;
pub mod knobs;
mod limits;
mod link;
pub mod lookups;
mod managers;
pub mod metadata;
pub mod moving;
mod names;
mod pids;
mod proxies;
mod relocate;
pub(crate) mod remains;
mod stats;
pub(crate) mod virsh;

pub use client::LibvirtDbus;
pub use config::LibvirtConfig;
pub(crate) use definition::child;
pub(crate) use disks::trace_volumes;
pub use managers::by_agent as manager_by_agent;
pub(crate) use pids::qemu_pid_in;
pub use pids::{Processes, qemu_pid, running_guests};
pub use stats::decode as decode_stats;

use held::Change;
use moving::{Act, DomainStatus, Migration};
use std::collections::BTreeMap;
use std::future::Future;
use std::path::Path;
use std::sync::Arc;
use trimtab_base::topology::CpuSet;
use trimtab_base::units::GuestId;
use trimtab_cluster::settle::Mark;
use trimtab_tuner::knob::{Knob, KnobValue};
use trimtab_tuner::sample::{BlockSample, Definition, DiskPlace, GuestState, MemoryStats, NetSample};

/// The host's online CPUs. `sys_root` is `/sys` or a test fixture.
pub(crate) fn online_cpus(sys_root: &Path) -> Option<CpuSet> {
    std::fs::read_to_string(sys_root.join("devices/system/cpu/online")).ok()?.parse().ok()
}

/// One active domain.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GuestRef {
    /// UUID.
    pub id: GuestId,
    /// Current name.
    pub name: String,
    /// Its qemu, if libvirt's pid files do not name that.
    pub pid: Option<i32>,
}

/// One domain's part of `GetAllDomainStats`. Values that libvirt did not report are `None`.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct GuestStats {
    /// Current name.
    pub name: String,
    /// UUID, which the client looks up by name.
    pub id: Option<GuestId>,
    /// State.
    pub state: GuestState,
    /// Disks; `None` when the domain was busy and its statistics came without them.
    pub blocks: Option<Vec<BlockSample>>,
    /// Interfaces.
    pub nets: Option<Vec<NetSample>>,
    /// Balloon size, KiB.
    pub balloon_kib: Option<u64>,
    /// Resident memory of the qemu process, KiB.
    pub resident_kib: Option<u64>,
    /// Statistics from the guest's balloon driver, if it reports any.
    pub memory: Option<MemoryStats>,
}

/// A failed libvirt call. Unless stated otherwise, no knob was changed.
#[derive(Debug, thiserror::Error)]
pub enum LibvirtError {
    /// The call timed out. A change may still have taken effect, so read the knob back.
    #[error("{call} of {subject}: no answer within {timeout_ms} ms")]
    Timeout {
        /// D-Bus method.
        call: &'static str,
        /// Guest name or `host`.
        subject: String,
        /// The timeout that expired.
        timeout_ms: u64,
    },
    /// The call was not made because all slots were taken. The guest may be healthy.
    #[error("{call} of {subject}: not made, every call slot was taken for {waited_ms} ms")]
    NoSlot {
        /// D-Bus method.
        call: &'static str,
        /// Guest name or `host`.
        subject: String,
        /// How long the call waited for a slot.
        waited_ms: u64,
    },
    /// The call was not made because the guest was busy while another is hung. The guest may be healthy.
    #[error("{call} of {subject}: not made, it was busy")]
    Busy {
        /// D-Bus method.
        call: &'static str,
        /// Guest name.
        subject: String,
    },
    /// The call was not made because the guest has recently been unresponsive.
    #[error("{subject} does not answer, asked again in {retry_in_ms} ms")]
    BackedOff {
        /// Guest name.
        subject: String,
        /// Remaining back-off.
        retry_in_ms: u64,
    },
    /// libvirt refused.
    #[error("{call} of {subject}: {text}")]
    Refused {
        /// D-Bus method.
        call: &'static str,
        /// Guest name or `host`.
        subject: String,
        /// libvirt's text.
        text: String,
    },
    /// The guest is gone.
    #[error("{0} is gone")]
    Gone(String),
    /// The bus, libvirt-dbus or libvirtd is unreachable. The client reconnects automatically.
    #[error("libvirt is away: {0}")]
    Away(String),
}

/// The way to a guest's knobs, and the place of its record.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Backend {
    /// libvirt-dbus, which changes the live definition.
    #[default]
    Libvirt,
    /// The host's cgroups and threads.
    Host,
}

/// What Trimtab extracts from a domain's live XML.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Metadata {
    /// The element `urn:trimtab:guest:1` with the admin's settings (see `metadata`).
    pub settings: Option<String>,
    /// The element `urn:trimtab:held:1` with the knobs that Trimtab has changed (see `held`).
    pub held: Option<String>,
    /// The element `urn:trimtab:move:1`, which identifies a migration in progress.
    pub mark: Option<Mark>,
    /// The management system that owns the guest, if any.
    pub manager: Option<&'static str>,
    /// The name by which its manager's admins know it.
    pub shown_name: Option<String>,
    /// The backend that tunes it.
    pub backend: Backend,
    /// Why its backend wants its knobs back, and no new change for now.
    pub hands_off: Option<&'static str>,
    /// It is a node of a user's virtual cluster.
    pub is_named_by_user: bool,
    /// Its writable disks.
    pub disks: Vec<DiskPlace>,
    /// Settings that only a restart can change.
    pub definition: Definition,
}

/// The values of a guest's knobs.
pub type KnobValues = BTreeMap<Knob, KnobValue>;

/// What a writer has found before it writes.
#[derive(Default)]
pub struct Found {
    /// The values of at least the knobs that it has asked for.
    pub values: KnobValues,
    /// Keeps libvirt's answers, so that the write need not ask again.
    target: Option<Arc<knobs::Target>>,
}

impl From<KnobValues> for Found {
    fn from(values: KnobValues) -> Self {
        Self { values, target: None }
    }
}

/// A notification from libvirt. Pending events are delivered in the order of these variants, so a stopped guest is not queried first.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LibvirtEvent {
    /// The connection is down, for this reason.
    Disconnected(String),
    /// The connection is up. Events may have been missed, so everything has to be read again.
    Connected,
    /// libvirt-dbus is not installed, so there will be no connection. The guests can be listed without it.
    Absent,
    /// A domain was started, stopped, paused, resumed or renamed.
    Lifecycle(GuestId),
    /// A domain's metadata or devices have changed.
    Metadata(GuestId),
    /// A tunable of a domain, such as a pin or its shares, has changed.
    Tunable(GuestId),
}

/// The libvirt operations that the daemon needs on its host.
pub trait Hypervisor: lookups::Lookups {
    /// Active domains.
    fn guests(&self) -> impl Future<Output = Result<Vec<GuestRef>, LibvirtError>> + Send;
    /// Statistics of all active domains in one call, never waiting for a busy one.
    fn bulk_stats(&self) -> impl Future<Output = Result<Vec<GuestStats>, LibvirtError>> + Send;
    /// The current values of all of a guest's knobs.
    fn knobs(&self, id: GuestId) -> impl Future<Output = Result<KnobValues, LibvirtError>> + Send;
    /// Both [`Self::metadata`] and [`Self::knobs`], which can share the XML.
    fn metadata_and_knobs(
        &self,
        id: GuestId,
    ) -> impl Future<Output = (Result<Metadata, LibvirtError>, Result<KnobValues, LibvirtError>)> + Send {
        async move { (self.metadata(id).await, self.knobs(id).await) }
    }
    /// The current values of at least the `wanted` knobs that the guest has. This takes fewer calls than reading all.
    fn some_knobs(
        &self,
        id: GuestId,
        _wanted: &[Knob],
    ) -> impl Future<Output = Result<Found, LibvirtError>> + Send {
        async move { self.knobs(id).await.map(Found::from) }
    }
    /// Changes one knob of the running guest, never its persistent definition. `found` is what has just been read of that guest.
    fn set_knob(
        &self,
        change: &Change,
        found: &Found,
    ) -> impl Future<Output = Result<(), LibvirtError>> + Send;
    /// Makes the periods of the guest's CPU quota longer by `ms`, until this is called with 0 or the quota is written.
    fn shift_period(&self, id: GuestId, ms: i64) -> impl Future<Output = Result<(), LibvirtError>> + Send;
    /// Reads and parses the guest's live XML.
    fn metadata(&self, id: GuestId) -> impl Future<Output = Result<Metadata, LibvirtError>> + Send;
    /// Write the element `urn:trimtab:held:1` of the live metadata (see `held`).
    fn set_held(&self, id: GuestId, xml: &str) -> impl Future<Output = Result<(), LibvirtError>> + Send;
    /// Whether a libvirt job other than a backup, such as a migration, is active.
    fn job_active(&self, id: GuestId) -> impl Future<Output = Result<bool, LibvirtError>> + Send;
    /// The time for which KVM has polled for the guest's halted vCPUs, ns; `None` if libvirt cannot tell. In qemu 7.1 to 8.0 this
    /// interrupts every vCPU of the guest.
    fn polled_ns(&self, id: GuestId) -> impl Future<Output = Result<Option<u64>, LibvirtError>> + Send;
    /// The state of the guest's instance on this host; `None` if it is not active here.
    fn domain_status(
        &self,
        id: GuestId,
    ) -> impl Future<Output = Result<Option<DomainStatus>, LibvirtError>> + Send;
    /// Live-migrates a guest and leaves it paused on the destination, which can take minutes. The result does not tell where the guest is,
    /// because a reply can be lost.
    fn migrate(
        &self,
        id: GuestId,
        migration: &Migration,
    ) -> impl Future<Output = Result<(), LibvirtError>> + Send;
    /// Performs one step of a migration.
    fn act(&self, id: GuestId, act: Act) -> impl Future<Output = Result<(), LibvirtError>> + Send;
    /// Whether the bus policy permits this daemon to perform migration steps.
    fn may_act(&self) -> impl Future<Output = bool> + Send;
    /// Waits for the next event. Events are coalesced; if any are lost, a `Connected` follows.
    fn next_event(&self) -> impl Future<Output = LibvirtEvent> + Send;
}
