//! Where a guest may run. The tuner's samples carry this from the guest's metadata to the cluster's planner.

use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Restrictions on where a guest may run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Constraints {
    /// The allowed hosts; empty allows all.
    pub only: Vec<String>,
    /// Anti-affinity: guests with this label must run on different hosts.
    pub apart: Option<String>,
    /// Affinity: guests with this label must run on the same host.
    pub together: Option<String>,
    /// Never moved, not even in an evacuation.
    pub stay: bool,
    /// The management stack that owns the guest, such as Nova. It would restart a guest that disappears, so the guest is never
    /// moved. Not sent to peers.
    #[serde(skip)]
    pub manager: Option<&'static str>,
    /// The guest has a named CPU model, so it may migrate to different hardware if libvirt there accepts it. Not sent to peers.
    #[serde(skip)]
    pub has_named_cpu: bool,
    /// Its qemu is too old for parallel streams. Not sent to peers.
    #[serde(skip)]
    pub has_old_qemu: bool,
    /// Host CPU models (a summary's `cpu_model`) on which libvirt has refused to run the guest. Not sent to peers.
    #[serde(skip)]
    pub incompatible_cpus: BTreeSet<u32>,
    /// Where it cannot move safely. Not sent to peers.
    #[serde(skip)]
    pub obstacles: Obstacles,
}

impl Constraints {
    /// The hashed `apart` and `together` labels.
    pub fn labels(&self) -> impl Iterator<Item = Label> {
        let apart = self.apart.as_deref().map(Label::apart);
        apart.into_iter().chain(self.together.as_deref().map(Label::together))
    }

    /// Whether the guest cannot leave its host, whatever the target.
    pub fn is_fixed(&self) -> bool {
        self.stay || self.manager.is_some() || self.obstacles.everywhere.is_some()
    }
}

/// Why a guest cannot move safely. A host that is not listed may still be found out before the move.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Obstacles {
    /// Why no host can take it.
    pub everywhere: Option<String>,
    /// Why single hosts cannot, by their names.
    pub at: BTreeMap<String, String>,
}

/// The hash of an `apart` or `together` label.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Label(u32);

impl Label {
    /// Guests with this label run on different hosts.
    pub fn apart(text: &str) -> Self {
        Self::of(b'a', text)
    }

    /// Guests with this label run on one host.
    pub fn together(text: &str) -> Self {
        Self::of(b't', text)
    }

    /// With 50,000 labels in a cluster, one in 100,000 collides with another, which wrongly rules out a target.
    fn of(kind: u8, text: &str) -> Self {
        Self(hash(std::iter::once(kind).chain(text.bytes())))
    }
}

/// FNV-1a.
pub fn hash(bytes: impl IntoIterator<Item = u8>) -> u32 {
    bytes.into_iter().fold(0x811c_9dc5, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193))
}
