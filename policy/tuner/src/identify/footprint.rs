//! What a guest occupies of its host's memory, how much of that it uses, and what it loses to the host's swap.

use super::features::Features;
use crate::knob::Name;
use std::collections::BTreeMap;

/// The memory that its process occupies, in KiB. Reserved huge pages are not part of it.
pub const RESIDENT: Name = Name::new("resident_kib");
/// The reserved huge pages that it occupies, in KiB, if it has any.
pub const RESERVED: Name = Name::new("reserved_kib");
/// The memory that it has touched within a minute, in KiB.
pub const WORKING_SET: Name = Name::new("working_set_kib");
/// The resident memory outside of that, in KiB.
pub const COLD: Name = Name::new("cold_kib");
/// Its memory in the host's swap, in KiB.
pub const SWAPPED: Name = Name::new("swapped_kib");
/// Its major faults in a second.
pub const SWAP_FAULTS: Name = Name::new("swap_faults_per_s");
/// The seconds in a second for which its threads wait in those.
pub const SWAP_WAIT: Name = Name::new("swap_waiting_cores");

/// The part of its time that a guest with these readings loses to the host's swap.
///
/// It is taken to have at least one busy thread, or the few faults of an idle guest would be most of its time.
pub fn lost_to_swap(readings: &BTreeMap<Name, f64>, features: &Features) -> f64 {
    let (run, wait) = features.vcpu();
    readings.get(&SWAP_WAIT).map_or(0.0, |swap| swap / (run + wait + swap).max(1.0))
}
