//! How long a request that reaches a guest at a random moment waits for CPUs.

use super::constants::Constants;
use super::share::Share;
use crate::world::host::{Guest, Load};
use trimtab_tuner::stalls::Tail;

/// The chance that the rest of a stall of this length is longer than `seconds`.
fn outlasts(stall_s: f64, seconds: f64) -> f64 {
    (1.0 - seconds / stall_s.max(1e-9)).max(0.0)
}

/// The guest's tail, with all stalls longer by the factor `noise`. It waits for a gang's turn, and else for others' time slices.
pub(super) fn tail(guest: &Guest, share: &Share, constants: &Constants, noise: f64) -> Tail {
    let (stands, turn_s) = (share.stands, share.turn_s);
    let (waits, stall_s) = if guest.load == Load::Writer {
        let all_s = share.threads.iter().map(|thread| thread.wait).sum::<f64>() / share.requests.max(1e-9);
        let mean_s = (all_s - stands * turn_s / 2.0).max(0.0);
        ((mean_s / constants.rest_of_slice_s).min(1.0), 2.0 * mean_s.max(constants.rest_of_slice_s))
    } else {
        let vcpu = share.threads.iter().max_by(|a, b| a.run.total_cmp(&b.run)).copied().unwrap_or_default();
        let waits = (vcpu.wait - stands).max(0.0);
        // A random moment meets the long stalls more often than the short ones.
        (waits, 1.5 * waits / vcpu.slices.max(1.0))
    };
    Tail::of(|seconds| {
        let seconds = seconds / noise;
        stands * outlasts(turn_s + waits * stall_s, seconds) + waits * outlasts(stall_s, seconds)
    })
}
