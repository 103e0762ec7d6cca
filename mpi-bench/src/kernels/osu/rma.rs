//! One-sided benchmarks from rank 0 to rank 1 (osu_put_latency, osu_get_latency, osu_acc_latency,
//! osu_get_acc_latency, osu_put_bw, osu_get_bw) and in both directions (osu_put_bibw).
//!
//! They use OSU's defaults: MPI_Win_allocate, and MPI_Win_flush within one long passive epoch. The bidirectional test
//! opens an active epoch per message window.

use std::marker::PhantomData;

use mpi::collective::SystemOperation;
use mpi::datatype::Equivalence;

use super::bench::{BANDWIDTH_METRIC, Bench, Benchmark, Group, LATENCY_METRIC, spec};
use super::buffers::{Buffers, pattern};
use super::plan::{BANDWIDTH, Counts, Element, LATENCY, PARAMS, Plan, Requirements, WINDOW_PARAMS};
use crate::error::{Error, Result};
use crate::kernel::Spec;
use crate::memory::Plain;
use crate::mpi_raw::{Access, Epoch, Window};
use crate::team::Team;

/// The rank that accesses the memory of rank `TARGET`.
const ORIGIN: usize = 0;
const TARGET: usize = 1;

/// What is done to the target's memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Put,
    Get,
    Accumulate,
    GetAccumulate,
}

/// What distinguishes the kernels.
pub(super) trait Transfer: 'static {
    const SPEC: Spec;
    const TITLE: &'static str;
    const KIND: Kind;
    /// Measure bandwidth with many accesses per flush, rather than latency with one.
    const WINDOWED: bool;
    /// Rank 1 does the same to rank 0.
    const BOTH: bool = false;
}

/// osu_put_latency.
pub(super) struct PutLatency;
impl Transfer for PutLatency {
    const SPEC: Spec =
        spec("osu-put-latency", "MPI_Put and flush", "OSU 7.4 osu_put_latency", LATENCY_METRIC, PARAMS);
    const TITLE: &'static str = "OSU MPI_Put Latency Test";
    const KIND: Kind = Kind::Put;
    const WINDOWED: bool = false;
}

/// osu_get_latency.
pub(super) struct GetLatency;
impl Transfer for GetLatency {
    const SPEC: Spec =
        spec("osu-get-latency", "MPI_Get and flush", "OSU 7.4 osu_get_latency", LATENCY_METRIC, PARAMS);
    const TITLE: &'static str = "OSU MPI_Get latency Test";
    const KIND: Kind = Kind::Get;
    const WINDOWED: bool = false;
}

/// osu_acc_latency.
pub(super) struct AccumulateLatency;
impl Transfer for AccumulateLatency {
    const SPEC: Spec = spec(
        "osu-acc-latency",
        "MPI_Accumulate (sum of bytes) and flush",
        "OSU 7.4 osu_acc_latency",
        LATENCY_METRIC,
        PARAMS,
    );
    const TITLE: &'static str = "OSU MPI_Accumulate latency Test";
    const KIND: Kind = Kind::Accumulate;
    const WINDOWED: bool = false;
}

/// osu_get_acc_latency.
pub(super) struct GetAccumulateLatency;
impl Transfer for GetAccumulateLatency {
    const SPEC: Spec = spec(
        "osu-get-acc-latency",
        "MPI_Get_accumulate (sum of bytes) and flush",
        "OSU 7.4 osu_get_acc_latency",
        LATENCY_METRIC,
        PARAMS,
    );
    const TITLE: &'static str = "OSU MPI_Get_accumulate latency Test";
    const KIND: Kind = Kind::GetAccumulate;
    const WINDOWED: bool = false;
}

/// osu_put_bw.
pub(super) struct PutBandwidth;
impl Transfer for PutBandwidth {
    const SPEC: Spec =
        spec("osu-put-bw", "windows of MPI_Put", "OSU 7.4 osu_put_bw", BANDWIDTH_METRIC, WINDOW_PARAMS);
    const TITLE: &'static str = "OSU MPI_Put Bandwidth Test";
    const KIND: Kind = Kind::Put;
    const WINDOWED: bool = true;
}

/// osu_put_bibw.
pub(super) struct PutBothWays;
impl Transfer for PutBothWays {
    const SPEC: Spec = spec(
        "osu-put-bibw",
        "windows of MPI_Put both ways, sum of the directions",
        "OSU 7.4 osu_put_bibw",
        BANDWIDTH_METRIC,
        WINDOW_PARAMS,
    );
    const TITLE: &'static str = "OSU MPI_Put Bi-directional Bandwidth Test";
    const KIND: Kind = Kind::Put;
    const WINDOWED: bool = true;
    const BOTH: bool = true;
}

/// osu_get_bw.
pub(super) struct GetBandwidth;
impl Transfer for GetBandwidth {
    const SPEC: Spec =
        spec("osu-get-bw", "windows of MPI_Get", "OSU 7.4 osu_get_bw", BANDWIDTH_METRIC, WINDOW_PARAMS);
    const TITLE: &'static str = "OSU MPI_Get Bandwidth Test";
    const KIND: Kind = Kind::Get;
    const WINDOWED: bool = true;
}

