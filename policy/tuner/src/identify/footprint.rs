//! What a guest occupies of its host's memory, how much of that it uses, and what it loses to the host's swap.

use super::features::Features;
use crate::knob::Name;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use trimtab_base::units::MonoNs;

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

/// A working set is the memory that is touched within this time.
pub const WINDOW_MS: u64 = 60_000;
/// What a guest needs, over its measured working set. That is a sample, and leaves out the pages that are used a little less often.
const MARGIN: f64 = 1.25;

/// How much of the host's memory a guest needs. Its working set is minutes old, so its present behaviour counts too.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Need {
    /// The latest measurement of its working set.
    measured_kib: Option<f64>,
    /// The latest in which it lost no time to the swap, and which has therefore fitted beside the other guests'.
    fitted_kib: Option<f64>,
    /// Whether it has woken up or lost time to the swap since.
    has_grown: bool,
    /// Until these times, its last stall and its last work are within [`WINDOW_MS`].
    stalls_until: MonoNs,
    works_until: MonoNs,
    /// Whether it neither works nor stalls at present.
    #[serde(default)]
    rests: bool,
}

impl Need {
    /// Takes in a tick.
    pub(crate) fn update(&mut self, now: MonoNs, readings: &BTreeMap<Name, f64>, works: bool, stalls: bool) {
        self.rests = !works && !stalls;
        if works {
            self.has_grown |= !self.is_at_work(now);
            self.works_until = now.after_ms(WINDOW_MS);
        }
        if stalls {
            (self.stalls_until, self.has_grown) = (now.after_ms(WINDOW_MS), true);
        }
        // A measurement that is missing, as after a restart of the helper, leaves the last one in force.
        let Some(&measured) = readings.get(&WORKING_SET) else { return };
        if self.measured_kib.replace(measured) != Some(measured) && now >= self.stalls_until {
            (self.fitted_kib, self.has_grown) = (Some(measured), false);
        }
    }

    /// Whether its working set has ever been measured.
    pub(crate) fn is_measured(&self) -> bool {
        self.measured_kib.is_some()
    }

    /// Whether it has worked within the time that a working set stands for. A guest that waits for the swap only seems idle.
    pub(crate) fn is_at_work(&self, now: MonoNs) -> bool {
        now < self.works_until.max(self.stalls_until)
    }

    /// Whether it has neither worked nor stalled in the last tick.
    pub(crate) fn rests(&self) -> bool {
        self.rests
    }

    /// What it is known to need, and what it may need. That is all of its memory if its working set is unknown or has grown.
    pub(crate) fn kib(&self, readings: &BTreeMap<Name, f64>) -> [f64; 2] {
        let all = [RESIDENT, SWAPPED].iter().filter_map(|name| readings.get(name)).sum();
        let known = self.fitted_kib.map(|kib| (MARGIN * kib).min(all));
        [known.unwrap_or(0.0), known.filter(|_| !self.has_grown).unwrap_or(all)]
    }
}

/// The part of its time that a guest with these readings loses to the host's swap.
///
/// It is taken to have at least one busy thread, or the few faults of an idle guest would be most of its time.
pub fn lost_to_swap(readings: &BTreeMap<Name, f64>, features: &Features) -> f64 {
    let (run, wait) = features.vcpu();
    readings.get(&SWAP_WAIT).map_or(0.0, |swap| swap / (run + wait + swap).max(1.0))
}
