//! osu_ibarrier, osu_ibcast and the other non-blocking collectives. Each has the buffers and the verification of its
//! blocking twin, and the measurement of `overlap`.

use std::marker::PhantomData;

use super::barrier::Barrier;
use super::bench::{Bench, Benchmark, Group, spec};
use super::collective::{
    AllGather, AllToAll, AnySum, Blocks, Broadcast, Collective, Gatherv, Operation, Shape, Sum,
};
use super::overlap::{self, METRICS};
use super::plan::{COUNTS_ONLY, Counts, Number, PARAMS, Plan, Requirements, SUM_PARAMS};
use crate::error::Result;
use crate::kernel::{Param, Spec};
use crate::mpi_raw::{Immediate, Prepared};
use crate::team::Team;

const SUMMARY: &str = "the non-blocking call, and how much of it computing hides";

const fn named(name: &'static str, source: &'static str, params: &'static [Param]) -> Spec {
    spec(name, SUMMARY, source, METRICS, params)
}

/// The non-blocking form of a collective.
pub(super) trait Twin: Operation {
    const TWIN: Spec;
    const TWIN_TITLE: &'static str;

    fn immediate(blocks: &Blocks) -> Immediate<'_>;
}

impl Twin for Broadcast {
    const TWIN: Spec = named("osu-ibcast", "OSU 7.4 osu_ibcast", PARAMS);
    const TWIN_TITLE: &'static str = "OSU MPI Non-Blocking Broadcast Latency Test";

    fn immediate(_blocks: &Blocks) -> Immediate<'_> {
        Immediate::Broadcast
    }
}

impl<const EVERYWHERE: bool, T> Twin for Sum<EVERYWHERE, T>
where
    Self: Operation,
{
    const TWIN: Spec = match EVERYWHERE {
        true => named("osu-iallreduce", "OSU 7.4 osu_iallreduce", SUM_PARAMS),
        false => named("osu-ireduce", "OSU 7.4 osu_ireduce", SUM_PARAMS),
    };
    const TWIN_TITLE: &'static str = match EVERYWHERE {
        true => "OSU MPI Non-blocking Allreduce Latency Test",
        false => "OSU MPI Non-blocking Reduce Latency Test",
    };

    fn immediate(_blocks: &Blocks) -> Immediate<'_> {
        if EVERYWHERE { Immediate::AllReduce } else { Immediate::Reduce }
    }
}

impl<const COUNTED: bool> Twin for AllToAll<COUNTED> {
    const TWIN: Spec = match COUNTED {
        true => named("osu-ialltoallv", "OSU 7.4 osu_ialltoallv", PARAMS),
        false => named("osu-ialltoall", "OSU 7.4 osu_ialltoall", PARAMS),
    };
    const TWIN_TITLE: &'static str = match COUNTED {
        true => "OSU MPI Non-blocking All-to-Allv Personalized Exchange Latency Test",
        false => "OSU MPI Non-blocking All-to-All Latency Test",
    };

    fn immediate(blocks: &Blocks) -> Immediate<'_> {
        if COUNTED { Immediate::AllToAllv(&blocks.counts, &blocks.starts) } else { Immediate::AllToAll }
    }
}

impl Twin for AllGather {
    const TWIN: Spec = named("osu-iallgather", "OSU 7.4 osu_iallgather", PARAMS);
    const TWIN_TITLE: &'static str = "OSU MPI Non-blocking Allgather Latency Test";

    fn immediate(_blocks: &Blocks) -> Immediate<'_> {
        Immediate::AllGather
    }
}

impl Twin for Gatherv {
    const TWIN: Spec = named("osu-igatherv", "OSU 7.4 osu_igatherv", PARAMS);
    const TWIN_TITLE: &'static str = "OSU MPI Non-blocking Gatherv Latency Test";

    fn immediate(blocks: &Blocks) -> Immediate<'_> {
        Immediate::Gatherv(&blocks.counts, &blocks.starts)
    }
}

/// The benchmark of the twin of `O`.
pub(super) struct NonBlocking<O: Twin>(Collective<O>);

