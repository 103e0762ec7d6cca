//! Random access beyond the TLB's reach: a chain of dependent loads through one cache line of each of many pages. The lines fit into a
//! cache, unlike those of `memory-latency`, so what exceeds the time for the same number of adjacent lines is the walk of the page tables.
//! A guest's huge pages spare it that walk only if the host has huge pages behind them.

use std::hint::black_box;

use rustix::param::page_size;

use super::super::memory_latency::{LINE_BYTES, chain, huge_percent};
use super::window::{SECONDS, Window};
use crate::error::Result;
use crate::host::memory::huge_page_bytes;
use crate::kernel::{Check, Facts, Family, Kernel, Lap, Metric, Reading, Spec, Variant, facts, param};
use crate::memory::{LINE, Pages};
use crate::rng::Rng;
use crate::setup::Setup;
use crate::team::Team;

/// Four times the entries of a large TLB. Their lines take 1 MiB.
const DEFAULT_MAX_PAGES: u64 = 16_384;
/// Lines are numbered by 32 bits, also with pages of 64 KiB.
const MAX_PAGES: u64 = 1 << 22;

/// The TLB kernel.
pub(super) struct TlbMiss {
    window: Window,
    /// The lines in the order of the chain: one in each page, and as many adjacent ones.
    scattered: Vec<u32>,
    packed: Vec<u32>,
    /// Of each chain, the line at which it has arrived and that at which it should have.
    ends: Vec<(u32, u32)>,
}

impl TlbMiss {
    fn bytes(&self) -> u64 {
        (self.packed.len() * page_size()) as u64
    }
}

/// The seconds for a load, and the ends of the chain.
fn follow(window: Window, order: &[u32], chain: &[u32]) -> Result<(f64, (u32, u32))> {
    let next = |line: u32| chain[line as usize * LINE];
    // One round brings the lines into the cache.
    let mut line = black_box(order.iter().fold(order[0], |line, _| next(line)));
    let done = window.fill(|_| {
        line = next(line);
        Ok(())
    })?;
    Ok((done.each_s, (line, order[done.count as usize % order.len()])))
}

impl Kernel for TlbMiss {
    const SPEC: Spec = Spec {
        name: "tlb-miss",
        family: Family::Micro,
        summary: "time of a random load that hits a cache, but lies beyond the TLB's reach",
        source: "pointer chase with one line in each page, as in lmbench's tlb",
        variants: &[Variant::Single, Variant::Star],
        min_ranks: 1,
        metrics: &[
            Metric::cost("base_pages", "ns"),
            Metric::cost("huge_pages", "ns"),
            Metric::cost("adjacent", "ns"),
            Metric::rate("got_huge_pages", "%"),
        ],
        params: &[
            SECONDS,
            param("pages", "base pages that the chain visits (default: --size, at most 16384)"),
        ],
    };

    fn setup(setup: &Setup<'_>) -> Result<Self> {
        let page = page_size() as u64;
        let default = (setup.bytes_per_rank() / page).clamp(1, DEFAULT_MAX_PAGES);
        let pages = setup.get::<u64>("pages")?.unwrap_or(default);
        if !(1..=MAX_PAGES).contains(&pages) {
            return Err(setup.invalid("pages", pages, format!("must be 1 to {MAX_PAGES}")));
        }
        setup.require_memory("pages", pages, pages * (page + 8))?;
        let (mut rng, mut packed) = (Rng::new(setup.seed), Vec::from_iter(0..pages as u32));
        rng.shuffle(&mut packed);
        // The same line of each page would fill only a few sets of a cache.
        let lines = page / LINE_BYTES;
        let scattered = packed.iter().map(|at| (u64::from(*at) * lines + rng.below(lines)) as u32).collect();
        Ok(Self { window: Window::of(setup)?, scattered, packed, ends: Vec::new() })
    }

    fn params(&self) -> Facts {
        facts! { "seconds": self.window.seconds, "pages": self.packed.len(), "array_bytes": self.bytes() }
    }

    fn run(&mut self, team: &Team) -> Result<Lap> {
        team.barrier_with_peers();
        let (Self { window, scattered, packed, .. }, lines) = (&*self, (self.bytes() / LINE_BYTES) as usize);
        let base = follow(*window, scattered, &chain(scattered, lines, Pages::Base)?)?;
        let adjacent = follow(*window, packed, &chain(packed, packed.len(), Pages::Huge)?)?;
        let before = huge_page_bytes();
        let on_huge_pages = chain(scattered, lines, Pages::Huge)?;
        let got = huge_percent(before, self.bytes());
        let huge = follow(*window, scattered, &on_huge_pages)?;
        self.ends = vec![base.1, huge.1, adjacent.1];
        Ok(Lap(vec![1e9 * base.0, 1e9 * huge.0, 1e9 * adjacent.0, got]))
    }

    fn verify(&mut self, _team: &Team) -> Result<Check> {
        let wrong = self.ends.iter().filter(|(reached, expected)| reached != expected).count();
        Ok(Check::exact("ends of the chains", wrong as u64))
    }

    fn report(&self, lap: &Lap) -> Vec<Reading> {
        Self::SPEC
            .metrics
            .iter()
            .zip(&lap.0)
            .map(|(metric, value)| Reading::new(metric.name, *value))
            .collect()
    }

    fn corrupt(&mut self, _team: &Team) {
        self.ends[1].0 ^= 1;
    }
}
