//! The records of decisions, and the effects that the engine returns.

pub use crate::holdings::{HeldKnob, Holdings, Override};
pub use trimtab_base::mode::Mode;

use crate::identify::habits::Habits;
use crate::knob::{FamilyName, Knob, KnobValue};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use trimtab_base::units::{GuestId, UnixMs};

/// A decision's sequence number. It is never reused, even across restarts.
pub type DecisionId = u64;

/// A change of one knob of one guest.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Step {
    /// The guest to change.
    pub guest: GuestId,
    /// The guest's name when the decision was made.
    pub guest_name: String,
    /// The knob to change.
    pub knob: Knob,
    /// The old value.
    pub from: KnobValue,
    /// The new value.
    pub to: KnobValue,
}

impl Step {
    /// The guest and the knob.
    pub fn key(&self) -> (GuestId, Knob) {
        (self.guest, self.knob)
    }
}

impl std::fmt::Display for Step {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} of {}: {} -> {}", self.knob, self.guest_name, self.from, self.to)
    }
}

/// A decision's effect on one guest's speed, relative to running alone (0 to 1).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct GuestSpeed {
    /// The guest.
    pub guest: GuestId,
    /// Its name when the decision was made.
    pub name: String,
    /// The estimated speed before the change.
    pub before: f64,
    /// The speed that the model predicts.
    pub expected: f64,
    /// The measured speed after the change.
    pub after: Option<f64>,
    /// Its speed alone could not be known, so only the ratios of these three mean something.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub ratio_only: bool,
}

/// The state of a decision.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Verdict {
    /// The trial is running.
    Pending,
    /// It helped: the change stays.
    Kept,
    /// The change met its family's own goal rather than raising the objective. It stays and follows the load.
    Accepted,
    /// It did not help, could not be measured, or was undone by command: the change is gone.
    Reverted,
    /// Mode `advise`: nothing was changed.
    Advised,
}

impl Verdict {
    /// The name used in JSON.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Pending => "pending",
            Self::Kept => "kept",
            Self::Accepted => "accepted",
            Self::Reverted => "reverted",
            Self::Advised => "advised",
        }
    }

    /// Whether the change is still applied.
    pub fn is_in_force(self) -> bool {
        matches!(self, Self::Kept | Self::Accepted)
    }
}

/// A set of steps of one family that should help one guest. It is applied and reverted as a whole.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Decision {
    /// Its number.
    pub id: DecisionId,
    /// When it was made.
    pub time: UnixMs,
    /// The guest that should gain.
    pub guest: GuestId,
    /// That guest's name at the time.
    pub guest_name: String,
    /// The knob family.
    pub knob: FamilyName,
    /// Every single change, in the order of application; undone in reverse order.
    pub changes: Vec<Step>,
    /// The bottleneck and what is done about it, one sentence for a human.
    pub why: String,
    /// The effect on each active guest; empty in older journals.
    #[serde(default)]
    pub guests: Vec<GuestSpeed>,
    /// The workload profile at the time. Together with `recipe`, it is the key of a [`Lesson`].
    pub profile: String,
    /// The kind of change, such as `isolate-io` or `shares-x4`; empty in older journals.
    pub recipe: String,
    /// Expected relative gain of the objective, 0.10 = +10 %.
    pub expected: f64,
    /// Live objective before, if measured.
    pub before: Option<f64>,
    /// Live objective after, if measured.
    pub after: Option<f64>,
    /// The decision's state.
    pub verdict: Verdict,
    /// The reason for the verdict, in one sentence.
    pub outcome: String,
    /// Whether it had been kept before it was reverted.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub was_kept: bool,
    /// When the verdict was reached.
    pub closed: Option<UnixMs>,
}

/// The result of one step. `Display` gives the text for the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The knob now has the value.
    Done,
    /// It had the value already; nothing was written.
    AlreadySo,
    /// The knob is unchanged, for the given reason.
    Refused(String),
    /// No answer came: the knob may have either value.
    Unknown(String),
}

impl Outcome {
    /// Why the knob is not known to have the value, if so.
    pub fn failure(&self) -> Option<&str> {
        match self {
            Self::Done | Self::AlreadySo => None,
            Self::Refused(why) | Self::Unknown(why) => Some(why),
        }
    }
}

impl std::fmt::Display for Outcome {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Done => f.write_str("done"),
            Self::AlreadySo => f.write_str("already so"),
            Self::Refused(why) => write!(f, "refused: {why}"),
            Self::Unknown(why) => write!(f, "not known: {why}"),
        }
    }
}

/// The track record of a recipe under a workload profile.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Lesson {
    /// Workload profile key.
    pub profile: String,
    /// The kind of change, such as `isolate-io` or `shares-x4`.
    pub recipe: String,
    /// Times tried.
    pub tried: u32,
    /// Times kept.
    pub kept: u32,
    /// The mean relative gain of all trials, weighted towards precise and recent ones.
    pub mean_gain: f64,
    /// The standard error of `mean_gain` at time `last`; `None` if no trial produced a measurement.
    pub error: Option<f64>,
    /// Consecutive failures, which determine the back-off.
    pub failures: u32,
    /// Wall time of the last trial.
    pub last: UnixMs,
}

/// Writes to the knobs of one guest.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Batch {
    /// The guest to change.
    pub guest: GuestId,
    /// The guest's current name.
    pub guest_name: String,
    /// The record to save in the guest's metadata before the first step; `None` if that is up to date.
    pub save: Option<Holdings>,
    /// The steps, in order. Empty if only the metadata needs updating.
    pub steps: Vec<Step>,
    /// The knobs that may be written only if the write of an earlier one has succeeded, each with that one.
    pub needs: BTreeMap<Knob, Knob>,
}

/// An action that the engine asks the daemon to perform.
#[derive(Clone, Debug, PartialEq)]
pub enum Effect {
    /// Save the record, then apply the steps, and report back with `Engine::written`. No knob may change before its
    /// original is saved.
    Write(Batch),
    /// Insert or update this decision in the journal.
    Record(Decision),
    /// Insert or update this lesson.
    Learn(Lesson),
    /// Replace the stored habits.
    Remember(Habits),
    /// A line for the log and the journal that belongs to no decision.
    Note {
        /// The guest concerned.
        guest: Option<GuestId>,
        /// The text.
        text: String,
    },
}
