//! osu_bcast, osu_reduce, osu_allreduce, osu_alltoall, osu_alltoallv, osu_allgather, osu_gatherv.
//!
//! As in the original, each call is timed separately and followed by a barrier. We report the mean, minimum and maximum
//! of the ranks' mean latencies, and percentiles of each iteration's slowest rank.

use std::marker::PhantomData;

use mpi::collective::SystemOperation;
use mpi::datatype::{Equivalence, Partition, PartitionMut};
use mpi::topology::{Communicator, Process};
use mpi::traits::{CommunicatorCollectives, Root};
use trimtab_stats::sample;

use super::bench::{Bench, Benchmark, Group, spec};
use super::buffers::{Buffers, PERIOD, pattern};
use super::plan::{COLLECTIVE, Counts, Element, Number, PARAMS, Plan, Requirements, SUM_PARAMS};
use crate::error::Result;
use crate::kernel::{Metric, Spec};
use crate::memory::Plain;
use crate::mpi_raw;
use crate::team::Team;

/// Metrics of every collective, in the order of OSU's columns.
pub(super) const METRICS: &[Metric] = &[
    Metric::cost("avg", "us"),
    Metric::cost("min", "us"),
    Metric::cost("max", "us"),
    Metric::cost("p50", "us"),
    Metric::cost("p90", "us"),
    Metric::cost("p99", "us"),
];

/// Memory per iteration in [`time`]: its duration, plus a copy that MPI may make for the reduction.
pub(super) const BYTES_PER_ITERATION: u64 = 2 * size_of::<f64>() as u64;

/// Mean, minimum and maximum of the ranks' mean times, and the percentiles, in seconds; `call` is one collective.
pub(super) fn time(team: &Team, counts: Counts, mut call: impl FnMut()) -> Vec<f64> {
    let mut times = vec![0.0; counts.iterations];
    for _ in 0..counts.skip {
        call();
        team.barrier();
    }
    for time in &mut times {
        let begin = mpi::time();
        call();
        *time = mpi::time() - begin;
        team.barrier();
    }
    let mean = times.iter().sum::<f64>() / counts.iterations as f64;
    mpi_raw::all_reduce_in_place(team.comm(), &mut times, SystemOperation::max());
    let tails = [0.5, 0.9, 0.99].map(|share| sample::percentile(&times, share).unwrap_or(mean));
    let means = [team.sum(mean) / f64::from(team.size()), team.min(mean), team.max(mean)];
    [means, tails].concat()
}

/// Counts and displacements of equal blocks, for the `v` collectives; empty for the others.
pub(super) struct Blocks {
    pub(super) counts: Vec<i32>,
    pub(super) starts: Vec<i32>,
}

/// One collective of MPI.
pub(super) trait Operation: 'static {
    const SPEC: Spec;
    const TITLE: &'static str;
    const NOTES: &'static [&'static str] = &["Datatype: MPI_CHAR."];
    type Item: Plain + Equivalence + From<u8> + PartialEq;

    /// There is a send buffer.
    const SENDS: bool = true;
    /// The call takes [`Blocks`].
    const COUNTED: bool = false;
    /// The receive buffer has a message of every rank.
    const FROM_ALL: bool = false;
    /// The send buffer has a message for every rank.
    const TO_ALL: bool = false;
    /// Only rank 0 receives.
    const AT_ROOT: bool = false;

    /// The call; the buffers have the length of their messages.
    fn call(team: &Team, blocks: &Blocks, out: &[Self::Item], into: &mut [Self::Item]);

    /// The byte that `rank` sends at offset `at` in the verified exchange.
    fn sent(rank: usize, _ranks: usize, at: usize) -> u8 {
        pattern(rank, at)
    }

    /// The element that `rank` expects at each offset, for messages of `len` elements.
    fn expected(rank: usize, ranks: usize, len: usize) -> impl Fn(usize) -> Self::Item;
}

fn root(team: &Team) -> Process<'_> {
    team.comm().process_at_rank(0)
}

/// osu_bcast.
pub(super) struct Broadcast;
impl Operation for Broadcast {
    const SPEC: Spec = spec("osu-bcast", "broadcast from rank 0", "OSU 7.4 osu_bcast", METRICS, PARAMS);
    const TITLE: &'static str = "OSU MPI Broadcast Latency Test";
    type Item = u8;
    const SENDS: bool = false;

    fn call(team: &Team, _blocks: &Blocks, _out: &[u8], into: &mut [u8]) {
        root(team).broadcast_into(into);
    }

