//! Runs a fault with many seeds, and says how to run again the one that fails.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

/// Names the only seed to run. Sites then print all that happens.
const VARIABLE: &str = "TRIMTAB_SEED";

pub(crate) fn chosen() -> Option<u64> {
    std::env::var(VARIABLE).ok()?.parse().ok()
}

/// Plays a fault once for each of `count` seeds.
///
/// # Panics
/// At the first seed for which `play` does.
pub fn for_seeds(fault: &str, count: u64, mut play: impl FnMut(u64)) {
    for seed in chosen().map_or(0..count, |seed| seed..seed + 1) {
        if let Err(panic) = catch_unwind(AssertUnwindSafe(|| play(seed))) {
            // The test harness names its thread after the test.
            let thread = std::thread::current();
            let test = thread.name().filter(|name| *name != "main").unwrap_or_default();
            eprintln!("fault '{fault}' fails with seed {seed}. To see every step of that run:");
            eprintln!("  {VARIABLE}={seed} cargo test -p trimtab-sim {test}");
            resume_unwind(panic);
        }
    }
}
