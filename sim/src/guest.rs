//! Guests, and their copies on hosts.

use std::sync::Arc;
use trimtab_base::topology::DiskPlace;
use trimtab_base::units::GuestId;
use trimtab_cluster::domain::Activity;
use trimtab_cluster::plan::Constraints;
use trimtab_cluster::settle::Mark;
use trimtab_cluster::summary::hash;

/// What a guest is and does, wherever it runs.
#[derive(Clone, Debug, PartialEq)]
pub struct Guest {
    /// Its UUID.
    pub id: GuestId,
    /// Its name.
    pub name: String,
    /// The CPU time that it wants now.
    pub cores: f64,
    /// Its memory.
    pub memory_mib: u64,
    /// Where it may run.
    pub rules: Constraints,
    /// Why it has `<stay/>`.
    pub stays_because: Option<String>,
    /// Whoever set `<stay/>` is about to lift it.
    pub is_move_pending: bool,
    /// It has a definition.
    pub is_persistent: bool,
    /// It needs a host with this CPU model.
    pub cpu_model: Option<u32>,
    /// Its disks.
    pub disks: Vec<DiskPlace>,
    /// The data on them that a move has to copy, where `cluster.disks` is `copied`.
    pub disks_mib: u64,
    /// It writes to those disks as fast as they are copied.
    pub outruns_copy: bool,
    /// The rate at which it changes its memory while it runs unthrottled.
    pub dirty_mib_per_s: f64,
    /// qemu throttles it by this many percent during a migration, which then never ends.
    pub throttle_percent: u64,
}

impl Guest {
    /// A transient guest without rules. Its UUID follows from its name.
    pub fn new(name: impl Into<String>, cores: f64, memory_mib: u64) -> Self {
        let name = name.into();
        let byte = |at: usize| hash([at as u8 / 4].into_iter().chain(name.bytes())).to_le_bytes()[at % 4];
        let id = GuestId(std::array::from_fn(byte));
        Self {
            id,
            name,
            cores,
            memory_mib,
            rules: Constraints::default(),
            stays_because: None,
            is_move_pending: false,
            is_persistent: false,
            cpu_model: None,
            disks: Vec::new(),
            disks_mib: 0,
            outruns_copy: false,
            dirty_mib_per_s: 0.0,
            throttle_percent: 0,
        }
    }
}

/// A guest as it is active on one host.
#[derive(Clone, Debug)]
pub struct Domain {
    /// The guest.
    pub guest: Arc<Guest>,
    /// Its run state.
    pub activity: Activity,
    /// The mark of a move in its metadata.
    pub mark: Option<Mark>,
    /// It starts with its host. libvirt does not migrate that.
    pub autostart: bool,
    /// Trimtab has turned its knobs.
    pub is_tuned: bool,
    /// libvirt is making a backup of it.
    pub has_backup_job: bool,
    /// libvirt's domain id.
    pub(crate) number: u32,
    /// It has all of the guest's memory.
    pub(crate) is_complete: bool,
    /// Another copy has run since that memory was taken.
    pub(crate) is_stale: bool,
}

impl Domain {
    /// Whether the guest could go on from this copy without losing anything.
    pub(crate) fn is_whole(&self) -> bool {
        self.is_complete && !self.is_stale
    }
}
