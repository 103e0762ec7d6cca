//! Safe wrappers for the MPI calls that the `mpi` crate lacks. This is the only module with unsafe MPI calls.
//!
//! Buffers are slices of [`Equivalence`] types, of any length. Communication keeps MPI's default error handler, which
//! aborts the job, so return codes are ignored.

mod file;
mod immediate;
mod long;
mod window;

use std::ffi::{c_int, c_void};
use std::marker::PhantomData;
use std::time::Duration;

use mpi::collective::SystemOperation;
use mpi::datatype::Equivalence;
use mpi::ffi;
use mpi::raw::AsRaw;
use mpi::topology::{Communicator as _, SimpleCommunicator};

pub use file::{MpiFile, View};
pub use immediate::{Immediate, Prepared};
use long::Elements;
pub(crate) use long::most;
pub use window::{Access, Epoch, Window};

unsafe extern "C" {
    fn trimtab_mpi_in_place() -> *mut c_void;
}

/// Converts a length to MPI's `int` count.
///
/// # Panics
/// Above 2^31 - 1.
#[must_use]
pub fn count(len: usize) -> c_int {
    assert!(len <= most(), "{len} is more than MPI counts");
    c_int::try_from(len).unwrap_or(c_int::MAX)
}

/// The displacements of consecutive parts with these counts, for MPI's `v` collectives.
#[must_use]
pub fn displacements(counts: &[c_int]) -> Vec<c_int> {
    counts.iter().scan(0, |end, count| Some(std::mem::replace(end, *end + count))).collect()
}

/// A slice's address, count and datatype.
fn parts<T: Equivalence>(data: &[T]) -> (*const c_void, Elements) {
    (data.as_ptr().cast(), Elements::of::<T>(data.len()))
}

/// Like [`parts`], for a receive buffer.
fn parts_mut<T: Equivalence>(data: &mut [T]) -> (*mut c_void, Elements) {
    (data.as_mut_ptr().cast(), Elements::of::<T>(data.len()))
}

/// `MPI_REQUEST_NULL`.
fn no_request() -> ffi::MPI_Request {
    // SAFETY: RSMPI_REQUEST_NULL is a constant that the MPI library defines.
    unsafe { ffi::RSMPI_REQUEST_NULL }
}

/// `MPI_Abort`, for a rank that panicked. Call it from the main thread.
pub fn abort_job(exit_code: u8) {
    if mpi::environment::is_initialized() && !mpi::environment::is_finalized() {
        // SAFETY: MPI is between init and finalize; MPI_Abort takes the world handle and an int by value.
        unsafe { ffi::MPI_Abort(ffi::RSMPI_COMM_WORLD, c_int::from(exit_code)) };
    }
}

/// A barrier that sleeps between polls, so that a waiting rank frees its core.
pub fn idle_barrier(comm: &SimpleCommunicator, poll: Duration) {
    let mut request = no_request();
    // SAFETY: the communicator lives as long as the borrow; the request is completed below before it goes out of scope.
    unsafe { ffi::MPI_Ibarrier(comm.as_raw(), &raw mut request) };
    let mut done: c_int = 0;
    loop {
        // SAFETY: request is the one started above; MPI sets it to null on completion.
        unsafe { ffi::MPI_Test(&raw mut request, &raw mut done, ffi::RSMPI_STATUS_IGNORE) };
        if done != 0 {
            return;
        }
        std::thread::sleep(poll);
    }
}

/// `MPI_Allreduce` with `MPI_IN_PLACE`: `data` is input and result.
pub fn all_reduce_in_place<T: Equivalence>(comm: &SimpleCommunicator, data: &mut [T], op: SystemOperation) {
    // Reductions only accept predefined datatypes, so long ones are split.
    for part in data.chunks_mut(most()) {
        let (at, all) = parts_mut(part);
        // SAFETY: data is valid for its length and of the datatype that T maps to; every rank passes the same length by the
        // collective's contract; IN_PLACE is the library's own constant.
        unsafe {
            ffi::MPI_Allreduce(
                trimtab_mpi_in_place(),
                at,
                all.count,
                all.datatype,
                op.as_raw(),
                comm.as_raw(),
            );
        }
    }
}

