//! The OSU Micro-Benchmarks 7. `plan` has sizes and iteration counts, `text` the output, and `bench` the common kernel.

mod bandwidth;
mod barrier;
mod bench;
mod buffers;
mod collective;
mod latency;
mod nonblocking;
mod overlap;
mod plan;
mod rma;
pub mod text;

use crate::entry::{Entry, entry};
pub use bench::Group;
use bench::{Benchmark, Osu};
use nonblocking::{NonBlocking, NonBlockingBarrier, NonBlockingSum};

/// One of OSU's programs.
#[derive(Clone, Copy)]
pub struct Program {
    /// The equivalent kernel.
    pub entry: Entry,
    /// Who takes part.
    pub group: Group,
    /// First comment line of its text, without the version.
    pub title: &'static str,
    /// Further comment lines.
    pub notes: &'static [&'static str],
    /// A buffer holds a message for each rank.
    pub per_rank: bool,
}

fn program<F: Benchmark>() -> Program {
    Program {
        entry: entry::<Osu<F>>(),
        group: F::GROUP,
        title: F::TITLE,
        notes: F::NOTES,
        per_rank: F::PER_RANK,
    }
}

impl Program {
    /// The program's name, such as `osu_latency`.
    #[must_use]
    pub fn name(&self) -> String {
        self.entry.spec.name.replace('-', "_")
    }
}

/// The kernels of this family, in the order of `list`.
#[must_use]
pub fn entries() -> Vec<Entry> {
    programs().into_iter().map(|program| program.entry).collect()
}

/// All supported OSU programs.
#[must_use]
pub fn programs() -> Vec<Program> {
    vec![
        program::<latency::Latency>(),
        program::<bandwidth::Bandwidth<bandwidth::OneWay>>(),
        program::<bandwidth::Bandwidth<bandwidth::BothWays>>(),
        program::<bandwidth::Bandwidth<bandwidth::AllPairs>>(),
        program::<barrier::Barrier>(),
        program::<collective::Collective<collective::Broadcast>>(),
        program::<collective::AnySum<false>>(),
        program::<collective::AnySum<true>>(),
        program::<collective::Collective<collective::AllToAll<false>>>(),
        program::<collective::Collective<collective::AllToAll<true>>>(),
        program::<collective::Collective<collective::AllGather>>(),
        program::<collective::Collective<collective::Gatherv>>(),
        program::<NonBlockingBarrier>(),
        program::<NonBlocking<collective::Broadcast>>(),
        program::<NonBlockingSum<false>>(),
        program::<NonBlockingSum<true>>(),
        program::<NonBlocking<collective::AllToAll<false>>>(),
        program::<NonBlocking<collective::AllToAll<true>>>(),
        program::<NonBlocking<collective::AllGather>>(),
        program::<NonBlocking<collective::Gatherv>>(),
        program::<rma::Rma<rma::PutLatency>>(),
        program::<rma::Rma<rma::GetLatency>>(),
        program::<rma::Rma<rma::AccumulateLatency>>(),
        program::<rma::Rma<rma::GetAccumulateLatency>>(),
        program::<rma::Rma<rma::PutBandwidth>>(),
        program::<rma::Rma<rma::GetBandwidth>>(),
        program::<rma::Rma<rma::PutBothWays>>(),
    ]
}
