//! Memory latency by page size: a chain of dependent loads through all cache lines of an array in random order, once on the base pages
//! and once on transparent huge pages. In a guest a miss of the TLB walks two sets of page tables, so the difference shows what nested
//! paging costs, and whether the host has huge pages behind those of the guest.

use crate::error::Result;
use crate::host::memory::huge_page_bytes;
use crate::kernel::{Check, Facts, Family, Kernel, Lap, Metric, Reading, Spec, Variant, facts, param};
use crate::memory::{Array, LINE, Pages};
use crate::rng::Rng;
use crate::setup::{Setup, Size};
use crate::team::Team;
use crate::watchdog::timed_out;

pub(super) const LINE_BYTES: u64 = 4 * LINE as u64;
/// Far beyond the caches and the reach of a TLB with base pages.
const DEFAULT_MAX_BYTES: u64 = 1 << 30;
/// Lines are numbered by 32 bits.
const MAX_BYTES: u64 = 128 << 30;
const LOADS: usize = 2_000_000;
const LOADS_QUICK: usize = 100_000;
/// Loads between two looks at the timeout.
const BATCH: usize = 1 << 16;

/// The memory latency kernel.
pub(super) struct MemoryLatency {
    /// The lines, in the order of the chain.
    order: Array<u32>,
    /// On base pages and on huge pages. The first word of a line is the number of the next.
    chains: [Array<u32>; 2],
    /// The percentage of the second chain that has got huge pages.
    huge_percent: f64,
    loads: usize,
    /// The place in `order` at which the next lap goes on, so that it finds nothing of the last one in a cache.
    at: usize,
    /// The line at which each chain has arrived.
    ends: [u32; 2],
}

/// An array of so many `lines`, in which those of `order` form a ring.
pub(super) fn chain(order: &[u32], lines: usize, pages: Pages) -> Result<Array<u32>> {
    let mut chain = Array::zeroed(lines * LINE, pages)?;
    for (line, next) in order.iter().zip(order.iter().cycle().skip(1)) {
        chain[*line as usize * LINE] = *next;
    }
    Ok(chain)
}

/// The percentage of an array of `bytes` that has got huge pages, if the process had `before` bytes of them without it.
pub(super) fn huge_percent(before: u64, bytes: u64) -> f64 {
    100.0 * huge_page_bytes().saturating_sub(before).min(bytes) as f64 / bytes as f64
}

fn follow(chain: &[u32], from: u32, loads: usize) -> u32 {
    let batches = (0..loads).step_by(BATCH).take_while(|_| !timed_out());
    batches.fold(from, |line, done| {
        (0..BATCH.min(loads - done)).fold(line, |line, _| chain[line as usize * LINE])
    })
}

impl Kernel for MemoryLatency {
    const SPEC: Spec = Spec {
        name: "memory-latency",
        family: Family::Micro,
        summary: "time of a dependent random load, on base pages and on huge pages",
        source: "pointer chase, as in lmbench's lat_mem_rd",
        variants: &[Variant::Single, Variant::Star],
        min_ranks: 1,
        metrics: &[
            Metric::cost("base_pages", "ns"),
            Metric::cost("huge_pages", "ns"),
            Metric::rate("got_huge_pages", "%"),
        ],
        params: &[
            param("bytes", "size of each of the two arrays (default: 40 % of --size, at most 1 GiB)"),
            param("loads", "timed loads in each (default 2000000, quick 100000)"),
        ],
    };

    fn setup(setup: &Setup<'_>) -> Result<Self> {
        let default = (setup.bytes_per_rank() / 5 * 2).clamp(LINE_BYTES, DEFAULT_MAX_BYTES);
        let bytes = setup.get_bytes("bytes")?.unwrap_or(default);
        if !(LINE_BYTES..=MAX_BYTES).contains(&bytes) {
            return Err(setup.invalid("bytes", bytes, "must be 64 bytes to 128 GiB"));
        }
        let default = if setup.size() == Size::Quick { LOADS_QUICK } else { LOADS };
        let loads = setup.get::<usize>("loads")?.unwrap_or(default);
        if loads == 0 {
            return Err(setup.invalid("loads", loads, "must be at least 1"));
        }
        let lines = bytes / LINE_BYTES;
        setup.require_memory("bytes", bytes, 2 * bytes + 4 * lines)?;
        let mut order = Array::zeroed(lines as usize, Pages::Base)?;
        order.iter_mut().zip(0..).for_each(|(line, number)| *line = number);
        Rng::new(setup.seed).shuffle(&mut order);
        let base = chain(&order, order.len(), Pages::Base)?;
        let before = huge_page_bytes();
        let huge = chain(&order, order.len(), Pages::Huge)?;
        let huge_percent = huge_percent(before, bytes);
        Ok(Self { ends: [order[0]; 2], order, chains: [base, huge], huge_percent, loads, at: 0 })
    }

    fn params(&self) -> Facts {
        facts! { "array_bytes": self.order.len() as u64 * LINE_BYTES, "loads": self.loads }
    }

    fn run(&mut self, team: &Team) -> Result<Lap> {
        let mut seconds = Vec::new();
        for (chain, end) in self.chains.iter().zip(&mut self.ends) {
            team.barrier_with_peers();
            let begin = mpi::time();
            *end = std::hint::black_box(follow(chain, self.order[self.at], self.loads));
            seconds.push(mpi::time() - begin);
        }
        self.at = (self.at + self.loads % self.order.len()) % self.order.len();
        Ok(Lap(seconds))
    }

    fn verify(&mut self, _team: &Team) -> Result<Check> {
        let wrong = self.ends.iter().filter(|end| **end != self.order[self.at]).count();
        Ok(Check::exact("ends of the chains", wrong as u64))
    }

    fn report(&self, lap: &Lap) -> Vec<Reading> {
        let nanoseconds = |at: usize| 1e9 * lap.0[at] / self.loads as f64;
        vec![
            Reading::new("base_pages", nanoseconds(0)),
            Reading::new("huge_pages", nanoseconds(1)),
            Reading::new("got_huge_pages", self.huge_percent),
        ]
    }

    fn corrupt(&mut self, _team: &Team) {
        self.ends[1] ^= 1;
    }
}

#[cfg(test)]
mod tests {
    use super::{BATCH, Pages, chain, follow};

    #[test]
    fn a_chain_visits_the_lines_in_order_and_starts_over() {
        let order = [3, 0, 4, 1, 2];
        let chain = chain(&order, order.len(), Pages::Base).expect("small");
        for loads in [1, 4, 5, BATCH, 2 * BATCH + 1] {
            assert_eq!(follow(&chain, 3, loads), order[loads % 5], "{loads}");
        }
    }
}