/// `MPI_Alltoall`: rank r gets block r of `out`, and `into` has a block from every rank.
///
/// # Panics
/// The buffers differ in length, or do not divide into a block for each rank.
pub fn all_to_all<T: Equivalence>(comm: &SimpleCommunicator, out: &[T], into: &mut [T]) {
    let ranks = usize::try_from(comm.size()).unwrap_or(1);
    assert!(out.len() == into.len() && out.len().is_multiple_of(ranks), "all_to_all: uneven blocks");
    let block = Elements::of::<T>(out.len() / ranks);
    let (n, kind) = (block.count, block.datatype);
    // SAFETY: both buffers have a block for each rank, and cannot alias (& and &mut).
    unsafe {
        ffi::MPI_Alltoall(out.as_ptr().cast(), n, kind, into.as_mut_ptr().cast(), n, kind, comm.as_raw());
    }
}

/// A started send or receive. It borrows its buffer until [`Pending::wait`]; dropping it waits.
/// Leaking one (`mem::forget`) would let MPI write into a buffer that is not a longer borrowed: do not.
#[must_use = "dropping waits for completion at once"]
#[derive(Debug)]
pub struct Pending<'buffer> {
    request: ffi::MPI_Request,
    buffer: PhantomData<&'buffer mut [u8]>,
}

impl Pending<'_> {
    /// Blocks until the operation is complete.
    pub fn wait(mut self) {
        self.complete();
    }

    /// True once complete; gives MPI the chance to progress.
    pub fn test(&mut self) -> bool {
        let mut done: c_int = 0;
        // SAFETY: request was started by this module, or is null after completion, for which MPI_Test answers "done".
        unsafe { ffi::MPI_Test(&raw mut self.request, &raw mut done, ffi::RSMPI_STATUS_IGNORE) };
        done != 0
    }

    fn complete(&mut self) {
        // SAFETY: as in test; MPI_Wait on a null request returns at once.
        unsafe { ffi::MPI_Wait(&raw mut self.request, ffi::RSMPI_STATUS_IGNORE) };
    }
}

/// `MPI_Waitall`.
pub fn wait_all<const N: usize>(pending: [Pending<'_>; N]) {
    complete_all(&mut pending.each_ref().map(|p| p.request));
    // MPI has freed the requests, so `Drop` must not wait for them again.
    std::mem::forget(pending);
}

/// `MPI_Waitall` on requests whose buffers the caller still has borrowed.
fn complete_all(requests: &mut [ffi::MPI_Request]) {
    // SAFETY: the requests were started by this module or are null; MPI sets them to null.
    unsafe { ffi::MPI_Waitall(count(requests.len()), requests.as_mut_ptr(), ffi::RSMPI_STATUSES_IGNORE) };
}

impl Drop for Pending<'_> {
    fn drop(&mut self) {
        self.complete();
    }
}

/// `MPI_Isend`.
pub fn isend<'a, T: Equivalence>(
    comm: &SimpleCommunicator,
    data: &'a [T],
    to: c_int,
    tag: c_int,
) -> Pending<'a> {
    // Its borrow of the buffer ends when the request has completed: Pending waits on drop.
    Pending { request: start_send(comm, data, to, tag), buffer: PhantomData }
}

/// `MPI_Irecv`. The message must have at most `data.len()` elements (MPI aborts the job otherwise).
pub fn irecv<'a, T: Equivalence>(
    comm: &SimpleCommunicator,
    data: &'a mut [T],
    from: c_int,
    tag: c_int,
) -> Pending<'a> {
    Pending { request: start_recv(comm, data, from, tag), buffer: PhantomData }
}

/// The caller keeps `data` borrowed until the request has completed.
fn start_send<T: Equivalence>(
    comm: &SimpleCommunicator,
    data: &[T],
    to: c_int,
    tag: c_int,
) -> ffi::MPI_Request {
    let mut request = no_request();
    let (at, all) = parts(data);
    // SAFETY: data is valid for its length, and by this function's contract until completion.
    unsafe { ffi::MPI_Isend(at, all.count, all.datatype, to, tag, comm.as_raw(), &raw mut request) };
    request
}

/// The caller keeps `data` mutably borrowed until the request has completed.
fn start_recv<T: Equivalence>(
    comm: &SimpleCommunicator,
    data: &mut [T],
    from: c_int,
    tag: c_int,
) -> ffi::MPI_Request {
    let mut request = no_request();
    let (at, all) = parts_mut(data);
    // SAFETY: data is valid for its length, and by this function's contract borrowed until completion.
    unsafe { ffi::MPI_Irecv(at, all.count, all.datatype, from, tag, comm.as_raw(), &raw mut request) };
    request
}

