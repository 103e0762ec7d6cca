//! Reading the clock, which MPI libraries do while they wait. With the TSC or a stable kvm-clock that takes no system call. It takes one
//! if the host distrusts its TSC, and with the HPET or the ACPI timer each reading leaves the guest.

use std::time::{Duration, Instant};

use super::window::{SECONDS, Window};
use crate::error::Result;
use crate::kernel::{Check, Facts, Family, Kernel, Lap, Metric, Reading, Spec, Variant, facts};
use crate::setup::Setup;
use crate::team::Team;

/// The clock kernel.
pub(super) struct Clock {
    window: Window,
    /// The readings that were earlier than the one before.
    backwards: u64,
    /// From the first reading to the last.
    span: Duration,
}

impl Kernel for Clock {
    const SPEC: Spec = Spec {
        name: "clock",
        family: Family::Micro,
        summary: "time to read the clock",
        source: "clock_gettime of CLOCK_MONOTONIC, as in pg_test_timing",
        variants: &[Variant::Single, Variant::Star],
        min_ranks: 1,
        metrics: &[Metric::cost("read", "ns")],
        params: &[SECONDS],
    };

    fn setup(setup: &Setup<'_>) -> Result<Self> {
        Ok(Self { window: Window::of(setup)?, backwards: 0, span: Duration::ZERO })
    }

    fn params(&self) -> Facts {
        facts! { "seconds": self.window.seconds }
    }

    fn run(&mut self, team: &Team) -> Result<Lap> {
        team.barrier_with_peers();
        let first = Instant::now();
        let (mut last, mut backwards) = (first, 0);
        let done = self.window.fill(|_| {
            let now = Instant::now();
            backwards += u64::from(now < last);
            last = now;
            Ok(())
        })?;
        (self.backwards, self.span) = (backwards, last - first);
        Ok(Lap(vec![done.each_s]))
    }

    fn verify(&mut self, _team: &Team) -> Result<Check> {
        Ok(Check::exact(
            "readings of a clock that only advances",
            self.backwards + u64::from(self.span.is_zero()),
        ))
    }

    fn report(&self, lap: &Lap) -> Vec<Reading> {
        vec![Reading::new("read", 1e9 * lap.0[0])]
    }

    fn corrupt(&mut self, _team: &Team) {
        self.span = Duration::ZERO;
    }
}
