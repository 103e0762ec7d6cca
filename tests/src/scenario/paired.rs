//! The runner of pairs ([`trimtab_stats::pairs`]) on live hosts, where the base is untouched and the changed arm is tuned.
//!
//! A scenario gets from one arm to the other in one of three ways:
//!
//! - [`switch_mode`] keeps one daemon. The cost of watching cancels, and the cost of trials counts.
//! - [`Tuning`](super::tuning::Tuning) starts a new daemon for each pair, and measures only what that has kept.
//! - The scenario switches a kept setting off and on with virsh. Only this fits many pairs into the minutes of a demo.

use super::Result;
use super::progress::Progress;
use crate::trimtab::Trimtab;
use std::time::Duration;
use trimtab_stats::pairs::{Arm, Order, Pairs, Phase, Runner};

/// Time for throughput to stabilise after a change of loads or knobs.
pub const SETTLE: Duration = Duration::from_secs(2);

/// Measures pairs, and announces each phase as part of `what`.
pub fn run<T>(
    progress: &Progress,
    what: &str,
    order: Order<T>,
    pairs: u32,
    mut measure: impl FnMut(Phase) -> Result<T>,
) -> Result<Pairs<T>> {
    Runner::new(order, pairs).run(|phase| {
        announce(progress, what, phase);
        measure(phase)
    })
}

pub(super) fn announce(progress: &Progress, what: &str, phase: Phase) {
    progress.step(format!("{what}, {phase}: {}", phase.arm.pick("untouched", "tuned")));
}

/// Puts a daemon that began in `observe` into the mode of a phase.
pub fn switch_mode(trimtab: &Trimtab, phase: Phase) -> Result<()> {
    match phase.arm {
        _ if !phase.is_switch => Ok(()),
        Arm::Base => observe(trimtab),
        Arm::Changed => Ok(trimtab.ctl(&["mode", "enforce"]).map(drop)?),
    }
}

/// Switches to `observe`, and waits until the guests are as they were.
pub fn observe(trimtab: &Trimtab) -> Result<()> {
    trimtab.ctl(&["mode", "observe"])?;
    trimtab.given_back()?;
    std::thread::sleep(SETTLE);
    Ok(())
}