/// `MPI_Send`.
pub fn send<T: Equivalence>(comm: &SimpleCommunicator, data: &[T], to: c_int, tag: c_int) {
    let (at, all) = parts(data);
    // SAFETY: data is valid for its length during the blocking call.
    unsafe { ffi::MPI_Send(at, all.count, all.datatype, to, tag, comm.as_raw()) };
}

/// `MPI_Recv`. The message must have at most `data.len()` elements (MPI aborts the job otherwise).
pub fn recv<T: Equivalence>(comm: &SimpleCommunicator, data: &mut [T], from: c_int, tag: c_int) {
    let (at, all) = parts_mut(data);
    // SAFETY: data is valid and exclusively borrowed for its length during the blocking call.
    unsafe { ffi::MPI_Recv(at, all.count, all.datatype, from, tag, comm.as_raw(), ffi::RSMPI_STATUS_IGNORE) };
}

/// `MPI_Sendrecv`, with separate buffers, of a message of at most `into.len()` elements (MPI aborts otherwise).
pub fn sendrecv<T: Equivalence>(
    comm: &SimpleCommunicator,
    out: (&[T], c_int),
    into: (&mut [T], c_int),
    tag: c_int,
) {
    // SAFETY: RSMPI_STATUS_IGNORE is a constant that the MPI library defines.
    exchange(comm, out, into, tag, unsafe { ffi::RSMPI_STATUS_IGNORE });
}

/// Like [`sendrecv`], and returns the number of elements received.
///
/// # Panics
/// The receive buffer is longer than 2^31 - 1.
pub fn sendrecv_counted<T: Equivalence>(
    comm: &SimpleCommunicator,
    out: (&[T], c_int),
    into: (&mut [T], c_int),
    tag: c_int,
) -> usize {
    assert!(into.0.len() <= most(), "sendrecv_counted: what comes could not be counted");
    let mut status = std::mem::MaybeUninit::<ffi::MPI_Status>::uninit();
    exchange(comm, out, into, tag, status.as_mut_ptr());
    let mut received: c_int = 0;
    // SAFETY: the exchange has filled the status; the datatype is the one it was received with.
    unsafe {
        ffi::MPI_Get_count(status.as_ptr(), T::equivalent_datatype().as_raw(), &raw mut received);
    }
    usize::try_from(received).unwrap_or_default()
}

/// `MPI_Sendrecv`. `status` is a valid pointer or `MPI_STATUS_IGNORE`.
fn exchange<T: Equivalence>(
    comm: &SimpleCommunicator,
    (out, to): (&[T], c_int),
    (into, from): (&mut [T], c_int),
    tag: c_int,
    status: *mut ffi::MPI_Status,
) {
    let ((send_at, sent), (recv_at, received)) = (parts(out), parts_mut(into));
    let comm = comm.as_raw();
    // SAFETY: both buffers are valid for their lengths during the blocking call and cannot alias (& and &mut).
    unsafe {
        ffi::MPI_Sendrecv(
            send_at,
            sent.count,
            sent.datatype,
            to,
            tag,
            recv_at,
            received.count,
            received.datatype,
            from,
            tag,
            comm,
            status,
        );
    }
}

/// Reusable request storage for a window of messages, which avoids allocation in timed loops.
#[derive(Debug)]
pub struct Requests(Vec<ffi::MPI_Request>);

impl Requests {
    /// Room for `messages` in each direction.
    #[must_use]
    pub fn new(messages: usize) -> Self {
        Self(Vec::with_capacity(2 * messages))
    }

    /// A window: `times` receives into the same buffer and `times` sends from the same, started together, then completed.
    /// Either side may be absent. All messages of a window overwrite each other, as in OSU's single-buffer mode.
    pub fn window<T: Equivalence>(
        &mut self,
        comm: &SimpleCommunicator,
        mut into: Option<(&mut [T], c_int)>,
        out: Option<(&[T], c_int)>,
        tag: c_int,
        times: usize,
    ) {
        self.0.clear();
        if let Some((data, from)) = &mut into {
            self.0.extend((0..times).map(|_| start_recv(comm, data, *from, tag)));
        }
        if let Some((data, to)) = out {
            self.0.extend((0..times).map(|_| start_send(comm, data, to, tag)));
        }
        // Both buffers are arguments of this call, so they stay borrowed until here.
        complete_all(&mut self.0);
    }
}
