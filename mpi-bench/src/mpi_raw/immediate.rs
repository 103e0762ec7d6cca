//! Non-blocking collectives. Each [`Pending`] borrows the buffers, counts and displacements until it is complete. The
//! root is rank 0, and all ranks pass messages of the same length.

use std::ffi::c_int;
use std::marker::PhantomData;

use mpi::collective::SystemOperation;
use mpi::datatype::Equivalence;
use mpi::ffi;
use mpi::raw::AsRaw;
use mpi::topology::{Communicator as _, SimpleCommunicator};

use super::{Pending, count, no_request};

/// A non-blocking collective. Those with `counts` and `starts` take one of each for every rank.
pub enum Immediate<'a> {
    /// `MPI_Ibarrier`.
    Barrier,
    /// `MPI_Ibcast` of the receive buffer.
    Broadcast,
    /// `MPI_Ireduce` with `MPI_SUM`.
    Reduce,
    /// `MPI_Iallreduce` with `MPI_SUM`.
    AllReduce,
    /// `MPI_Ialltoall`.
    AllToAll,
    /// `MPI_Ialltoallv`, with the same counts and displacements in both buffers.
    AllToAllv(&'a [c_int], &'a [c_int]),
    /// `MPI_Iallgather`.
    AllGather,
    /// `MPI_Igatherv`, with counts and displacements that only the root reads.
    Gatherv(&'a [c_int], &'a [c_int]),
}

impl<'a> Immediate<'a> {
    /// Whether buffers of these lengths hold all that MPI will read and write.
    fn fits(&self, comm: &SimpleCommunicator, ranks: usize, out: usize, into: usize) -> bool {
        let within = |counts: &[c_int], starts: &[c_int], len: usize| {
            let inside = |(n, at): (&c_int, &c_int)| (n | at) >= 0 && *n as usize + *at as usize <= len;
            counts.len() == ranks && starts.len() == ranks && counts.iter().zip(starts).all(inside)
        };
        match *self {
            Self::Barrier | Self::Broadcast => true,
            Self::Reduce | Self::AllReduce | Self::AllToAll => out == into,
            Self::AllToAllv(counts, starts) => within(counts, starts, out.min(into)),
            Self::AllGather => into == out * ranks,
            Self::Gatherv(counts, starts) => comm.rank() != 0 || within(counts, starts, into),
        }
    }

    /// Checks the arguments once, so that starting costs no more than MPI's own call.
    ///
    /// # Panics
    /// A buffer is too short for the collective, or longer than MPI counts.
    pub fn prepare<T: Equivalence>(
        self,
        comm: &'a SimpleCommunicator,
        out: &'a [T],
        into: &'a mut [T],
    ) -> Prepared<'a, T> {
        let ranks = usize::try_from(comm.size()).unwrap_or(1);
        assert!(self.fits(comm, ranks, out.len(), into.len()), "the buffers do not fit the collective");
        let n = count(match self {
            Self::Broadcast => into.len(),
            Self::AllToAll => out.len() / ranks,
            _ => out.len(),
        });
        Prepared { what: self, comm, out, into, n }
    }
}

/// An [`Immediate`] with its buffers, which can be started again and again.
pub struct Prepared<'a, T> {
    what: Immediate<'a>,
    comm: &'a SimpleCommunicator,
    out: &'a [T],
    into: &'a mut [T],
    /// Elements of a message.
    n: c_int,
}

impl<T: Equivalence> Prepared<'_, T> {
    /// Starts the collective.
    pub fn start(&mut self) -> Pending<'_> {
        let (out, into, n) = (self.out.as_ptr().cast(), self.into.as_mut_ptr().cast(), self.n);
        let (comm, kind) = (self.comm.as_raw(), T::equivalent_datatype().as_raw());
        let sum = SystemOperation::sum().as_raw();
        let mut request = no_request();
        let to = &raw mut request;
        // SAFETY: `prepare` has checked the lengths; the buffers cannot alias (& and &mut), and they stay borrowed with
        // `self` until the request has completed, since Pending waits on drop.
        unsafe {
            match self.what {
                Immediate::Barrier => ffi::MPI_Ibarrier(comm, to),
                Immediate::Broadcast => ffi::MPI_Ibcast(into, n, kind, 0, comm, to),
                Immediate::Reduce => ffi::MPI_Ireduce(out, into, n, kind, sum, 0, comm, to),
                Immediate::AllReduce => ffi::MPI_Iallreduce(out, into, n, kind, sum, comm, to),
                Immediate::AllToAll => ffi::MPI_Ialltoall(out, n, kind, into, n, kind, comm, to),
                Immediate::AllToAllv(counts, starts) => {
                    let (counts, starts) = (counts.as_ptr(), starts.as_ptr());
                    ffi::MPI_Ialltoallv(out, counts, starts, kind, into, counts, starts, kind, comm, to)
                }
                Immediate::AllGather => ffi::MPI_Iallgather(out, n, kind, into, n, kind, comm, to),
                Immediate::Gatherv(counts, starts) => {
                    ffi::MPI_Igatherv(out, n, kind, into, counts.as_ptr(), starts.as_ptr(), kind, 0, comm, to)
                }
            };
        }
        Pending { request, buffer: PhantomData }
    }
}
