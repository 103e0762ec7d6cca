//! Tells the admin how long a move will take, and warns of one that will pause its guest or be given up.
//!
//! The guest's dirty rate is only assumed, so a bad outlook keeps no guest from being tried.

use crate::guest::Guest;
use crate::migration::{Calibration, Estimate, Finish, Route};
use crate::summary::Summary;

/// The timing of a move to a host, and a warning that can follow "it will probably".
pub(super) fn of(guest: &Guest, to: &Summary, is_evacuation: bool) -> (Estimate, Option<String>) {
    let limits = to.route.limits.of_move(is_evacuation);
    let (calibration, memory_mib) = (to.calibration, guest.copied_mib());
    let route = Route { limits, ..to.route }.calibrated(&calibration);
    let streams = limits.streams(guest.memory_mib, guest.rules.has_old_qemu);
    let (copy, finish) = route.forecast(memory_mib, guest.disks_mib, guest.cores, streams);
    let estimate = if finish == Finish::Paused || calibration == Calibration::default() {
        Estimate { seconds: calibration.fixed_s + copy.seconds, ..copy }
    } else {
        calibration.predict(memory_mib, guest.disks_mib, guest.cores)
    };
    let warning = match finish {
        Finish::Live => None,
        Finish::Paused => Some(format!("be paused for about {:.0} s", copy.downtime_s)),
        Finish::GivenUp(overrun) => Some(format!(
            "not arrive: {overrun}; an evacuation could copy it in a pause of about {:.0} s (cluster.max_pause_s)",
            memory_mib as f64 / route.mib_per_s(streams)
        )),
    };
    (estimate, warning)
}
