//! Runs a fault with many seeds, and says how to run again the one that fails.

use std::num::NonZeroU64;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

/// Names the only seed to run. Sites then print all that happens.
const VARIABLE: &str = "TRIMTAB_SEED";
/// Limits the number of seeds, for a quick run.
const LIMIT_VARIABLE: &str = "TRIMTAB_SEEDS";

/// The number of seeds that each fault is played with.
pub const SEEDS: u64 = 200;

/// Defines a test for each fault, which plays it with every seed.
#[macro_export]
macro_rules! faults {
    ($($name:ident: $play:expr;)+) => {$(
        #[test]
        fn $name() {
            $crate::for_seeds(stringify!($name), $crate::SEEDS, $play);
        }
    )+};
}

fn chosen() -> Option<u64> {
    std::env::var(VARIABLE).ok()?.parse().ok()
}

/// Shows the steps of a run, if its seed has been chosen.
#[derive(Clone, Copy, Debug)]
pub struct Trace {
    pub(crate) is_on: bool,
}

impl Trace {
    /// On if `TRIMTAB_SEED` is set.
    pub fn from_env() -> Self {
        Self { is_on: chosen().is_some() }
    }

    /// Prints what a host does, `now_s` into the run.
    pub fn step(self, now_s: f64, host: usize, text: std::fmt::Arguments<'_>) {
        if self.is_on {
            eprintln!("{now_s:9.3} h{host} {:.400}", text.to_string());
        }
    }
}

/// Plays a fault once for each of `count` seeds, or of the first `TRIMTAB_SEEDS`.
///
/// # Panics
/// At the first seed for which `play` does.
pub fn for_seeds(fault: &str, count: u64, mut play: impl FnMut(u64)) {
    let limit = std::env::var(LIMIT_VARIABLE).ok().and_then(|text| text.parse::<NonZeroU64>().ok());
    let count = limit.map_or(count, |limit| count.min(limit.get()));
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