    fn expected(_rank: usize, _ranks: usize, _len: usize) -> impl Fn(usize) -> u8 {
        |at| pattern(0, at)
    }
}

/// Further ranks add 0 to a verified sum.
const SUMMANDS: usize = 255;

/// A sum over type `T`: osu_allreduce if `EVERYWHERE`, otherwise osu_reduce.
pub(super) struct Sum<const EVERYWHERE: bool, T>(PhantomData<T>);
impl<const EVERYWHERE: bool, T: Plain + Equivalence + From<u8> + PartialEq> Operation for Sum<EVERYWHERE, T> {
    const SPEC: Spec = if EVERYWHERE {
        spec("osu-allreduce", "sum of numbers at every rank", "OSU 7.4 osu_allreduce", METRICS, SUM_PARAMS)
    } else {
        spec("osu-reduce", "sum of numbers at rank 0", "OSU 7.4 osu_reduce", METRICS, SUM_PARAMS)
    };
    const TITLE: &'static str =
        if EVERYWHERE { "OSU MPI Allreduce Latency Test" } else { "OSU MPI Reduce Latency Test" };
    const NOTES: &'static [&'static str] = &[];
    type Item = T;
    const AT_ROOT: bool = !EVERYWHERE;

    fn call(team: &Team, _blocks: &Blocks, out: &[T], into: &mut [T]) {
        match (EVERYWHERE, team.is_root()) {
            (true, _) => team.comm().all_reduce_into(out, into, SystemOperation::sum()),
            (false, true) => root(team).reduce_into_root(out, into, SystemOperation::sum()),
            (false, false) => root(team).reduce_into(out, SystemOperation::sum()),
        }
    }

    /// Small enough that the sum fits into a byte, because MPI libraries handle overflow differently.
    fn sent(rank: usize, ranks: usize, at: usize) -> u8 {
        let limit = (255 / ranks).clamp(2, 128);
        if rank < SUMMANDS { pattern(rank, at) % limit as u8 } else { 0 }
    }

    fn expected(_rank: usize, ranks: usize, _len: usize) -> impl Fn(usize) -> T {
        let sum = |at| (0..ranks.min(SUMMANDS)).map(|rank| Self::sent(rank, ranks, at)).sum();
        let sums: [u8; PERIOD] = std::array::from_fn(sum);
        move |at| sums[at % PERIOD].into()
    }
}

/// [`Sum`] of the type that the user chose.
pub(super) struct AnySum<const EVERYWHERE: bool>;
impl<const EVERYWHERE: bool> Benchmark for AnySum<EVERYWHERE> {
    const SPEC: Spec = Sum::<EVERYWHERE, i32>::SPEC;
    const TITLE: &'static str = Sum::<EVERYWHERE, i32>::TITLE;
    const NOTES: &'static [&'static str] = Sum::<EVERYWHERE, i32>::NOTES;
    const GROUP: Group = Group::Collective;
    const REQUIREMENTS: Requirements =
        Requirements { element: Element::Number, ..Collective::<Sum<EVERYWHERE, i32>>::REQUIREMENTS };

    fn start(team: &Team, plan: &Plan) -> Result<Box<dyn Bench>> {
        match plan.number {
            Number::Char => Collective::<Sum<EVERYWHERE, u8>>::start(team, plan),
            Number::Int => Collective::<Sum<EVERYWHERE, i32>>::start(team, plan),
            Number::Float => Collective::<Sum<EVERYWHERE, f32>>::start(team, plan),
        }
    }
}

/// osu_alltoall, or osu_alltoallv if `COUNTED`.
pub(super) struct AllToAll<const COUNTED: bool>;
impl<const COUNTED: bool> Operation for AllToAll<COUNTED> {
    const SPEC: Spec = if COUNTED {
        let summary = "the same with counts and places for every message";
        spec("osu-alltoallv", summary, "OSU 7.4 osu_alltoallv", METRICS, PARAMS)
    } else {
        let summary = "a message from every rank to every rank";
        spec("osu-alltoall", summary, "OSU 7.4 osu_alltoall", METRICS, PARAMS)
    };
    const TITLE: &'static str = if COUNTED {
        "OSU MPI All-to-Allv Personalized Exchange Latency Test"
    } else {
        "OSU MPI All-to-All Personalized Exchange Latency Test"
    };
    type Item = u8;
    const COUNTED: bool = COUNTED;
    const FROM_ALL: bool = true;
    const TO_ALL: bool = true;

    fn call(team: &Team, blocks: &Blocks, out: &[u8], into: &mut [u8]) {
        if COUNTED {
            let (counts, starts) = (&blocks.counts[..], &blocks.starts[..]);
            let mut into = PartitionMut::new(into, counts, starts);
            team.comm().all_to_all_varcount_into(&Partition::new(out, counts, starts), &mut into);
        } else {
            team.comm().all_to_all_into(out, into);
        }
    }

    /// Block by block each sender's message for this rank.
    fn expected(rank: usize, _ranks: usize, len: usize) -> impl Fn(usize) -> u8 {
        move |at| pattern(at / len, rank * len + at % len)
    }
}

