//! Reads the ring buffer of a perf event ("MMAP layout" in perf_event_open(2)). perf-event2 can do that only for events that it has opened.

use rustix::time::{ClockId, clock_gettime};
use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// From <linux/perf_event.h>: where the first page has `data_head` and `data_tail`, and the size of a record's header.
const HEAD: usize = 1024;
const TAIL: usize = 1032;
const HEADER: usize = 8;
pub(super) const PERF_RECORD_SAMPLE: u32 = 9;
/// No record of Trimtab's events is longer.
const LONGEST: usize = 256;

/// The time by the records' clock.
pub(super) fn now() -> Duration {
    clock_gettime(ClockId::Monotonic).try_into().unwrap_or_default()
}

/// An event and its buffer, which is locked memory.
#[derive(Debug)]
pub(super) struct Ring {
    event: OwnedFd,
    start: *mut u8,
    page: usize,
    size: usize,
}

// SAFETY: the mapping belongs to this value alone, and not to a thread.
unsafe impl Send for Ring {}

impl Ring {
    /// Maps a buffer of at least `size` bytes, which is a power of two.
    pub(super) fn map(event: OwnedFd, size: usize) -> io::Result<Self> {
        let page = rustix::param::page_size();
        let (size, access) = (size.max(page), libc::PROT_READ | libc::PROT_WRITE);
        // SAFETY: a new mapping at an address of the kernel's choice changes no memory that is in use.
        let start = unsafe {
            libc::mmap(std::ptr::null_mut(), page + size, access, libc::MAP_SHARED, event.as_raw_fd(), 0)
        };
        if start == libc::MAP_FAILED {
            return Err(io::Error::last_os_error());
        }
        Ok(Self { event, start: start.cast(), page, size })
    }

    fn word(&self, offset: usize) -> &AtomicU64 {
        // SAFETY: both words are aligned, lie in the first page, and are only accessed as a whole.
        unsafe { AtomicU64::from_ptr(self.start.add(offset).cast()) }
    }

    /// Moves all records into `bytes`. Returns whether the buffer may have been full, so that the kernel has dropped later ones.
    pub(super) fn drain(&mut self, bytes: &mut Vec<u8>) -> bool {
        let (head, tail) = (self.word(HEAD).load(Ordering::Acquire), self.word(TAIL).load(Ordering::Relaxed));
        let (from, length) = (tail as usize % self.size, (head.wrapping_sub(tail) as usize).min(self.size));
        let to_end = length.min(self.size - from);
        bytes.clear();
        for (from, length) in [(from, to_end), (0, length - to_end)] {
            // SAFETY: this lies in the buffer, between tail and head, where the kernel does not write.
            bytes.extend_from_slice(unsafe {
                std::slice::from_raw_parts(self.start.add(self.page + from), length)
            });
        }
        self.word(TAIL).store(head, Ordering::Release);
        length + LONGEST > self.size
    }
}

impl AsFd for Ring {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.event.as_fd()
    }
}

impl Drop for Ring {
    fn drop(&mut self) {
        // SAFETY: this is the whole mapping, and nothing refers to it any more.
        unsafe { libc::munmap(self.start.cast(), self.page + self.size) };
    }
}

/// One record of a ring.
pub(super) struct Record<'a> {
    pub(super) kind: u32,
    pub(super) misc: u16,
    pub(super) body: &'a [u8],
}

/// The records in these bytes, up to the first that is not whole.
pub(super) fn records(mut bytes: &[u8]) -> impl Iterator<Item = Record<'_>> {
    std::iter::from_fn(move || {
        let &[a, b, c, d, e, f, g, h] = bytes.first_chunk::<HEADER>()?;
        let (record, rest) = bytes.split_at_checked(u16::from_ne_bytes([g, h]).into())?;
        let body = record.get(HEADER..)?;
        bytes = rest;
        Some(Record { kind: u32::from_ne_bytes([a, b, c, d]), misc: u16::from_ne_bytes([e, f]), body })
    })
}
