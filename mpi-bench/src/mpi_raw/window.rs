//! One-sided communication: windows, and access to them.

use std::ffi::c_int;
use std::ptr::NonNull;

use mpi::collective::SystemOperation;
use mpi::datatype::Equivalence;
use mpi::ffi;
use mpi::raw::AsRaw;
use mpi::topology::SimpleCommunicator;

use super::{count, parts, parts_mut};
use crate::memory::Plain;

/// A one-sided operation.
pub enum Access<'a, T> {
    /// `MPI_Put`.
    Put(&'a [T]),
    /// `MPI_Get`.
    Get(&'a mut [T]),
    /// `MPI_Accumulate`.
    Accumulate(&'a [T], SystemOperation),
    /// `MPI_Get_accumulate`. The second buffer, which is as long as the first, gets what was there before.
    GetAccumulate(&'a [T], &'a mut [T], SystemOperation),
}

/// The group of one rank.
fn group_of(comm: &SimpleCommunicator, rank: c_int) -> ffi::MPI_Group {
    // SAFETY: both groups are valid out-pointers; the communicator's is freed here, the other by the caller.
    unsafe {
        let (mut all, mut one) = (ffi::RSMPI_GROUP_NULL, ffi::RSMPI_GROUP_NULL);
        ffi::MPI_Comm_group(comm.as_raw(), &raw mut all);
        ffi::MPI_Group_incl(all, 1, &raw const rank, &raw mut one);
        ffi::MPI_Group_free(&raw mut all);
        one
    }
}

/// When the memory of a [`Window`] may be accessed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Epoch {
    /// Passive target, for the window's lifetime (`MPI_Win_lock_all`).
    Always,
    /// Active target, in both directions with this rank (`MPI_Win_post`, `start`, `complete`, `wait`).
    With(c_int),
}

/// An RMA window from `MPI_Win_allocate`. Creating and dropping it are collective.
#[derive(Debug)]
pub struct Window<T: Plain> {
    window: ffi::MPI_Win,
    /// The other rank of [`Epoch::With`].
    partner: Option<ffi::MPI_Group>,
    start: NonNull<T>,
    len: usize,
}

impl<T: Plain + Equivalence> Window<T> {
    /// `len` zeroes on every rank; `None` if MPI cannot make the window. Every rank passes the same `len` and the same kind of epoch.
    #[must_use]
    pub fn allocate(comm: &SimpleCommunicator, len: usize, epoch: Epoch) -> Option<Self> {
        // At least a page: MPICH 4.0 mixes up the ranks' parts of shared windows of a few bytes.
        let bytes = len.checked_mul(size_of::<T>())?.max(rustix::param::page_size());
        let bytes = ffi::MPI_Aint::try_from(bytes).ok()?;
        let unit = count(size_of::<T>());
        let mut start: *mut T = std::ptr::null_mut();
        // SAFETY: the constants are the library's own; start and window are valid out-pointers. MPI aligns the memory
        // for any of its datatypes.
        unsafe {
            let mut window = ffi::RSMPI_WIN_NULL;
            let info = ffi::RSMPI_INFO_NULL;
            let place = (&raw mut start).cast();
            // By default a failure would abort the job, and with it the rest of a suite.
            ffi::MPI_Comm_set_errhandler(comm.as_raw(), ffi::RSMPI_ERRORS_RETURN);
            let code = ffi::MPI_Win_allocate(bytes, unit, info, comm.as_raw(), place, &raw mut window);
            ffi::MPI_Comm_set_errhandler(comm.as_raw(), ffi::RSMPI_ERRORS_ARE_FATAL);
            let start = NonNull::new(start).filter(|_| code == 0)?;
            start.write_bytes(0, len);
            let partner = match epoch {
                Epoch::With(rank) => Some(group_of(comm, rank)),
                Epoch::Always => {
                    ffi::MPI_Win_lock_all(0, window);
                    None
                }
            };
            Some(Self { window, partner, start, len })
        }
    }

    /// Does the access `times` times at the start of `rank`'s window and waits for remote completion. With
    /// [`Epoch::With`] both ranks call it, and the partner's accesses complete too.
    ///
    /// # Panics
    /// The data is longer than the window, or two buffers differ in length.
    pub fn access(&self, rank: c_int, mut what: Access<'_, T>, times: usize) {
        let len = match &what {
            Access::Put(data) | Access::Accumulate(data, _) => data.len(),
            Access::Get(data) => data.len(),
            Access::GetAccumulate(data, before, _) => {
                assert_eq!(data.len(), before.len(), "buffers of different lengths");
                data.len()
            }
        };
        assert!(len <= self.len, "access of {len} elements to a window of {}", self.len);
        let window = self.window;
        if let Some(partner) = self.partner {
            // SAFETY: the group is this window's own; both ranks expose and access, so that neither waits in vain.
            unsafe {
                ffi::MPI_Win_post(partner, 0, window);
                ffi::MPI_Win_start(partner, 0, window);
            }
        }
        for _ in 0..times {
            // SAFETY: the local buffer stays borrowed until the flush below; the length was checked against the window,
            // which has the same length on every rank.
            unsafe {
                match &mut what {
                    Access::Put(data) => {
                        let (at, all) = parts(data);
                        let (n, kind) = (all.count, all.datatype);
                        ffi::MPI_Put(at, n, kind, rank, 0, n, kind, window);
                    }
                    Access::Get(data) => {
                        let (at, all) = parts_mut(data);
                        let (n, kind) = (all.count, all.datatype);
                        ffi::MPI_Get(at, n, kind, rank, 0, n, kind, window);
                    }
                    Access::Accumulate(data, op) => {
                        let (at, all) = parts(data);
                        let (n, kind) = (all.count, all.datatype);
                        ffi::MPI_Accumulate(at, n, kind, rank, 0, n, kind, op.as_raw(), window);
                    }
                    Access::GetAccumulate(data, before, op) => {
                        let ((at, all), old) = (parts(data), before.as_mut_ptr().cast());
                        let (n, kind, op) = (all.count, all.datatype, op.as_raw());
                        ffi::MPI_Get_accumulate(at, n, kind, old, n, kind, rank, 0, n, kind, op, window);
                    }
                }
            }
        }
        // SAFETY: ends the epoch that began above, or flushes in the passive one that lasts as long as the window.
        unsafe {
            match self.partner {
                Some(_) => {
                    ffi::MPI_Win_complete(window);
                    ffi::MPI_Win_wait(window);
                }
                None => {
                    ffi::MPI_Win_flush(rank, window);
                }
            }
        }
    }

    /// `MPI_Win_sync` in a passive epoch. Active epochs synchronise when they end.
    fn sync(&self) {
        if self.partner.is_none() {
            // SAFETY: the window is in a passive epoch.
            unsafe { ffi::MPI_Win_sync(self.window) };
        }
    }

    /// Copies out the local window. Call it between barriers, so that no other rank writes meanwhile.
    pub fn load(&self, into: &mut [T]) {
        let len = into.len().min(self.len);
        self.sync();
        // SAFETY: MPI's memory of at least len elements; raw copies, so no reference to memory that others write exists.
        unsafe { std::ptr::copy_nonoverlapping(self.start.as_ptr(), into.as_mut_ptr(), len) };
    }

    /// Overwrites the beginning of this rank's own memory. No other rank may access it meanwhile, as in [`Window::load`].
    pub fn store(&mut self, data: &[T]) {
        let len = data.len().min(self.len);
        // SAFETY: as in load.
        unsafe { std::ptr::copy_nonoverlapping(data.as_ptr(), self.start.as_ptr(), len) };
        self.sync();
    }
}

impl<T: Plain> Drop for Window<T> {
    fn drop(&mut self) {
        // SAFETY: `allocate` made the window, and locked it or made the group; nothing refers to its memory afterwards.
        unsafe {
            match &mut self.partner {
                Some(partner) => ffi::MPI_Group_free(partner),
                None => ffi::MPI_Win_unlock_all(self.window),
            };
            ffi::MPI_Win_free(&raw mut self.window);
        }
    }
}
