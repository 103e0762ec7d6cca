//! What Trimtab records in a guest's metadata: the knobs that it holds, and the families that the admin has taken over.

use crate::knob::{FamilyName, Knob, KnobValue};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use trimtab_base::units::UnixMs;

/// The record of a held knob, as stored in the guest's metadata.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeldKnob {
    /// Its value before Trimtab first touched it.
    pub original: KnobValue,
    /// The value that Trimtab set last.
    pub set: KnobValue,
    /// The value to restore if the daemon goes away; `None` if `set` is to stay.
    pub restore_to: Option<KnobValue>,
    /// Further values of Trimtab's that the knob may have, while a write is under way or has not been answered.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub or: Vec<KnobValue>,
}

impl HeldKnob {
    /// The record of a value that is to stay. Like any record, it counts only while the knob has one of the values that it names.
    pub fn new(original: KnobValue, set: KnobValue) -> Self {
        Self { original, set, restore_to: None, or: Vec::new() }
    }

    /// The value that the knob is to have once the daemon is gone.
    pub fn lasting(&self) -> &KnobValue {
        self.restore_to.as_ref().unwrap_or(&self.set)
    }
}

/// Records that the admin changed a knob by hand. Trimtab leaves that family of the guest alone until `restore`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Override {
    /// A description of the change.
    pub why: String,
    /// When the change was noticed.
    pub time: UnixMs,
}

/// Trimtab's record in a guest's live metadata. Like the knob values, it migrates with the guest and ends with its
/// process.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Holdings {
    /// Held knobs.
    pub knobs: BTreeMap<Knob, HeldKnob>,
    /// Families that the admin has taken over.
    pub overrides: BTreeMap<FamilyName, Override>,
    /// Entries that this version does not understand, preserved verbatim for the version that wrote them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unread: Vec<String>,
}

impl Holdings {
    /// Whether the record has no entries.
    pub fn is_empty(&self) -> bool {
        self.knobs.is_empty() && self.overrides.is_empty() && self.unread.is_empty()
    }
}
