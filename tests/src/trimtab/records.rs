//! What tests read of `trimtabctl --json`.

use serde::{Deserialize, Serialize};
use std::fmt;

/// One change of a decision.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct Change {
    /// Name of the guest.
    pub guest: String,
    /// Knob.
    pub knob: String,
    /// Value before.
    pub from: String,
    /// Value after.
    pub to: String,
}

/// A decision as printed by `trimtabctl --json decisions`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Decision {
    /// The decision's id.
    pub id: u64,
    /// When it was made, RFC 3339.
    pub time: String,
    /// The guest that should gain.
    pub guest: String,
    /// Knob family.
    pub knob: String,
    /// Values before.
    pub from: String,
    /// Values after.
    pub to: String,
    /// The individual changes; reports contain only `from` and `to`.
    #[serde(default, skip_serializing)]
    pub changes: Vec<Change>,
    /// Reasoning.
    pub why: String,
    /// Expected relative gain.
    pub expected: f64,
    /// Live objective before.
    pub before: Option<f64>,
    /// Live objective after.
    pub after: Option<f64>,
    /// `pending`, `kept`, `accepted`, `reverted` or `advised`.
    pub verdict: String,
    /// The reason for the verdict.
    #[serde(default)]
    pub outcome: String,
    /// Time of the verdict, RFC 3339.
    #[serde(default)]
    pub closed: Option<String>,
}

impl Decision {
    /// Whether it has passed its trial, and has not been reverted since.
    pub fn is_in_force(&self) -> bool {
        matches!(self.verdict.as_str(), "kept" | "accepted")
    }
}

/// A guest's gain, from `trimtabctl --json guest NAME`.
#[derive(Clone, Debug, PartialEq, Deserialize)]
pub struct Gain {
    /// Its work under Trimtab relative to untouched; 0.1 is 10 % more.
    pub mean: f64,
    /// The lower end of the 95 % interval.
    pub low: f64,
    /// The upper end.
    pub high: f64,
    /// When the time that it covers began, RFC 3339.
    pub since: String,
}

/// The fields of `trimtabctl --json status` that tests need.
#[derive(Clone, Debug, PartialEq, Deserialize)]
pub struct Status {
    /// Mode in force.
    pub mode: String,
    /// Paused by command.
    pub paused: bool,
    /// `connected`, or why not.
    pub libvirt: String,
    /// `ok`, or what the journal lost.
    pub store: String,
    /// Usable CPUs, list format.
    pub cpus: String,
    /// Live objective, 0..=1.
    pub objective: Option<f64>,
    /// Number of guests.
    pub guests: u32,
    /// Ticks since start.
    pub ticks: u64,
}

/// A guest's diagnosis, from `trimtabctl --json guest NAME`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct HeldBack {
    /// Its name.
    pub name: String,
    /// Estimated speed relative to running alone, 0..=1.
    pub speed: Option<f64>,
    /// Its bottleneck: `none`, `cpu`, ...
    pub bottleneck: String,
    /// Why nothing is being done about the bottleneck.
    pub why_nothing: Option<String>,
}

/// A move as printed by `trimtabctl --json moves`.
#[derive(Clone, Debug, Deserialize)]
pub struct Move {
    /// The move's id.
    pub id: String,
    /// Name of the guest.
    pub guest: String,
    /// Source host.
    pub from: String,
    /// Target host.
    pub to: String,
    /// The reason, if this host knows it.
    pub why: Option<String>,
    /// When it began, RFC 3339.
    pub began: String,
    /// Current phase or outcome.
    pub state: String,
    /// How long it took, once it is over.
    pub seconds: Option<f64>,
    /// How long it was expected to take.
    pub expected_s: Option<f64>,
    /// Actual downtime, if this host knows it.
    pub downtime_s: Option<f64>,
    /// Predicted downtime.
    pub expected_downtime_s: Option<f64>,
}

impl fmt::Display for Move {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { guest, from, to, state, why, .. } = self;
        write!(f, "{guest} from {from} to {to}, {state}: {}", why.as_deref().unwrap_or_default())
    }
}