/// osu_allgather.
pub(super) struct AllGather;
impl Operation for AllGather {
    const SPEC: Spec =
        spec("osu-allgather", "every rank's message at every rank", "OSU 7.4 osu_allgather", METRICS, PARAMS);
    const TITLE: &'static str = "OSU MPI Allgather Latency Test";
    type Item = u8;
    const FROM_ALL: bool = true;

    fn call(team: &Team, _blocks: &Blocks, out: &[u8], into: &mut [u8]) {
        team.comm().all_gather_into(out, into);
    }

    fn expected(_rank: usize, _ranks: usize, len: usize) -> impl Fn(usize) -> u8 {
        move |at| pattern(at / len, at % len)
    }
}

/// osu_gatherv.
pub(super) struct Gatherv;
impl Operation for Gatherv {
    const SPEC: Spec = spec(
        "osu-gatherv",
        "every rank's message at rank 0, with counts and places",
        "OSU 7.4 osu_gatherv",
        METRICS,
        PARAMS,
    );
    const TITLE: &'static str = "OSU MPI Gatherv Latency Test";
    type Item = u8;
    const COUNTED: bool = true;
    const FROM_ALL: bool = true;
    const AT_ROOT: bool = true;

    fn call(team: &Team, blocks: &Blocks, out: &[u8], into: &mut [u8]) {
        if team.is_root() {
            let mut into = PartitionMut::new(into, &blocks.counts[..], &blocks.starts[..]);
            root(team).gather_varcount_into_root(out, &mut into);
        } else {
            root(team).gather_varcount_into(out);
        }
    }

    fn expected(rank: usize, ranks: usize, len: usize) -> impl Fn(usize) -> u8 {
        AllGather::expected(rank, ranks, len)
    }
}

/// The benchmark of collective `O`.
pub(super) struct Collective<O: Operation> {
    pub(super) buffers: Buffers<O::Item>,
    operation: PhantomData<O>,
}

/// Messages in the send and in the receive buffer of `rank`. No rank has more than rank 0.
fn messages<O: Operation>(rank: usize, ranks: usize) -> (usize, usize) {
    let from_all = O::FROM_ALL && (rank == 0 || !O::AT_ROOT);
    (if O::TO_ALL { ranks } else { O::SENDS.into() }, if from_all { ranks } else { 1 })
}

/// One rank's arguments for one message size.
pub(super) struct Shape {
    /// Elements of a message, of the send buffer and of the receive buffer.
    len: usize,
    pub(super) out: usize,
    pub(super) into: usize,
    pub(super) blocks: Blocks,
}

impl Shape {
    /// A [`Plan`] keeps the buffers, and so every displacement, within MPI's counts.
    pub(super) fn new<O: Operation>(rank: usize, ranks: usize, bytes: usize) -> Self {
        let len = bytes / size_of::<O::Item>();
        let (out, into) = messages::<O>(rank, ranks);
        let blocks = if O::COUNTED { into } else { 0 };
        let counts = vec![mpi_raw::count(len); blocks];
        let starts = (0..blocks).map(|block| mpi_raw::count(block * len)).collect();
        Self { len, out: out * len, into: into * len, blocks: Blocks { counts, starts } }
    }
}

impl<O: Operation> Benchmark for Collective<O> {
    const SPEC: Spec = O::SPEC;
    const TITLE: &'static str = O::TITLE;
    const NOTES: &'static [&'static str] = O::NOTES;
    const GROUP: Group = Group::Collective;
    const REQUIREMENTS: Requirements = Requirements {
        defaults: COLLECTIVE,
        element: Element::Bytes(size_of::<O::Item>()),
        windowed: false,
        bytes_per_iteration: BYTES_PER_ITERATION,
        memory: |s, ranks| s * (messages::<O>(0, ranks).0 + messages::<O>(0, ranks).1),
    };
    const PER_RANK: bool = O::FROM_ALL;

    fn start(team: &Team, plan: &Plan) -> Result<Box<dyn Bench>> {
        Ok(Box::new(Self::new(team, plan)?))
    }
}

