//! osu_barrier. To verify it, ranks increment a counter on rank 0 before the barrier and must see all increments after
//! it.

use mpi::collective::SystemOperation;

use super::bench::{Bench, Benchmark, Group, spec};
use super::collective::{BYTES_PER_ITERATION, METRICS, time};
use super::plan::{COLLECTIVE, COUNTS_ONLY, Counts, Element, Plan, Requirements};
use super::rma::allocate_window;
use crate::error::Result;
use crate::kernel::Spec;
use crate::mpi_raw::{Access, Epoch, Window};
use crate::team::Team;

/// The osu_barrier benchmark.
pub(super) struct Barrier {
    arrivals: Window<u64>,
    /// The counter's value after the last checked barrier; `due` is the expected value.
    seen: u64,
    due: u64,
}

impl Benchmark for Barrier {
    const SPEC: Spec =
        spec("osu-barrier", "barrier of all ranks", "OSU 7.4 osu_barrier", METRICS, COUNTS_ONLY);
    const TITLE: &'static str = "OSU MPI Barrier Latency Test";
    const NOTES: &'static [&'static str] = &[];
    const GROUP: Group = Group::Collective;
    const REQUIREMENTS: Requirements = Requirements {
        defaults: COLLECTIVE,
        element: Element::None,
        windowed: false,
        bytes_per_iteration: BYTES_PER_ITERATION,
        memory: |_, _| 0,
    };

    fn start(team: &Team, _plan: &Plan) -> Result<Box<dyn Bench>> {
        Ok(Box::new(Self::new(team, Self::SPEC.name)?))
    }
}

impl Barrier {
    /// Makes the counter for `kernel`. Collective.
    pub(super) fn new(team: &Team, kernel: &str) -> Result<Self> {
        Ok(Self { arrivals: allocate_window(team, kernel, 1, Epoch::Always)?, seen: 0, due: 0 })
    }

    /// Counts who has arrived when `barrier` returns. Collective.
    pub(super) fn count_arrivals(&mut self, team: &Team, barrier: impl FnOnce()) {
        self.arrivals.access(0, Access::Accumulate(&[1], SystemOperation::sum()), 1);
        barrier();
        let mut seen = [0];
        self.arrivals.access(0, Access::Get(&mut seen), 1);
        self.seen = seen[0];
        self.due += team.len() as u64;
        // No rank may increment again until all have read the counter.
        team.barrier();
    }
}

impl Bench for Barrier {
    fn time(&mut self, team: &Team, _bytes: usize, counts: Counts) -> Vec<f64> {
        time(team, counts, || team.barrier())
    }

    fn exchange(&mut self, team: &Team, _bytes: usize) {
        self.count_arrivals(team, || team.barrier());
    }

    fn wrong(&self, _team: &Team, _bytes: usize) -> u64 {
        self.due.abs_diff(self.seen)
    }

    fn corrupt(&mut self) {
        self.seen -= 1;
    }
}
