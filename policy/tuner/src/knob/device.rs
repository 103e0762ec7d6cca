//! The settings that are read along with the limits of a device such as `vda`, and never written.

use super::Knob;

/// The value of a limit that means "unlimited".
pub const NO_LIMIT: i64 = 0;

pub(super) const BURST: &str = ".burst";
pub(super) const IDENTITY: &str = ".identity";

/// The name of the burst that a limit has, if it has one: `vda.bytes_per_s.burst`.
pub fn burst(limit: Knob) -> Option<Knob> {
    format!("{limit}{BURST}").parse().ok()
}

/// The name of a number that changes when the limit's device is swapped for another: `vda.identity`.
pub fn identity(limit: Knob) -> Option<Knob> {
    format!("{}{IDENTITY}", limit.as_str().split_once('.')?.0).parse().ok()
}