impl<O: Twin> Benchmark for NonBlocking<O> {
    const SPEC: Spec = O::TWIN;
    const TITLE: &'static str = O::TWIN_TITLE;
    const NOTES: &'static [&'static str] = O::NOTES;
    const GROUP: Group = Group::Collective;
    const REQUIREMENTS: Requirements =
        Requirements { bytes_per_iteration: 0, ..Collective::<O>::REQUIREMENTS };
    const PER_RANK: bool = O::FROM_ALL;

    fn start(team: &Team, plan: &Plan) -> Result<Box<dyn Bench>> {
        Ok(Box::new(Self(Collective::new(team, plan)?)))
    }
}

impl<O: Twin> NonBlocking<O> {
    fn prepare<'a>(&'a mut self, team: &'a Team, shape: &'a Shape) -> Prepared<'a, O::Item> {
        let buffers = &mut self.0.buffers;
        O::immediate(&shape.blocks).prepare(
            team.comm(),
            &buffers.out[..shape.out],
            &mut buffers.into[..shape.into],
        )
    }
}

impl<O: Twin> Bench for NonBlocking<O> {
    fn time(&mut self, team: &Team, bytes: usize, counts: Counts) -> Vec<f64> {
        let shape = Shape::new::<O>(team.index(), team.len(), bytes);
        overlap::time(team, counts, self.prepare(team, &shape))
    }

    fn exchange(&mut self, team: &Team, bytes: usize) {
        let shape = self.0.mark(team, bytes);
        self.prepare(team, &shape).start().wait();
    }

    fn wrong(&self, team: &Team, bytes: usize) -> u64 {
        self.0.wrong(team, bytes)
    }

    fn corrupt(&mut self) {
        self.0.corrupt();
    }

    fn figures(&self, _bytes: usize, _counts: Counts, seconds: &[f64]) -> Vec<f64> {
        overlap::figures(seconds)
    }
}

/// The twin of [`AnySum`].
pub(super) struct NonBlockingSum<const EVERYWHERE: bool>(PhantomData<AnySum<EVERYWHERE>>);

impl<const EVERYWHERE: bool> Benchmark for NonBlockingSum<EVERYWHERE> {
    const SPEC: Spec = Sum::<EVERYWHERE, i32>::TWIN;
    const TITLE: &'static str = Sum::<EVERYWHERE, i32>::TWIN_TITLE;
    const NOTES: &'static [&'static str] = &[];
    const GROUP: Group = Group::Collective;
    const REQUIREMENTS: Requirements =
        Requirements { bytes_per_iteration: 0, ..AnySum::<EVERYWHERE>::REQUIREMENTS };

    fn start(team: &Team, plan: &Plan) -> Result<Box<dyn Bench>> {
        match plan.number {
            Number::Char => NonBlocking::<Sum<EVERYWHERE, u8>>::start(team, plan),
            Number::Int => NonBlocking::<Sum<EVERYWHERE, i32>>::start(team, plan),
            Number::Float => NonBlocking::<Sum<EVERYWHERE, f32>>::start(team, plan),
        }
    }
}

/// osu_ibarrier.
pub(super) struct NonBlockingBarrier(Barrier);

fn barrier(team: &Team) -> Prepared<'_, u8> {
    Immediate::Barrier.prepare(team.comm(), &[], &mut [])
}

impl Benchmark for NonBlockingBarrier {
    const SPEC: Spec = named("osu-ibarrier", "OSU 7.4 osu_ibarrier", COUNTS_ONLY);
    const TITLE: &'static str = "OSU MPI Non-blocking Barrier Latency Test";
    const NOTES: &'static [&'static str] = &[];
    const GROUP: Group = Group::Collective;
    const REQUIREMENTS: Requirements = Requirements { bytes_per_iteration: 0, ..Barrier::REQUIREMENTS };

    fn start(team: &Team, _plan: &Plan) -> Result<Box<dyn Bench>> {
        Ok(Box::new(Self(Barrier::new(team, Self::SPEC.name)?)))
    }
}

impl Bench for NonBlockingBarrier {
    fn time(&mut self, team: &Team, _bytes: usize, counts: Counts) -> Vec<f64> {
        overlap::time(team, counts, barrier(team))
    }

    fn exchange(&mut self, team: &Team, _bytes: usize) {
        self.0.count_arrivals(team, || barrier(team).start().wait());
    }

    fn wrong(&self, team: &Team, bytes: usize) -> u64 {
        self.0.wrong(team, bytes)
    }

    fn corrupt(&mut self) {
        self.0.corrupt();
    }

    fn figures(&self, _bytes: usize, _counts: Counts, seconds: &[f64]) -> Vec<f64> {
        overlap::figures(seconds)
    }
}