/// A one-sided benchmark.
pub(super) struct Rma<X> {
    buffers: Buffers<u8>,
    memory: Window<u8>,
    per_flush: usize,
    /// This rank accesses the memory of another.
    active: bool,
    /// The rank whose memory this one accesses.
    partner: usize,
    transfer: PhantomData<X>,
}

impl<X: Transfer> Rma<X> {
    /// Does `times` accesses and flushes them.
    fn access(&mut self, bytes: usize, times: usize) {
        let what = match X::KIND {
            Kind::Put => Access::Put(&self.buffers.out[..bytes]),
            Kind::Get => Access::Get(&mut self.buffers.into[..bytes]),
            Kind::Accumulate => Access::Accumulate(&self.buffers.out[..bytes], SystemOperation::sum()),
            Kind::GetAccumulate => {
                let Buffers { out, into } = &mut self.buffers;
                Access::GetAccumulate(&out[..bytes], &mut into[..bytes], SystemOperation::sum())
            }
        };
        self.memory.access(self.partner as i32, what, times);
    }
}

impl<X: Transfer> Benchmark for Rma<X> {
    const SPEC: Spec = X::SPEC;
    const TITLE: &'static str = X::TITLE;
    const NOTES: &'static [&'static str] = if X::BOTH {
        &[
            "Window creation: MPI_Win_allocate",
            "Synchronization: MPI_Win_post/start/complete/wait",
            "Datatype: MPI_CHAR.",
        ]
    } else {
        &["Window creation: MPI_Win_allocate", "Synchronization: MPI_Win_flush", "Datatype: MPI_CHAR."]
    };
    const GROUP: Group = Group::Pair;
    const REQUIREMENTS: Requirements = Requirements {
        defaults: if X::WINDOWED { BANDWIDTH } else { LATENCY },
        element: Element::Bytes(1),
        windowed: X::WINDOWED,
        bytes_per_iteration: 0,
        memory: |s, _| 3 * s,
    };

    fn start(team: &Team, plan: &Plan) -> Result<Box<dyn Bench>> {
        let buffers = team.agree(Buffers::new(plan.largest(), plan.largest()))?;
        let partner = if team.index() == ORIGIN { TARGET } else { ORIGIN };
        let active = team.index() == ORIGIN || (X::BOTH && team.index() == TARGET);
        let epoch = if X::BOTH { Epoch::With(partner as i32) } else { Epoch::Always };
        let memory = allocate_window(team, X::SPEC.name, plan.largest(), epoch)?;
        let per_flush = plan.window;
        Ok(Box::new(Self { buffers, memory, per_flush, active, partner, transfer: PhantomData }))
    }
}

/// Allocates a window on all ranks. If MPI cannot, a suite goes on without `kernel`.
pub(super) fn allocate_window<T: Plain + Equivalence>(
    team: &Team,
    kernel: &str,
    len: usize,
    epoch: Epoch,
) -> Result<Window<T>> {
    team.agree(Window::allocate(team.comm(), len, epoch).ok_or_else(|| Error::Unsupported {
        kernel: kernel.to_owned(),
        name: "ranks",
        value: team.len().to_string(),
        why: "MPI cannot make a window for one-sided access; over TCP, Open MPI 4 needs mpirun --mca osc sm,pt2pt".to_owned(),
    }))
}

impl<X: Transfer> Bench for Rma<X> {
    fn time(&mut self, team: &Team, bytes: usize, counts: Counts) -> Vec<f64> {
        let took = if self.active { counts.time(|| self.access(bytes, self.per_flush)) } else { 0.0 };
        // The target waits inside MPI, because libraries without RDMA need it to make progress.
        team.barrier();
        vec![took / counts.iterations as f64]
    }

    fn exchange(&mut self, team: &Team, bytes: usize) {
        let me = team.index();
        self.buffers.mark(me, bytes, bytes);
        self.memory.store(&self.buffers.out[..bytes]);
        team.barrier();
        if self.active {
            self.access(bytes, 1);
        }
        team.barrier();
        if me == TARGET || (X::BOTH && me == ORIGIN) {
            self.memory.load(&mut self.buffers.into[..bytes]);
        }
    }

    fn wrong(&self, team: &Team, bytes: usize) -> u64 {
        match (X::KIND, team.index()) {
            (Kind::Get | Kind::GetAccumulate, ORIGIN) => {
                self.buffers.wrong(bytes, |at| Some(pattern(TARGET, at)))
            }
            (Kind::Put, ORIGIN) if !X::BOTH => 0,
            (Kind::Put, ORIGIN | TARGET) => self.buffers.wrong(bytes, |at| Some(pattern(self.partner, at))),
            (Kind::Accumulate | Kind::GetAccumulate, TARGET) => {
                self.buffers.wrong(bytes, |at| Some(pattern(ORIGIN, at) + pattern(TARGET, at)))
            }
            _ => 0,
        }
    }

    fn corrupt(&mut self) {
        self.buffers.into[0] ^= 1;
    }

    fn figures(&self, bytes: usize, _counts: Counts, seconds: &[f64]) -> Vec<f64> {
        let moved = bytes * self.per_flush * if X::BOTH { 2 } else { 1 };
        vec![if X::WINDOWED { 1e-6 * moved as f64 / seconds[0] } else { 1e6 * seconds[0] }]
    }
}
