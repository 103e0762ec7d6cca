//! The figures about a guest that do not follow from one tick's counters, as users get to see them.

use super::lost::Lost;

/// What metrics, rules and displays say of a guest. Unlike a finding, it leaves out what the tuner can only assume.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Shown {
    /// Its speed relative to running alone; absent unless it is active and that can be known.
    pub speed: Option<f64>,
    /// What it loses; absent unless it is active. Without a speed, it loses at least this much.
    pub lost: Option<Lost>,
    /// The wait for CPUs that 99 of 100 requests do not exceed, where that is measured.
    pub wait_p99_ms: Option<f64>,
    /// What the admin wants that wait to stay below.
    pub latency_target_ms: Option<f64>,
}
