//! First touch: fills new memory, on base pages and on huge pages, and then fills it again. Each new page faults in the guest. It faults
//! in the host, too, if the guest has never used it, or has given it back. The guest's own faults are few on huge pages, so the host's
//! show most there.

use std::collections::VecDeque;
use std::hint::black_box;

use super::super::memory_latency::huge_percent;
use crate::error::Result;
use crate::host::memory::huge_page_bytes;
use crate::kernel::{Check, Facts, Family, Kernel, Lap, Metric, Reading, Spec, Variant, facts, param};
use crate::memory::{Array, Pages};
use crate::setup::Setup;
use crate::team::Team;
use crate::watchdog::timed_out;

const DEFAULT_MAX_BYTES: u64 = 256 << 20;
/// Bytes between two looks at the timeout.
const BATCH: usize = 16 << 20;
/// What the first and the second filling write.
const FIRST: u8 = 0x5a;
const AGAIN: u8 = 0xc3;

/// The first-touch kernel.
pub(super) struct FirstTouch {
    bytes: usize,
    /// The arrays of the last laps, the newest last. Linux would hand a freed one out again, and the host has pages for that already.
    kept: VecDeque<[Array<u8>; 2]>,
    /// How many laps' arrays fit into `--size`.
    room: usize,
}

/// The seconds that it takes to fill the array.
fn fill(array: &mut [u8], value: u8) -> f64 {
    let begin = mpi::time();
    array.chunks_mut(BATCH).take_while(|_| !timed_out()).for_each(|batch| batch.fill(value));
    black_box(array);
    mpi::time() - begin
}

impl Kernel for FirstTouch {
    const SPEC: Spec = Spec {
        name: "first-touch",
        family: Family::Micro,
        summary: "rate of filling new memory, on base pages and on huge pages, and of filling it again",
        source: "memset of a new anonymous mapping",
        variants: &[Variant::Single, Variant::Star],
        min_ranks: 1,
        metrics: &[
            Metric::rate("base_pages", "GB/s"),
            Metric::rate("huge_pages", "GB/s"),
            Metric::rate("again", "GB/s"),
            Metric::rate("got_huge_pages", "%"),
        ],
        params: &[param(
            "bytes",
            "size of each of the two arrays (default: half of --size, at most 256 MiB)",
        )],
    };

    fn setup(setup: &Setup<'_>) -> Result<Self> {
        let default = (setup.bytes_per_rank() / 2).clamp(1, DEFAULT_MAX_BYTES);
        let bytes = setup.get_bytes("bytes")?.unwrap_or(default);
        let of_lap = bytes.saturating_mul(2);
        setup.require_memory("bytes", bytes, of_lap)?;
        // Small arrays take a huge page all the same.
        let room = setup.bytes_per_rank().min(setup.auto_bytes) / of_lap.max(BATCH as u64);
        Ok(Self { bytes: bytes as usize, kept: VecDeque::new(), room: room.max(1) as usize })
    }

    fn params(&self) -> Facts {
        facts! { "array_bytes": self.bytes }
    }

    fn run(&mut self, team: &Team) -> Result<Lap> {
        if self.kept.len() == self.room {
            self.kept.pop_front();
        }
        team.barrier_with_peers();
        let mut base = Array::untouched(self.bytes, Pages::Base)?;
        let mut huge = Array::untouched(self.bytes, Pages::Huge)?;
        let before = huge_page_bytes();
        let times = [fill(&mut base, FIRST), fill(&mut huge, FIRST), fill(&mut base, AGAIN)];
        self.kept.push_back([base, huge]);
        Ok(Lap(times.into_iter().chain([huge_percent(before, self.bytes as u64)]).collect()))
    }

    fn verify(&mut self, _team: &Team) -> Result<Check> {
        let arrays = self.kept.back().into_iter().flatten().zip([AGAIN, FIRST]);
        let wrong = arrays.map(|(array, value)| array.iter().filter(|byte| **byte != value).count() as u64);
        Ok(Check::exact("bytes", wrong.sum()))
    }

    fn report(&self, lap: &Lap) -> Vec<Reading> {
        let rate = |at: usize| 1e-9 * self.bytes as f64 / lap.0[at];
        vec![
            Reading::new("base_pages", rate(0)),
            Reading::new("huge_pages", rate(1)),
            Reading::new("again", rate(2)),
            Reading::new("got_huge_pages", lap.0[3]),
        ]
    }

    fn corrupt(&mut self, _team: &Team) {
        if let Some([_, huge]) = self.kept.back_mut() {
            huge[self.bytes / 2] ^= 1;
        }
    }
}
