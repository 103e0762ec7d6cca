//! What the application in a guest says about its own speed.

use serde::{Deserialize, Serialize};
use trimtab_base::units::MonoNs;

/// What a figure measures.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum FigureKind {
    /// Units of work per second; more is better.
    Work,
    /// Seconds per request; less is better.
    Latency,
}

/// The application's own figure over an interval that has just ended.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct Figure {
    /// What it measures.
    pub kind: FigureKind,
    /// The mean over the interval; finite and not negative.
    pub value: f64,
    /// When the interval began, which may be several ticks ago.
    pub from: MonoNs,
}