impl<O: Operation> Collective<O> {
    /// Allocates the buffers. Collective.
    pub(super) fn new(team: &Team, plan: &Plan) -> Result<Self> {
        let Shape { out, into, .. } = Shape::new::<O>(team.index(), team.len(), plan.largest());
        Ok(Self { buffers: team.agree(Buffers::new(out, into))?, operation: PhantomData })
    }

    /// Fills the buffers for the verified exchange.
    pub(super) fn mark(&mut self, team: &Team, bytes: usize) -> Shape {
        let (rank, ranks) = (team.index(), team.len());
        let shape = Shape::new::<O>(rank, ranks, bytes);
        self.buffers.mark_with(|at| O::sent(rank, ranks, at), shape.out, shape.into);
        shape
    }
}

impl<O: Operation> Bench for Collective<O> {
    fn time(&mut self, team: &Team, bytes: usize, counts: Counts) -> Vec<f64> {
        let Shape { out, into, blocks, .. } = Shape::new::<O>(team.index(), team.len(), bytes);
        let (out, into) = (&self.buffers.out[..out], &mut self.buffers.into[..into]);
        time(team, counts, || O::call(team, &blocks, out, into))
    }

    fn exchange(&mut self, team: &Team, bytes: usize) {
        let Shape { out, into, blocks, .. } = self.mark(team, bytes);
        O::call(team, &blocks, &self.buffers.out[..out], &mut self.buffers.into[..into]);
    }

    fn wrong(&self, team: &Team, bytes: usize) -> u64 {
        if O::AT_ROOT && !team.is_root() {
            return 0;
        }
        let Shape { len, into, .. } = Shape::new::<O>(team.index(), team.len(), bytes);
        let expected = O::expected(team.index(), team.len(), len);
        self.buffers.wrong(into, |at| Some(expected(at)))
    }

    fn corrupt(&mut self) {
        self.buffers.into[0] = 0.into();
    }
}

#[cfg(test)]
mod tests {
    use super::super::plan::{MEMORY_LIMIT, fitting};
    use super::{AllGather, AllToAll, Benchmark, Broadcast, Collective, Gatherv, Operation, Shape, Sum};

    /// The default size on `ranks` ranks, and the elements that the last rank has for it in buffers and blocks.
    fn largest<O: Operation>(ranks: usize) -> (usize, usize) {
        let bytes =
            fitting(4 << 20, Collective::<O>::REQUIREMENTS, size_of::<O::Item>(), ranks, MEMORY_LIMIT);
        let [first, last] = [0, ranks - 1].map(|rank| Shape::new::<O>(rank, ranks, bytes));
        assert!((first.out + first.into) * size_of::<O::Item>() <= MEMORY_LIMIT, "{ranks} ranks");
        assert_eq!(
            first.blocks.starts.last().map(|at| *at as usize),
            O::COUNTED.then(|| first.into - first.len)
        );
        (bytes, last.out + last.into + last.blocks.starts.len())
    }

    #[test]
    fn no_count_overflows_and_only_ranks_that_hear_from_all_need_more_memory() {
        for ranks in [2, 129, 512, 513, 4097, 100_000] {
            assert_eq!(largest::<Broadcast>(ranks), (4 << 20, 4 << 20));
            assert_eq!(largest::<Sum<true, i32>>(ranks), (4 << 20, 2 << 20));
            assert_eq!(largest::<Sum<false, u8>>(ranks), (4 << 20, 8 << 20));
            let (bytes, elements) = largest::<Gatherv>(ranks);
            assert_eq!(elements, 2 * bytes + 1);
            for (bytes, _) in [largest::<AllGather>, largest::<AllToAll<false>>, largest::<AllToAll<true>>]
                .map(|of| of(ranks))
            {
                assert!(bytes >= 2048, "{ranks} ranks");
            }
        }
        assert_eq!(Shape::new::<Broadcast>(2, 3, 1 << 30).into, 1 << 30);
    }

    #[test]
    fn the_expected_sum_is_that_of_all_ranks() {
        type Ints = Sum<true, i32>;
        for ranks in [2, 3, 127, 128, 255, 256, 100_000] {
            let expected = Ints::expected(0, ranks, 1000);
            for at in [0, 1, 127, 128, 999] {
                let sum: i32 = (0..ranks).map(|rank| i32::from(Ints::sent(rank, ranks, at))).sum();
                assert_eq!(expected(at), sum, "{ranks} ranks, element {at}");
            }
        }
    }
}
