//! Reads and writes as bare system calls. In a process with threads, the C library's wrappers also make each call a point of
//! cancellation, which the original's processes do not pay for.

use std::fs::File;
use std::io::{Read, Result, Write};

/// A file, and the offset of the next `pread` or `pwrite`. Without one, the calls are `read` and `write`.
pub(super) struct Bare<'a>(pub(super) &'a File, pub(super) Option<u64>);

/// A record nearly always moves in one call, which is inlined into the timed loop.
impl Bare<'_> {
    #[inline(always)]
    pub(super) fn read_record(mut self, record: &mut [u8]) -> Result<()> {
        let moved = self.read(record)?;
        if moved == record.len() { Ok(()) } else { self.read_exact(&mut record[moved..]) }
    }

    #[inline(always)]
    pub(super) fn write_record(mut self, record: &[u8]) -> Result<()> {
        let moved = self.write(record)?;
        if moved == record.len() { Ok(()) } else { self.write_all(&record[moved..]) }
    }

    fn advance(&mut self, moved: usize) -> usize {
        self.1 = self.1.map(|at| at + moved as u64);
        moved
    }
}

impl Read for Bare<'_> {
    #[inline(always)]
    fn read(&mut self, buffer: &mut [u8]) -> Result<usize> {
        let moved = match self.1 {
            Some(at) => rustix::io::pread(self.0, buffer, at),
            None => rustix::io::read(self.0, buffer),
        };
        Ok(self.advance(moved?))
    }
}

impl Write for Bare<'_> {
    #[inline(always)]
    fn write(&mut self, buffer: &[u8]) -> Result<usize> {
        let moved = match self.1 {
            Some(at) => rustix::io::pwrite(self.0, buffer, at),
            None => rustix::io::write(self.0, buffer),
        };
        Ok(self.advance(moved?))
    }

    fn flush(&mut self) -> Result<()> {
        Ok(())
    }
}
